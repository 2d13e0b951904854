//! docs/team.md: several controllers, each with only the inventory, an SSH key and one secret, share
//! two clusters and one store. Needs root and the lab.

use crate::machines::{FinishedCommand, LOSE, TestLab, finish};
use kopsrun::backup::KeyDirectory;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

const IDENTITY: &str = ".local/state/kopsrun/backup-key/identity.txt";

/// A user's home directory, with a checkout of the inventory and a `known_hosts` of its own.
struct TeamMember<'a> {
    lab: &'a TestLab,
    name: &'a str,
    home: tempfile::TempDir,
}

impl<'a> TeamMember<'a> {
    fn new(lab: &'a TestLab, name: &'a str, key: &Path) -> Self {
        let member = Self {
            lab,
            name,
            home: tempfile::tempdir().unwrap(),
        };
        let home = member.home.path();
        let known = home.join("known_hosts");
        fs::copy(lab.known_hosts(), &known).unwrap();
        let inventory = fs::read_to_string(lab.inventory()).unwrap();
        let inventory =
            inventory.replace(lab.known_hosts().to_str().unwrap(), known.to_str().unwrap());
        fs::write(home.join("inventory.yml"), inventory).unwrap();
        std::os::unix::fs::symlink(lab.home().join("group_vars"), home.join("group_vars")).unwrap();
        install_key(key, home);
        member
    }

    fn run(&self, line: &str) -> FinishedCommand {
        let mut command = self.lab.inside(env!("CARGO_BIN_EXE_kopsrun"));
        command.args(line.split(' ')).args(["-i", "inventory.yml"]);
        let home = self.home.path();
        command.env("HOME", home).env("SUDO_USER", self.name);
        finish(command.current_dir(home))
    }
}

fn install_key(key: &Path, home: &Path) {
    fs::create_dir_all(home.join(IDENTITY).parent().unwrap()).unwrap();
    fs::copy(key, home.join(IDENTITY)).unwrap();
}

/// Returns a new identity file, its recipient and its signer.
fn make_key(lab: &TestLab, name: &str) -> (PathBuf, String, String) {
    let directory = KeyDirectory::in_state(&lab.home().join(name));
    directory.create_identity().unwrap();
    let file = directory.identity_file();
    let shown = lab.bare(&[
        "backup",
        "trust",
        "-ojson",
        "--identity",
        file.to_str().unwrap(),
    ]);
    let shown: Value = serde_json::from_str(&shown.stdout).unwrap();
    let entry = |name: &str| shown["identities"][0][name].as_str().unwrap().to_owned();
    (file, entry("recipient"), entry("signer"))
}

