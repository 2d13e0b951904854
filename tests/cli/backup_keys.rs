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
        backup::list(&self.state("backups")).expect("sets").sets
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
    home.says("backup verify", 0, "intact");

    fs::rename(&key, home.0.path().join("copy.txt")).expect("moved");
    home.says("backup verify", 2, "NOT READ");
    fs::write(&key, "damaged").expect("written");
    home.says("backup verify", 2, "NOT READ");
    home.says(IMPORT, 5, "restore this file from your copy");
    home.says("backup verify --identity copy.txt", 0, "intact");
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
    home.says("backup verify", 0, "intact");

    let home = ControllerHome::new();
    home.import_on_terminal(&["Choose", "3\\n", "public key: ", &format!("{RECIPIENT}\\n")]);
    home.says("backup verify", 2, "--identity");
    let add = "backup schedule add nightly --every 1d --drill --print cron -i inventory.ini";
    home.says(add, 4, "--drill can't open them");
}
