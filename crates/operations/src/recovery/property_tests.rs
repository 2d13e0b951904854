//! Plays random histories of backups, stores, damage, lost controllers and returning members.
//!
//! Sets are real files in real directory stores, and the code that copies, repairs, prunes and chooses
//! them is kopsrun's. etcd is a model. The judge knows which acknowledged write each copy ends with.

use super::RecoveryAction;
use super::tests::{load_member, make_facts, plant_database, plant_machine};
use jiff::Timestamp;
use kopsrun_backup::store::{BackupStore, DirectoryStore};
use kopsrun_backup::{BackupSet, ClusterFingerprint, KnownCluster, SetDirectory};
use kopsrun_facts::backup_catalog::{self, SetCatalog};
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::test_objects::make_backup_set;
use kopsrun_journal::NullSink;
use kopsrun_state::{PlanOutcome, PlantedState};
use kopsrun_step_engine::cluster_site::BackupLocations;
use kopsrun_step_engine::test_cluster::TestCluster;
use kopsrun_tools::backup::{prune, store_copies};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

const SEEDS: u64 = 24;
const EVENTS: usize = 30;
const FILES: [&str; 2] = ["snapshot.db", "node1.tar"];
const STORES: [&str; 2] = ["store0", "store1"];
const CONTROLLERS: [&str; 2] = ["controller0", "controller1"];
const ASIDE: &str = "/var/lib/etcd/member.before-1";
/// The machine of the recording that has no etcd member.
const SPARE: &str = "node5";

#[derive(Debug, Clone, Copy)]
struct ModelData {
    /// The number of the last acknowledged write. Only the judge knows it.
    write: u64,
    revision: i64,
    cluster_id: u64,
}

struct ModelHistory {
    root: tempfile::TempDir,
    random: StdRng,
    runtime: Runtime,
    live: ModelData,
    /// The data of fenced members from before the last recovery.
    fenced: Option<ModelData>,
    sets: Vec<(String, ModelData)>,
    log: Vec<String>,
    recoveries: usize,
}

fn make_fingerprint(data: ModelData) -> ClusterFingerprint {
    ClusterFingerprint {
        etcd_cluster_id: format!("{:x}", data.cluster_id),
        kube_system_uid: Some("uid".to_owned()),
        ..ClusterFingerprint::default()
    }
}

fn format_content(set: &str, file: &str) -> String {
    format!("{set}/{file}")
}

/// The places, and what the judge sees there by its own means.
impl ModelHistory {
    fn new(seed: u64) -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let [first, second] = CONTROLLERS.map(|name| root.path().join(name));
        let key = SetDirectory::in_state(&first).signer.key_file();
        fs::create_dir_all(second.join("signing")).expect("made");
        fs::copy(key.expect("a key"), second.join("signing/key")).expect("copied");
        for store in STORES {
            fs::create_dir(root.path().join(store)).expect("made");
        }

