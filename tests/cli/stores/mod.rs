//! Copies of backup sets in buckets: a real server with TLS, users and policies, and networks that are slow or break.
//! SFTP is in `connection`, and with a real cluster in `backup_sets`.

mod bucket;
mod directories;
mod disks;

use bucket::BucketServer;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The directory of backups of a controller, and its kopsrun.
pub(crate) struct BackupController {
    pub(crate) home: tempfile::TempDir,
    environment: Vec<(&'static str, OsString)>,
}

impl BackupController {
    fn new(server: &BucketServer) -> Self {
        Self {
            environment: server.environment(),
            ..Self::without_bucket()
        }
    }

    pub(crate) fn without_bucket() -> Self {
        Self {
            home: tempfile::tempdir().expect("a directory"),
            environment: Vec::new(),
        }
    }

    /// Runs a shell script that may mount, where nobody else sees it. Returns its output, which must have each of `wanted`.
    #[track_caller]
    fn run_with_mounts(&self, script: &str, wanted: &[&str]) -> String {
        let mut command = Command::new("unshare");
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--mount", "sh", "-exc", script]);
        self.prepare(&mut command);
        expect_output(command.env("K", env!("CARGO_BIN_EXE_kopsrun")), 0, wanted)
    }

    fn backups(&self) -> PathBuf {
        self.home.path().join(".local/state/kopsrun/backups")
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kopsrun"));
        command
            .arg("backup")
            .args(words)
            // The sets that are made here are not encrypted.
            .args((words[0] == "copy").then_some("--plain"));
        self.prepare(&mut command);
        command
    }

    pub(crate) fn prepare(&self, command: &mut Command) {
        command
            .env_clear()
            .env("HOME", self.home.path())
            .env("PATH", "/usr/bin:/bin")
            .envs(self.environment.clone())
            .current_dir(self.home.path())
            .stdin(Stdio::null());
    }

    /// It ends with this code and says each of these.
    #[track_caller]
    pub(crate) fn says(&self, words: &[&str], code: i32, wanted: &[&str]) -> String {
        expect_output(&mut self.command(words), code, wanted)
    }

    /// Makes the [`CLUSTER_SETS`], and the inventory of their cluster, which is down.
    fn make_known_cluster(&self, store: &str) {
        let print = json!({ "etcd_cluster_id": "a1", "authorities": {} });
        for (day, name) in (1..).zip(CLUSTER_SETS) {
            let taken = format!("2026-11-0{day}T00:00:00Z");
            let more = json!({ "taken": taken, "cluster": print, "snapshot": describe_snapshot() });
            self.make(name, 1, more);
            fs::write(self.backups().join(name).join("snapshot.db"), b"x").expect("written");
        }

        let inventory = self.home.path().join("inventory.yml");
        let hosts = "all:\n  children:\n    etcd:\n      hosts:\n        gone:\n          ansible_host: 127.0.0.1\n          ansible_port: 1\n";
        let text = format!("{hosts}  vars:\n    kopsrun_stores:\n      - {store}\n");
        fs::write(&inventory, text).expect("written");

        // The cluster can't be asked; what was seen of it last says whose sets these are.
        let name = inventory
            .canonicalize()
            .expect("there")
            .display()
            .to_string();
        let seen = json!({ name: { "at": "2026-11-02T00:00:00Z", "fingerprint": print, "revision": 1, "raft_index": 1 } });
        fs::write(self.backups().join(".seen.json"), seen.to_string()).expect("written");
    }

    /// The fingerprint of the key that signs what it puts into stores.
    fn key(&self) -> String {
        let reported = self.says(&["trust"], 0, &["this controller"]);
        reported.split(' ').next().expect("a word").to_owned()
    }

