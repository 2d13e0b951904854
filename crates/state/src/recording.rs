//! A cluster's state in a file: the part of `doctor --report` from which plans can be made.
//!
//! The file may come from a stranger. Its text is never rendered as a template, and the site that is
//! made from it can't connect to any host.

use super::StateReader;
use jiff::Timestamp;
use kopsrun_cluster::kube::{Node, Redacted};
use kopsrun_cluster::machine::{MachineModel, is_plain_text};
use kopsrun_cluster::{ClusterView, MemberHealth, ObservedMember};
use kopsrun_facts::{fence, inventory_names};
use kopsrun_language::inventory::Inventory;
use kopsrun_step_engine::cluster_site::{ClusterSite, RecordedFacts};
use kopsrun_step_engine::hint::HintCompleter;
use kopsrun_step_engine::host_addresses::ObservedAddress;
use kopsrun_step_engine::host_variables::HostVariables;
use kopsrun_step_engine::variables::{self, Variable};
use kopsrun_step_engine::{OperationError, groups};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The only variables whose values are recorded. None of them names a file on the controller.
const PUBLIC_VARIABLES: [Variable<Json>; 25] = [
    variables::ACCESS_IP.as_json(),
    variables::ACCESS_IP6.as_json(),
    variables::ANSIBLE_HOST.as_json(),
    variables::ANSIBLE_PKG_MGR.as_json(),
    variables::APISERVER_LOADBALANCER_DOMAIN_NAME.as_json(),
    variables::CONTAINERD_RESTRICT_OOM_SCORE_ADJ,
    variables::DNS_DOMAIN.as_json(),
    variables::ETCD_ACCESS_ADDRESS.as_json(),
    variables::ETCD_ADDRESS.as_json(),
    variables::ETCD_MEMBER_NAME.as_json(),
    variables::IP.as_json(),
    variables::IP6.as_json(),
    variables::KOPSRUN_KEEP_NODE_SETTINGS.as_json(),
    variables::KOPSRUN_PROBE_IMAGE.as_json(),
    variables::KUBE_ENCRYPT_SECRET_DATA.as_json(),
    variables::KUBE_IMAGE_REPO.as_json(),
    variables::KUBE_PODS_SUBNET.as_json(),
    variables::KUBE_SERVICE_ADDRESSES.as_json(),
    variables::KUBE_VERSION,
    variables::KUBEADM_IGNORE_PREFLIGHT_ERRORS,
    variables::LOADBALANCER_APISERVER,
    variables::NODE_LABELS,
    variables::NODE_TAINTS,
    variables::PROVISIONER.as_json(),
    variables::SUPPLEMENTARY_ADDRESSES_IN_SSL_KEYS.as_json(),
];

/// The variables that a plan from a report does without, because they are about the controller.
const CONTROLLER_VARIABLES: [&str; 5] = [
    variables::INVENTORY_DIR.name(),
    variables::KOPSRUN_AFTER_NODE.name(),
    variables::KOPSRUN_BEFORE_NODE.name(),
    variables::KOPSRUN_HOST_KEY.name(),
    variables::KOPSRUN_STEPS.name(),
];

