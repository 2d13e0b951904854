//! The settings of a running cluster in their three states: the inventory, kubeadm's ConfigMaps, and the files on each node.
//!
//! `kubeadm upgrade` writes the files again from the ConfigMaps, so a setting lasts only if both have it:
//! <https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-reconfigure/>.

pub(crate) mod changes;
pub(crate) mod declared;
pub(crate) mod documents;
mod foreign;
pub(crate) mod installed;
pub(crate) mod kubeadm;
pub(crate) mod node;
pub(crate) mod pod;
pub(crate) mod rules;
pub(crate) mod running_kubelet;
pub(crate) mod update;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::fan_out::try_join_hosts;
use crate::engine::variables;
use crate::facts::encryption;
use crate::facts::manifests::{ManifestText, read_manifests};
use crate::facts::settings::{self, SettingDifference, items, to_text};
use crate::facts::spec::ClusterSpec;
use changes::SettingChange;
use documents::{AppliedSettings, DocumentKind, SettingDocuments, merge_settings};
use indexmap::IndexMap;
use installed::InstalledSettings;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::KUBESPRAY_PKI;
use node::{ClusterSettings, NodeSettings};
use serde_json::{Value as Json, json};

/// The name that is shown in place of a host if a difference concerns the whole cluster.
pub(crate) const CLUSTER: &str = "cluster";
/// An annotation of kube-proxy's ConfigMap that holds the previous configuration. It stays until
/// all pods run with the new one.
pub(crate) const PREVIOUS_PROXY_CONFIGURATION: &str = "kopsrun.io/previous-configuration";

/// The differences between the settings of a cluster and the inventory.
#[derive(Default)]
pub(crate) struct SettingsDrift {
    /// The reason why kopsrun writes no settings, if another tool manages them.
    pub(crate) foreign_owner: Option<&'static str>,
    /// The differences that no step changes, as pairs of a host and a sentence.
    pub(crate) reported: Vec<(String, String)>,
    /// The documents in the ConfigMaps.
    pub(crate) configured: SettingDocuments,
    /// The `configured` documents with the inventory's settings merged in.
    pub(crate) desired: SettingDocuments,
    /// True if an interrupted run has written new settings for kube-proxy. `configured` then still
    /// has the previous ones.
    pub(crate) is_proxy_begun: bool,
    /// The ConfigMaps that are to be written.
    pub(crate) uploads: Vec<DocumentKind>,
    /// Add-ons whose manifests have changed.
    pub(crate) manifests: Vec<ManifestText>,
    pub(crate) nodes: Vec<NodeSettings>,
    /// The differences that steps change, as pairs of a host and a sentence.
    pub(crate) differences: Vec<(String, String)>,
    /// Changes that are not safe, each with its reason.
    pub(crate) refusals: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// Returns one line `hosts: text` for each distinct text, with all hosts that have it.
pub(crate) fn group_by_text<'a>(all: impl IntoIterator<Item = (&'a str, String)>) -> Vec<String> {
    let mut hosts = IndexMap::<String, Vec<&str>>::new();
    for (host, text) in all {
        hosts.entry(text).or_default().push(host);
    }
    let line = |(text, hosts): (String, Vec<&str>)| format!("{}: {text}", hosts.join(", "));
    hosts.into_iter().map(line).collect()
}

/// Returns hints with the inventory lines that would keep the manual edits of these hosts.
pub(crate) fn advise_keeping<'a>(
    all: impl Iterator<Item = (&'a str, &'a [SettingChange])>,
) -> Vec<String> {
    let lines = all.flat_map(|(host, edits)| {
        let lines = changes::list_inventory_lines(edits.iter()).into_iter();
        lines.map(move |line| (host, line))
    });
    let lines = group_by_text(lines).into_iter();
    lines
        .map(|line| format!("to keep the edits, add to the inventory for {line}"))
        .collect()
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
        other => settings::format_document(&json!([other]), true)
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

/// Returns why kopsrun must not write the cluster's settings, or `None` if it may.
pub(crate) fn find_foreign_owner(
    site: &ClusterSite,
    spec: &ClusterSpec,
    cluster: &Json,
) -> Result<Option<&'static str>, StepFailure> {
    let provisioner = site.variable(&spec.control_plane_hosts[0], variables::PROVISIONER)?;
    if provisioner.as_deref() == Some("kubespray") || cluster["certificatesDir"] == KUBESPRAY_PKI {
        return Ok(Some(
            "kubespray writes this cluster's settings, and its next run would undo a change: change them in its inventory",
        ));
    }
    Ok(cluster.is_null().then_some(
        "kubeadm has not made this cluster, so apply writes no settings: change them on the nodes",
    ))
}

/// Returns the document in [`PREVIOUS_PROXY_CONFIGURATION`], or `None` if there is none.
async fn read_previous_proxy(kube: &KubeClient) -> Result<Option<Json>, StepFailure> {
    let map = kube
        .config_map("kube-system", DocumentKind::Proxy.config_map().0)
        .await?;
    let text = map.and_then(|map| {
        map.metadata
            .annotations?
            .remove(PREVIOUS_PROXY_CONFIGURATION)
    });
    Ok(text.and_then(|text| settings::parse_document(text.as_bytes())))
}

