use super::*;
use kopsrun_cluster::machine::layout::KUBEADM_PKI;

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
        kubelet: Some(json!({ "resolvConf": "/run/systemd/resolve/resolv.conf", "maxPods": 200 })),
        proxy: None,
        api_server: StaticPod(api_server),
        other_pods: Vec::new(),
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
