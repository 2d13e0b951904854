use super::certificate::CertificateInfo;
use super::manifest::{EntryKind, NodeArchive, SetManifest};
use super::*;
use kopsrun_safe_types::foreign::FileName;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use tar::{Builder, EntryType, Header};

fn authority() -> String {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, "etcd-ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.self_signed(&key).expect("signed").pem()
}

fn header(kind: EntryType, mode: u32, size: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size as u64);
    header.set_username("etcd").expect("a name");
    header.set_uid(105);
    header.set_gid(0);
    header
}

/// Treats `root` as the default directory, where the sets of older versions need no signature.
fn directory(root: &Path) -> SetDirectory {
    let mut directory = SetDirectory::in_state(&root.join(".state")).at(root.to_owned());
    directory.default = root.to_owned();
    directory
}

/// Creates a set with the archive of node3, as `take` would write it.
fn set(root: &Path, ca: &str) -> BackupSet {
    let dir = root.join("certs-1");
    fs::create_dir_all(&dir).expect("a directory");

    let path = dir.join("node3.tar");
    let mut tar = Builder::new(fs::File::create(&path).expect("a file"));
    let mut add = |kind, mode, name: &str, content: &[u8]| {
        tar.append_data(&mut header(kind, mode, content.len()), name, content)
            .expect("added");
    };
    add(EntryType::Directory, 0o750, "etc/ssl/etcd/ssl", b"");
    add(
        EntryType::Regular,
        0o644,
        "etc/ssl/etcd/ssl/ca.pem",
        ca.as_bytes(),
    );
    add(
        EntryType::Regular,
        0o600,
        "etc/ssl/etcd/ssl/member-node3-key.pem",
        b"secret",
    );
    tar.finish().expect("finished");
    drop(tar);

    let (sha256, size) = super::archive::digest(&path).expect("hashed");
    let manifest = SetManifest {
        version: 1,
        set: "certs-1".into(),
        taken: "2026-11-20T00:00:00Z".parse().expect("a time"),
        paths: vec!["/etc/ssl/etcd/ssl".into()],
        nodes: vec![NodeArchive {
            roles: None,
            node: "node3".into(),
            archive: FileName::made_of("node3.tar"),
            sha256,
            size,
            files: super::archive::entries(&path).expect("read"),
            named_files: Vec::new(),
            etcd_files: crate::manifest::EtcdFileList::default(),
        }],
        missing: Vec::new(),
        snapshot: None,
        cluster: None,
        kubernetes_version: None,
        stored: Vec::new(),
        gaps: Vec::new(),
    };

    fs::write(
        dir.join("manifest.json"),
        serde_json::to_vec(&manifest).expect("json"),
    )
    .expect("written");
    BackupSet {
        dir,
        manifest,
        directory: directory(root),
    }
}

#[test]
fn archive_entries_are_listed_exactly() {
    let root = tempfile::tempdir().expect("a directory");
    set(root.path(), &authority());
    let found = newest(&directory(root.path()), "node3", None).expect("found");
    let (opened, archive) = found
        .read_verified_archive("node3", &DecryptionKeys::default())
        .expect("whole");
    let path = opened.path();

    let dir = archive.file("/etc/ssl/etcd/ssl").expect("the directory");
    assert_eq!(
        (
            dir.kind,
            dir.mode.as_str(),
            dir.owner.as_str(),
            dir.group.as_str()
        ),
        (EntryKind::Directory, "0750", "etcd", "0")
    );

    let key = archive
        .file("/etc/ssl/etcd/ssl/member-node3-key.pem")
        .expect("the key");
    assert_eq!(
        (key.mode.as_str(), key.size, key.certificate.as_ref()),
        ("0600", 6, None)
    );
    let content = super::archive::content(path, &key.path).expect("read");
    assert_eq!(content.expose(), b"secret");

    assert_eq!(
        archive.authorities().into_keys().collect::<Vec<_>>(),
        ["/etc/ssl/etcd/ssl/ca.pem"]
    );

    let order: Vec<&str> = select_entries(archive, &["/etc/ssl/etcd/ssl".to_owned()])
        .iter()
        .map(|f| f.path.as_str())
        .collect();
    assert_eq!(
        order[0], "/etc/ssl/etcd/ssl",
        "the directory before what is in it"
    );
    assert_eq!(
        select_entries(archive, &["/etc/ssl/etcd/ss".to_owned()]).len(),
        0,
        "paths, not prefixes"
    );
}