        Self {
            root,
            random: StdRng::seed_from_u64(seed),
            runtime: Runtime::new().expect("a runtime"),
            live: ModelData {
                write: 1,
                revision: 10,
                cluster_id: 1,
            },
            fenced: None,
            sets: Vec::new(),
            log: vec![format!("seed {seed}")],
            recoveries: 0,
        }
    }

    /// Returns the places as one of the controllers sees them. Each store may be down.
    fn choose_places(&mut self) -> BackupLocations {
        let controller = CONTROLLERS[self.random.random_range(0..2)];
        let stores = STORES.map(|store| {
            let is_down = self.random.random_bool(0.15);
            format!("{store}{}", if is_down { "-down" } else { "" })
        });
        self.log.push(format!("  on {controller}, with {stores:?}"));

        let open = |name| Arc::new(DirectoryStore::new(self.root.path().join(name))) as _;
        let stores: [Arc<dyn BackupStore>; 2] = stores.map(open);
        BackupLocations {
            here: SetDirectory::in_state(&self.root.path().join(controller)),
            stores: stores.into(),
        }
    }

    fn list_directories(&self) -> Vec<PathBuf> {
        let controllers = CONTROLLERS.map(|name| format!("{name}/backups"));
        let all = controllers.iter().map(String::as_str).chain(STORES);
        all.map(|name| self.root.path().join(name)).collect()
    }

    /// Returns the newest set of which each file is intact in one of the `directories`.
    fn find_newest(&self, directories: &[PathBuf]) -> Option<(String, ModelData)> {
        let is_intact = |set: &str, file: &str| {
            let mut copies = directories.iter().map(|dir| dir.join(set).join(file));
            copies.any(|path| fs::read(path).ok() == Some(format_content(set, file).into()))
        };
        let sets = self.sets.iter();
        let sets = sets.filter(|(set, _)| FILES.iter().all(|file| is_intact(set, file)));
        sets.max_by_key(|(_, data)| data.write).cloned()
    }

    fn choose_set(&mut self) -> Option<String> {
        let back = self.random.random_range(0..2);
        Some(self.sets.iter().nth_back(back)?.0.clone())
    }

    #[track_caller]
    fn require(&self, holds: bool, rule: &str) {
        assert!(holds, "{rule}\n{}", self.log.join("\n"));
    }
}

/// What happens to the cluster, and what kopsrun is asked to do.
impl ModelHistory {
    fn play_event(&mut self) {
        self.live.write += 1;
        self.live.revision += 1;
        let newest = |history: &Self| {
            let set = history.find_newest(&history.list_directories());
            set.map(|(_, data)| data.write)
        };

        let before = newest(self);
        match self.random.random_range(0..20) {
            0..5 => self.back_up(self.live),
            5..7 => {
                if let Some(fenced) = &mut self.fenced {
                    fenced.revision += 1;
                    let data = *fenced;
                    self.back_up(data);
                }
            }
            7..10 => self.copy(),
            10..13 => self.prune(),
            13..16 => self.recover(),
            16..19 => return self.damage(),
            _ => return self.lose_controller(),
        }
        self.require(newest(self) >= before, "the newest data was deleted");
    }

    fn write_set(&mut self, here: &SetDirectory, data: ModelData) -> BackupSet {
        let count = self.sets.len();
        let name = format!("cluster-20270101-{count:06}");
        let dir = here.path.join(&name);
        fs::create_dir_all(&dir).expect("made");
        let [(snapshot_size, snapshot_hash), (archive_size, archive_hash)] = FILES.map(|file| {
            let content = format_content(&name, file);
            fs::write(dir.join(file), &content).expect("written");
            (content.len() as u64, hex::encode(Sha256::digest(content)))
        });

        let mut manifest = make_backup_set(&["node1"], &[]).manifest;
        manifest.set.clone_from(&name);
        manifest.taken = Timestamp::from_second(count as i64).expect("a time");
        manifest.cluster = Some(make_fingerprint(data));
        let archive = &mut manifest.nodes[0];
        (archive.size, archive.sha256) = (archive_size, archive_hash);
        let snapshot = manifest.snapshot.as_mut().expect("a snapshot");
        (snapshot.size, snapshot.sha256) = (snapshot_size, snapshot_hash);
        snapshot.summary.revision = data.revision;
        snapshot.cluster_id = format!("{:x}", data.cluster_id);

        fs::write(dir.join("manifest.json"), json!(manifest).to_string()).expect("written");
        self.sets.push((name.clone(), data));
        kopsrun_backup::load(here, &name).expect("a set")
    }

