//! Decides from the backup set, the hosts, and the members that still answer whether etcd may be
//! restored. No I/O.

use super::choose_hosts::{ChosenHosts, choose_control_plane_hosts, choose_hosts};
use super::emptied_member::{find_emptied_revision, is_emptied_disk};
use super::facts::{RestoreFacts, RestoreIntent};
use super::new_address::list_silent_urls;
use super::newer_old_data::list_newer_old_data;
use super::restore_context::RestoreContext;
use super::steps::node_marks::NewestObjects;
use super::{COMMAND, INTENT, RestoreEtcdOptions, RestoreFindings, lost_nodes, plan, steps};
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::snapshot::StoredDatabase;
use kopsrun_backup::{BackupSet, ClusterFingerprint, KnownCluster};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_settings as settings_of;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_facts::cluster_identity;
use kopsrun_facts::etcd::detect_quorum::LiveMember;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::{self, RestoreHost};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::set_changes::{LatestEtcdData, compare_set};
use kopsrun_tools::backup::drill::DrillPrograms;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// Returns everything that the steps of the restore need, or the reasons to refuse it.
pub(super) fn decide(
    cx: &RunContext,
    options: &RestoreEtcdOptions,
    state: &ClusterState,
) -> PlanResult<RestoreFindings> {
    let site = &cx.site;
    let (set, manifest) = require_set(&options.set, state)?;
    let snapshot = state.verified_snapshot(set)?;

    let (reachable, unreachable) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
    let version = ReleaseVersion::parse(&manifest.etcd_version);
    let known = state.last_seen_cluster(site);
    let (servers, _) = state.split_reachable(groups::servers(site))?;
    let changes = compare_set(site, set, &servers, known?, state)?;
    let chosen = choose_hosts(site, options, Some(&changes), version, &reachable, state)?;
    let input = RestoreInput {
        site,
        state,
        set,
        manifest,
        chosen: &chosen,
        reachable: &reachable,
        unreachable: &unreachable,
    };
    let (facts, data_notes) = input.collect_facts()?;

    let token = format!("kopsrun-{}", cx.run.id());
    let plan = plan::plan(&facts, &options.overrides, &token)?;
    check_resumed_run(cx.run.id(), &plan.intent, state)?;

    // An emptied cluster has no nodes, or only those that have registered without their marks.
    let is_live = facts.quorum.is_some() && !plan.running && facts.emptied_revision.is_none();
    let newest_objects = steps::node_marks::find_newest_objects(set, is_live, state)?;
    let loss_notes = if plan.running {
        let resets = newest_objects.iter().map(NewestObjects::describe_reset);
        Ok(resets.collect::<Vec<String>>())
    } else {
        let mut latest = input.find_latest_data(&facts)?;
        latest.keeps_config_maps = newest_objects.iter().any(|live| live.config_maps.is_some());
        changes.describe_changes(&latest, state)
    };

    let (control_plane_hosts, unreached_notes) = choose_control_plane_hosts(site, state)?;
    let all_hosts = member_host::all_hosts(&chosen.hosts, &control_plane_hosts);
    // Only a live cluster has better data to protect. Without one, a refusal would prolong the
    // outage, even where the set holds a survivor's own data.
    let accepts_loss = options.overrides.lost_keys || !is_live;
    let (keys, key_notes) =
        steps::keys::find_additions(site, set, &all_hosts, accepts_loss, state)?;
    let members = member_host::all_hosts(&chosen.hosts, &[]);
    let lost = lost_nodes::list_lost_hosts(site, set, &members, state)?;
    let marked_hosts = lost.list_marked();
    let lost_nodes = lost_nodes::plan_nodes(site, &changes, lost.machines, state)?;
    let node_notes = lost_nodes.iter().flat_map(|node| node.notes.clone());
    let node_notes = node_notes.chain(lost.notes).collect();

    let restore = RestoreContext {
        // A client from before the restore must not be used after it.
        cx: cx.with_new_clients(),
        set: set.clone(),
        snapshot: Arc::clone(snapshot),
        hosts: chosen.hosts,
        moved_host: chosen.moved_host,
        control_plane_hosts,
        keys,
        lost_nodes,
        marked_hosts,
        intent: plan.intent,
        running: plan.running,
        is_rollback: options.overrides.rollback,
        left: plan.left,
        known: state.last_seen_cluster(site)?.cloned(),
        programs: DrillPrograms {
            configured: options.programs.clone(),
            path: options.path.clone(),
            ..DrillPrograms::default()
        },
        verified: OnceLock::new(),
        pods: Default::default(),
        newest_objects,
        health: OnceLock::new(),
    };
    restore.check_step_file(state)?;

    let notes = [
        loss_notes?,
        restore.describe_tokens().into_iter().collect(),
        plan.notes,
        chosen.notes,
        data_notes,
        unreached_notes,
        key_notes,
        node_notes,
    ];
    Ok(RestoreFindings {
        context: Arc::new(restore),
        notes: notes.concat(),
        empty_hosts: chosen.empty,
    })
}