#[test]
fn three_controllers_share_two_clusters() {
    let mut lab = TestLab::with_etcd("team", "35");
    lab.more(&["node4"]);
    lab.write_inventory();
    let lab = &lab;
    let staging = &TestLab::with("team-staging", "etcd-34", &["node1"]);
    let store = tempfile::tempdir().unwrap();
    let (team_key, recipient, signer) = make_key(lab, "team");
    let (ci_key, _, ci_signer) = make_key(lab, "ci");
    let variables = format!(
        "kopsrun_stores: [{}]\nkopsrun_recipients: [{recipient}]\nkopsrun_signers: ['{signer}', '{ci_signer}']\n",
        store.path().display()
    );
    for cluster in [lab, staging] {
        cluster.write("group_vars/all.yml", &variables);
        install_key(&team_key, cluster.home());
    }
    let bob = TeamMember::new(lab, "bob", &team_key);
    let ci = TeamMember::new(lab, "ci", &ci_key);

    // The CI job writes a trusted set that it can't read.
    lab.etcdctl("node1", &["put", "a", "first"]);
    ci.run("backup create").says(0, &["copied to"]);
    assert_ne!(ci.run("backup show latest a --raw").code, 0);
    let without_key = ci.run("backup drill");
    without_key.says(2, &["no key was given"]);
    assert!(
        !without_key.text().contains("NOT verified"),
        "{without_key}"
    );
    bob.run("backup drill").says(0, &["VERIFIED"]);

    staging.succeed(&["backup", "create"]);
    let listed = bob.run("backup list");
    listed.says(0, &["VERIFIED", "not listed: 1 set of other clusters"]);
    assert_eq!(listed.stdout.matches("cluster-2").count(), 1, "{listed}");
    bob.run("backup list -v").says(0, &["CLUSTER", "(etcd on "]);

    one_finishes_what_another_began(lab, &bob);
    ci.run("backup create")
        .says(0, &["node3: accepted the new host key", "4 nodes"]);
    no_worker_plants_a_host_key(lab, &ci);

    // A new colleague's first command restores the newest set.
    lab.etcdctl("node1", &["put", "a", "newest"]);
    lab.succeed(&["backup", "create", "--drill"]);
    for host in ["node1", "node2", "node3"] {
        lab.sh(host, LOSE);
    }
    let carol = TeamMember::new(lab, "carol", &team_key);
    carol.run("recover --yes").says(0, &[]);
    let value = lab.etcdctl("node2", &["get", "a", "--print-value-only"]);
    assert_eq!(value.trim(), "newest");

    the_history_has_all_changes(&bob, staging);
    the_owner_of_the_store_forges_no_history(&ci, store.path());
    a_dismissal_has_its_author(lab, &bob, &ci);
}

fn the_owner_of_the_store_forges_no_history(reader: &TeamMember<'_>, store: &Path) {
    let now = jiff::Timestamp::now();
    let folder = store.join(now.strftime("runs-%Y%m").to_string());
    let mut text = String::new();
    // Each early state of a run poses as its last.
    for file in Vec::from_iter(fs::read_dir(&folder).unwrap().flatten()) {
        let one = fs::read_to_string(file.path()).unwrap();
        if one.contains(r#""end":null"#) {
            let copy = file.path().with_extension("").with_extension("999.txt");
            fs::write(copy, &one).unwrap();
            text = one;
        }
    }
    let mut entry: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    let [forged, empty] =
        ["evil", "none"].map(|end| format!("{}-{end}", now.strftime("%Y%m%d-%H%M%S")));
    entry["id"] = forged.as_str().into();
    entry["user"] = "eve\nfake \u{1b}[31m".into();
    fs::write(folder.join(format!("{forged}.1.txt")), entry.to_string()).unwrap();
    fs::write(folder.join(format!("{empty}.1.txt")), "").unwrap();

    let listed = reader.run("runs --since 1d");

    listed.says(0, &["eve fake", "NOT TRUSTED", "damaged entries", &empty]);
    assert!(!listed.stdout.contains('\u{1b}'), "{listed}");
    assert!(!listed.stdout.contains("unfinished"), "{listed}");
    let report = reader.run(&now.strftime("runs report %Y-%m").to_string());
    report.says(0, &["Incomplete", &empty]);
}

fn a_dismissal_has_its_author(lab: &TestLab, bob: &TeamMember<'_>, reader: &TeamMember<'_>) {
    let replace = [
        "replace-node",
        "node3",
        "--yes",
        "--accept-new-host-key=node3",
    ];
    lab.run(&["replace", "node3"]);
    assert!(lab.kill_at(&replace, ("step_started", "prepare", 0)));
    let runs = lab.kopsrun(&["runs", "--since", "1d", "-ojson"]);
    let runs: Vec<Value> = serde_json::from_str(&runs.stdout).unwrap();
    let run = runs.iter().rfind(|run| run["state"] == "killed: resume it");
    let id = run.unwrap()["id"].as_str().unwrap();

    bob.run(&format!("runs dismiss {id} --yes")).says(0, &[]);

    lab.kopsrun(&["resume"]).says(0, &["bob@", "has dismissed"]);
    for listed in [reader.run("runs"), lab.kopsrun(&["runs", "--since", "1d"])] {
        listed.says(0, &["dismissed by bob@"]);
    }
}

