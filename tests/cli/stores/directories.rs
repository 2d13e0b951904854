//! Stores that are directories: damaged copies, and sets that can't be read.

use super::{BackupController, CLUSTER_SETS, SET};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::process::Command;

/// Returns a controller with the first of the [`CLUSTER_SETS`], and a store with a copy of it.
fn make_stored_set() -> (BackupController, tempfile::TempDir) {
    let here = BackupController::without_bucket();
    let store = tempfile::tempdir().expect("a directory");
    here.make_known_cluster(store.path().to_str().expect("text"));
    here.says(&["copy", CLUSTER_SETS[0]], 0, &["copied to"]);
    (here, store)
}

#[test]
fn a_set_stays_verified_while_its_copies_together_are_intact() {
    let (here, store) = make_stored_set();
    let name = CLUSTER_SETS[0];
    let copies = [here.backups().join(name), store.path().join(name)];
    for (dir, damaged) in copies.iter().zip(["snapshot.db", "node1.tar"]) {
        fs::write(dir.join("verified.json"), "{}").expect("written");
        fs::write(dir.join(damaged), "y").expect("written");
    }
    let list_marks = || {
        copies
            .each_ref()
            .map(|dir| dir.join("verified.json").exists())
    };
    let check = ["drill", "--depth=checksums", name];

    here.says(&check, 2, &["DAMAGED", "kopsrun backup copy"]);
    assert_eq!(list_marks(), [true; 2]);

    fs::write(copies[1].join("snapshot.db"), "y").expect("written");
    here.says(&check, 2, &["DAMAGED"]);
    assert_eq!(list_marks(), [false; 2]);
}

#[test]
fn pruning_keeps_the_last_intact_copy_of_a_set_that_stays() {
    let (here, store) = make_stored_set();
    let name = CLUSTER_SETS[0];
    for later in &CLUSTER_SETS[1..] {
        here.says(&["copy", later], 0, &["copied to"]);
        fs::remove_dir_all(here.backups().join(later)).expect("removed");
    }
    let prune = ["prune", "--keep=last=1,verified=0"];

    fs::write(here.backups().join(name).join("snapshot.db"), "y").expect("written");
    here.says(&prune, 0, &["damaged elsewhere"]);
    assert!(store.path().join(name).exists());

    here.says(&["copy", name], 0, &[]);
    here.says(&prune, 0, &[]);
    assert!(!store.path().join(name).exists());
}

#[test]
fn a_drill_names_and_repairs_the_damaged_copy_in_a_store() {
    let (here, store) = make_stored_set();
    let name = CLUSTER_SETS[0];
    for file in ["snapshot.db", "manifest.json"] {
        let stored = store.path().join(name).join(file);
        let intact = fs::read(&stored).expect("read");
        fs::write(&stored, "y").expect("written");

        // The drill itself fails, because the snapshot is no database.
        here.says(&["drill", name], 2, &["is DAMAGED", file, "was repaired"]);
        assert_eq!(fs::read(&stored).expect("read"), intact);
    }

    let stored = store.path().join(name);
    fs::write(stored.join("manifest.json"), "{}").expect("written");
    here.says(&["drill", name], 2, &["differs", "was repaired"]);
    for file in ["manifest.json", "manifest.json.sig"] {
        fs::remove_file(stored.join(file)).expect("removed");
        here.says(&["drill", name], 2, &["is missing", "was repaired"]);
        assert!(stored.join(file).exists());
    }
}

#[test]
fn only_an_unreadable_set_makes_a_directory_store_unreadable() {
    let dir = tempfile::tempdir().expect("a directory");
    let list_with = |folder: &str| {
        let mut builder = fs::DirBuilder::new();
        builder
            .recursive(true)
            .create(dir.path().join("store"))
            .expect("made");
        builder
            .mode(0o0)
            .create(dir.path().join("store").join(folder))
            .expect("made");
        let mut command = Command::new("setpriv");
        if rustix::process::geteuid().is_root() {
            command.arg("--bounding-set=-dac_override,-dac_read_search");
        }
        command.args([env!("CARGO_BIN_EXE_kopsrun"), "backup", "list", "--store"]);
        command.arg(dir.path().join("store"));
        command
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", dir.path());
        command.output().expect("setpriv")
    };

    let listed = list_with("lost+found");
    assert_eq!(listed.status.code(), Some(0), "{listed:?}");
    let listed = list_with(SET);
    assert_eq!(listed.status.code(), Some(2), "{listed:?}");
}
