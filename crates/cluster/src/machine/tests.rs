use super::ComponentKind;
use super::recognise::recognise;
use crate::etcd::etcd_instance::{EtcdClusterKind, EtcdInstance, EtcdInstances};
use host::modules::inspect::{HostInspection, InspectedContainer, InspectedProcess, InspectedUnit};

const UNIT: &str = "/etc/systemd/system/etcd.service";
const URLS: &str = "ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379\n";
const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";
const POD: &str = "metadata: {name: etcd, namespace: kube-system}
spec:
  containers:
  - name: etcd
    image: registry.k8s.io/etcd:3.5.16-0
    command:
    - etcd
    - --name=cp1
    - --advertise-client-urls=https://10.0.0.1:2379
    - --data-dir=/var/lib/etcd
    volumeMounts: [{name: data, mountPath: /var/lib/etcd}]
  volumes: [{name: data, hostPath: {path: /var/lib/etcd-from-backup}}]
";

/// Returns the etcd instances of a host that has these files and processes. Its units are enabled.
fn read_host(files: &[(&str, &str)], processes: Vec<InspectedProcess>) -> EtcdInstances {
    let mut inspection = HostInspection {
        processes,
        ..HostInspection::default()
    };

    for (path, text) in files {
        inspection
            .files
            .insert((*path).to_owned(), Some((*text).to_owned()));
        if path.contains("/manifests/") {
            inspection.manifests.push((*path).to_owned());
        }
        if path.ends_with(".service") {
            let unit_files = files
                .iter()
                .map(|(other, _)| *other)
                .filter(|other| other.starts_with(path));
            inspection.units.push(InspectedUnit {
                name: path.rsplit('/').next().unwrap_or_default().to_owned(),
                paths: unit_files.map(str::to_owned).collect(),
                is_enabled: true,
                ..InspectedUnit::default()
            });
        }
    }

    EtcdInstances::from_machine(recognise(inspection).0, EtcdClusterKind::Main)
}

fn read_member(files: &[(&str, &str)]) -> EtcdInstance {
    read_host(files, Vec::new()).member.expect("a member")
}

fn etcd_process(pid: u32, arguments: &[&str]) -> InspectedProcess {
    InspectedProcess {
        program: "etcd".to_owned(),
        pid,
        executable: "/app/etcd".to_owned(),
        argv: ["etcd"]
            .iter()
            .chain(arguments)
            .map(|word| (*word).to_owned())
            .collect(),
        has_host_network: true,
        ..InspectedProcess::default()
    }
}

fn in_pod(pid: u32, namespace: &str, uid: &str) -> InspectedProcess {
    let container = InspectedContainer {
        name: "etcd".to_owned(),
        pod_name: "etcd-cp1".to_owned(),
        pod_namespace: namespace.to_owned(),
        pod_uid: uid.to_owned(),
    };
    InspectedProcess {
        container: Some(container),
        ..etcd_process(pid, &[])
    }
}