fn one_finishes_what_another_began(lab: &TestLab, bob: &TeamMember<'_>) {
    lab.run(&["replace", "node3"]);
    let replace = [
        "replace-node",
        "node3",
        "--yes",
        "--accept-new-host-key=node3",
    ];
    assert!(lab.kill_at(&replace, ("step_started", "prepare", 0)));
    // The lease would end after 30 s.
    lab.etcdctl("node1", &["del", "/kopsrun/lock"]);

    bob.run("status")
        .says(2, &["unfinished", "kopsrun replace-node node3"]);
    bob.run("resume").says(0, &["run its command again"]);
    bob.run("replace-node node3 --yes").says(0, &[]);

    for status in [lab.kopsrun(&["status"]), bob.run("status")] {
        assert!(!status.text().contains("unfinished"), "{status}");
    }
    lab.kopsrun(&["resume"])
        .says(0, &["bob@", "has finished the work", "nothing to resume"]);
    lab.kopsrun(&["runs", "--since", "1d"])
        .says(0, &["finished by bob@"]);
}

/// Proves docs/security.md: "Root on a worker does not get a host key accepted".
fn no_worker_plants_a_host_key(lab: &TestLab, other: &TeamMember<'_>) {
    let swap = "cd /etc/ssh; mkdir old; mv ssh_host_* old; ssh-keygen -A; systemctl restart ssh";
    lab.sh("node2", swap);
    let key = lab.host_key_fingerprint("node2");
    let list = format!(
        r#"{{"node2": {{"fingerprints": ["{key}"], "at": "2099-01-01T00:00:00Z", "by": "root"}}}}"#
    );
    let file = "/var/lib/kopsrun-host-keys.json";
    lab.sh("node2", &format!("cp {file} /root/list"));
    for host in ["node2", "node4"] {
        lab.sh(host, &format!("echo '{list}' >{file}"));
    }

    other.run("doctor").says(2, &["HAS CHANGED"]);

    let undo = format!("cd /etc/ssh; mv old/* .; systemctl restart ssh; mv /root/list {file}");
    lab.sh("node2", &undo);
}

fn the_history_has_all_changes(bob: &TeamMember<'_>, staging: &TestLab) {
    bob.run("exec node4 -a true").says(0, &[]);
    bob.run("exec node4 -m ping").says(0, &[]);

    let runs = bob.run("runs --since 30d -ojson");
    let runs: Vec<Value> = serde_json::from_str(&runs.stdout).unwrap();
    let describe = |run: &Value| format!("{} {} {}", run["user"], run["command"], run["state"]);
    let runs: Vec<_> = runs.iter().map(describe).collect();
    assert!(
        runs[0].contains(r#""replace-node" "finished by bob@"#),
        "{runs:?}"
    );
    let later = [
        r#""bob" "replace-node" "done""#,
        r#""carol" "recover" "done""#,
        r#""bob" "exec" "done""#,
    ];
    assert_eq!(runs[1..], later);
    bob.run("runs --since 30d")
        .is_shown_in("team.md", "kopsrun runs --since 30d -i inventory.yml");
    staging
        .kopsrun(&["runs", "--since", "30d"])
        .says(0, &["no changes"]);

    let month = jiff::Timestamp::now().strftime("%Y-%m");
    let report = bob.run(&format!("runs report {month}"));
    report.says(
        0,
        &["**recover --yes", "## Backups", "## Restore drills", "ci@"],
    );
    bob.run(&format!("runs report {month} --output-file month.html"))
        .says(0, &[]);
    let page = fs::read_to_string(bob.home.path().join("month.html")).unwrap();
    assert!(page.contains("carol@") && page.contains("Restore drills"));
}
