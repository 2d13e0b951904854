//! Compares the settings in kubeadm's ConfigMaps and on the nodes with the inventory. No I/O.

mod foreign;
mod node;

pub use node::NodeSettings;

use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::configuration::documents::{DocumentKind, SettingDocuments, merge_settings};
use kopsrun_facts::configuration::{
    CLUSTER, advise_keeping, find_foreign_owner, group_by_text, kubeadm, rules, running_kubelet,
};
use kopsrun_facts::manifests::ManifestText;
use kopsrun_facts::settings::{self, SettingDifference, items, to_text};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::{encryption, inventory_names};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use node::ClusterSettings;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The number of kubeadm processes that validate documents on one host at the same time.
const VALIDATIONS_AT_ONCE: usize = 4;

/// The part of the cluster that is compared with the inventory.
pub struct DriftScope<'a> {
    /// The hosts to compare. All of them are nodes.
    pub hosts: &'a [String],
    /// True with `--limit`.
    pub is_limited: bool,
    /// True if a manual edit is a difference like any other.
    pub discards_edits: bool,
}

/// The differences between the settings of a cluster and the inventory.
#[derive(Default)]
pub struct SettingsDrift {
    /// The reason why kopsrun writes no settings, if another tool manages them.
    pub foreign_owner: Option<&'static str>,
    /// The differences that no step changes, as pairs of a host and a sentence.
    pub reported: Vec<(String, String)>,
    /// The documents in the ConfigMaps.
    pub configured: SettingDocuments,
    /// The `configured` documents with the inventory's settings merged in.
    pub desired: SettingDocuments,
    /// True if an interrupted run has written new settings for kube-proxy. `configured` then still
    /// has the previous ones.
    pub is_proxy_begun: bool,
    /// The ConfigMaps that are to be written.
    pub uploads: Vec<DocumentKind>,
    /// Add-ons whose manifests have changed.
    pub manifests: Vec<ManifestText>,
    pub nodes: Vec<NodeSettings>,
    /// The differences that steps change, as pairs of a host and a sentence.
    pub differences: Vec<(String, String)>,
    /// Changes that are not safe, each with its reason.
    pub refusals: Vec<String>,
    pub notes: Vec<String>,
}

fn describe_setting(kind: DocumentKind, setting: &SettingDifference) -> String {
    let map = kind.config_map().0;
    let name = setting.name();
    let show = |value: &Json| match value {
        _ if name.contains("extraEnvs") || name.starts_with("staticPodURLHeader") => {
            "a value".to_owned()
        }
        flags if name.contains(".extraArgs.") && flags.is_array() => {
            let values: Vec<_> = items(flags)
                .map(|flag| format!("'{}'", to_text(&flag["value"])))
                .collect();
            values.join(" and ")
        }
        other => settings::format_one_line(&json!([other]))
            .trim_end()
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned(),
    };

    match (&setting.from, &setting.to) {
        (Json::Null, to) => format!("the ConfigMap {map} lacks {name}: {}", show(to)),
        (_, Json::Null) => format!("the ConfigMap {map} has {name}, which is no longer declared"),
        (from, to) => format!(
            "the ConfigMap {map} has {name}: {} instead of {}",
            show(from),
            show(to)
        ),
    }
}

/// Returns `name: value` for each declared setting that has another value in the running kubelet
/// than in its file. Returns `None` if the kubelet's configuration can't be fetched.
pub fn compare_running_kubelet(
    site: &ClusterSite,
    spec: &ClusterSpec,
    host: &str,
    node: &str,
    state: &ClusterState,
) -> PlanResult<Option<Vec<String>>> {
    let mut declared = settings::list_settings(&spec.kubelet_overrides);
    let host_overrides = site
        .variable(host, variables::KUBELET_CONFIGURATION)?
        .filter(Json::is_object);
    declared.extend(host_overrides.iter().flat_map(settings::list_settings));
    if declared.is_empty() {
        return Ok(Some(Vec::new()));
    }

    let machine = state.host(host).machine();
    let running = state.running_kubelet_settings(node);
    let mut written = settings::list_settings(&running_kubelet::read_file(machine?));
    written.retain(|path, _| declared.contains_key(path));
    Ok(running?.map(|running| running_kubelet::list_overridden(running, &written)))
}

