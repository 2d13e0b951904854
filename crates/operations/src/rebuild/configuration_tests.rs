use super::*;
use kopsrun_cluster::machine::layout::KUBEADM_PKI;
use kopsrun_facts::settings::list_extra_flags;

/// Returns a recorded cluster whose API server manifest was edited manually.
pub(crate) fn recorded_cluster() -> RecordedCluster {
    let api_server = json!({ "spec": {
        "containers": [{
            "volumeMounts": [
                { "name": "k8s-certs", "mountPath": KUBEADM_PKI, "readOnly": true },
                { "name": "enc", "mountPath": "/enc", "readOnly": true },
            ],
        }],
        "volumes": [
            { "name": "k8s-certs", "hostPath": { "path": KUBEADM_PKI } },
            { "name": "enc", "hostPath": { "path": "/srv/enc", "type": "Directory" } },
        ],
    } });

    let flags = [
        ("advertise-address", "10.0.0.1"),
        ("authorization-mode", "Node,RBAC"),
        ("bind-address", "10.0.0.1"),
        ("encryption-provider-config", "/enc/keys.yaml"),
        ("audit-log-path", "/enc/audit.log"),
        ("service-account-issuer", "https://id.example.org"),
        (
            "service-account-issuer",
            "https://kubernetes.default.svc.k8s.local",
        ),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let command = ComponentConfig {
        flags: flags.to_vec(),
        ..ComponentConfig::default()
    };

    RecordedCluster {
        command,
        version: ReleaseVersion::parse("1.35.2").expect("a version"),
        addresses: ["10.0.0.1".to_owned(), "fd00::1".to_owned()].into(),
        configuration: json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "clusterName": "prod",
            "imageRepository": "mirror:5000",
            "controlPlaneEndpoint": "10.0.0.1:6443",
            "networking": { "dnsDomain": "k8s.local", "podSubnet": "10.5.0.0/16", "serviceSubnet": "10.6.0.0/16" },
            "apiServer": { "certSANs": ["10.0.0.1", "10.0.0.10", "api.example.org"] },
            "etcd": { "local": { "dataDir": "/data/etcd", "extraArgs": [{ "name": "listen-metrics-urls", "value": "http://[fd00::1]:2381" }, { "name": "data-dir", "value": "/data/etcd/own" }] } },
        }),
        kubelet: Some(
            json!({ "resolvConf": "/run/systemd/resolve/resolv.conf", "maxPods": 200, "providerID": "aws:///i-lost" }),
        ),
        proxy: None,
        api_server: StaticPod(api_server),
        manager: StaticPod(Json::Null),
        scheduler: StaticPod(Json::Null),
        etcd: StaticPod(Json::Null),
        archived_paths: BTreeSet::new(),
    }
}

fn configure(variables: &Json, old: &RecordedCluster) -> RebuildConfiguration {
    let declared = ClusterSpec::from_variables(variables).expect("a spec");
    RebuildConfiguration::new(&declared, old)
}

#[test]
fn the_set_wins_where_the_data_depends_on_it() {
    let variables = json!({ "kube_version": "1.36.0", "kube_pods_subnet": "10.9.0.0/16" });
    let new = configure(&variables, &recorded_cluster());
    assert_eq!(new.spec.version, ReleaseVersion::parse("1.35.2"));
    assert_eq!(new.spec.pod_subnet, "10.5.0.0/16");
    assert_eq!(new.spec.image_repository, "mirror:5000");
    assert_eq!(
        new.notes.len(),
        3,
        "version, subnet, endpoint: {:?}",
        new.notes
    );
    assert_eq!(new.kubelet, Some(json!({ "maxPods": 200 })));

    let moved = configure(&json!({ "kube_image_repo": "new" }), &recorded_cluster());
    assert_eq!(moved.cluster["imageRepository"], "new");
}

#[test]
fn edits_of_the_manifest_stay_and_old_addresses_go() {
    let new = configure(&json!({}), &recorded_cluster()).cluster;
    let names: Vec<_> = items(&new["apiServer"]["extraArgs"])
        .map(|flag| &flag["name"])
        .collect();
    let issuer = "service-account-issuer";
    assert_eq!(
        names,
        [
            "encryption-provider-config",
            "audit-log-path",
            issuer,
            issuer
        ]
    );

    assert_eq!(
        new["apiServer"]["extraVolumes"],
        json!([{ "name": "enc", "hostPath": "/srv/enc", "mountPath": "/enc", "readOnly": true, "pathType": "Directory" }])
    );
    assert_eq!(
        new["apiServer"]["certSANs"],
        json!(["10.0.0.10", "api.example.org"])
    );

    assert_eq!(
        new["etcd"]["local"],
        json!({ "dataDir": "/var/lib/etcd", "extraArgs": [] })
    );
}

#[test]
fn flags_of_the_inventory_do_not_displace_the_encryption() {
    let overrides =
        json!({ "apiServer": { "extraArgs": [{ "name": "audit-log-path", "value": "-" }] } });
    let new = configure(
        &json!({ "kubeadm_cluster_configuration": overrides }),
        &recorded_cluster(),
    );
    let flags = &new.spec.cluster_overrides["apiServer"]["extraArgs"];
    let values: Vec<_> = items(flags).map(|flag| &flag["value"]).collect();
    assert_eq!(values[..2], ["-", "/enc/keys.yaml"]);
    assert_eq!(values.len(), 4);
}