/// Returns the set of this name with its snapshot's entry. Refuses if the controller has no such
/// set, or if the set has no snapshot.
fn require_set<'a>(
    name: &str,
    state: &'a ClusterState,
) -> PlanResult<(&'a BackupSet, &'a SnapshotManifest)> {
    let set = state.controller_set(name)?.ok_or_else(|| {
        OperationError::new(format!("there is no backup set {name}"))
            .hint(suggest_command("list them", "kopsrun backup list"))
            .hint(suggest_command(
                "to restore a snapshot file, import it first",
                "kopsrun backup import FILE",
            ))
    })?;
    let manifest = set.manifest.snapshot.as_ref().ok_or_else(|| {
        OperationError::new(format!("backup set {name} has no etcd snapshot")).hint(
            suggest_command(
                "find a backup set that has etcd keys",
                "kopsrun backup list",
            ),
        )
    })?;
    Ok((set, manifest))
}

/// Refuses a resumed run that would not do exactly what was confirmed when it began.
fn check_resumed_run(run_id: &str, intent: &RestoreIntent, state: &ClusterState) -> PlanResult<()> {
    let begun = find_intent_of_run(run_id, state)?;
    if begun.is_none_or(|begun| begun.set != intent.set || begun == intent) {
        return Ok(());
    }

    let set = &intent.set;
    Err(OperationError::new(format!(
        "this run can't be resumed: etcd has had a quorum since, or the hosts have changed. Restoring {set} \
         needs a new run"
    ))
    .hint(suggest_command("look for a newer backup (`kopsrun backup list`) or for a member's surviving data", "kopsrun recover --plan"))
    .hint(suggest_command("otherwise, see what a new restore would lose", "kopsrun restore etcd").value(&set).words("--plan"))
    .into())
}

/// The set and the hosts from which the [`RestoreFacts`] are collected.
struct RestoreInput<'a> {
    site: &'a ClusterSite,
    state: &'a ClusterState,
    set: &'a BackupSet,
    manifest: &'a SnapshotManifest,
    chosen: &'a ChosenHosts,
    /// The hosts of the etcd group that SSH reaches.
    reachable: &'a [String],
    unreachable: &'a [(String, OperationError)],
}