impl SettingsDrift {
    /// Compares the ConfigMaps and the nodes with the inventory.
    ///
    /// # Errors
    /// The inventory has a mistake, or a node can't be read.
    pub fn decide(
        site: &ClusterSite,
        spec: &ClusterSpec,
        scope: &DriftScope<'_>,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let hosts = scope.hosts;
        state.compute_once(&["variable_names"], || {
            inventory_names::check_variable_names(site)
        })?;

        let configured = state.setting_documents();
        let applied = state.applied_settings();
        let previous_proxy = state.previous_proxy_settings();
        PlanChecks::default()
            .and(&configured)
            .and(&applied)
            .and(&previous_proxy)
            .finish()?;

        let applied = applied?;
        let previous_proxy = previous_proxy?;
        let mut configured = configured?.clone();
        if let Some(previous) = previous_proxy {
            configured.proxy.clone_from(previous);
        }

        let declared = SettingDocuments::from_inventory(spec, &configured);
        let mut drift = Self {
            foreign_owner: find_foreign_owner(site, spec, &configured.cluster)?,
            desired: configured.merge(&applied.documents, &declared),
            configured,
            is_proxy_begun: previous_proxy.is_some(),
            ..Self::default()
        };
        if drift.foreign_owner.is_some() {
            return drift.report_only(site, &declared, hosts, state);
        }
        if spec.encrypts_secrets == Some(true) {
            drift.add_encryption_flag();
        }

        let nodes = drift.compare_nodes(spec, scope, state)?;
        drift.add_nodes(nodes);

        let is_whole = !scope.is_limited;
        let mut control_plane = spec.control_plane_hosts.iter();
        let has_control_plane = is_whole || control_plane.all(|host| hosts.contains(host));
        drift.add_documents(&declared, [has_control_plane, is_whole, is_whole]);
        if is_whole {
            drift.add_manifests(state.declared_manifests(spec)?, &applied.manifests);
        }
        Ok(drift)
    }

    fn compare_document(&self, kind: DocumentKind) -> Vec<SettingDifference> {
        settings::compare_documents(self.configured.get(kind), self.desired.get(kind))
    }

    /// Gives the desired API server kopsrun's encryption configuration, unless it has one.
    fn add_encryption_flag(&mut self) {
        let cluster = &mut self.desired.cluster;
        let flags = settings::list_extra_flags(&cluster["apiServer"]);
        if flags.iter().all(|flag| flag.0 != encryption::FLAG) {
            *cluster = merge_settings(cluster, &Json::Null, &encryption::cluster_settings());
        }
    }

    /// Compares each node with the desired documents. Refuses documents that kubeadm finds invalid.
    fn compare_nodes(
        &self,
        spec: &ClusterSpec,
        scope: &DriftScope<'_>,
        state: &ClusterState,
    ) -> PlanResult<Vec<NodeSettings>> {
        let first = scope.hosts.iter().find(|host| spec.is_control_plane(host));
        let validator = state.host(first.unwrap_or(&spec.control_plane_hosts[0]));

        // Validate first, because a misspelt key would otherwise be refused for another reason.
        let is_changed = |kind| !self.compare_document(kind).is_empty();
        if DocumentKind::ALL.into_iter().any(is_changed) {
            self.validate(validator, &[&self.desired.kubelet, &self.desired.proxy])?;
        }

        let all = ClusterSettings {
            spec,
            configured: &self.configured,
            desired: &self.desired,
            discards_edits: scope.discards_edits,
        };
        let compare = |host: &String| {
            state.compute_once(&["node_settings", host], || {
                NodeSettings::decide(&all, state.host(host))
            })
        };
        let nodes = collect_all(scope.hosts.iter().map(compare))?;

        // A node's patches may give its kubelet a document of its own.
        let mut kubelets = Vec::new();
        for node in nodes.iter().filter(|node| !node.updates.is_empty()) {
            if let Some(kubelet) = node.desired.get(&ComponentKind::Kubelet)
                && *kubelet != self.desired.kubelet
                && !kubelets.contains(&kubelet)
            {
                kubelets.push(kubelet);
            }
        }
        for some in kubelets.chunks(VALIDATIONS_AT_ONCE) {
            collect_all(some.iter().map(|one| self.validate(validator, &[*one])))?;
        }
        Ok(nodes)
    }

    /// Validates the desired ClusterConfiguration and `others` with the kubeadm of `host`.
    fn validate(&self, host: ClusterHost<'_>, others: &[&Json]) -> PlanResult<()> {
        let installed = host.installed_settings(true, &[])?;
        let api_server = installed.document(ComponentKind::ApiServer);
        let mut others = others.to_vec();
        others.retain(|document| !document.is_null());

        match host.kubeadm_objection(&self.desired.cluster, api_server, &others)? {
            Some(why) => Err(kubeadm::explain_invalid(why).into()),
            None => Ok(()),
        }
    }

    /// Adds the manifests of add-ons whose checksum is not among the `applied` ones.
    fn add_manifests(&mut self, declared: &[ManifestText], applied: &BTreeSet<String>) {
        for file in declared {
            if !applied.contains(&file.checksum()) {
                let text = format!("the manifest {} is new or has changed", file.path.display());
                self.differences.push((CLUSTER.to_owned(), text));
                self.manifests.push(file.clone());
            }
        }
    }

