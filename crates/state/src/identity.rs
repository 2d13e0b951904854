//! The facts that say which cluster this is, and what the controller remembers of it.

use super::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_backup::{ClusterFingerprint, KnownCluster};
use kopsrun_facts::backup_catalog::{self, HistoryCheck};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::RunSummary;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::run_identity::RunIdentity;

impl ClusterState {
    /// Returns the identity of the cluster: live if it answers, otherwise as this controller last
    /// saw it. Returns `None` if it doesn't answer and was never seen.
    pub fn expected_cluster(&self) -> PlanResult<Option<&KnownCluster>> {
        self.observe(&["expected_cluster"], async |reader| {
            reader.identify_cluster().await
        })
        .map(Option::as_ref)
    }

    /// Returns the CAs and the etcd cluster ID on each etcd host that has any. A host that is
    /// unreachable is left out.
    pub fn disk_fingerprints(&self, site: &ClusterSite) -> PlanResult<Vec<ClusterFingerprint>> {
        let hosts = groups::require_etcd_hosts(site)?;
        let prints = collect_all(hosts.iter().map(|name| {
            let print = self.host(name).observe(&["fingerprint"], async |remote| {
                Ok(cluster_identity::read_disk(remote).await)
            });
            print.attempt()
        }))?;

        let prints = prints.into_iter().flatten().cloned();
        Ok(prints
            .filter(|print| *print != ClusterFingerprint::default())
            .collect())
    }

    /// Returns the cluster that is on the disks as this controller last saw it, or `None` if it
    /// never did. Unlike [`Self::expected_cluster`], it doesn't wait for etcd.
    pub fn last_seen_cluster(&self, site: &ClusterSite) -> PlanResult<Option<&KnownCluster>> {
        let disks = self.disk_fingerprints(site)?;
        self.observe(&["last_seen_cluster"], async move |reader| {
            backup_catalog::find_last_seen(&reader.site, &disks).await
        })
        .map(Option::as_ref)
    }

    /// Says how the running etcd has lost the cluster's data. Returns `None` if nothing shows that, if
    /// etcd has no quorum, and in a recording.
    pub fn lost_data(&self, check: HistoryCheck) -> PlanResult<Option<&str>> {
        let view = self.etcd()?;
        if self.is_recorded() || view.stale {
            return Ok(None);
        }
        let view = view.clone();
        self.observe_secret(&["lost_data", &format!("{check:?}")], async move |reader| {
            backup_catalog::describe_lost_data(&reader.site, reader.etcd().await?, &view, check)
                .await
        })
        .map(Option::as_deref)
    }

    /// Returns the UID of the namespace kube-system in the running etcd, or `None` if etcd has no
    /// such namespace. Fails if the namespace is encrypted.
    pub fn kube_system_uid(&self) -> PlanResult<Option<&String>> {
        self.observe(&["kube_system_uid"], async |reader| {
            cluster_identity::read_kube_system_uid(reader.etcd().await?).await
        })
        .map(Option::as_ref)
    }

    /// Returns true if the running etcd has the id and CAs of `known`, but provably other data.
    pub fn has_other_data(&self, known: &KnownCluster) -> PlanResult<bool> {
        if known.witness.is_none() || known.fingerprint.kube_system_uid.is_some() {
            return Ok(false);
        }
        let known = known.clone();
        let id = self.etcd()?.cluster_id;
        self.observe(&["has_other_data"], async move |reader| {
            let etcd = reader.etcd().await?;
            let now = cluster_identity::live(etcd, id).await;
            Ok(cluster_identity::has_other_data(etcd, &known, &now).await)
        })
        .copied()
    }

    /// Returns the identity by which run records are matched with this cluster.
    pub fn run_identity(&self) -> PlanResult<&RunIdentity> {
        self.observe(&["run_identity"], async |reader| {
            Ok(RunIdentity::read_from_hosts(&reader.site).await)
        })
    }

    /// Returns the runs on this cluster, the oldest first. Their records are on the controller, so
    /// a report has none. Unlike [`Self::open_runs`], it doesn't wait for etcd to identify the
    /// cluster.
    pub fn cluster_runs(&self) -> PlanResult<&[RunSummary]> {
        if self.is_recorded() {
            return Ok(&[]);
        }

        let identity = self.run_identity()?.clone();
        self.read_input(&["cluster_runs"], move |reader| {
            Ok(cluster_identity::cluster_runs(
                &reader.site,
                None,
                &identity,
            ))
        })
        .map(Vec::as_slice)
    }
}