    /// A set with the archive of one node, of so many MiB that don't repeat.
    pub(crate) fn make(&self, name: &str, mib: usize, more: serde_json::Value) {
        let dir = self.backups().join(name);
        fs::create_dir_all(&dir).expect("a directory");
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let noise: Vec<u8> = std::iter::repeat_with(|| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()
        })
        .take(mib << 17)
        .flatten()
        .collect();
        let mut header = tar::Header::new_ustar();
        header.set_size(noise.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_data(&mut header, "etc/noise", &noise[..])
            .expect("packed");
        let tar = tar.into_inner().expect("packed");
        let file = json!({
            "path": "/etc/noise", "kind": "file", "size": noise.len(), "sha256": hash(&noise),
            "mode": "0600", "owner": "0", "group": "0",
        });
        let mut manifest = json!({
            "version": 1, "set": name, "taken": "2026-11-21T09:30:00Z", "paths": ["/etc"],
            "nodes": [{
                "node": "node1", "archive": "node1.tar", "sha256": hash(&tar), "size": tar.len(), "files": [file],
            }],
        });
        for (key, value) in more.as_object().into_iter().flatten() {
            manifest[key] = value.clone();
        }
        fs::write(dir.join("node1.tar"), tar).expect("written");
        fs::write(dir.join("manifest.json"), manifest.to_string()).expect("written");
    }
}

fn hash(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

#[track_caller]
pub(crate) fn expect_output(command: &mut Command, code: i32, wanted: &[&str]) -> String {
    let output = command.output().expect("it starts");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    let words = command.get_args();
    assert_eq!(output.status.code(), Some(code), "{words:?}: {text}");
    for word in wanted {
        assert!(text.contains(word), "{words:?}: no '{word}' in: {text}");
    }
    text
}

/// Returns the manifest's entry for a snapshot with the content `x`.
fn describe_snapshot() -> serde_json::Value {
    json!({
        "file": "snapshot.db", "size": 1, "sha256": hash(b"x"), "cluster_id": "a1", "member_id": "b", "member": "etcd1",
        "etcd_version": "3.5.16", "revision_before": 1, "raft_index": 1, "without_majority": false,
        "summary": { "revision": 1, "pairs": 0, "keys": 0, "hash": "0", "consistent_index": null, "resources": {} },
    })
}

pub(crate) const SET: &str = "certs-20261121-093000";
const CLUSTER_SETS: [&str; 2] = ["cluster-20261101-000000", "cluster-20261102-000000"];

/// Proves docs/security.md: "A set was made by a trusted controller".
#[test]
fn buckets_hold_copies_that_are_proven() {
    let server = BucketServer::start();
    let here = BackupController::new(&server);
    here.make(SET, 12, json!({}));
    what_is_wrong_is_told_by_its_name(&here, &server);
    a_profile_logs_in_or_is_refused_by_its_name(&server);
    a_copy_comes_back_on_another_controller(&here, &server);
    a_forged_set_is_not_taken(&here, &server);
    damaged_copies_are_found_and_mended(&here, &server);
    no_intact_file_is_lost_to_a_damaged_copy(&server);
    a_network_that_breaks_delays_a_copy_only(&here, &server);
    a_killed_copy_is_no_set_and_goes(&here, &server);
    one_store_that_fails_keeps_the_other_copies(&here, &server);
    a_bucket_with_object_lock_takes_sets(&here, &server);
    a_refusal_to_remove_is_told(&here, &server);
}

fn what_is_wrong_is_told_by_its_name(here: &BackupController, server: &BucketServer) {
    let copy = |store: &str, wanted: &[&str]| {
        let text = here.says(&["copy", SET, "--store", store], 2, wanted);
        let secrets = fs::read_to_string(server.credentials()).expect("users");
        for line in secrets.lines().filter(|line| line.contains("secret")) {
            let secret = line.rsplit(' ').next().expect("a word");
            assert!(!text.contains(secret), "{text}");
        }
    };
    let mut users = fs::read_to_string(server.credentials()).expect("users");
    users.push_str(
        "[stranger]\naws_access_key_id = AKIAXXXXXXXXXXXXXXXX\naws_secret_access_key = hunter2\n",
    );
    let id = users.lines().nth(1).expect("an id").to_owned();
    users.push_str(&format!("[liar]\n{id}\naws_secret_access_key = hunter2\n"));
    fs::write(server.credentials(), users).expect("written");
    copy(
        &server.store("sets", "stranger"),
        &["InvalidAccessKeyId", "~/.aws/credentials"],
    );
    copy(&server.store("sets", "liar"), &["SignatureDoesNotMatch"]);
    copy(&server.store("sets", "nobody"), &["no profile 'nobody'"]);
    copy(
        &server.store("nowhere", "owner"),
        &["s3://nowhere", "NoSuchBucket"],
    );
    copy("/nowhere/sets", &["there is no such directory", "mount it"]);
    let missing = here.says(
        &["list", "--store", "~/unmounted"],
        2,
        &["/unmounted: there is no such directory"],
    );
    assert!(!missing.contains('~'), "{missing}");
    here.says(&["copy", SET], 4, &["no store is configured"]);
    here.says(
        &["copy", SET, "--store", "ftp://x/y"],
        4,
        &["not a supported store type"],
    );
    assert!(server.objects("sets").is_empty());
}

fn a_profile_logs_in_or_is_refused_by_its_name(server: &BucketServer) {
    let here = BackupController::new(server);
    let write = |file: &str, text: &str| {
        let path = here.home.path().join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("made");
        fs::write(path, text).expect("written");
    };
    let sso = "sso_region = eu-west-1\nsso_account_id = 123456789012\nsso_role_name = admin\nsso_start_url";
    let role =
        "region = eu-west-1\nsource_profile = writer\nrole_arn = arn:aws:iam::123456789012:role";
    write(
        ".aws/config",
        &format!(
            "[profile process]\ncredential_process = cat keys\n[profile broken]\ncredential_process = false\n\
            [profile role]\n{role}/admin\n[profile denied]\n{role}/other\n\
            [profile sso]\n{sso} = in\n[profile expired]\n{sso} = out\n\
            [profile bare]\nregion = eu-1\n[profile half]\naws_access_key_id = owner\n"
        ),
    );
    let keys =
        json!({ "Version": 1, "AccessKeyId": "owner", "SecretAccessKey": "secret-of-owner" });
    write("keys", &keys.to_string());
    let token = json!({ "accessToken": "valid", "expiresAt": "2099-01-01T00:00:00Z" });
    let name = hex::encode(sha1::Sha1::digest("in"));
    write(&format!(".aws/sso/cache/{name}.json"), &token.to_string());

    let list = |profile: &str, code: i32, wanted: &str| {
        let store = server.store("sets", profile).replace("region=eu-1&", "");
        here.says(
            &["list", "--store", &store.replace("profile=&", "")],
            code,
            &[wanted],
        );
    };
    // Without a profile, the machine's own role counts.
    for profile in ["process", "role", "sso", ""] {
        list(profile, 0, "no backup sets yet");
    }
    for profile in ["broken", "denied", "expired", "bare", "half"] {
        list(profile, 2, &format!("profile '{profile}'"));
    }
}

fn a_copy_comes_back_on_another_controller(here: &BackupController, server: &BucketServer) {
    let store = server.store("sets/prod", "owner");
    let store = store.as_str();
    here.says(
        &["copy", SET, "--store", store],
        0,
        &["copied to s3://sets/prod"],
    );
    here.says(
        &["copy", SET, "--store", store],
        0,
        &["already in s3://sets/prod and intact"],
    );
    here.says(&["list", "--store", store], 0, &["here, s3://sets/prod"]);
    let there = BackupController::new(server);
    there.says(&["list"], 0, &["no backup sets yet"]);
    // Whoever can write to a store could have put it there.
    let refused = ["signed by another controller", "kopsrun backup trust KEY"];
    there.says(&["list", "--store", store], 0, &refused);
    there.says(
        &["fetch", SET, "--output-dir", "out", "--store", store],
        5,
        &refused,
    );
    let key = here.key();
    there.says(&["trust", &key], 0, &[&key, "this controller"]);
    there.says(&["list", "--store", store], 0, &[SET, "s3://sets/prod"]);
    there.says(
        &["show", SET, "--store", store],
        0,
        &["s3://sets/prod/certs-", "node1"],
    );
    there.says(
        &["fetch", SET, "--output-dir", "out", "--store", store],
        0,
        &["out/node1.tar"],
    );
    for file in ["manifest.json", "node1.tar"] {
        let read =
            |of: &BackupController| fs::read(of.backups().join(SET).join(file)).expect("read");
        assert!(read(here) == read(&there), "{file}");
    }
    // Another cluster's set of the same second.
    let stranger = BackupController::new(server);
    stranger.make(SET, 1, json!({ "paths": ["/other"] }));
    stranger.says(
        &["copy", SET, "--store", store],
        2,
        &["a different set named", "a separate folder"],
    );
}

/// Who can write to a store can't bring files to nodes.
fn a_forged_set_is_not_taken(here: &BackupController, server: &BucketServer) {
    let first = BackupController::new(server);
    first.make(SET, 1, json!({}));
    let other = tempfile::tempdir().expect("a directory");
    let copy = [
        "copy",
        SET,
        "--store",
        other.path().to_str().expect("a path"),
    ];
    let reported = first.says(&copy, 0, &["write it down"]);
    assert!(reported.contains(&first.key()), "{reported}");
    let store = tempfile::tempdir().expect("a directory");
    let folder = store.path().join(SET);
    let store = store.path().to_str().expect("a path");
    here.says(&["copy", SET, "--store", store], 0, &["copied"]);
    let there = BackupController::new(server);
    there.says(&["trust", &here.key()], 0, &[]);
    there.says(&["list", "--store", store], 0, &[SET]);
    // An old set, signed and whole, under a later name.
    let later = "certs-20990101-000000";
    fs::rename(&folder, folder.with_file_name(later)).expect("renamed");
    there.says(
        &["fetch", later, "--output-dir", "out", "--store", store],
        5,
        &["sets were swapped"],
    );
    fs::rename(folder.with_file_name(later), &folder).expect("renamed");
    let manifest = fs::read_to_string(folder.join("manifest.json")).expect("read");
    let forged = manifest.replace("/etc/noise", "/etc/cron.d/x");
    assert!(forged != manifest);
    fs::write(folder.join("manifest.json"), &forged).expect("written");
    let changed = ["it was changed there"];
    there.says(&["list", "--store", store], 2, &changed);
    there.says(
        &["fetch", SET, "--output-dir", "out", "--store", store],
        5,
        &changed,
    );
    fs::remove_file(folder.join("manifest.json.sig")).expect("removed");
    let unsigned = ["it is not signed", "kopsrun backup trust SET"];
    there.says(
        &["fetch", SET, "--output-dir", "out", "--store", store],
        5,
        &unsigned,
    );
    // A set from before there were signatures, which its owner knows.
    fs::write(folder.join("manifest.json"), &manifest).expect("written");
    there.says(
        &["trust", SET, "--store", store],
        0,
        &["is trusted with its current contents", "node1"],
    );
    there.says(
        &["fetch", SET, "--output-dir", "out", "--store", store],
        0,
        &["out/node1.tar"],
    );
}

fn damaged_copies_are_found_and_mended(here: &BackupController, server: &BucketServer) {
    let store = server.store("sets/prod", "owner");
    let store = store.as_str();
    let key = format!("prod/{SET}/node1.tar");
    let whole = fs::read(here.backups().join(SET).join("node1.tar")).expect("read");
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    let there = BackupController::new(server);
    there.says(&["trust", &here.key()], 0, &[]);
    for (bytes, words) in [
        (&flipped[..], "changed or damaged"),
        (&whole[..whole.len() - 1], "it is truncated"),
        (&[&whole[..], b"x"].concat()[..], "it is too long"),
    ] {
        let file = here.home.path().join("spoiled");
        fs::write(&file, bytes).expect("written");
        server.upload("sets", &key, &file);
        here.says(
            &["drill", "--depth=checksums", SET, "--store", store],
            2,
            &["DAMAGED", words],
        );
        // It doesn't come back, and nothing is left of the try.
        there.says(
            &["fetch", SET, "--output-dir", "out", "--store", store],
            5,
            &[words],
        );
        assert!(!there.backups().join(SET).exists());
    }
    here.says(
        &["copy", SET, "--store", store],
        0,
        &["was damaged in", "copied again"],
    );
    here.says(
        &["drill", "--depth=checksums", SET, "--store", store],
        0,
        &["in s3://sets/prod: intact"],
    );
    let manifest = json!({ "Bucket": "sets", "Key": format!("prod/{SET}/manifest.json") });
    server.ask("delete_object", manifest);
    there.says(
        &["list", "--store", store],
        2,
        &["there is no manifest", "s3://sets/prod"],
    );
    there.says(
        &["fetch", SET, "--output-dir", "out", "--store", store],
        4,
        &["there is no backup set"],
    );
    here.says(&["copy", SET, "--store", store], 0, &["copied to"]);
}

fn no_intact_file_is_lost_to_a_damaged_copy(server: &BucketServer) {
    let here = BackupController::new(server);
    here.make(SET, 1, json!({ "snapshot": describe_snapshot() }));
    let own = here.backups().join(SET);
    fs::write(own.join("snapshot.db"), "x").expect("written");
    let store = tempfile::tempdir().expect("a directory");
    let stored = store.path().join(SET);
    let copy = ["copy", SET, "--store", store.path().to_str().expect("text")];
    here.says(&copy, 0, &["copied to"]);
    let read = |dir: &Path, file: &str| fs::read(dir.join(file)).expect("read");
    let archive = read(&own, "node1.tar");

    fs::write(own.join("snapshot.db"), "y").expect("written");
    fs::write(stored.join("node1.tar"), "y").expect("written");
    here.says(&copy, 0, &["snapshot.db is damaged", "was repaired from"]);
    for dir in [&own, &stored] {
        assert!(read(dir, "snapshot.db") == b"x" && read(dir, "node1.tar") == archive);
    }

    // A manifest is repaired too, and the files beside a missing one still count.
    let manifest = read(&own, "manifest.json");
    for (dir, other) in [(&own, &stored), (&stored, &own)] {
        fs::write(dir.join("manifest.json"), "{").expect("written");
        here.says(&copy, 0, &[]);
        assert!(read(dir, "manifest.json") == manifest && read(other, "manifest.json") == manifest);
    }
    fs::remove_file(stored.join("manifest.json")).expect("removed");
    fs::write(own.join("snapshot.db"), "y").expect("written");
    here.says(&copy, 0, &["was repaired from"]);

    // Another controller has drilled the set.
    fs::write(stored.join("verified.json"), "{}").expect("written");
    here.says(&copy, 0, &["already in"]);
    assert!(stored.join("verified.json").exists());

    // No copy of the archive is left. The store's snapshot may still be the only one.
    for dir in [&own, &stored] {
        fs::write(dir.join("node1.tar"), "y").expect("written");
    }
    here.says(&copy, 2, &["can't repair it", "NOT COPIED"]);
    assert!(read(&stored, "snapshot.db") == b"x");
    fs::remove_file(stored.join("manifest.json")).expect("it is still there");
    here.says(&copy, 2, &["NOT COPIED"]);
    assert!(read(&stored, "snapshot.db") == b"x");
}

fn a_network_that_breaks_delays_a_copy_only(here: &BackupController, server: &BucketServer) {
    let port = server.network(4, 1_500_000, Duration::from_millis(1));
    let store = server.behind(port, "sets/slow", "owner");
    here.says(
        &["copy", SET, "--store", &store],
        0,
        &["copied to s3://sets/slow"],
    );
    let store = server.store("sets/slow", "owner");
    here.says(
        &["drill", "--depth=checksums", SET, "--store", &store],
        0,
        &["in s3://sets/slow: intact"],
    );
    // Nobody is there at all.
    let store = server.behind(1, "sets/slow", "owner");
    here.says(
        &["copy", SET, "--store", &store],
        2,
        &["NOT COPIED: s3://sets/slow"],
    );
}

fn a_killed_copy_is_no_set_and_goes(here: &BackupController, server: &BucketServer) {
    let uploads = || {
        let answer = server.ask("list_multipart_uploads", json!({ "Bucket": "sets" }));
        answer["Uploads"].as_array().map_or(0, Vec::len)
    };
    // So slow that it is under way for as long as this takes.
    let port = server.network(0, 0, Duration::from_secs(1));
    let store = server.behind(port, "sets/killed", "owner");
    let mut copy = here
        .command(&["copy", SET, "--store", &store])
        .stdout(Stdio::null())
        .spawn()
        .expect("kopsrun starts");
    let begin = Instant::now();
    while uploads() == 0 {
        assert!(
            begin.elapsed() < Duration::from_secs(120),
            "nothing was begun"
        );
    }
    copy.kill().expect("SIGKILL");
    copy.wait().expect("ended");
    let store = server.store("sets/killed", "owner");
    let there = BackupController::new(server);
    there.says(&["trust", &here.key()], 0, &[]);
    there.says(&["list", "--store", &store], 0, &["no backup sets yet"]);
    assert_eq!(notes(here), 1);
    // Whatever comes next to this store cleans up, and catches up.
    here.make("certs-20261121-100000", 1, json!({}));
    here.says(
        &["copy", "certs-20261121-100000", "--store", &store],
        0,
        &[&format!("{SET} was copied to")],
    );
    assert_eq!((uploads(), notes(here)), (0, 0));
    there.says(
        &["drill", "--depth=checksums", SET, "--store", &store],
        0,
        &["intact"],
    );
}

/// Work that was noted and has come to no end.
fn notes(here: &BackupController) -> usize {
    let entries = fs::read_dir(here.backups()).expect("sets").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(".half-")).count()
}

fn one_store_that_fails_keeps_the_other_copies(here: &BackupController, server: &BucketServer) {
    let disk = here.home.path().join("disk");
    fs::create_dir(&disk).expect("made");
    let disk = disk.to_str().expect("text");
    let broken = server.store("nowhere", "owner");
    here.says(
        &["copy", SET, "--store", &broken, "--store", disk],
        2,
        &["NOT COPIED: s3://nowhere", &format!("copied to {disk}")],
    );
    here.says(
        &["drill", "--depth=checksums", SET, "--store", disk],
        0,
        &[&format!("in {disk}: intact")],
    );
    // What other stores have is told before the one that fails.
    here.says(
        &["list", "--store", disk, "--store", &broken],
        2,
        &[SET, "here, ", "NoSuchBucket"],
    );
    // The directory can be used as it is.
    here.says(
        &["drill", "--depth=checksums", SET, "--backups-dir", disk],
        0,
        &["intact"],
    );
}

/// Such a bucket takes nothing without a checksum, neither whole files nor parts.
fn a_bucket_with_object_lock_takes_sets(here: &BackupController, server: &BucketServer) {
    let store = server.store("locked", "owner");
    here.says(
        &["copy", SET, "--store", &store],
        0,
        &["copied to s3://locked"],
    );
    here.says(
        &["drill", "--depth=checksums", SET, "--store", &store],
        0,
        &["in s3://locked: intact"],
    );
}

/// The writer may write and read, not remove: what goes by rule stays there, and the rest is done.
fn a_refusal_to_remove_is_told(here: &BackupController, server: &BucketServer) {
    let store = server.store("sets/kept", "writer");
    here.make_known_cluster(&store);
    let sets = CLUSTER_SETS;
    here.says(
        &["copy", sets[0], sets[1]],
        0,
        &["copied to s3://sets/kept"],
    );
    let prune = ["prune", "--keep", "last=1,verified=0"];
    here.says(
        &prune,
        2,
        &[
            "removed cluster-20261101-000000",
            "NOT REMOVED: cluster-20261101-000000: s3://sets/kept",
            "AccessDenied",
        ],
    );
    assert!(!here.backups().join(sets[0]).exists());
    here.says(
        &["drill", "--depth=checksums", sets[0]],
        0,
        &["in s3://sets/kept: intact"],
    );
}

impl BucketServer {
    fn upload(&self, bucket: &str, key: &str, file: &Path) {
        self.ask(
            "upload_file",
            json!({ "Bucket": bucket, "Key": key, "Filename": file }),
        );
    }
}