#[test]
fn etcd_settings_are_read_and_changed_in_every_layout() {
    let environment = format!("{URLS}ETCD_NAME=\"a\"\nETCD_DATA_DIR=/data\n");
    let stale = environment.replace("/data", "/old");
    let with_file = "[Service]\nEnvironmentFile=-/e\nExecStart=/bin/etcd\n";
    let docker = "#!/bin/bash\n/usr/bin/docker run \\\n --env-file=/e --net host -v /data:/old:rw \\\n --name=etcd1 quay.io/etcd:v3.5.6 /bin/etcd \"$@\"\n";
    let debian = "[Service]\nEnvironment=ETCD_NAME=%H\nEnvironmentFile=-/%p\nExecStart=/bin/etcd $DAEMON_ARGS\n";
    let centos = "[Service]\nEnvironmentFile=/e\nExecStart=/bin/bash -c \"GOMAXPROCS=$(nproc) /bin/etcd --name=\\\"${ETCD_NAME}\\\"\"\n";
    let bound = format!("{with_file}BindPaths=/data:/old\n");

    let hosts: [&[(&str, &str)]; 11] = [
        &[(UNIT, debian), ("/etcd", &environment)],
        &[(UNIT, centos), ("/e", &environment)],
        &[(UNIT, &bound), ("/e", &stale)],
        &[
            (UNIT, "[Service]\nExecStart=/start\n"),
            (
                "/start",
                "#!/bin/sh\nset -a; . /e\nA=1 ionice -c2 /bin/etcd 2>&1 | tee /log\n",
            ),
            ("/e", &environment),
        ],
        &[
            (
                UNIT,
                "[Service]\nExecStart=/bin/sh -c \"set -a; . /e && exec /bin/etcd >> /log 2>&1\"\n",
            ),
            ("/e", &environment),
        ],
        &[(UNIT, with_file), ("/e", &environment)],
        &[
            (UNIT, with_file),
            (
                "/etc/systemd/system/etcd.service.d/1.conf",
                "[Service]\nExecStart=\nExecStart=/bin/etcd --data-dir /data\n",
            ),
            ("/e", &stale),
        ],
        &[(
            "/etc/systemd/system/kv.service",
            "[Service]\nExecStart=/bin/etcd --name a \\\n --data-dir=/data -advertise-client-urls https://a:1\n",
        )],
        &[
            (
                UNIT,
                "[Service]\nEnvironment=ETCD_NAME=ignored\nExecStart=/bin/etcd --config-file /c\n",
            ),
            (
                "/c",
                "name: a\ndata-dir: /data\nadvertise-client-urls: https://a:1\n",
            ),
        ],
        &[
            (UNIT, "[Service]\nExecStart=/start\n"),
            ("/start", "#!/bin/sh\nset -a\n. /e\nexec /bin/etcd\n"),
            ("/e", &environment),
        ],
        &[
            (UNIT, "[Service]\nExecStart=/bin/etcd\n"),
            ("/bin/etcd", docker),
            ("/e", &stale),
        ],
    ];

    for files in hosts {
        let member = read_member(files);
        let found = (member.settings.name(), member.settings.data_dir());
        assert_eq!(found, (Some("a"), Some("/data")), "{files:?}");
        assert_eq!(member.state.config.program.as_deref(), Some("/bin/etcd"));
        assert_eq!(member.obstacles(), [], "{files:?}");

        let wanted = [
            ("NAME", "b"),
            ("INITIAL_CLUSTER", "a=https://a:2,b=https://b:2"),
        ];
        let wanted = wanted.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        let edited = member
            .edit_files(member.state.files.clone(), &wanted)
            .expect("edited");
        let edited: Vec<_> = edited
            .iter()
            .map(|(path, text)| (path.as_str(), text.as_str()))
            .collect();
        let new = read_member(&edited).settings;
        assert_eq!(
            (new.name(), new.initial_cluster().len(), new.data_dir()),
            (Some("b"), 2, Some("/data"))
        );
    }
}

#[test]
fn pod_data_dir_resolves_to_its_host_volume() {
    let member = read_member(&[(MANIFEST, POD)]);
    assert_eq!(
        member.settings.data_dir(),
        Some("/var/lib/etcd-from-backup")
    );
}

#[test]
fn process_belongs_to_the_member_only_through_its_supervisor() {
    let local_user = InspectedProcess {
        uid: 1000,
        ..etcd_process(2, &[])
    };
    let decoys = vec![
        local_user,
        in_pod(3, "kube-system", "0-1-2"),
        in_pod(4, "default", "0-1-2"),
    ];

    let stopped = read_host(&[(MANIFEST, POD)], decoys.clone());
    assert!(!stopped.may_run());
    assert_eq!(
        stopped.member.expect("a member").state.program_on_host(),
        None
    );

    let running = read_host(
        &[(MANIFEST, POD)],
        [decoys, vec![in_pod(9, "kube-system", "0af3")]].concat(),
    );
    let program = running.member.expect("a member").state.program_on_host();
    assert_eq!(program.as_deref(), Some("/proc/9/root/app/etcd"));
}

#[test]
fn unsupervised_etcd_counts_as_running() {
    let host = read_host(&[], vec![etcd_process(7, &[])]);
    assert!(host.may_run());
    assert!(
        host.into_member()
            .expect_err("unknown")
            .to_string()
            .contains("process 7")
    );
}

#[test]
fn etcd_that_prints_its_version_does_not_count_as_running() {
    assert!(!read_host(&[], vec![etcd_process(7, &["--version"])]).may_run());
}

#[test]
fn stray_process_and_specifier_are_obstacles_but_start_script_is_not() {
    let reasons = |unit: &str, processes| {
        let member = read_host(&[(UNIT, unit), ("/e", URLS)], processes).member;
        let obstacles = member.expect("a member").obstacles().into_iter();
        obstacles
            .map(|obstacle| obstacle.reason)
            .collect::<String>()
    };
    let unit = "[Service]\nEnvironmentFile=/e\nExecStart=/bin/etcd";
    assert!(reasons(unit, vec![etcd_process(7, &[])]).contains("process 7"));
    assert!(reasons(&format!("{unit} --cert-file=/%H.pem"), Vec::new()).contains("%H"));

    let script = InspectedProcess {
        unit: Some("etcd.service".to_owned()),
        executable: "/bin/bash".to_owned(),
        ..etcd_process(7, &[])
    };
    assert_eq!(reasons(unit, vec![script]), "");
}

#[test]
fn events_etcd_is_never_the_member() {
    let unit = "[Service]\nEnvironmentFile=/e\nExecStart=/bin/etcd\n";
    let events = InspectedProcess {
        unit: Some("etcd-events.service".to_owned()),
        ..etcd_process(7, &[])
    };
    let files = [
        ("/etc/systemd/system/etcd-events.service", unit),
        ("/e", URLS),
        (UNIT, unit),
    ];
    let host = read_host(&files, vec![events.clone()]);
    assert!(!host.may_run() && host.member.is_some() && host.others.len() == 1);
    assert_eq!(read_host(&files[..2], vec![events]).member, None);
}