#[test]
fn a_changed_archive_is_refused() {
    let root = tempfile::tempdir().expect("a directory");
    let set = set(root.path(), &authority());
    let path = set.dir.join("node3.tar");
    let mut bytes = fs::read(&path).expect("read");
    let at = bytes
        .windows(6)
        .position(|w| w == b"secret")
        .expect("the key");
    bytes[at] = b'S';
    fs::write(&path, bytes).expect("written");
    let error = set
        .read_verified_archive("node3", &DecryptionKeys::default())
        .expect_err("refused")
        .to_string();
    assert!(error.contains("changed or damaged"), "{error}");
}

#[test]
fn archive_with_another_ca_is_refused() {
    let root = tempfile::tempdir().expect("a directory");
    let ours = authority();
    let other = authority();
    let set = set(root.path(), &ours);
    let archive = set.manifest.node("node3").expect("there");
    let live = |pem: &str| {
        let info = CertificateInfo::read(pem.as_bytes()).expect("a certificate");
        BTreeMap::from([("/etc/ssl/etcd/ssl/ca.pem".to_owned(), info.spki_sha256)])
    };
    assert!(same_authorities(archive, &live(&ours)).is_ok());
    assert!(same_authorities(archive, &BTreeMap::new()).is_ok());
    let error = same_authorities(archive, &live(&other))
        .expect_err("refused")
        .to_string();
    assert!(error.contains("has a different CA"), "{error}");
}

#[test]
fn unfinished_sets_are_not_listed() {
    let root = tempfile::tempdir().expect("a directory");
    let hidden = root.path().join(".certs-2.part");
    fs::create_dir(&hidden).expect("made");
    fs::write(hidden.join("manifest.json"), "{}").expect("written");
    assert!(
        list(&directory(root.path()))
            .expect("listed")
            .sets
            .is_empty()
    );
    assert_eq!(
        newest(&directory(root.path()), "node3", None)
            .expect_err("none")
            .to_string(),
        "there is no backup set that contains node3"
    );
}

#[test]
fn known_cluster_matches_its_earlier_ids() {
    let mut seen = KnownCluster {
        earlier: ["b2".to_owned()].into(),
        ..KnownCluster::default()
    };
    seen.fingerprint.etcd_cluster_id = "a1".to_owned();
    assert!(seen.had_cluster_id(0xa1) && seen.had_cluster_id(0xb2) && !seen.had_cluster_id(0xc3));
}

/// Another cluster may also have a node3. Its sets are neither selected nor suggested.
#[test]
fn unwanted_sets_are_skipped() {
    let root = tempfile::tempdir().expect("a directory");
    set(root.path(), &authority());
    assert!(newest_of(&directory(root.path()), "node3", None, &|_| true).is_ok());
    let error = newest_of(&directory(root.path()), "node3", None, &|_| false).expect_err("none");
    assert!(
        matches!(&error, BackupError::NoSet { sets, .. } if sets.is_empty()),
        "{error}"
    );
}

#[test]
fn a_manifest_above_the_limit_is_named_as_such() {
    let root = tempfile::tempdir().expect("a directory");
    let manifest = set(root.path(), &authority()).dir.join("manifest.json");
    let file = fs::File::options().write(true).open(manifest);
    file.expect("open").set_len(257 << 20).expect("longer");

    let found = list(&directory(root.path())).expect("listed");

    let why = found.damaged[0].1.to_string();
    assert!(why.contains("larger than the limit of 256 MiB"), "{why}");
}

#[test]
fn damaged_set_is_reported_and_hides_no_other() {
    let root = tempfile::tempdir().expect("a directory");
    set(root.path(), &authority());
    let damaged = |name: &str| {
        let dir = root.path().join(name);
        fs::create_dir(&dir).expect("made");
        fs::write(dir.join("manifest.json"), "{").expect("written");
    };

    damaged("certs-0");
    let found = list(&directory(root.path())).expect("listed");
    assert_eq!((found.sets.len(), found.damaged.len()), (1, 1));
    assert!(
        newest(&directory(root.path()), "node3", None).is_ok(),
        "an older one"
    );

    damaged("certs-2");
    let error = newest(&directory(root.path()), "node3", None).expect_err("refused");
    let BackupError::Refused { message, hints } = error else {
        panic!("{error}");
    };
    assert!(message.contains("certs-2 can't be read"), "{message}");
    assert!(hints[0].contains("certs-1"), "{hints:?}");
    assert!(newest(&directory(root.path()), "node3", Some("certs-1")).is_ok());
}

