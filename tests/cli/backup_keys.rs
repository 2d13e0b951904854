//! Backup sets are encrypted unless `--plain` says otherwise. `backup import` shows it without a cluster.
#![allow(clippy::disallowed_methods, reason = "tests start programs")]

use crate::oracle;
use crate::terminal::DIALOGUE;
use kopsrun::backup::{self, BackupSet, manifest::SetRecipients};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

const IMPORT: &str = "backup import snapshot.db -i inventory.ini";
const RECIPIENT: &str = "age1t7rxyev2z3rw82stdlrrepyc39nvn86l5078zqkf5uasdy86jp6svpy7pa";

struct ControllerHome(tempfile::TempDir);

impl ControllerHome {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let packed = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/snapshot.db.gz");
        let unpacked = Command::new("gzip")
            .args(["-dc", packed])
            .output()
            .expect("gzip");
        fs::write(home.path().join("snapshot.db"), unpacked.stdout).expect("written");
        fs::write(
            home.path().join("inventory.ini"),
            "[workers]\nnode1\n[etcd]\n",
        )
        .expect("written");
        Self(home)
    }

    fn state(&self, name: &str) -> PathBuf {
        self.0.path().join(".local/state/kopsrun").join(name)
    }

    fn sets(&self) -> Vec<BackupSet> {
        backup::list(&backup::SetDirectory::in_state(&self.state("")))
            .expect("sets")
            .sets
    }

    fn output(&self, command: &mut Command, line: &str) -> (Option<i32>, String) {
        command
            .args(line.split(' '))
            .current_dir(self.0.path())
            .env_clear();
        let done = command
            .env("HOME", self.0.path())
            .env("TERM", "dumb")
            .output()
            .expect("it starts");
        let text = [done.stdout, done.stderr].concat();
        (
            done.status.code(),
            String::from_utf8_lossy(&text).into_owned(),
        )
    }

    #[track_caller]
    fn says(&self, line: &str, code: i32, wanted: &str) -> String {
        let (found, text) = self.output(&mut Command::new(env!("CARGO_BIN_EXE_kopsrun")), line);
        assert!(
            found == Some(code) && text.contains(wanted),
            "{line}: {found:?}: {text}"
        );
        text
    }

    #[track_caller]
    fn import_on_terminal(&self, answers: &[&str]) -> String {
        let mut python = Command::new(oracle::program("python"));
        python
            .arg(DIALOGUE)
            .args(answers)
            .args(["--", env!("CARGO_BIN_EXE_kopsrun")]);
        let (_, text) = self.output(&mut python, IMPORT);
        assert!(
            text.contains("imported as") && text.contains(" 0 answers not asked for"),
            "{text}"
        );
        text
    }
}

#[test]
fn a_set_of_the_first_version_is_opened() {
    let home = ControllerHome::new();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/stored/backups");
    assert_eq!(
        home.output(Command::new("cp").args(["-r", sample]), "old")
            .0,
        Some(0)
    );
    let options = "--backups-dir old/sets --identity old/identity.txt";
    home.says(&format!("backup drill --depth=checksums {options}"), 0, "");
    home.says(
        &format!("backup show latest /greeting --raw {options}"),
        0,
        "hello",
    );
}

#[test]
fn without_a_terminal_a_key_is_made_once_and_never_replaced() {
    let home = ControllerHome::new();
    let first = home.says(IMPORT, 0, "NEW BACKUP KEY");
    assert!(!first.contains("AGE-SECRET"), "{first}");
    assert!(!home.says(IMPORT, 0, "imported").contains("NEW BACKUP KEY"));
    assert!(
        home.sets()
            .iter()
            .all(|set| set.manifest.encryption().is_some())
    );
    let key = home.state("backup-key/identity.txt");
    assert_eq!(
        fs::metadata(&key).expect("a key").permissions().mode() & 0o777,
        0o600
    );
    home.says("backup drill --depth=checksums", 0, "intact");

    fs::rename(&key, home.0.path().join("copy.txt")).expect("moved");
    home.says("backup drill --depth=checksums", 2, "NOT READ");
    fs::write(&key, "damaged").expect("written");
    home.says("backup drill --depth=checksums", 2, "NOT READ");
    home.says(IMPORT, 5, "restore this file from your copy");
    home.says(
        "backup drill --depth=checksums --identity copy.txt",
        0,
        "intact",
    );
}

