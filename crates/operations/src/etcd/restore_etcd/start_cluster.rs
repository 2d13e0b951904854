//! From the start on: the new cluster is formed, its revision raised, its data compared, a set of it taken.

use super::member_host::{self, RestoreHost};
use super::restore_context::{PAUSE, RestoreContext};
use crate::backup as sets;
use crate::engine::{StepCheck, StepFailure};
use crate::{backup::drill, node};
use futures::future::{join_all, try_join_all};
use jiff::Timestamp;
use kopsrun_backup::{BackupSet, KnownCluster, KnownClusters, SetEncryption};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember as MemberSeen};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the members may take to find each other.
const FORMING: Duration = Duration::from_secs(300);

impl RestoreContext {
    // --- start

    async fn etcd(&self) -> Result<EtcdCluster, StepFailure> {
        let accesses = self
            .hosts
            .iter()
            .map(|host| Arc::new(host.remote.clone()) as Arc<dyn HostAccess>)
            .collect();
        Ok(EtcdCluster::open(accesses).await?)
    }

    /// Why the cluster isn't formed yet; none: all members serve, under the ids that they should have.
    fn unformed(&self, view: &ClusterView) -> Option<String> {
        let wanted = self.intent.cluster_id();
        if view.cluster_id != wanted {
            return Some(format!(
                "the cluster has the id {:x} instead of {wanted:x}",
                view.cluster_id
            ));
        }
        for host in self.members() {
            let id = self.intent.member_id(host.place());
            if !view.by_id(id).is_some_and(MemberSeen::healthy) {
                return Some(format!("{} doesn't serve yet", host.remote.name));
            }
        }
        match (view.stale, view.leader) {
            (false, Some(_)) => None,
            _ => Some("the members agree on no leader yet".to_owned()),
        }
    }

    pub(super) async fn check_started(&self) -> Result<StepCheck, StepFailure> {
        let members = self.members();
        let running = members.iter().copied().map(RestoreHost::running);
        let running = try_join_all(running).await?;
        if running.iter().any(|r| !r.etcd) {
            return Ok(StepCheck::Needed);
        }
        let Ok(etcd) = self.etcd().await else {
            return Ok(StepCheck::Needed);
        };
        Ok(match etcd.cluster_view().await {
            Ok(view) if self.unformed(&view).is_none() => {
                StepCheck::Done(format!("{} members serve", members.len()))
            }
            _ => StepCheck::Needed,
        })
    }

    pub(super) async fn start(&self) -> Result<(), StepFailure> {
        // Together: none of them is ready before there is a majority.
        self.parts_on(self.members(), "start").await?;
        let begin = Instant::now();
        loop {
            let why = match self.etcd().await {
                Ok(etcd) => match etcd.cluster_view().await {
                    Ok(view) => match self.unformed(&view) {
                        None => return Ok(()),
                        Some(why) => why,
                    },
                    Err(error) => error.to_string(),
                },
                Err(failure) => failure.message,
            };
            if begin.elapsed() > FORMING {
                return Err(StepFailure::new(format!(
                    "the cluster doesn't form within {} s: {why}",
                    FORMING.as_secs()
                ))
                .hint(self.advice()));
            }
            self.run.emit(RunEvent::Progress {
                step: Some("start".to_owned()),
                text: why,
                done: None,
                total: None,
            });
            self.go_on()?;
            tokio::time::sleep(PAUSE).await;
        }
    }

    // --- revision

    pub(super) async fn check_revision(&self) -> Result<StepCheck, StepFailure> {
        let etcd = self.etcd().await?;
        let revision = etcd.revision().await?;
        if revision < self.intent.revision {
            return match self.intent.bump {
                Some(_) => Err(StepFailure::new(format!(
                    "the revision is {revision}, although etcd's tool should have raised it to {}",
                    self.intent.revision
                ))),
                None => Ok(StepCheck::Needed),
            };
        }
        let past = self.set_revision();
        Ok(match etcd.compacted(past).await? {
            true => StepCheck::Done(format!(
                "revision {revision}; whoever watches from {past} or before is told to start anew"
            )),
            false => StepCheck::Needed,
        })
    }