/// An observed state, and as much of the inventory as plans read.
#[derive(Debug, Serialize, Deserialize)]
pub struct StateRecording {
    /// The hosts of the groups that give a role, in the order of the inventory.
    groups: BTreeMap<String, Vec<String>>,
    hosts: BTreeMap<String, RecordedHost>,
    /// The time at which the state was read.
    #[serde(default)]
    at: Timestamp,
    state: Json,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct RecordedHost {
    /// The values of [`PUBLIC_VARIABLES`], by name.
    variables: BTreeMap<String, Json>,
    /// The other variables that are set. A plan that reads one must not take it for unset.
    hidden_variables: BTreeSet<String>,
    observed: ObservedAddress,
    /// A stand-in for the variable `fence`, which may have a password. It is the name of the first
    /// host that has the same device.
    fence_device: Option<String>,
}

impl StateRecording {
    pub fn new(reader: &StateReader) -> Self {
        let site = &reader.site;
        let groups = [
            (groups::CONTROL_PLANE[0], groups::control_plane_hosts(site)),
            (groups::WORKERS[0], groups::workers(site)),
            (groups::ETCD, groups::etcd_hosts(site)),
        ];

        let shared_devices = fence::list_shared_devices(site);
        let mut hosts = BTreeMap::new();
        for host in site.inventory.hosts() {
            let host = host.to_string();
            let sharing = shared_devices.iter().find(|hosts| hosts.contains(&host));
            let device = sharing.map_or(&host, |hosts| &hosts[0]);
            let variables = read_public_variables(site, &host);
            let mut hidden_variables = inventory_names::list_known_variables(site, &host);
            hidden_variables.retain(|name| {
                !variables.contains_key(name) && !CONTROLLER_VARIABLES.contains(&name.as_str())
            });

            let recorded = RecordedHost {
                variables,
                hidden_variables,
                observed: site.observed_address(&host),
                fence_device: fence::has_device(site, &host).then(|| device.clone()),
            };
            hosts.insert(host, recorded);
        }

        let mut state = reader.state.to_record();
        // Single nodes are not read once all nodes are.
        if let Some(record) = state.pointer_mut("/nodes/read")
            && let Ok(mut nodes) = Redacted::<Vec<Node>>::deserialize(&*record)
        {
            nodes.hide_cordon_authors();
            *record = json!(nodes);
        }
        Self {
            groups: groups.map(|(name, hosts)| (name.to_owned(), hosts)).into(),
            hosts,
            at: reader.state.now(),
            state,
        }
    }

    /// Returns `site` with the recorded inventory in place of its own.
    ///
    /// # Errors
    /// A group names a host that is not recorded, or the time is impossible.
    pub fn to_site(&self, site: &ClusterSite) -> Result<ClusterSite, OperationError> {
        // Plans add years to this time, which would panic at the ends of its range.
        if !(0..=i64::from(u32::MAX)).contains(&self.at.as_second()) {
            return Err(OperationError::new("the time of the report is impossible"));
        }

        let inventory = Inventory::from_names(self.hosts.keys(), &self.groups);
        let inventory = Arc::new(inventory.map_err(|fault| OperationError::new(fault.message))?);
        let hosts = self.hosts.clone();
        let read_variable = move |host: &str, name: &str| {
            let host = hosts.get(host);
            host.map_or(Ok(None), |host| host.find_variable(name))
        };
        let runs = tempfile::tempdir().map_err(|error| {
            OperationError::new(format!("a temporary directory can't be made: {error}"))
        })?;
        let recording = RecordedFacts {
            at: self.at,
            facts: self.state.clone(),
            runs,
        };

        let mut site = ClusterSite {
            inventory: Arc::clone(&inventory),
            variables: HostVariables::new(Arc::new(read_variable)),
            target: Arc::new(|_| Err(OperationError::new("a report leads to no host"))),
            // The options of this command lead to another cluster than the recorded one.
            hint_completer: HintCompleter::default(),
            kubeconfig: None,
            stores: Vec::new(),
            runs: recording.runs.path().to_owned(),
            recording: Some(Arc::new(recording)),
            ..site.clone()
        };
        site.request.inventory = inventory;
        for (name, host) in &self.hosts {
            site.record_address(name, host.observed);
        }
        Ok(site)
    }
}

impl RecordedHost {
    fn find_variable(&self, name: &str) -> Result<Option<Json>, OperationError> {
        if name == variables::FENCE.name() {
            let device = self.fence_device.as_ref();
            return Ok(device.map(|device| json!({ "device": device })));
        }
        if self.hidden_variables.contains(name) {
            return Err(OperationError::new(format!(
                "a report does not have the value of `{name}`"
            )));
        }

        // A stranger's report must not set a variable that names a file or a program.
        let value = self.variables.get(name);
        let text = value.and_then(Json::as_str).unwrap_or_default();
        if name == variables::PROVISIONER.name() && text.contains('/') {
            return Err(OperationError::new(format!(
                "a plan from a report does not read the playbook that `{name}` names"
            )));
        }
        let mut public = PUBLIC_VARIABLES.iter();
        if public.any(|variable| variable.name() == name) {
            Ok(value.cloned())
        } else {
            Ok(None)
        }
    }
}

/// Leaves out a value that is not plain, such as `user:password@host`.
fn read_public_variables(site: &ClusterSite, host: &str) -> BTreeMap<String, Json> {
    let mut values = BTreeMap::new();
    for variable in PUBLIC_VARIABLES {
        if let Ok(Some(value)) = site.variable(host, variable)
            && is_plain(&value)
        {
            values.insert(variable.name().to_owned(), value);
        }
    }
    values
}

fn is_plain(value: &Json) -> bool {
    match value {
        Json::String(text) => is_plain_text(text),
        Json::Array(items) => items.iter().all(is_plain),
        Json::Object(fields) => fields.values().all(is_plain),
        _ => true,
    }
}

/// The model of a machine. A live plan sees all of it, but it is recorded without its secrets.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct ObservedMachine(pub(super) MachineModel);

impl Serialize for ObservedMachine {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Redacted::new(self.0.clone()).serialize(serializer)
    }
}