#[tokio::test]
async fn killed_backup_is_cleaned_up_and_running_one_is_kept() {
    let root = tempfile::tempdir().expect("a directory");
    let dead = root.path().join(".certs-1.part");
    let live = root.path().join(".certs-2.part");
    for dir in [&dead, &live] {
        fs::create_dir(dir).expect("made");
        fs::write(dir.join("node1.tar.part"), "key").expect("written");
    }
    let lock = fs::File::open(&live).expect("opened");
    lock.lock().expect("locked");

    let error = take(
        &directory(root.path()),
        &[],
        &Default::default(),
        Vec::new(),
        &|_| HostRoles::default(),
        &super::SetEncryption::Open,
        &NoEvents,
    )
    .await;

    assert!(matches!(error, Err(BackupError::Nothing(_))));
    assert!(!dead.exists() && live.exists());
    let left: Vec<_> = fs::read_dir(root.path()).expect("read").collect();
    assert_eq!(left.len(), 1, "{left:?}");
}

/// A sink that discards all events.
struct NoEvents;

impl kopsrun_journal::EventSink for NoEvents {
    fn emit(&self, _event: kopsrun_journal::RunEvent) {}

    fn emit_synced(&self, _event: kopsrun_journal::RunEvent) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn sets_of_one_second_have_different_names_on_two_controllers() {
    let names = [(); 2].map(|()| {
        let state = tempfile::tempdir().expect("a directory");
        let sets = crate::SetDirectory::in_state(state.path());
        let taken = jiff::Timestamp::UNIX_EPOCH;
        let new_set = crate::backup_set::IncompleteSet::new(&sets, "cluster", taken);
        new_set.expect("a set").set.clone()
    });

    assert!(names[0].starts_with("cluster-19700101-000000"), "{names:?}");
    assert_ne!(names[0], names[1]);
}

#[test]
fn a_line_break_in_one_name_costs_no_other_file() {
    let files = ["/etc/a", "/etc/b\nc", "/etc/d\x1b/e", "/etc/f"];
    let files = files.map(|path| (path.to_owned(), path.into()));
    let tar = tempfile::NamedTempFile::new().expect("a file");
    let encoded = super::added_files::encode_entries(&files).expect("encoded");
    fs::write(tar.path(), encoded).expect("written");

    let entries = super::archive::entries(tar.path()).expect("listed");
    let paths: Vec<_> = entries.iter().map(|entry| entry.path.as_str()).collect();
    assert_eq!(paths, ["/etc/a", "/etc/f"]);
    let skipped = super::archive::list_unprintable(tar.path()).expect("listed");
    assert_eq!(skipped, ["/etc/b\nc", "/etc/d\x1b/e"]);
}

#[test]
fn path_outside_the_archive_is_refused() {
    let root = tempfile::tempdir().expect("a directory");
    let path = root.path().join("x.tar");
    let mut tar = Builder::new(fs::File::create(&path).expect("a file"));
    let mut evil = header(EntryType::Regular, 0o644, 1);
    let name = b"../etc/passwd";
    evil.as_old_mut().name[..name.len()].copy_from_slice(name);
    evil.set_cksum();
    tar.append(&evil, &b"x"[..]).expect("added");
    tar.finish().expect("finished");
    drop(tar);
    let error = super::archive::entries(&path)
        .expect_err("refused")
        .to_string();
    assert!(error.contains("points outside the archive"), "{error}");
}

/// Proves docs/security.md: "Root on a worker does not get his CA, flags or files in a rebuilt cluster or a drill".
#[test]
fn only_control_plane_archives_supply_cluster_files() {
    let root = tempfile::tempdir().expect("a directory");
    let archive = |name: &str, roles: Option<(bool, bool)>| NodeArchive {
        node: name.to_owned(),
        roles: roles.map(|(control_plane, etcd)| HostRoles {
            control_plane,
            etcd,
        }),
        ..set(root.path(), &authority()).manifest.nodes.remove(0)
    };
    let mut manifest = set(root.path(), &authority()).manifest;
    let control_plane_nodes = |manifest: &SetManifest, inventory: &str| {
        let archives = manifest.control_planes(&[inventory.to_owned()]);
        archives
            .iter()
            .map(|archive| archive.node.clone())
            .collect::<Vec<_>>()
    };

    manifest.nodes = vec![
        archive("app", Some((false, false))),
        archive("cp", Some((true, true))),
    ];
    // This holds even if a later inventory gives the worker's name to a control-plane node.
    assert_eq!(control_plane_nodes(&manifest, "app"), ["cp"]);
    assert!(manifest.member_archive("app").is_none() && manifest.member_archive("cp").is_some());
    let authorities =
        fingerprint::authorities(&manifest.nodes).expect("the worker's CA doesn't count");
    assert_eq!(
        Ok(authorities),
        fingerprint::authorities(&manifest.nodes[1..])
    );

    // Older sets record no roles.
    manifest.nodes = vec![archive("app", None), archive("cp", None)];
    assert_eq!(control_plane_nodes(&manifest, "cp"), ["cp"]);
    assert!(control_plane_nodes(&manifest, "new").is_empty());
}
