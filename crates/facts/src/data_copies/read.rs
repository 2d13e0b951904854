//! Reads the data sets of all systems that have a rule. On a cluster without such a system, that
//! is one request.

use super::rules::{CopyRule, PODS, SystemSets, parse_rules};
use super::{ApplicationData, DataSet, UnreadReason};
use crate::api_resources::{ServedResource, encode_segment, list_group_resources};
use crate::node;
use crate::settings::{items, to_text};
use futures::future::join_all;
use kopsrun_cluster::kube::{KubeClient, is_ready};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::{KOPSRUN_COPY_RULES, KOPSRUN_IGNORED_COPIES, Variable};
use kopsrun_step_engine::{OperationError, groups};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use tokio::sync::OnceCell;

/// Returns the values that a variable has on the control-plane hosts and on the first worker.
fn list_values(site: &ClusterSite, variable: Variable<Json>) -> Result<Vec<Json>, OperationError> {
    let mut hosts = groups::control_plane_hosts(site);
    hosts.extend(groups::workers(site).into_iter().take(1));

    let mut values = Vec::new();
    for host in hosts {
        values.extend(site.variable(&host, variable)?);
    }
    values.dedup();
    Ok(values)
}

/// Returns the names of the sets and systems that the operator has excluded.
fn list_ignored(site: &ClusterSite) -> Result<BTreeSet<String>, OperationError> {
    let mut names = BTreeSet::new();
    for value in list_values(site, KOPSRUN_IGNORED_COPIES)? {
        match &value {
            Json::String(text) => names.extend(text.split(',').map(|one| one.trim().to_owned())),
            Json::Array(_) => names.extend(items(&value).map(to_text)),
            _ => return Err(KOPSRUN_IGNORED_COPIES.refuse(&value, "a list of names")),
        }
    }
    Ok(names)
}

impl ApplicationData {
    /// Reads all data sets but the ignored ones.
    ///
    /// # Errors
    /// A rule of the inventory is wrong, or the API server doesn't list its groups. A system whose
    /// objects can't be read is no error, because its webhook may run on the node to be repaired.
    pub async fn read(site: &ClusterSite, kube: &KubeClient) -> Result<Self, OperationError> {
        let ignored = list_ignored(site)?;
        let mut rules = parse_rules(&list_values(site, KOPSRUN_COPY_RULES)?)?;
        rules.retain(|system, _| !ignored.contains(system));

        let mut api_groups = Vec::new();
        for resource in rules.values().flat_map(CopyRule::list_resources) {
            if resource != PODS {
                api_groups.push(resource.split_once('.').map_or("", |parts| parts.1));
            }
        }
        let reader = SystemReader {
            kube,
            served: list_group_resources(kube, Some(&api_groups)).await?,
            ready_nodes: OnceCell::new(),
        };

        let mut reads = Vec::new();
        for (system, rule) in &rules {
            reads.push(reader.read_system(system, rule));
        }
        let mut data = Self::default();
        for (system, result) in rules.keys().zip(join_all(reads).await) {
            match result {
                Ok(sets) => data.sets.extend(sets),
                Err(why) => drop(
                    data.unread
                        .insert(system.clone(), UnreadReason(why.message)),
                ),
            }
        }
        data.sets.retain(|_, set| !ignored.contains(&set.name));
        Ok(data)
    }
}

struct SystemReader<'a> {
    kube: &'a KubeClient,
    served: Vec<ServedResource>,
    /// The names of the Ready nodes. They are listed only if a system has objects.
    ready_nodes: OnceCell<BTreeSet<String>>,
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

    async fn list_ready_nodes(&self) -> Result<BTreeSet<String>, OperationError> {
        let nodes = self.kube.nodes().await?;
        let ready = nodes.iter().filter(|one| is_ready(one));
        Ok(ready.map(|one| node::name(one).to_owned()).collect())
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

        let ready = self.ready_nodes.get_or_try_init(|| self.list_ready_nodes());
        let ready = ready.await?;
        let resource = &rule.copies.resource;
        let path = self.find_path(resource, &rule.copies.selector);
        let path = path.ok_or_else(|| OperationError::new(format!("{resource} is not served")))?;
        kube.for_each_object(&path, |one| {
            sets.add_copy(&one.use_to_refuse_or_wait(), |name| ready.contains(name));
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