impl RestoreInput<'_> {
    /// Returns the facts for [`plan::plan`], and notes on data that may be newer than the set.
    fn collect_facts(&self) -> PlanResult<(RestoreFacts, Vec<String>)> {
        let census = self.state.etcd_census(self.reachable);
        let known = self.state.last_seen_cluster(self.site);
        let earlier = find_earlier_intent(self.state);
        let strangers = self.list_strangers();
        let sets = self.state.all_sets();
        PlanChecks::default()
            .and(&census)
            .and(&known)
            .and(&earlier)
            .and(&strangers)
            .and(&sets)
            .finish()?;
        let census = census?;
        let known = known?;
        let earlier = earlier?;

        let mut emptied_revision =
            find_emptied_revision(self.site, census.quorum.as_ref(), self.state)?;
        let restored_id = earlier.map(RestoreIntent::cluster_id);
        let mut alive = census.alive.clone();
        let mut notes = Vec::new();
        // What an earlier attempt has restored stays, and its own new set is no loss.
        if earlier.is_none_or(|begun| begun.set != self.set.manifest.set) {
            notes = self.state.describe_newer_sets(self.set, known)?;
        }
        let running_id = census.quorum.as_ref().map(|quorum| quorum.cluster_id);
        self.add_disk_revisions(restored_id, running_id, &mut alive, &mut notes)?;
        if census.quorum.is_none() {
            notes.extend(self.describe_old_data(earlier)?);
            let revisions = alive.iter().map(|(_, revision, _)| *revision);
            let highest = revisions.max().unwrap_or_default();

            // An earlier attempt may have stopped the emptied member.
            if let Some((begun, known)) = earlier.zip(known)
                && is_emptied_disk(begun, known, highest)
            {
                emptied_revision = begun.emptied_revision;
            } else if highest > self.manifest.summary.revision {
                let advice =
                    "a member has newer data than the backup; to keep that data: kopsrun recover";
                notes.push(advice.to_owned());
            }
        }
        let manifest = self.manifest;
        let now = self.state.now();

        // The restored revision must be above that of every set, because it orders them.
        for set in self.list_newer_sets(known, restored_id)? {
            alive.push((format!("backup set {}", set.name), set.revision, 0));
        }
        let (seen_revision, seen_where) = last_seen(manifest, known, &alive);
        let indices = alive.iter().map(|(_, _, index)| *index);
        let raft_index = indices
            .chain(known.map(|seen| seen.raft_index))
            .fold(manifest.raft_index, u64::max);

        let hosts = self.chosen.hosts.iter();
        let closed = self.unreachable.iter();
        let facts = RestoreFacts {
            served: restored_id.is_some_and(|id| known.is_some_and(|seen| seen.had_cluster_id(id))),
            earlier: earlier.cloned(),
            set: self.set.manifest.set.clone(),
            set_version: ReleaseVersion::parse(&manifest.etcd_version),
            set_revision: manifest.summary.revision,
            set_keys: manifest.summary.keys,
            set_cluster: u64::from_str_radix(&manifest.cluster_id, 16).ok(),
            set_size: manifest.size,
            verified: sets?.is_verified(&self.set.manifest.set),
            foreign: self.check_origin(known, earlier)?,
            quorum: census.quorum.clone(),
            emptied_revision,
            machines: hosts.map(|host| host.machine.clone()).collect(),
            closed: closed
                .map(|(host, why)| (host.clone(), why.message.clone()))
                .collect(),
            strangers: strangers?,
            seen_revision,
            seen_where,
            raft_index,
            clock: now.as_second(),
        };
        Ok((facts, notes))
    }

    /// Returns the cluster's sets that have a higher revision, except those of the cluster `restored_id`.
    fn list_newer_sets(
        &self,
        known: Option<&KnownCluster>,
        restored_id: Option<u64>,
    ) -> PlanResult<Vec<&ListedSet>> {
        let print = cluster_identity::find_fingerprint(self.set);
        let restored_id = restored_id.map(|id| format!("{id:x}"));
        let mut sets = self.state.all_sets()?.list_history(known, print.as_slice());
        sets.retain(|set| {
            set.revision > self.manifest.summary.revision
                && Some(&set.cluster_id) != restored_id.as_ref()
        });
        Ok(sets)
    }

    /// Returns a LOST note for all data that another restore has moved aside, and that the set may
    /// lack.
    fn describe_old_data(&self, earlier: Option<&RestoreIntent>) -> PlanResult<Vec<String>> {
        let revision = self.manifest.summary.revision;
        let mut all = list_newer_old_data(self.reachable, revision, self.state)?;
        all.retain(|data| earlier.is_none_or(|own| !data.path.ends_with(&own.old_data_name())));
        let describe =
            |data| PlanImpact::Lost.describe(format!("the newer writes of moved data: {data}"));
        Ok(all.iter().map(describe).collect())
    }

    /// Returns what is known of the data that the restore replaces.
    fn find_latest_data(&self, facts: &RestoreFacts) -> PlanResult<LatestEtcdData> {
        let disks = self.state.disk_fingerprints(self.site)?;
        let known = self.state.last_seen_cluster(self.site)?;
        let newer = known.filter(|seen| seen.revision > facts.set_revision);
        let sets = self.list_newer_sets(known, None)?;
        let prints = disks.iter().chain(newer.map(|seen| &seen.fingerprint));
        let mut prints = prints.chain(sets.iter().map(|set| &set.cluster));

        // Each restore changes the cluster ID, and raises the revision without any write.
        let mut latest = LatestEtcdData::default();
        let own_id = &self.manifest.cluster_id;
        if facts.emptied_revision.is_some() {
            // The writes and objects of an emptied member say nothing about what the cluster had.
            let seen = newer.filter(|seen| seen.fingerprint.etcd_cluster_id == *own_id);
            latest.revision = Some(last_seen(self.manifest, seen, &[]));
            return Ok(latest);
        }

        if prints.all(|print| print.etcd_cluster_id.is_empty() || print.etcd_cluster_id == *own_id)
        {
            latest.revision = Some((facts.seen_revision, facts.seen_where.clone()));
        }
        if facts.quorum.is_some() {
            latest.serving_hosts = self.reachable.to_vec();
        }
        Ok(latest)
    }

    /// Returns why the set is not known to belong to this cluster, or `None` if it does belong to it.
    fn check_origin(
        &self,
        known: Option<&KnownCluster>,
        earlier: Option<&RestoreIntent>,
    ) -> PlanResult<Option<String>> {
        let disks = self.state.disk_fingerprints(self.site)?;
        // An attempt that moved the old data aside had already compared it with the set, and left
        // nothing to compare now.
        let was_compared = earlier.is_some_and(|begun| {
            let own = [String::new(), format!("{:x}", begun.cluster_id())];
            begun.set == self.set.manifest.set
                && disks.iter().all(|disk| own.contains(&disk.etcd_cluster_id))
        });
        if was_compared {
            return Ok(None);
        }
        Ok(foreign(self.set, known, disks))
    }

    /// Returns the names of the set's members that are on no host of the etcd group.
    fn list_strangers(&self) -> PlanResult<Vec<String>> {
        let unreachable = self.unreachable.iter().map(|(host, _)| host);
        // If an archive can't be read, its host is matched only by its addresses in the inventory.
        let archived = collect_all(
            unreachable
                .clone()
                .map(|host| self.state.archived_etcd_service(self.set, host).attempt()),
        )?;

        let silent = list_silent_urls(self.set, &self.chosen.hosts, self.reachable, self.state)?;
        let mut peer_urls: BTreeSet<String> = silent.into_iter().collect();
        for host in &self.chosen.hosts {
            peer_urls.extend(host.future_member().peer_urls.clone());
        }
        for service in archived.into_iter().flatten().flatten() {
            peer_urls.extend(service.instance.settings.peer_urls());
        }

        let left_out: Vec<String> = unreachable
            .chain(&self.chosen.empty)
            .flat_map(|host| addresses(self.site, host))
            .collect();
        let has_host = |url: &String| peer_urls.contains(url) || is_at(url, &left_out);
        let members = self.manifest.members.iter();
        Ok(members
            .filter(|member| !member.peer_urls.iter().any(has_host))
            .map(|member| member.name.clone())
            .collect())
    }

    /// Adds to `alive` the revision on the disk of each member that does not answer, or a note if the
    /// disk cannot be read. Skips data of the cluster `restored_id`, which an earlier attempt restored,
    /// and of the cluster `running_id`, which has a quorum.
    fn add_disk_revisions(
        &self,
        restored_id: Option<u64>,
        running_id: Option<u64>,
        alive: &mut Vec<LiveMember>,
        notes: &mut Vec<String>,
    ) -> PlanResult<()> {
        let has_idle_old_data = |host: &&RestoreHost| {
            let member = &host.future_member().member;
            let answers = alive.iter().any(|(name, ..)| name == member);
            match host.data {
                Some(DataDirState::Of(identity)) => {
                    ![restored_id, running_id].contains(&Some(identity.cluster))
                        && (running_id.is_some() || !answers)
                }
                data => data == Some(DataDirState::Unreadable) && running_id.is_none() && !answers,
            }
        };
        let hosts: Vec<_> = self.chosen.hosts.iter().filter(has_idle_old_data).collect();

        for host in hosts {
            let name = &host.name;
            // A broken disk may be the reason for the restore, so it must not prevent it.
            let database = self.state.host(name).stored_database(host).attempt()?;
            let database = database.map_err(|why| why.message);
            match database.and_then(Clone::clone) {
                Ok(StoredDatabase { revision, .. }) => {
                    alive.push((format!("the disk of {name}"), revision, 0));
                    let id = host
                        .identify_data()
                        .map(|data| format!("{:x}", data.cluster));
                    if revision > self.manifest.summary.revision
                        && id.as_ref() != Some(&self.manifest.cluster_id)
                    {
                        notes.push(PlanImpact::Lost.describe(format!(
                            "the later writes on the disk of {name}, up to revision {revision}"
                        )));
                    }
                }
                Err(why) => notes.push(format!(
                    "the data on {name} can't be read, and may be newer than the backup: {why}"
                )),
            }
        }
        Ok(())
    }
}

