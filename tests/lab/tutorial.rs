//! The first ten minutes of somebody new: the Debian package on a fresh machine, and the tutorial's commands as they stand in the book, by
//! the program out of that package. Needs root and the lab.
#![allow(
    clippy::disallowed_methods,
    reason = "programs are looked for where the environment says"
)]

use crate::machines::kubernetes::KubeCluster;
use crate::machines::{TestLab, finish};
use crate::transcripts::{ShownCommand, fits, typed};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The package, made of the program under test; its files are unpacked below `into`.
fn package(into: &Path) -> PathBuf {
    let mut packaging = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/deb"));
    // Unstripped programs are large.
    packaging.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    let ran = finish(packaging.arg(env!("CARGO_BIN_EXE_kopsrun")).arg(into));
    assert_eq!(ran.code, 0, "{ran}");
    let package = PathBuf::from(ran.stdout.trim());
    let mut unpack = Command::new("dpkg-deb");
    let ran = finish(unpack.arg("--extract").arg(&package).arg(into));
    assert_eq!(ran.code, 0, "{ran}");
    package
}

fn the_daemon_runs_and_may_do_little(lab: &TestLab, host: &str) {
    let settings = "mkdir /etc/kopsrun; echo 'serve: {refresh: 5s}' >/etc/kopsrun/serve.yml; \
                    echo 'etcd: {hosts: {127.0.0.1: }}' >/etc/kopsrun/inventory.yml; systemctl start kopsrun";
    lab.sh(host, settings);
    let page = "for i in $(seq 50); do bash -c 'exec 3<>/dev/tcp/127.0.0.1/8620; printf \"GET / HTTP/1.0\\r\\n\\r\\n\" >&3; cat <&3' && exit; sleep 0.2; done; \
                journalctl -u kopsrun";
    let answer = lab.sh(host, page);
    assert!(answer.starts_with("HTTP/1."), "{answer}");
    let user = lab.sh(
        host,
        "ps -o user= -p $(systemctl show --value -p MainPID kopsrun)",
    );
    assert_eq!(user, "kopsrun");
    // systemd's own judgement of what it could do: 10 is everything.
    let exposure = lab.sh(
        host,
        "systemd-analyze security --no-pager kopsrun | tail -1",
    );
    let level = exposure
        .split_whitespace()
        .find_map(|word| word.parse::<f32>().ok());
    assert!(level.is_some_and(|level| level < 2.0), "{exposure}");
    lab.sh(host, "systemctl stop kopsrun");
}

#[test]
#[ignore = "make test-full"]
fn a_stranger_installs_the_package_and_follows_the_tutorial() {
    let lab = TestLab::hosts(1);
    let host = lab.host(0);
    let package = package(lab.home());
    fs::copy(&package, lab.disk(host).join("root/kopsrun.deb")).expect("copied");
    lab.sh(host, "dpkg --install kopsrun.deb");
    let says = |command: &str, text: &str| {
        let said = lab.sh(host, command);
        assert!(said.contains(text), "{command}: {said}");
    };
    says("kopsrun --version", env!("CARGO_PKG_VERSION"));
    says("kopsrun exec localhost -c local -m ping", "pong");
    // The machine keeps no manual pages.
    let mut page = Command::new("zcat");
    let page = finish(
        page.arg(
            lab.home()
                .join("usr/share/man/man1/kopsrun-replace-node.1.gz"),
        ),
    );
    page.says(0, &[".TH", "replace-node"]);
    let load = ". /usr/share/bash-completion/completions/kopsrun";
    says(
        &format!("bash -c '{load}; complete -p kopsrun'"),
        "_kopsrun",
    );

    the_daemon_runs_and_may_do_little(&lab, host);

    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorial.md"));
    let typed = typed(&page.expect("a page"));
    assert!(typed.len() > 12, "{typed:?}");
    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!("{}/usr/bin:{path}", lab.home().display());
    let mut inside = false;
    for ShownCommand { command, printed } in typed {
        match command.as_str() {
            "kopsrun util lab in bash" => inside = true,
            "exit" => inside = false,
            _ => {
                let mut shell = Command::new("env");
                if inside {
                    shell.args(["kopsrun", "util", "lab", "in"]);
                }
                shell
                    .arg("bash")
                    .args(["-c", &format!("exec 2>&1\n{command}")])
                    .current_dir(lab.home())
                    .env("HOME", lab.home())
                    .env("PATH", &path)
                    .env("LAB", format!("{}-tutorial", lab.lab_name()))
                    .env("LAB_ETCD", "quick");
                let ran = finish(&mut shell);
                assert_eq!(ran.code, 0, "{command}: {ran}");
                assert!(
                    fits(&printed, &ran.stdout),
                    "{command}: {ran}\nthe book has {printed:#?}"
                );
            }
        }
    }
}