    fn back_up(&mut self, data: ModelData) {
        let is_drilled = self.random.random_bool(0.8);
        let count = self.sets.len();
        self.log
            .push(format!("set {count} of {data:?}, drilled: {is_drilled}"));
        let places = self.choose_places();
        let set = self.write_set(&places.here, data);
        if is_drilled {
            let verification = json!({
                "at": Timestamp::now(), "manifest_sha256": set.manifest_sha256().expect("a hash"),
                "etcd_version": "", "revision": data.revision, "keys": 1, "hash_compared": true, "seconds": 1.0,
            });
            let verification = serde_json::from_value(verification).expect("a verification");
            set.set_mark(&verification).expect("marked");
        }
        let stop = CancellationToken::new();
        let copy = store_copies::copy(&places, &set, true, &NullSink, &stop);
        self.runtime.block_on(copy);
    }

    fn copy(&mut self) {
        let Some(name) = self.choose_set() else {
            return;
        };
        self.log.push(format!("backup copy {name}"));
        let places = self.choose_places();
        self.runtime.block_on(async {
            if let Ok(Some(set)) = backup_catalog::find_set(&places, &name, &NullSink).await {
                store_copies::copy(&places, &set, true, &NullSink, &CancellationToken::new()).await;
            }
        });
    }

    fn prune(&mut self) {
        self.log.push("backup prune --keep last=1".to_owned());
        let places = self.choose_places();
        let policy = "last=1".parse().expect("a policy");
        let cluster = KnownCluster::from(make_fingerprint(self.live));
        self.runtime.block_on(async {
            let plans = prune::plan_locations(&places, &policy, &cluster).await;
            prune::remove_sets(&places.here, &plans.expect("plans").0).await;
        });
    }

    /// Changes one file in some of its copies, and keeps its size.
    fn damage(&mut self) {
        let Some(name) = self.choose_set() else {
            return;
        };
        for directory in self.list_directories() {
            let file = FILES[self.random.random_range(0..2)];
            let path = directory.join(&name).join(file);
            if path.exists() && self.random.random_bool(0.7) {
                self.log.push(format!("damage {}", path.display()));
                fs::write(path, format_content(&name, file).to_uppercase()).expect("written");
            }
        }
    }

    fn lose_controller(&mut self) {
        let directory = &self.list_directories()[self.random.random_range(0..2)];
        self.log.push(format!("lose {}", directory.display()));
        let _may_be_empty = fs::remove_dir_all(directory);
    }

    fn plant_sets(&self, state: &mut PlantedState, places: &BackupLocations) {
        let on_controller = SetCatalog::read_controller(&places.here).expect("a catalogue");
        state.plant(&["backup_sets", "controller"], on_controller);
        let all = self.runtime.block_on(SetCatalog::read_all(places));
        let all = all.expect("a catalogue");
        for set in all.list_later_sets(Timestamp::MIN) {
            let damage = backup_catalog::find_damage(places, &set.name, &NullSink);
            let damage = self.runtime.block_on(damage).expect("an answer");
            state.plant(&["set_damage", &set.name], damage);
        }
        state.plant(&["backup_sets", "all"], all);
    }