/// Removes the reasons why members are unhealthy. They may quote a login or the options of SSH.
pub(super) fn hide_health_reasons(members: &mut [ObservedMember]) {
    for member in members {
        if let MemberHealth::Sick { reason } = &mut member.health {
            "the reason is not recorded".clone_into(reason);
        }
    }
}

/// The members of an etcd cluster. It is recorded as an [`EtcdViewRecord`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "EtcdViewRecord", into = "EtcdViewRecord")]
pub(super) struct EtcdView(pub(super) ClusterView);

#[derive(Serialize, Deserialize)]
struct EtcdViewRecord {
    view: ClusterView,
    /// The JSON of a view leaves this out, but hosts are matched with members by it.
    configured_on: BTreeMap<String, u64>,
}

impl From<EtcdView> for EtcdViewRecord {
    fn from(EtcdView(mut view): EtcdView) -> Self {
        hide_health_reasons(&mut view.members);
        Self {
            configured_on: std::mem::take(&mut view.configured_on),
            view,
        }
    }
}

impl From<EtcdViewRecord> for EtcdView {
    fn from(record: EtcdViewRecord) -> Self {
        Self(ClusterView {
            configured_on: record.configured_on,
            ..record.view
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::{TestCluster, view_of};

    fn load_site(at: &str, node1: &Json) -> Result<ClusterSite, OperationError> {
        let record = json!({ "groups": {}, "hosts": { "node1": node1 }, "at": at, "state": {} });
        let recording: StateRecording = serde_json::from_value(record).expect("a recording");
        recording.to_site(&TestCluster::new().cx.site)
    }

    #[test]
    fn the_login_in_the_health_of_a_member_is_not_recorded() {
        let mut view = view_of("+-");
        view.members[1].health = MemberHealth::Sick {
            reason: "hunter2@node2: permission denied".to_owned(),
        };

        let text = serde_json::to_string(&EtcdView(view)).expect("JSON");

        assert!(!text.contains("hunter2"), "{text}");
    }

    #[test]
    fn a_report_from_an_impossible_time_is_refused() {
        for at in ["1969-01-01T00:00:00Z", "9999-01-01T00:00:00Z"] {
            let why = load_site(at, &json!({})).err().expect("a refusal");
            assert_eq!(why.message, "the time of the report is impossible");
        }
    }

    #[test]
    fn a_report_leads_to_no_host_no_playbook_and_no_hidden_value() {
        let node1 = json!({
            "variables": { "provisioner": "/tmp/theirs.yml" },
            "hidden_variables": ["kubeadm_patches"],
        });
        let site = load_site("2026-01-01T00:00:00Z", &node1).expect("a site");

        let route = (site.target)("node1").err();
        let playbook = site.variable("node1", variables::PROVISIONER).err();
        let hidden = site.variable("node1", variables::KUBEADM_PATCHES).err();

        assert_eq!(
            [route, playbook, hidden].map(|why| why.expect("a refusal").message),
            [
                "a report leads to no host",
                "a plan from a report does not read the playbook that `provisioner` names",
                "a report does not have the value of `kubeadm_patches`",
            ]
        );
    }
}
