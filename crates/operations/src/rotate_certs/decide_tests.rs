use super::*;
use crate::Operation;
use kopsrun_cluster::kube::BootstrapToken;
use kopsrun_cluster::machine::{ComponentConfig, ComponentState, ComponentSupervisor};
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::host_credentials::CredentialFiles;
use kopsrun_facts::certs::key_dependents::{CredentialObject, SignedRequest};
use kopsrun_facts::certs::rotation::{KeyPurpose, RECORD, RotatedKey, RotationRecord};
use kopsrun_facts::certs::test_pki::{
    TestCertificate, describe_rotation, make_credentials, parse_files,
};
use kopsrun_facts::test_objects::make_node;
use kopsrun_state::PlantedState;
use kopsrun_step_engine::test_cluster::{TestCluster, view_of};
use serde_json::json;

const INVENTORY: &str = "[kube_control_plane]\nnode1 ip=10.0.0.1\n[etcd]\nnode1\n";

fn make_unit(kind: ComponentKind, name: &str, flags: &[(&str, &str)]) -> ComponentState {
    let flags = flags.iter();
    let flags = flags.map(|flag| (flag.0.to_owned(), flag.1.to_owned()));
    ComponentState {
        kind,
        supervisor: ComponentSupervisor::Unit(format!("{name}.service")),
        config: ComponentConfig {
            flags: flags.collect(),
            directory: "/".to_owned(),
            ..ComponentConfig::default()
        },
        process: None,
        is_enabled: true,
        is_active: true,
        user: "root".to_owned(),
        files: Vec::new(),
        script: None,
        config_file: None,
        copies: Vec::new(),
        unresolved: None,
    }
}

/// Returns a host whose API server has this Kubernetes CA, and a front proxy CA.
fn make_server(authority: &TestCertificate) -> HostCredentials {
    let serving = TestCertificate::leaf("kube-apiserver", authority);
    let proxy = TestCertificate::authority("proxy", None);
    let client = TestCertificate::leaf("proxy-client", &proxy);
    let mut host = make_credentials(&[
        ("/ca.crt", &authority.pem),
        ("/ca.key", &authority.key),
        ("/api.crt", &serving.pem),
        ("/api.key", &serving.key),
        ("/proxy-ca.crt", &proxy.pem),
        ("/proxy.crt", &client.pem),
    ]);

    let flags = [
        ("client-ca-file", "/ca.crt"),
        ("tls-cert-file", "/api.crt"),
        ("requestheader-client-ca-file", "/proxy-ca.crt"),
        ("proxy-client-cert-file", "/proxy.crt"),
    ];
    let server = make_unit(ComponentKind::ApiServer, "kube-apiserver", &flags);
    host.machine.components.push(server);
    host.machine.has_openssl = true;
    host
}

/// A rotation of the Kubernetes CA in a healthy cluster of one host. Each test adds its fault.
struct RotationCase {
    old: TestCertificate,
    new: TestCertificate,
    options: RotateCertsOptions,
    host: HostCredentials,
    rotation_files: CredentialFiles,
    etcd_health: &'static str,
    pods_with_old_token: Vec<String>,
    cluster: TestCluster,
    directory: tempfile::TempDir,
}