    /// Collects the differences of a cluster whose settings another tool writes. No step changes
    /// them.
    fn report_only(
        mut self,
        site: &ClusterSite,
        declared: &SettingDocuments,
        hosts: &[String],
        state: &ClusterState,
    ) -> PlanResult<Self> {
        for kind in DocumentKind::ALL {
            let mut differences = self.compare_document(kind);
            // kubespray sets `controlPlaneEndpoint` to a name for the local load balancer, and its
            // kubelets don't read their ConfigMap.
            differences.retain(|setting| {
                kind != DocumentKind::Kubelet && setting.name() != "controlPlaneEndpoint"
            });
            self.reported.extend(
                differences
                    .iter()
                    .map(|setting| (CLUSTER.to_owned(), describe_setting(kind, setting))),
            );
        }
        if self.configured.proxy.is_null() && declared.proxy != json!({}) {
            let text =
                "kube_proxy_configuration can't be compared: there is no ConfigMap kube-proxy";
            self.reported.push((CLUSTER.to_owned(), text.to_owned()));
        }

        let compare = |host: &String| {
            state.compute_once(&["foreign_settings", host], || {
                foreign::compare_host(site, declared, state.host(host))
            })
        };
        for (host, texts) in hosts.iter().zip(collect_all(hosts.iter().map(compare))?) {
            self.reported
                .extend(texts.into_iter().map(|text| (host.clone(), text)));
        }

        if !self.reported.is_empty() {
            self.notes.extend(self.foreign_owner.map(str::to_owned));
        }
        Ok(self)
    }

    fn add_nodes(&mut self, nodes: Vec<NodeSettings>) {
        for node in &nodes {
            let at_host = |text| (node.host.clone(), text);
            self.differences
                .extend(node.differences.iter().cloned().map(at_host));
            let edits = node
                .edits
                .iter()
                .map(|edit| format!("{}, by an edit on the node", edit.describe()));
            self.reported.extend(edits.map(at_host));
        }

        let refusals = nodes
            .iter()
            .flat_map(|node| node.refusals.iter().map(|why| (&*node.host, why.clone())));
        self.refusals = group_by_text(refusals);

        self.notes = advise_keeping(nodes.iter().map(|node| (&*node.host, &*node.edits)));
        if !self.reported.is_empty() {
            self.notes
                .push("to overwrite the edits, add: --discard-edits".to_owned());
        }
        let notes = nodes
            .iter()
            .flat_map(|node| node.notes.iter().map(|note| (&*node.host, note.clone())));
        self.notes.extend(group_by_text(notes));

        self.nodes = nodes;
    }

    /// Adds the differences and refusals of the ConfigMaps.
    ///
    /// `is_selected` says for each of `DocumentKind::ALL` whether all nodes that use the document
    /// are selected. If not, its ConfigMap is not written: the other nodes would look manually
    /// edited.
    fn add_documents(&mut self, declared: &SettingDocuments, is_selected: [bool; 3]) {
        let mut refusals = Vec::new();
        for (kind, is_selected) in DocumentKind::ALL.into_iter().zip(is_selected) {
            let name = kind.config_map().0;
            let differences = self.compare_document(kind);

            if self.configured.get(kind).is_null()
                && !settings::list_settings(declared.get(kind)).is_empty()
            {
                refusals.push(format!(
                    "`{}` is set, but the cluster has no ConfigMap {name}",
                    kind.variable()
                ));
            }
            for setting in &differences {
                if let Some(why) = rules::refuse_setting(kind, setting) {
                    refusals.push(format!(
                        "{}, and that can't be changed: {why}",
                        describe_setting(kind, setting)
                    ));
                }
            }

            let mut texts: Vec<_> = differences
                .iter()
                .map(|setting| describe_setting(kind, setting))
                .collect();
            if kind == DocumentKind::Proxy && self.is_proxy_begun {
                texts.push("a change of kube-proxy's settings is not finished".to_owned());
            }
            if texts.is_empty() {
                continue;
            }

            if is_selected {
                self.uploads.push(kind);
                self.differences
                    .extend(texts.into_iter().map(|text| (CLUSTER.to_owned(), text)));
            } else {
                self.notes.push(format!(
                    "the ConfigMap {name} keeps its old settings until apply runs without --limit"
                ));
            }
        }

        // Replace the refusals of the nodes, which would only repeat these.
        if !refusals.is_empty() {
            self.refusals = refusals;
        }
    }

    /// Returns whether an update restarts a static pod of the control plane.
    pub fn restarts_control_plane(&self) -> bool {
        let mut updates = self.nodes.iter().flat_map(|node| &node.updates);
        updates.any(|update| update.restarts && update.kind != ComponentKind::Kubelet)
    }
}