/// Returns why the set is not known to belong to this cluster, or `None` if it does belong to it.
fn foreign(
    set: &BackupSet,
    known: Option<&KnownCluster>,
    disks: Vec<ClusterFingerprint>,
) -> Option<String> {
    // One matching disk is enough below, so all disks must belong to the same cluster.
    if disks
        .iter()
        .any(|disk| disks.iter().any(|other| disk.has_other_ca(other)))
    {
        return Some("the hosts have different CAs".to_owned());
    }

    // The cluster may have been restored from another controller since this one saw it. Then only
    // the disks have its current ID.
    let disks = disks.into_iter().map(KnownCluster::from);
    let mut why = None;
    for cluster in known.cloned().into_iter().chain(disks) {
        why.get_or_insert(cluster_identity::check_same_cluster(set, &cluster).err()?);
    }
    why.or(Some(
        "the cluster can't be identified: no host has data or certificates, and this controller has never seen it".to_owned(),
    ))
}

/// Returns the addresses and names of a host in the inventory.
pub fn addresses(site: &ClusterSite, host: &str) -> Vec<String> {
    let addresses = site.addresses(host);
    let all = addresses.by_kind_for_etcd().into_iter().flatten();
    all.map(str::to_owned).collect()
}

/// Returns true if the host part of `url` is one of `addresses`.
pub(crate) fn is_at(url: &str, addresses: &[String]) -> bool {
    let host = settings_of::host_of(url);
    addresses.iter().any(|address| address == host)
}