impl RotationCase {
    fn new() -> Self {
        let old = TestCertificate::authority("old", None);
        Self {
            host: make_server(&old),
            old,
            new: TestCertificate::authority("new", None),
            options: RotateCertsOptions {
                only: vec![KeyPurpose::Kubernetes],
                ..RotateCertsOptions::default()
            },
            rotation_files: CredentialFiles::new(),
            etcd_health: "+",
            pods_with_old_token: Vec::new(),
            cluster: TestCluster::with_inventory(INVENTORY),
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    /// Returns the case after an earlier run has stored the new key for this purpose.
    fn under_way(purpose: KeyPurpose) -> Self {
        let mut case = Self::new();
        let mut key = RotatedKey {
            purposes: [purpose].into(),
            ..describe_rotation(&case.old, &case.new)
        };
        if purpose == KeyPurpose::ServiceAccount {
            key.old = PemBlock::new("PUBLIC KEY", b"old".to_vec());
            key.new = PemBlock::new("PUBLIC KEY", b"new".to_vec());
        }

        let record = RotationRecord {
            began: jiff::Timestamp::UNIX_EPOCH,
            keys: vec![key],
        };
        let record = json!(record).to_string();
        case.rotation_files = parse_files(&[(RECORD, &record), ("/new.pem", &case.new.key)]);
        case.options.only.clear();
        case
    }

    fn supply_authority(&mut self, pem: String) {
        let path = self.directory.path().join("ca.crt");
        std::fs::write(&path, pem).expect("written");
        self.options.ca_cert = Some(path);
    }

    /// Returns the notes of the plan, or all reasons to refuse it.
    fn describe_decision(self) -> String {
        let cx = &self.cluster.cx;
        let mut state = PlantedState::new(cx);
        let etcd = json!({ "view": view_of(self.etcd_health), "configured_on": {} });
        state.plant_json(&["etcd"], etcd);
        state.plant_json(&["nodes"], json!([make_node("node1", json!({}))]));

        let of_host = |fact| ["hosts", "node1", fact];
        state.plant_json(&of_host("machine"), json!(self.host.machine));
        state.plant(&of_host("credentials"), self.host);
        state.plant(&of_host("rotation_files"), self.rotation_files);
        state.plant(&of_host("due_restarts"), Vec::<String>::new());
        state.plant(&of_host("control_plane_fault"), None::<String>);
        let hash = PemBlock::new("PUBLIC KEY", b"old".to_vec()).key_hash();
        let holders = ["hosts", "node1", "token_holders", "node1", &hash];
        state.plant(&holders, self.pods_with_old_token);

        let token = json!([{ "name": "bootstrap-token-abcdef" }]);
        let tokens: Vec<BootstrapToken> = serde_json::from_value(token).expect("tokens");
        state.plant(&["bootstrap_tokens"], tokens);
        state.plant(&["signed_requests"], Vec::<SignedRequest>::new());
        let [old, new] = [&self.old, &self.new].map(|ca| PemBlock::parse_all(ca.pem.as_bytes()));
        let [old, new] = [old, new].map(|blocks| blocks[0].key_hash());
        let key = format!("the old Kubernetes CA {old} {new}");
        let objects = Vec::<CredentialObject>::new();
        state.plant(&["credential_objects", &key], objects);

        let options = self.options;
        state.result(|state| {
            Ok(match decide(cx, &options, state).attempt()? {
                Ok(findings) => {
                    let part = options.plan(cx, &findings).ok().expect("a plan").part;
                    let steps: Vec<_> = part.planned.into_iter().map(|step| step.id).collect();
                    format!(
                        "planned: {}; {}",
                        findings.notes.join("; "),
                        steps.join(" ")
                    )
                }
                Err(why) => format!("refused: {}", why.to_line()),
            })
        })
    }

    #[track_caller]
    fn assert_refusal(self, expected: &str) {
        let text = self.describe_decision();
        assert!(text.starts_with("refused: "), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn only_a_healthy_cluster_begins_a_rotation() {
    let text = RotationCase::new().describe_decision();
    let expected = "planned: the Kubernetes CA 'CN=old' is replaced";
    assert!(text.starts_with(expected), "{text}");

    let mut case = RotationCase::new();
    case.etcd_health = "-";
    case.assert_refusal("a rotation needs a healthy cluster: etcd member");
}

#[test]
fn a_supplied_ca_replaces_exactly_one_other_ca() {
    let mut case = RotationCase::new();
    case.supply_authority(case.new.pem.clone());
    case.options.only.clear();
    case.assert_refusal("replaces one CA, but several keys are selected");

    let mut case = RotationCase::new();
    case.supply_authority(case.old.pem.clone());
    case.assert_refusal("must be another CA than the Kubernetes CA");

    let mut case = RotationCase::under_way(KeyPurpose::ServiceAccount);
    case.supply_authority(case.new.pem.clone());
    case.assert_refusal("can't replace the service account key, which is no CA");
}

#[test]
fn options_must_fit_the_rotation_that_is_under_way() {
    let mut case = RotationCase::under_way(KeyPurpose::Kubernetes);
    case.supply_authority(TestCertificate::authority("third", None).pem);
    case.assert_refusal("a rotation to another CA than --ca-cert is under way");

    let mut case = RotationCase::under_way(KeyPurpose::Kubernetes);
    case.options.only = vec![KeyPurpose::FrontProxy];
    case.assert_refusal("a rotation of other keys is under way: the Kubernetes CA");

    let mut case = RotationCase::new();
    case.options.goal = RotationGoal::Back;
    case.assert_refusal("one that was committed can't be undone");
}

#[test]
fn options_that_have_no_use_are_refused() {
    let mut case = RotationCase::new();
    case.options.only = vec![KeyPurpose::FrontProxy];
    case.options.restart_pods = true;
    case.assert_refusal("is only for a rotation of the Kubernetes CA");

    let mut case = RotationCase::new();
    case.options.requests = Some("requests".into());
    case.assert_refusal("the key that has to sign is on the hosts, so --requests has no use");

    let mut case = RotationCase::new();
    case.cluster.cx.site.kubeconfig = Some("admin.conf".into());
    case.assert_refusal("can't be used here: its credentials may stop working during the run");
}

#[test]
fn a_ca_whose_key_is_outside_the_cluster_needs_more_options() {
    let without_key = || {
        let mut case = RotationCase::new();
        case.host.files.remove("/ca.key");
        case
    };
    without_key().assert_refusal("no control-plane or etcd host has the private key of");

    let mut case = without_key();
    case.supply_authority(case.new.pem.clone());
    case.assert_refusal("outside the cluster, so --requests is needed");

    let mut case = without_key();
    case.supply_authority(case.new.pem.clone());
    case.options.requests = Some("requests".into());
    case.assert_refusal("so running pods would not trust the API servers");
}

#[test]
fn unusable_files_are_refused() {
    let mut case = RotationCase::new();
    case.host = make_server(&TestCertificate::expired_authority("old"));
    case.assert_refusal("a CA has expired; renew it first");

    let mut case = RotationCase::new();
    let other = parse_files(&[("/ca.crt", &case.new.pem)]);
    case.host.files.extend(other);
    case.assert_refusal("node1: the Kubernetes CA can't be found: /ca.crt doesn't have the CA");

    let mut case = RotationCase::new();
    case.rotation_files = parse_files(&[(RECORD, "{")]);
    case.assert_refusal("node1: /var/lib/kopsrun-rotation/rotation.json can't be read: EOF");
}

#[test]
fn a_signer_flag_that_is_in_no_file_is_refused() {
    let mut case = RotationCase::new();
    let flags = [("cluster-signing-cert-file", "/ca.crt")];
    let manager = make_unit(ComponentKind::ControllerManager, "manager", &flags);
    case.host.machine.components.push(manager);

    case.assert_refusal("node1: --cluster-signing-cert-file can't be set to /ca.crt");
}

#[test]
fn the_etcd_ca_is_not_rotated_beside_another_etcd() {
    let mut case = RotationCase::under_way(KeyPurpose::Etcd);
    let units = ["etcd", "calico"].map(|name| make_unit(ComponentKind::Etcd, name, &[]));
    case.host.machine.components.extend(units);

    case.assert_refusal("the unit calico.service is the etcd of another cluster");
}

#[test]
fn a_commit_is_refused_while_a_host_or_a_pod_needs_the_old_keys() {
    let mut case = RotationCase::under_way(KeyPurpose::Kubernetes);
    case.options.goal = RotationGoal::Commit;
    case.assert_refusal("node1 still needs the old keys: the rotation is not complete");

    let mut case = RotationCase::under_way(KeyPurpose::ServiceAccount);
    case.options.goal = RotationGoal::Commit;
    case.pods_with_old_token = vec!["shop/web".to_owned()];
    case.assert_refusal("these pods still have old tokens: shop/web on node1");
}

/// Returns a case in which the host uses the new CA, and still trusts the old one.
fn make_commit() -> RotationCase {
    let mut case = RotationCase::under_way(KeyPurpose::Kubernetes);
    case.options.goal = RotationGoal::Commit;
    case.host = make_server(&case.new);
    let both = case.new.pem.clone() + &case.old.pem;
    case.host.files.extend(parse_files(&[("/ca.crt", &both)]));
    case
}

#[test]
fn a_commit_deletes_the_bootstrap_tokens_after_the_old_keys() {
    let text = make_commit().describe_decision();
    let note = "LOST: all bootstrap tokens are deleted: bootstrap-token-abcdef";
    assert!(text.contains(note), "{text}");
    assert!(text.contains("bootstrap-tokens publish-drop"), "{text}");

    let text = RotationCase::new().describe_decision();
    assert!(!text.contains("bootstrap"), "{text}");
}

#[test]
fn a_commit_is_refused_while_the_network_has_an_old_certificate() {
    let mut case = make_commit();
    let client = TestCertificate::leaf("calico", &case.old);
    case.host.foreign = parse_files(&[("/etc/cni/net.d/calico.crt", &client.pem)]);

    case.assert_refusal("no new pod would start on node1: /etc/cni/net.d/calico.crt has");
}