#[test]
fn a_plain_set_goes_to_a_store_only_on_request() {
    let home = ControllerHome::new();
    home.says(&format!("{IMPORT} --plain"), 0, "imported");
    assert!(!home.state("backup-key").exists());
    let store = home.0.path().join("store");
    fs::create_dir(&store).expect("made");
    let copy = format!(
        "backup copy {} --store {}",
        home.sets()[0].manifest.set,
        store.display()
    );
    home.says(&copy, 2, "to copy it anyway, add: --plain");
    assert_eq!(fs::read_dir(&store).expect("a store").count(), 0);
    home.says(&format!("{copy} --plain"), 0, "copied to");
}

#[test]
fn a_terminal_is_asked_once() {
    let home = ControllerHome::new();
    let answers = [
        "Choose",
        "2\\n",
        "Passphrase: ",
        "horse\\n",
        "Repeat it: ",
        "horse\\n",
    ];
    home.import_on_terminal(&answers);
    assert!(!home.import_on_terminal(&[]).contains("Choose"));
    let has_passphrase =
        |set: &BackupSet| set.manifest.encryption() == Some(SetRecipients::Passphrase);
    assert!(home.sets().iter().all(has_passphrase));
    home.says("backup drill --depth=checksums", 0, "intact");

    let home = ControllerHome::new();
    home.import_on_terminal(&["Choose", "3\\n", "public key: ", &format!("{RECIPIENT}\\n")]);
    home.says("backup drill --depth=checksums", 2, "--identity");
    let add = "backup schedule add nightly --every 1d --drill --print cron -i inventory.ini";
    home.says(add, 4, "--drill can't open them");
}

#[test]
fn a_job_whose_file_is_broken_is_named_and_can_be_removed() {
    let home = ControllerHome::new();
    let jobs = home.state("schedules");
    fs::create_dir_all(&jobs).expect("a directory");
    fs::write(jobs.join("torn.json"), "{").expect("written");
    home.says("backup schedule list", 4, "torn.json");
    home.says("backup schedule run torn", 4, "schedule remove torn");
    home.says("backup schedule remove torn", 0, "torn was removed");
    home.says("backup schedule remove torn", 4, "there is no job torn");
}

/// A share that others can write to, with one set of this controller in it.
fn with_share() -> (ControllerHome, PathBuf, String) {
    let home = ControllerHome::new();
    home.says(
        "backup import snapshot.db -i inventory.ini --backups-dir share",
        0,
        "",
    );
    let share = home.0.path().join("share");
    let mut names = fs::read_dir(&share).expect("a share").flatten();
    let set = names
        .next()
        .expect("a set")
        .file_name()
        .into_string()
        .expect("a name");
    assert!(
        names.next().is_none(),
        "nothing but the set is written there"
    );
    (home, share, set)
}