#[test]
fn unsupported_etcd_settings_are_named_as_obstacles() {
    let unit = |flags: &str| {
        format!("[Service]\nEnvironment={URLS}ExecStart=/bin/etcd --data-dir=/d {flags}\n")
    };
    let mut moved = etcd_process(7, &["--data-dir=/other"]);
    moved.unit = Some("etcd.service".to_owned());
    let copy = format!("{MANIFEST}.bak");

    for (host, name) in [
        (
            read_host(&[(UNIT, &unit("--force-new-cluster"))], Vec::new()),
            "force-new-cluster",
        ),
        (
            read_host(&[(UNIT, &unit("--new-in-4=1"))], Vec::new()),
            "--new-in-4",
        ),
        (
            read_host(&[(UNIT, &unit(""))], vec![moved]),
            "data-dir /other",
        ),
        (
            read_host(&[(&copy, POD), (MANIFEST, POD)], Vec::new()),
            "etcd.yaml.bak",
        ),
        (
            read_host(
                &[(MANIFEST, &POD.replace("hostPath", "emptyDir"))],
                Vec::new(),
            ),
            "data-dir",
        ),
        (
            read_host(
                &[("/u/a.service", &unit("")), ("/u/b.service", &unit(""))],
                Vec::new(),
            ),
            "b.service",
        ),
    ] {
        let obstacles = host.member.expect("a member").obstacles();
        assert!(
            obstacles
                .iter()
                .any(|obstacle| obstacle.reason.contains(name)),
            "{name}: {obstacles:?}"
        );
    }
}

#[test]
fn unusual_control_plane_layout_is_an_obstacle() {
    let pod = POD.replace("etcd", "kube-apiserver");
    let [usual, copy, old] = ["yaml", "yaml.bak", "manifest"]
        .map(|end| format!("/etc/kubernetes/manifests/kube-apiserver.{end}"));
    let kubelet = ("/u/kubelet.service", "ExecStart=/bin/kubelet --config /k");
    let reasons = |files: &[(&str, &str)]| {
        let obstacles = read_host(files, Vec::new())
            .machine
            .obstacles(&ComponentKind::CONTROL_PLANE);
        obstacles
            .into_iter()
            .map(|obstacle| obstacle.reason)
            .collect::<String>()
    };

    assert_eq!(
        reasons(&[
            (&usual, &pod),
            kubelet,
            ("/k", "staticPodPath: /etc/kubernetes/manifests/")
        ]),
        ""
    );
    assert!(
        reasons(&[(&usual, &pod), kubelet, ("/k", "staticPodPath: /pods")]).contains("is /pods")
    );
    assert!(reasons(&[(&usual, &pod), (&copy, &pod)]).contains(&copy));
    assert!(reasons(&[(&old, &pod)]).contains("kube-apiserver.manifest"));
    assert!(
        reasons(&[("/u/api.service", "ExecStart=/bin/kube-apiserver")]).contains("api.service")
    );
}

#[test]
fn oneshot_unit_that_names_a_program_is_no_component() {
    let job = "Type=oneshot\nExecStart=/bin/mkdir -p /var/lib/kubelet /var/lib/etcd";
    assert_eq!(
        read_host(&[("/u/disks.service", job)], Vec::new())
            .machine
            .components,
        []
    );
}

#[test]
fn system_pod_is_recognised_by_the_runtime_record() {
    let processes = vec![
        etcd_process(2, &[]),
        in_pod(3, "default", "0-1"),
        in_pod(4, "kube-system", "0-1"),
    ];
    let machine = read_host(&[], processes).machine;
    let processes = machine.system_pod_processes(ComponentKind::Etcd);
    let pids: Vec<_> = processes.map(|process| process.pid).collect();
    assert_eq!(pids, [4]);
}

#[test]
fn stopped_member_with_unknown_command_is_an_obstacle() {
    for (unit, name) in [
        (
            "EnvironmentFile=/etc/%i.conf\nExecStart=/bin/etcd",
            "EnvironmentFile=/etc/%i.conf",
        ),
        (
            "RootDirectory=/jail\nExecStart=/bin/etcd",
            "RootDirectory=/jail",
        ),
        (
            "ExecStart=/bin/podman run --rm etcd:3",
            "ExecStart=/bin/podman",
        ),
        ("ExecStart=/start", "/start"),
    ] {
        let obstacles = read_member(&[
            (UNIT, unit),
            ("/start", "#!/bin/sh\neval $(settings)\nexec etcd"),
        ])
        .obstacles();
        assert!(
            matches!(&obstacles[..], [one] if one.reason.contains(name)),
            "{obstacles:?}"
        );
    }
}