/// Returns the highest known revision, and a text that says where it was seen.
fn last_seen(
    snapshot_manifest: &SnapshotManifest,
    known: Option<&KnownCluster>,
    alive: &[LiveMember],
) -> (i64, String) {
    let mut all: BTreeMap<i64, String> = BTreeMap::new();
    all.insert(
        snapshot_manifest.summary.revision,
        "in the backup set".to_owned(),
    );
    if let Some(seen) = known {
        let when = seen.at.strftime("%Y-%m-%d %H:%M:%S UTC");
        all.insert(seen.revision, format!("seen by this controller at {when}"));
    }
    for (member, revision, _) in alive {
        all.insert(*revision, format!("found on {member}"));
    }
    all.pop_last().unwrap_or_default()
}

/// Returns the decisions of the newest unfinished restore, or `None` if there is no such restore.
pub(crate) fn find_earlier_intent(state: &ClusterState) -> PlanResult<Option<&RestoreIntent>> {
    let found = state.read_input(&["restore_intent", "unfinished"], |reader| {
        let cx = reader.require_run()?;
        cx.find_intent::<RestoreIntent>(&[COMMAND], INTENT, |_| true)
    })?;
    Ok(found.as_ref().map(|(_, intent)| intent))
}

/// Returns the decisions in the record of a restore, or `None` if that run has recorded none.
pub(crate) fn find_intent_of_run<'a>(
    run_id: &str,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a RestoreIntent>> {
    let id = run_id.to_owned();
    let intent = state.read_input(&["restore_intent", "run", run_id], move |reader| {
        read_intent::<RestoreIntent>(&reader.site, &id, INTENT)
    })?;
    Ok(intent.as_ref())
}

/// Returns true if the restore would replace a cluster that has quorum, and not only finish an
/// earlier attempt.
pub(super) fn replaces_live_cluster(
    site: &ClusterSite,
    set: &str,
    state: &ClusterState,
) -> PlanResult<bool> {
    let earlier = find_earlier_intent(state);
    let (reachable, _) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
    let Some(quorum) = &state.etcd_census(&reachable)?.quorum else {
        return Ok(false);
    };

    let is_own_cluster = earlier?.is_some_and(|begun| {
        let hosts = begun.members.iter().map(|member| &member.host);
        begun.set == set && begun.cluster_id() == quorum.cluster_id && hosts.eq(&reachable)
    });
    Ok(!is_own_cluster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_set_with_only_certificates_is_not_restored() {
        let cluster = TestCluster::new();
        let mut set = make_backup_set(&["node1"], &[]);
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["controller_set", "cluster-1"], Some(set.clone()));
        set.manifest.snapshot = None;
        state.plant(&["controller_set", "certs-1"], Some(set));

        state.result(|state| require_set("cluster-1", state).map(drop));
        let text = state.refusal(|state| require_set("certs-1", state).map(drop));
        assert!(
            text.contains("backup set certs-1 has no etcd snapshot"),
            "{text}"
        );
    }

    #[test]
    fn a_resumed_run_restores_only_what_was_confirmed() {
        let begun = RestoreIntent {
            set: "cluster-1".to_owned(),
            token: "kopsrun-1".to_owned(),
            members: Vec::new(),
            bump: None,
            revision: 1_000,
            emptied_revision: None,
        };
        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["restore_intent", "run", "1"], Some(begun.clone()));
        state.result(|state| check_resumed_run("1", &begun, state));

        // The restored cluster has served since, so a new restore needs a higher revision.
        let later = RestoreIntent {
            revision: 2_000,
            ..begun
        };
        let text = state.refusal(|state| check_resumed_run("1", &later, state));
        assert!(
            text.contains("can't be resumed: etcd has had a quorum since"),
            "{text}"
        );
        assert!(text.contains("restore etcd cluster-1 --plan"), "{text}");
    }
}