    pub(super) async fn raise_revision(&self) -> Result<(), StepFailure> {
        let etcd = self.etcd().await?;
        let told = std::sync::Mutex::new(Instant::now());
        let progress = |done: u64, total: u64| {
            let mut told = told
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner);
            if told.elapsed() > PAUSE {
                *told = Instant::now();
                self.run.emit(RunEvent::Progress {
                    step: Some("revision".to_owned()),
                    text: format!("{done} of {total} writes"),
                    done: Some(done),
                    total: Some(total),
                });
            }
        };
        if etcd.revision().await? < self.intent.revision {
            etcd.raise_revision(self.intent.revision, &progress).await?;
        }
        // The last revision itself stays: etcd 3.4 gives no hash of data that are compacted to their end.
        Ok(etcd.compact(self.intent.revision - 1).await?)
    }

    fn set_revision(&self) -> i64 {
        let snapshot = self.set.manifest.snapshot.as_ref();
        snapshot.map_or(0, |s| s.summary.revision)
    }

    // --- verify

    pub(super) async fn check_verified(&self) -> Result<StepCheck, StepFailure> {
        let told = self.verified.read();
        let told = told.unwrap_or_else(std::sync::PoisonError::into_inner);
        Ok(told.clone().map_or(StepCheck::Needed, StepCheck::Done))
    }

    pub(super) async fn verify(&self) -> Result<(), StepFailure> {
        let etcd = self.etcd().await?;
        let view = etcd.cluster_view().await?;
        if let Some(why) = self.unformed(&view) {
            return Err(StepFailure::new(why));
        }
        let healthy = view.members.iter().filter(|seen| seen.healthy());
        let members: Vec<_> = healthy.map(|seen| seen.member.clone()).collect();
        let (revision, same) = etcd.compare_hashes(&members).await?;
        if !same {
            return Err(StepFailure::new(format!(
                "the members don't have the same data at revision {revision}"
            )));
        }
        let (_, keys) = etcd.count().await?;
        let wanted = self.set.manifest.snapshot.as_ref().map(|s| s.summary.keys);
        let sentence = format!(
            "{} members serve the same {keys} keys at revision {revision}; the set has {}",
            members.len(),
            wanted.unwrap_or_default()
        );
        // Nobody but kopsrun has written since, unless a try before this one has started it.
        if !self.running && wanted.is_some_and(|wanted| keys < wanted) {
            return Err(StepFailure::new(sentence));
        }
        self.remember(&view)?;
        *self
            .verified
            .write()
            .unwrap_or_else(std::sync::PoisonError::into_inner) = Some(sentence);
        Ok(())
    }

    /// The cluster has a new id from now on, and its sets from before are still its own.
    fn remember(&self, view: &ClusterView) -> Result<(), StepFailure> {
        let id = format!("{:x}", view.cluster_id);
        let manifest = &self.set.manifest;
        // What was seen of it since an earlier try is newer than the set.
        let seen = self.known.as_ref().map(|seen| &seen.fingerprint);
        let seen = seen.filter(|print| print.etcd_cluster_id == id);
        let print = seen.or(manifest.cluster.as_ref());
        let mut fingerprint = print.cloned().unwrap_or_default();
        fingerprint.etcd_cluster_id.clone_from(&id);
        let mut earlier = self
            .known
            .as_ref()
            .map(|seen| seen.earlier.clone())
            .unwrap_or_default();
        earlier.extend(
            self.known
                .iter()
                .map(|s| s.fingerprint.etcd_cluster_id.clone()),
        );
        earlier.extend(manifest.snapshot.iter().map(|s| s.cluster_id.clone()));
        earlier.remove(&id);
        let status = || view.members.iter().filter_map(|s| s.status.as_ref());
        let now = KnownCluster {
            at: Timestamp::now(),
            fingerprint,
            earlier,
            revision: status().map(|s| s.revision).max().unwrap_or_default(),
            raft_index: status().map(|s| s.raft_index).max().unwrap_or_default(),
        };
        let mut known = KnownClusters::read(&self.site.backups)?;
        known.0.insert(self.site.cluster.clone(), now);
        Ok(known.write(&self.site.backups)?)
    }

    // --- control plane

    pub(super) async fn check_control_plane(&self) -> Result<StepCheck, StepFailure> {
        member_host::check_control_plane(&self.hosts).await
    }

    pub(super) async fn start_control_plane(&self) -> Result<(), StepFailure> {
        self.parts_on(self.hosts.iter().collect(), "control-plane")
            .await?;
        member_host::start_control_planes(&self.hosts, &self.stop).await
    }

    // --- kubelets

    pub(super) fn check_kubelets(&self) -> StepCheck {
        let told = self.kubelets.read();
        let told = told.unwrap_or_else(std::sync::PoisonError::into_inner);
        told.clone().map_or(StepCheck::Needed, StepCheck::Done)
    }

    /// They watch from a revision of the cluster that is gone. Nothing else tells them that: all nodes would be ready, and new pods
    /// wait for ever.
    pub(super) async fn restart_kubelets(&self) -> Result<(), StepFailure> {
        let mut names: BTreeSet<String> = node::planes(&self.site).into_iter().collect();
        names.extend(node::workers(&self.site));
        names.extend(self.hosts.iter().map(|host| host.remote.name.clone()));
        let script =
            "systemctl is-active -q kubelet && systemctl restart kubelet && echo yes; exit 0";
        let restart = names.iter().map(async |name| {
            let remote = self.site.host(name).await.map_err(StepFailure::from)?;
            Ok::<_, StepFailure>(remote.script(script).await?.trim() == "yes")
        });
        let mut count = 0;
        for (name, restarted) in names.iter().zip(join_all(restart).await) {
            match restarted {
                Ok(restarted) => count += usize::from(restarted),
                Err(why) => self.note(
                    MessageLevel::Warning,
                    format!(
                        "the kubelet of {name} has to be restarted when the machine is back (systemctl restart kubelet): {}",
                        why.message
                    ),
                ),
            }
        }
        *self
            .kubelets
            .write()
            .unwrap_or_else(std::sync::PoisonError::into_inner) =
            Some(format!("{count} restarted"));
        Ok(())
    }

    // --- backup

    /// A set of the new cluster.
    pub(super) async fn check_backup(&self) -> Result<StepCheck, StepFailure> {
        let id = format!("{:x}", self.intent.cluster_id());
        let found = kopsrun_backup::list(&self.site.backups)?
            .sets
            .into_iter()
            .rev();
        let of_it = |set: &BackupSet| {
            let snapshot = set.manifest.snapshot.as_ref();
            snapshot.is_some_and(|s| s.cluster_id == id)
        };
        Ok(match found.into_iter().find(of_it) {
            Some(set) if set.mark().is_some() => {
                StepCheck::Done(format!("{} is VERIFIED", set.manifest.set))
            }
            Some(set) => StepCheck::Done(format!("{} is taken, unverified", set.manifest.set)),
            None => StepCheck::Needed,
        })
    }

    pub(super) async fn take_backup(&self) -> Result<(), StepFailure> {
        let seal = match (
            self.set.manifest.encryption(),
            &self.site.backup_keys.passphrase,
        ) {
            (None, _) => SetEncryption::Open,
            (Some(_), Some(passphrase)) => SetEncryption::Passphrase(passphrase.clone()),
            (Some(_), None) => {
                let keys = self.site.backup_keys.identities.iter();
                SetEncryption::Recipients(keys.map(age::x25519::Identity::to_public).collect())
            }
        };
        let create = sets::CreateBackupOptions {
            hosts: self
                .hosts
                .iter()
                .map(|host| host.remote.name.clone())
                .collect(),
            more: Vec::new(),
            seal,
        };
        let set = sets::create(&self.site, &create, self.run.as_ref()).await?;
        if let Err(why) = drill::drill(&self.site, &set, &self.programs, self.run.as_ref()).await {
            self.note(
                MessageLevel::Warning,
                format!("{} is not verified: {}", set.manifest.set, why.message),
            );
        }
        Ok(())
    }
}