pub fn dead_node_is_replaced_as_its_page_says(cluster: &mut KubeCluster) {
    cluster.0.run(&["kill", "node3"]);
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/dead-node.md"))
        .expect("a page");
    let (before, after) = page.split_once("## 3. Get a machine").expect("a chapter");
    let follow = |lab: &TestLab, text: &str| {
        for ShownCommand { command, printed } in typed(text) {
            let words = host::words::split(&command).expect("a command");
            let ran = lab.bare(&Vec::from_iter(words[1..].iter().map(String::as_str)));
            assert!(
                fits(&printed, &ran.stdout),
                "{command}: {ran}\nthe book has {printed:#?}"
            );
        }
    };
    follow(&cluster.0, before);
    cluster.0.start_newer_machine("node3");
    // Until then, the plan has one more step than the page.
    crate::nodes::falls_silent(cluster, "node3");
    follow(&cluster.0, after);
    cluster.all_available();
    crate::stable_output::compare_with_samples(&cluster.0);
}

/// `KOPSRUN_DIST=target/dist` takes the files of `make dist`. Otherwise the same script packs the program under test.
#[test]
#[ignore = "make test-full"]
fn each_package_replaces_a_member_from_an_empty_controller() {
    let mut lab = TestLab::with_etcd("packages-of-release", "35");
    let program = Path::new(env!("CARGO_BIN_EXE_kopsrun"));
    let release = std::env::var_os("KOPSRUN_DIST").map(PathBuf::from);
    let dist = release.clone().unwrap_or_else(|| lab.home().join("dist"));
    if release.is_none() {
        let mut packaging = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/dist"));
        finish(
            packaging
                .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
                .arg(&dist)
                .arg(program),
        )
        .says(0, &[]);
    }
    lab.etcdctl("node1", &["put", "greeting", "hello"]);
    let version = env!("CARGO_PKG_VERSION");
    for (system, file, install) in [
        (
            "debian13",
            "kopsrun-x86_64-unknown-linux-musl.tar.gz".to_owned(),
            "tar -C /usr/local/bin -xzf",
        ),
        (
            "debian13",
            format!("kopsrun_{version}_amd64.deb"),
            "dpkg --install",
        ),
        // The stand-in has a /bin/sh that rpm knows nothing of.
        (
            "dnf4",
            format!("kopsrun-{version}-1.x86_64.rpm"),
            "rpm --install --nodeps",
        ),
    ] {
        lab.start_machine(system, "node9");
        lab.write_inventory();
        let disk = lab.disk("node9");
        let copy = |from: &Path, to: &str| fs::copy(from, disk.join(to)).expect("copied");
        copy(&dist.join(&file), "root/package");
        if release.is_none() {
            // Only a release build has its agent inside.
            copy(
                &program.with_file_name("kopsrun-agent-x86_64"),
                "usr/local/bin/kopsrun-agent-x86_64",
            );
        }
        let inventory = fs::read_to_string(lab.inventory()).expect("an inventory");
        let key = inventory
            .lines()
            .find_map(|line| line.split_once("private_key_file: "))
            .expect("a key")
            .1;
        copy(Path::new(key), "root/.ssh/id_ed25519");
        copy(&lab.known_hosts(), "root/.ssh/known_hosts");
        let lines = Vec::from_iter(
            inventory
                .lines()
                .filter(|line| !line.contains("ansible_ssh_")),
        );
        fs::write(disk.join("root/inventory.yml"), lines.join("\n")).expect("written");
        lab.sh("node9", &format!("{install} package"));
        lab.run(&["replace", "node3"]);
        lab.run(&[
            "ssh",
            "node9",
            "kopsrun replace-node node3 --accept-new-host-key node3 --yes",
        ]);
        assert_eq!(
            lab.etcdctl("node3", &["get", "greeting", "--print-value-only"])
                .trim(),
            "hello",
            "{file}"
        );
    }
}
