//! Reads the data sets of all systems that have a rule. On a cluster without such a system, that
//! is one request.

use super::rules::{CopyHomes, CopyRule, PODS, SystemSets, parse_rules};
use super::{ApplicationData, DataSet, UnreadReason};
use crate::api_resources::{ServedResource, encode_segment, list_group_resources};
use crate::settings::{items, to_text};
use futures::future::join_all;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::{KOPSRUN_COPY_RULES, KOPSRUN_IGNORED_COPIES};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::OnceCell;

/// Returns the names of the sets and systems that the operator has excluded.
fn list_ignored(site: &ClusterSite) -> Result<BTreeSet<String>, OperationError> {
    let mut names = BTreeSet::new();
    for value in site.list_cluster_values(KOPSRUN_IGNORED_COPIES)? {
        match &value {
            Json::String(text) => names.extend(text.split(',').map(|one| one.trim().to_owned())),
            Json::Array(_) => names.extend(items(&value).map(to_text)),
            _ => return Err(KOPSRUN_IGNORED_COPIES.refuse(&value, "a list of names")),
        }
    }
    Ok(names)
}

impl ApplicationData {
    /// Reads all data sets once. See [`CopyReader`] for the errors.
    pub async fn read(site: &ClusterSite, kube: &KubeClient) -> Result<Self, OperationError> {
        CopyReader::new(site)?.read_data(kube).await
    }
}

/// Reads the data sets again and again. It parses the rules and finds their resources only once.
pub struct CopyReader {
    rules: BTreeMap<String, CopyRule>,
    /// The systems whose rules come from the inventory.
    own_systems: BTreeSet<String>,
    ignored: BTreeSet<String>,
    served: OnceCell<Vec<ServedResource>>,
}

impl CopyReader {
    /// # Errors
    /// A rule of the inventory is wrong.
    pub fn new(site: &ClusterSite) -> Result<Self, OperationError> {
        let added = site.list_cluster_values(KOPSRUN_COPY_RULES)?;
        let entries = added.iter().filter_map(Json::as_object).flatten();
        Ok(Self {
            rules: parse_rules(&added)?,
            own_systems: entries.map(|(system, _)| system.clone()).collect(),
            ignored: list_ignored(site)?,
            served: OnceCell::new(),
        })
    }

    fn list_active_rules(&self) -> impl Iterator<Item = (&String, &CopyRule)> {
        let rules = self.rules.iter();
        rules.filter(|(system, _)| !self.ignored.contains(*system))
    }

    async fn list_served(&self, kube: &KubeClient) -> Result<Vec<ServedResource>, OperationError> {
        let mut api_groups = Vec::new();
        for (_, rule) in self.list_active_rules() {
            for resource in rule.list_resources().filter(|resource| *resource != PODS) {
                api_groups.push(resource.split_once('.').map_or("", |parts| parts.1));
            }
        }
        list_group_resources(kube, Some(&api_groups)).await
    }

    /// Reads all data sets but the ignored ones.
    ///
    /// # Errors
    /// The API server doesn't list its groups. A system whose objects can't be read is no error,
    /// because its webhook may run on the node to be repaired.
    pub async fn read_data(&self, kube: &KubeClient) -> Result<ApplicationData, OperationError> {
        let reader = SystemReader {
            kube,
            served: self
                .served
                .get_or_try_init(|| self.list_served(kube))
                .await?,
            nodes: OnceCell::new(),
        };

        let mut systems = Vec::new();
        let mut reads = Vec::new();
        for (system, rule) in self.list_active_rules() {
            systems.push(system);
            reads.push(reader.read_system(system, rule));
        }
        let mut data = ApplicationData::default();
        for (system, result) in systems.into_iter().zip(join_all(reads).await) {
            match result {
                Ok(sets) => data.sets.extend(sets),
                Err(why) => {
                    data.unread
                        .insert(system.clone(), UnreadReason(why.message));
                }
            }
        }

        data.unused_settings = self.list_unused_settings(&reader, &data);
        data.ignored.clone_from(&self.ignored);
        data.sets.retain(|_, set| !self.ignored.contains(&set.name));
        Ok(data)
    }

    /// Returns a sentence for each rule and each ignored name of the inventory that has no effect.
    fn list_unused_settings(
        &self,
        reader: &SystemReader<'_>,
        data: &ApplicationData,
    ) -> Vec<String> {
        let mut unused = Vec::new();
        for (system, rule) in self.list_active_rules() {
            if self.own_systems.contains(system) && reader.find_path(&rule.resource, "").is_none() {
                unused.push(format!(
                    "the rule {system} in `{KOPSRUN_COPY_RULES}` has no effect: the cluster doesn't serve {}",
                    rule.resource
                ));
            }
        }

        // The name may be that of a set which could not be read.
        if !data.unread.is_empty() {
            return unused;
        }
        for name in &self.ignored {
            if !self.rules.contains_key(name) && !data.sets.values().any(|set| set.name == *name) {
                unused.push(format!(
                    "{name} in `{KOPSRUN_IGNORED_COPIES}` has no effect: it is neither a data set nor a system"
                ));
            }
        }
        unused
    }
}

struct SystemReader<'a> {
    kube: &'a KubeClient,
    served: &'a [ServedResource],
    /// They are listed only if a system has objects.
    nodes: OnceCell<Vec<Node>>,
}

impl SystemReader<'_> {
    /// Returns `None` if the cluster doesn't serve the resource.
    fn find_path(&self, resource: &str, selector: &str) -> Option<String> {
        let path = if resource == PODS {
            "/api/v1/pods".to_owned()
        } else {
            let mut served = self.served.iter();
            served.find(|one| one.is_called(resource))?.path(None)
        };
        if selector.is_empty() {
            return Some(path);
        }
        Some(format!("{path}?labelSelector={}", encode_segment(selector)))
    }

    async fn read_system(
        &self,
        system: &str,
        rule: &CopyRule,
    ) -> Result<Vec<(String, DataSet)>, OperationError> {
        let kube = self.kube;
        let mut sets = SystemSets::new(system, rule);
        if let Some(path) = self.find_path(&rule.resource, &rule.selector) {
            kube.for_each_object(&path, |one| sets.add_set(&one.use_to_refuse_or_wait()))
                .await?;
        }
        if sets.is_empty() {
            return Ok(Vec::new());
        }

        let homes = CopyHomes::new(self.nodes.get_or_try_init(|| kube.nodes()).await?);
        let resource = &rule.copies.resource;
        let path = self.find_path(resource, &rule.copies.selector);
        let path = path.ok_or_else(|| OperationError::new(format!("{resource} is not served")))?;
        kube.for_each_object(&path, |one| {
            sets.add_copy(&one.use_to_refuse_or_wait(), &homes);
        })
        .await?;

        if let Some(source) = &rule.progress
            && let Some(path) = self.find_path(&source.resource, "")
        {
            kube.for_each_object(&path, |one| {
                sets.add_progress(&one.use_to_refuse_or_wait(), source);
            })
            .await?;
        }
        Ok(sets.into_sets())
    }
}