    /// Loses the quorum. A disk may survive, with the live data or that of a fenced member, and a lost
    /// controller may have moved the live data aside.
    fn recover(&mut self) {
        let disk = [None, None, Some(self.live), self.fenced][self.random.random_range(0..4)];
        let aside = self.random.random_bool(0.15).then_some(self.live);
        let is_known = self.random.random_bool(0.7);
        self.log.push(format!(
            "recover with {disk:?}, aside {aside:?}, known: {is_known}"
        ));
        let places = self.choose_places();
        let mut directories = self.list_directories();
        directories.retain(|dir| *dir == places.here.path || !dir.ends_with("backups"));
        let newest = self.find_newest(&directories);

        let known = is_known.then(|| KnownCluster::from(make_fingerprint(self.live)));
        let (action, notes) = self.choose_action(&places, known.as_ref(), disk, aside);
        self.log.push(format!("  {action:?} {notes:#?}"));
        let taken = match (action, disk) {
            (None, _) => return,
            (Some(RecoveryAction::FromSurvivor(_)), Some(disk)) => disk,
            (Some(RecoveryAction::Restore(name)), _) => {
                let intact = self.find_newest(std::slice::from_ref(&places.here.path));
                self.require(intact.is_some(), "a damaged set was chosen");
                self.sets
                    .iter()
                    .find(|(set, _)| *set == name)
                    .expect("a set")
                    .1
            }
            (other, _) => panic!("{other:?}"),
        };

        let is_named = |source: &str| {
            let mut notes = notes.iter();
            notes.any(|note| note.starts_with("LOST: ") && note.contains(source))
        };
        let is_kept = |data: Option<ModelData>| data.is_none_or(|data| data.write <= taken.write);
        self.require(is_kept(disk), "a disk has newer data");
        self.require(is_kept(aside), "newer data lies moved aside");
        // A new controller can tie a disk to the sets only through one of the disk's own history.
        let is_tied = is_known || disk.is_some_and(|disk| self.has_set_of(disk, &directories));
        if let Some((_, data)) = newest
            && is_tied
        {
            self.require(
                is_kept(Some(data)) || is_named("-down"),
                "a set has newer data",
            );
        }

        self.recoveries += 1;
        self.fenced = Some(self.live);
        self.live.revision += 1_000_000_000;
        self.live.cluster_id += 1;
    }

    fn has_set_of(&self, disk: ModelData, directories: &[PathBuf]) -> bool {
        let mut sets = self.sets.iter();
        sets.any(|(set, data)| {
            data.cluster_id == disk.cluster_id
                && directories.iter().any(|dir| dir.join(set).exists())
        })
    }

    /// Returns the action of `recover`, or `None` if it refuses, and its notes.
    fn choose_action(
        &self,
        places: &BackupLocations,
        known: Option<&KnownCluster>,
        disk: Option<ModelData>,
        aside: Option<ModelData>,
    ) -> (Option<RecoveryAction>, Vec<String>) {
        RECORDED.with(|(cluster, member, identity)| {
            let mut state = PlantedState::new(&cluster.cx);
            self.plant_sets(&mut state, places);
            for host in ["node1", "node2", "node3", SPARE] {
                plant_machine(&mut state, host, "trace /etc/kubernetes/kubelet.conf");
            }

            let mut data = Vec::new();
            if let Some(disk) = disk {
                plant_database(&mut state, member, Some(disk.revision));
                let mut identity = *identity;
                identity.cluster = disk.cluster_id;
                data.push((member.clone(), identity));
            }
            if let Some(aside) = aside {
                let mut old = member.clone();
                (old.name, old.data_dir) = (SPARE.to_owned(), ASIDE.to_owned());
                plant_database(&mut state, &old, Some(aside.revision));
                state.plant_json(&["hosts", SPARE, "old_etcd_data"], json!([[ASIDE, 1]]));
            }

            let hosts = [SPARE.to_owned()];
            state.result(|state| {
                let mut facts = make_facts(cluster, state);
                facts.hosts = &hosts;
                facts.known = known;
                facts.data.clone_from(&data);
                let mut notes = Vec::new();
                let action = facts.without_quorum(&[], &mut notes).attempt()?;
                notes.extend(action.as_ref().err().map(|why| why.message.clone()));
                Ok((action.ok(), notes))
            })
        })
    }
}

thread_local! {
    static RECORDED: (TestCluster, RestoreHost, kopsrun_cluster::etcd::wal::WalIdentity) = {
        let (member, identity) = load_member("node3");
        (PlantedState::load_cluster("units-healthy"), member, identity)
    };
}

#[test]
fn the_newest_data_always_wins() {
    let mut recoveries = 0;
    for seed in 0..SEEDS {
        let mut history = ModelHistory::new(seed);
        for _ in 0..EVENTS {
            history.play_event();
        }
        recoveries += history.recoveries;
    }
    assert!(
        recoveries as u64 > SEEDS,
        "nearly all were refused: {recoveries}"
    );
}