/// Proves docs/security.md: "A set was made by a trusted controller".
#[test]
fn a_directory_of_sets_is_as_foreign_as_a_store() {
    let (home, share, set) = with_share();
    let verify = format!("backup drill --depth=checksums {set} --backups-dir share");
    home.says(&verify, 0, "intact");
    // A new controller needs only the set and its key.
    let other = ControllerHome::new();
    let there = format!(
        "backup drill --depth=checksums {set} --backups-dir {}",
        share.display()
    );
    let reported = other.says(&there, 2, "signed by another controller");
    assert!(!reported.contains("trust SHA256"), "{reported}");
    let key = home.state("backup-key/identity.txt");
    other.says(
        &format!("{there} --identity {}", key.display()),
        0,
        "intact",
    );

    // Another controller's plain set takes its place.
    other.says("backup import snapshot.db -i inventory.ini --plain", 0, "");
    let forged = other.sets().remove(0).dir;
    for file in ["manifest.json", "snapshot.db"] {
        let text = fs::read(forged.join(file)).expect("a file");
        fs::write(share.join(&set).join(file), text).expect("written");
    }
    let manifest = share.join(&set).join("manifest.json");
    let name = forged.file_name().expect("a name").to_str().expect("text");
    fs::write(
        &manifest,
        fs::read_to_string(&manifest)
            .expect("read")
            .replace(name, &set),
    )
    .expect("written");
    home.says(&verify, 2, "its signature doesn't match");
    fs::remove_file(share.join(&set).join("manifest.json.sig")).expect("removed");
    home.says(&verify, 2, "it is not signed");
    let trust = format!("backup trust {set} --backups-dir share");
    home.says(
        &format!("{trust} --identity {}", key.display()),
        5,
        "although you gave a key",
    );
    home.says(&trust, 0, "is trusted");
    home.says(&verify, 0, "intact");
    home.says(&format!("{trust} --remove"), 0, "");
    home.says(&verify, 2, "it is not signed");

    // The same behind a link in the place of the default directory.
    fs::remove_dir_all(home.state("backups")).expect("removed");
    std::os::unix::fs::symlink(&share, home.state("backups")).expect("a link");
    home.says(
        &format!("backup drill --depth=checksums {set}"),
        2,
        "it is not signed",
    );
}

/// Proves docs/security.md: "A set was made by a trusted controller".
#[test]
fn a_manifest_without_its_place_or_its_files_is_no_set() {
    let (home, share, set) = with_share();
    let copy = share.join("etcd-20990101-000000");
    fs::create_dir(&copy).expect("a folder");
    for file in ["manifest.json", "manifest.json.sig"] {
        fs::copy(share.join(&set).join(file), copy.join(file)).expect("a copy");
    }
    for place in ["--store", "--backups-dir"] {
        home.says(
            &format!("backup list {place} share"),
            2,
            "sets were swapped, copied or renamed",
        );
    }
    fs::remove_dir_all(copy).expect("removed");
    fs::remove_file(share.join(&set).join("snapshot.db.zst.age")).expect("removed");
    home.says(
        "backup list --store share",
        2,
        "it is missing, but the manifest lists it",
    );
}

#[test]
fn a_proof_is_written_through_no_link_and_needs_whole_files() {
    let (home, share, name) = with_share();
    let directory = backup::SetDirectory::in_state(&home.state("")).at(share.clone());
    let set = backup::load(&directory, &name).expect("a set");
    let key = home.state("backup-key/identity.txt");
    let before = fs::read(&key).expect("a key");
    for file in ["verified.json", "verified.json.sig"] {
        std::os::unix::fs::symlink(&key, set.dir.join(file)).expect("a link");
    }
    mark_as_verified(&set);
    assert_eq!(fs::read(&key).expect("a key"), before);
    let is_verified = || {
        ["--store", "--backups-dir"].map(|place| {
            home.says(&format!("backup list {place} share"), 0, &name)
                .contains("VERIFIED")
        })
    };
    assert_eq!(is_verified(), [true, true]);
    fs::write(set.dir.join("snapshot.db.zst.age"), "").expect("cut off");
    assert_eq!(is_verified(), [false, false]);
}