/// Returns a pod with this command line, which mounts each of `paths` under its last name.
fn make_pod(command: &str, paths: &[&str]) -> StaticPod {
    let name = |path: &str| path.rsplit('/').next().map(str::to_owned);
    let mount = |path: &&str| json!({ "name": name(path), "mountPath": path });
    let volume = |path: &&str| json!({ "name": name(path), "hostPath": { "path": path } });
    StaticPod(json!({ "spec": {
        "containers": [{
            "command": command.split_whitespace().collect::<Json>(),
            "volumeMounts": paths.iter().map(mount).collect::<Json>(),
        }],
        "volumes": paths.iter().map(volume).collect::<Json>(),
    } }))
}

fn format_flags(section: &Json) -> String {
    let flags = list_extra_flags(section).into_iter();
    let flags: Vec<_> = flags
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    flags.join(" ")
}

#[test]
fn etcd_keeps_its_raised_quota_and_gets_a_new_identity() {
    let mut old = recorded_cluster();
    old.etcd = make_pod(
        "etcd --name=cp1 --initial-cluster-state=existing --force-new-cluster --data-dir=/data/etcd/own \
         --snapshot-count=10000 --experimental-initial-corrupt-check=true --quota-backend-bytes=8589934592",
        &[],
    );
    old.etcd.0["spec"]["containers"][0]["env"] =
        json!([{ "name": "ETCD_MAX_REQUEST_BYTES", "value": "9000000" }]);
    let kept = "quota-backend-bytes=8589934592 max-request-bytes=9000000";
    let new = configure(&json!({}), &old);
    assert_eq!(format_flags(&new.cluster["etcd"]["local"]), kept);

    let flags = json!([{ "name": "heartbeat-interval", "value": "400" }]);
    let overrides = json!({ "etcd": { "local": { "extraArgs": flags } } });
    let new = configure(&json!({ "kubeadm_cluster_configuration": overrides }), &old);
    assert_eq!(
        format_flags(&new.spec.cluster_overrides["etcd"]["local"]),
        format!("heartbeat-interval=400 {kept}")
    );
}

#[test]
fn the_controllers_keep_the_edits_whose_files_the_set_has() {
    let mut old = recorded_cluster();
    old.archived_paths = ["/etc/kubernetes/profiles".to_owned()].into();
    old.manager = make_pod(
        "kube-controller-manager --kubeconfig=/kubeconfig --cluster-cidr=10.5.0.0/16 --cluster-name=prod \
         --bind-address=0.0.0.0 --node-cidr-mask-size=25 --cloud-config=/srv/cloud/conf",
        &["/kubeconfig", "/srv/cloud"],
    );
    old.scheduler = make_pod(
        "kube-scheduler --leader-elect=true --config=/etc/kubernetes/profiles",
        &["/etc/kubernetes/profiles"],
    );

    let new = configure(&json!({}), &old);
    let manager = &new.cluster["controllerManager"];
    let flags = "bind-address=0.0.0.0 node-cidr-mask-size=25";
    assert_eq!(format_flags(manager), flags);
    assert_eq!(manager["extraVolumes"], json!([]));
    let note = new.notes.last().expect("a note");
    assert!(
        note.ends_with("lacks: /srv/cloud, --cloud-config"),
        "{note}"
    );

    let scheduler = &new.cluster["scheduler"];
    assert_eq!(format_flags(scheduler), "config=/etc/kubernetes/profiles");
    assert_eq!(scheduler["extraVolumes"][0]["name"], "profiles");
}

#[test]
fn an_endpoint_follows_its_machine_and_a_name_stays() {
    let adopt = |endpoint: Json| {
        let mut old = recorded_cluster();
        old.configuration["controlPlaneEndpoint"] = endpoint;
        let adopted = old.adopt_endpoint(Some("10.0.0.7".to_owned()));
        adopted.map(|endpoint| endpoint.host_and_port())
    };

    assert_eq!(adopt(Json::Null).as_deref(), Some("10.0.0.7:6443"));
    assert_eq!(adopt(json!("10.0.0.1")).as_deref(), Some("10.0.0.7:6443"));
    assert_eq!(adopt(json!("api:8443")).as_deref(), Some("api:8443"));
    assert_eq!(adopt(json!("127.0.0.1:6443")), None);
}

#[test]
fn external_etcd_stays_and_the_layout_of_kubespray_is_refused() {
    let mut old = recorded_cluster();
    old.configuration["etcd"] = json!({ "external": {} });
    assert_eq!(old.unsupported_layout(), None);
    let variables = json!({ "kubeadm_cluster_configuration": { "etcd": { "local": {} } } });
    assert!(configure(&variables, &old).spec.cluster_overrides["etcd"].is_null());

    old.configuration["certificatesDir"] = json!("/etc/kubernetes/ssl");
    assert!(old.unsupported_layout().is_some());
}