impl SettingsDrift {
    /// Compares the ConfigMaps and the nodes `hosts` with the inventory.
    ///
    /// `is_limited` is true with `--limit`. With `discards_edits`, a manual edit is a difference
    /// like any other.
    ///
    /// # Errors
    /// The inventory has a mistake, or a node can't be read.
    pub(crate) async fn read(
        site: &ClusterSite,
        kube: &KubeClient,
        spec: &ClusterSpec,
        hosts: &[String],
        is_limited: bool,
        discards_edits: bool,
    ) -> Result<Self, StepFailure> {
        super::inventory_names::check_variable_names(site, hosts)?;

        let (mut configured, applied, previous) = tokio::try_join!(
            SettingDocuments::read(kube),
            AppliedSettings::read(kube),
            read_previous_proxy(kube)
        )?;
        let is_proxy_begun = previous.is_some();
        configured.proxy = previous.unwrap_or(configured.proxy);

        let declared = SettingDocuments::from_inventory(spec, &configured);
        let mut drift = Self {
            foreign_owner: find_foreign_owner(site, spec, &configured.cluster)?,
            desired: configured.merge(&applied.documents, &declared),
            configured,
            is_proxy_begun,
            ..Self::default()
        };
        if drift.foreign_owner.is_some() {
            return drift.report_only(site, &declared, hosts).await;
        }

        let flags = settings::list_extra_flags(&drift.desired.cluster["apiServer"]);
        if spec.encrypts_secrets == Some(true)
            && flags.iter().all(|flag| flag.0 != encryption::FLAG)
        {
            drift.desired.cluster = merge_settings(
                &drift.desired.cluster,
                &Json::Null,
                &encryption::cluster_settings(),
            );
        }

        let all = ClusterSettings {
            site,
            spec,
            configured: &drift.configured,
            desired: &drift.desired,
            discards_edits,
        };

        // Validate first, because a misspelt key would otherwise be refused for another reason.
        let first = hosts
            .iter()
            .find(|host| spec.is_control_plane(host))
            .unwrap_or(&spec.control_plane_hosts[0]);
        let changed = DocumentKind::ALL
            .into_iter()
            .filter(|kind| !drift.compare_document(*kind).is_empty());
        if changed.count() > 0 {
            drift
                .validate(site, first, &[&drift.desired.kubelet, &drift.desired.proxy])
                .await?;
        }

        let reads = hosts.iter().map(|host| NodeSettings::read(&all, host));
        let nodes = try_join_hosts(reads.collect::<Vec<_>>()).await?;
        let mut checked = vec![&drift.desired.kubelet];
        for node in nodes.iter().filter(|node| !node.updates.is_empty()) {
            if let Some(kubelet) = node.desired.get(&ComponentKind::Kubelet)
                && !checked.contains(&kubelet)
            {
                drift.validate(site, first, &[kubelet]).await?;
                checked.push(kubelet);
            }
        }

        drift.add_nodes(nodes);
        let has_planes = !is_limited
            || spec
                .control_plane_hosts
                .iter()
                .all(|host| hosts.contains(host));
        drift.add_documents(&declared, [has_planes, !is_limited, !is_limited]);

        if !is_limited {
            drift.manifests = read_manifests(spec.manifests())?;
            drift
                .manifests
                .retain(|file| !applied.manifests.contains(&file.checksum()));
            let texts = drift
                .manifests
                .iter()
                .map(|file| format!("the manifest {} is new or has changed", file.path.display()));
            drift
                .differences
                .extend(texts.map(|text| (CLUSTER.to_owned(), text)));
        }
        Ok(drift)
    }

    fn compare_document(&self, kind: DocumentKind) -> Vec<SettingDifference> {
        settings::compare_documents(self.configured.get(kind), self.desired.get(kind))
    }

    /// Validates the desired ClusterConfiguration and `others` with the kubeadm of `host`.
    async fn validate(
        &self,
        site: &ClusterSite,
        host: &str,
        others: &[&Json],
    ) -> Result<(), StepFailure> {
        let installed = InstalledSettings::read(site.host(host).await?, true, &[]).await?;
        let api_server = installed.document(ComponentKind::ApiServer);
        let others: Vec<_> = others
            .iter()
            .copied()
            .filter(|document| !document.is_null())
            .collect();
        kubeadm::validate(
            &installed.remote,
            &self.desired.cluster,
            api_server,
            &others,
        )
        .await
    }

    /// Collects the differences of a cluster whose settings another tool writes. No step changes
    /// them.
    async fn report_only(
        mut self,
        site: &ClusterSite,
        declared: &SettingDocuments,
        hosts: &[String],
    ) -> Result<Self, StepFailure> {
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

        let comparisons: Vec<_> = hosts
            .iter()
            .map(|host| foreign::compare_host(site, declared, host))
            .collect();
        for (host, texts) in hosts.iter().zip(try_join_hosts(comparisons).await?) {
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
    pub(crate) fn restarts_control_plane(&self) -> bool {
        let mut updates = self.nodes.iter().flat_map(|node| &node.updates);
        updates.any(|update| update.restarts && update.kind != ComponentKind::Kubelet)
    }
}