#[test]
fn nothing_is_decrypted_behind_a_link_in_place_of_the_default_directory() {
    let (home, share, set) = with_share();
    fs::remove_dir_all(home.state("backups")).expect("removed");
    std::os::unix::fs::symlink(&share, home.state("backups")).expect("a link");
    // Its memory of clusters would come from there too.
    fs::write(share.join(".seen.json"), "forged").expect("written");
    home.says(IMPORT, 0, "imported");
    let directory = backup::SetDirectory::in_state(&home.state(""));
    assert!(backup::KnownClusters::read(&directory).is_ok());
    let changed = || {
        share
            .metadata()
            .and_then(|meta| meta.modified())
            .expect("a time")
    };
    let before = changed();
    home.says(
        &format!("backup drill --depth=checksums {set}"),
        0,
        "intact",
    );
    assert_eq!(changed(), before, "something was unpacked in the share");
    assert_eq!(home.sets().len(), 2);
}

fn mark_as_verified(set: &BackupSet) {
    let mark = serde_json::json!({
        "at": "2026-12-28T00:00:00Z", "manifest_sha256": set.manifest_sha256().expect("a hash"),
        "etcd_version": "3.5.16", "revision": 1, "keys": 1, "hash_compared": false, "seconds": 1,
    });
    set.set_mark(&serde_json::from_value(mark).expect("a proof"))
        .expect("written");
}

#[test]
fn a_set_that_changed_after_its_drill_replaces_no_older_one() {
    let home = ControllerHome::new();
    let snapshot = fs::File::open(home.0.path().join("snapshot.db")).expect("a file");
    for hours in [3, 2, 1] {
        // An imported set has the time of its file.
        let taken = std::time::SystemTime::now() - std::time::Duration::from_hours(hours);
        snapshot.set_modified(taken).expect("a time");
        home.says(IMPORT, 0, "imported");
    }
    let sets = home.sets();
    sets.iter().for_each(mark_as_verified);
    let inventory = home
        .0
        .path()
        .join("inventory.ini")
        .canonicalize()
        .expect("a file");
    let mut known = backup::KnownClusters::default();
    let cluster = backup::KnownCluster {
        fingerprint: sets[0].manifest.cluster.clone().expect("a fingerprint"),
        ..Default::default()
    };
    known.note(&inventory.to_string_lossy(), cluster);
    known.write(&sets[0].directory).expect("written");
    let file = sets[2].dir.join("snapshot.db.zst.age");
    let size = fs::read(&file).expect("a snapshot").len();
    fs::write(file, vec![0; size]).expect("damaged");
    home.says(
        "backup prune --keep last=1 -i inventory.ini",
        0,
        "can't be read and is kept",
    );
    assert_eq!(
        Vec::from_iter(sets.iter().map(|set| set.dir.exists())),
        [false, true, true]
    );
}

/// Controllers that share one store, each with the same inventory.
struct SharingTeam {
    store: tempfile::TempDir,
    homes: [ControllerHome; 2],
}

impl SharingTeam {
    fn new() -> Self {
        let team = Self {
            store: tempfile::tempdir().expect("a directory"),
            homes: [ControllerHome::new(), ControllerHome::new()],
        };
        team.set_variables("");
        team
    }

    fn set_variables(&self, text: &str) {
        for home in &self.homes {
            let directory = home.0.path().join("group_vars");
            fs::create_dir_all(&directory).expect("a directory");
            let text = format!("kopsrun_stores: {}\n{text}", self.store.path().display());
            fs::write(directory.join("all.yml"), text).expect("written");
        }
    }
}

impl ControllerHome {
    /// Gives the controller an identity, and returns its recipient and its signer.
    fn create_identity(&self) -> (String, String) {
        let keys = backup::KeyDirectory::in_state(&self.state(""));
        keys.create_identity().expect("a key");
        let shown = self.says("backup trust -o json", 0, "");
        let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
        let entry = |name: &str| {
            shown["identities"][0][name]
                .as_str()
                .expect("a key")
                .to_owned()
        };
        (entry("recipient"), entry("signer"))
    }

    /// Returns how many sets `backup list` accepts.
    fn count_trusted(&self) -> usize {
        let listed = self.says("backup list -i inventory.ini", 0, "");
        listed.matches("unverified").count()
    }
}

#[test]
fn controllers_with_one_identity_trust_each_other() {
    let team = SharingTeam::new();
    let [first, second] = &team.homes;
    // Both have a signing key of their own, as every controller of an earlier version has.
    for home in &team.homes {
        home.says("backup trust", 0, "this controller");
    }
    first.says(IMPORT, 0, "NEW BACKUP KEY");

    let add = "backup schedule add job --every 1d --print cron -i inventory.ini";
    second.says(add, 5, "has backup sets of another controller");
    assert!(!second.state("backup-key").exists());
    assert_eq!(second.count_trusted(), 0);

    let key = "backup-key/identity.txt";
    fs::create_dir_all(second.state("backup-key")).expect("a directory");
    fs::copy(first.state(key), second.state(key)).expect("copied");
    second.says(IMPORT, 0, "imported");
    assert_eq!([first.count_trusted(), second.count_trusted()], [2, 2]);
}

#[test]
fn a_person_who_leaves_is_taken_off() {
    let team = SharingTeam::new();
    let [alice, bob] = &team.homes;
    let (for_alice, by_alice) = alice.create_identity();
    let (for_bob, by_bob) = bob.create_identity();
    alice.says(&format!("backup trust {by_bob}"), 0, &by_bob);
    team.set_variables(&format!(
        "kopsrun_recipients: [{for_alice}, {for_bob}]\nkopsrun_signers: ['{by_alice}', '{by_bob}']"
    ));
    bob.says(IMPORT, 0, "imported");
    assert_eq!(alice.count_trusted(), 1);

    let take_off = |bob: &str| {
        team.set_variables(&format!(
            "kopsrun_recipients: [{for_alice}]\nkopsrun_signers: ['{by_alice}', '{bob}']"
        ));
    };
    take_off(&format!("{by_bob} until 2999-01-01"));
    assert_eq!(alice.count_trusted(), 1);
    let signs = format!("{by_bob}  this controller\n");
    bob.says("backup trust -i inventory.ini", 0, &signs);
    take_off(&format!("{by_bob} until 2001-01-01"));
    assert_eq!(alice.count_trusted(), 0);
    take_off("");
    assert_eq!(alice.count_trusted(), 0, "her own list must not count");

    alice.says(IMPORT, 0, "imported");
    let set = alice.sets().pop().expect("a set").manifest.set;
    let fetch = format!("backup fetch {set} --output-dir out -i inventory.ini");
    alice.says(&fetch, 0, "snapshot.db");
    bob.says(&fetch, 5, "key");
}

#[test]
fn a_secret_key_in_the_inventory_is_not_printed() {
    let team = SharingTeam::new();
    team.set_variables("kopsrun_recipients: [AGE-SECRET-KEY-1HUNTER2]");
    let text = team.homes[0].says(IMPORT, 4, "all.yml:2");
    assert!(!text.contains("HUNTER2"), "{text}");
}

#[test]
fn a_secret_key_in_place_of_its_file_is_not_printed() {
    let team = SharingTeam::new();
    for (option, code) in [("--identity", 64), ("--recipient", 4)] {
        let line = format!("{IMPORT} {option} AGE-SECRET-KEY-1HUNTER2");
        let text = team.homes[0].says(&line, code, "secret key");
        assert!(!text.contains("HUNTER2"), "{text}");
    }
}

#[test]
fn a_store_with_the_setgid_bit_belongs_to_its_group() {
    let team = SharingTeam::new();
    let store = team.store.path();
    fs::set_permissions(store, fs::Permissions::from_mode(0o2770)).expect("changed");
    team.homes[0].says(IMPORT, 0, "imported");

    let set = store.join(&team.homes[0].sets()[0].manifest.set);
    let mode = |path: PathBuf| fs::metadata(path).expect("there").permissions().mode() & 0o777;
    assert_eq!([mode(set.join("manifest.json")), mode(set)], [0o660, 0o770]);
}
