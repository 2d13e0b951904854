//! The names and checksums of a release fit together. A mismatch would only show after the release is published.

use sha2::{Digest, Sha256};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn run_script(name: &str, arguments: &[&str], dir: &Path) -> Output {
    let mut script = Command::new(format!("{ROOT}/packaging/{name}"));
    let script = script.args(arguments).current_dir(dir);
    script.output().expect("a script")
}

#[test]
fn binstall_and_homebrew_find_the_archives_of_the_workflow() {
    let workflow = include_str!("../../.github/workflows/release.yml");
    let rows = workflow.split("{target: ").skip(1);
    let targets: Vec<&str> = rows.filter_map(|row| row.split(',').next()).collect();
    assert_eq!(targets.len(), 4, "{targets:?}");

    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    for target in &targets {
        let early = run_script("formula", &["dist"], dir);
        assert!(!early.status.success(), "{target} is missing: {early:?}");
        // Not executable, like a download from another job.
        fs::write(dir.join("program"), format!("#!/bin/sh\necho {target}")).expect("written");
        let packed = run_script("tarball", &["program", target, "dist"], dir);
        assert!(packed.status.success(), "{packed:?}");
    }

    let formula = run_script("formula", &["dist"], dir).stdout;
    let formula = String::from_utf8(formula).expect("text");
    let mut manifest = include_str!("../../Cargo.toml").lines();
    let pattern = manifest.find_map(|line| line.strip_prefix("pkg-url = "));
    for target in targets {
        let url = (pattern.expect("metadata for binstall").trim_matches('"'))
            .replace("{ repo }", env!("CARGO_PKG_REPOSITORY"))
            .replace("{ version }", env!("CARGO_PKG_VERSION"))
            .replace("{ target }", target);
        let name = url.rsplit('/').next().expect("a file name");
        let archive = dir.join("dist").join(name);
        let sum = hex::encode(Sha256::digest(fs::read(&archive).expect("an archive")));
        let download = format!("url \"{url}\"\n      sha256 \"{sum}\"");
        assert!(formula.contains(&download), "{download}\n{formula}");

        let mut install = Command::new("sh");
        install.args(["-c", "tar -xzf \"$0\" kopsrun && ./kopsrun"]);
        let ran = install.arg(archive).current_dir(dir).output().expect("sh");
        assert_eq!(String::from_utf8_lossy(&ran.stdout).trim(), target);
    }
}

#[test]
fn the_address_of_the_repository_is_one_setting() {
    let name = env!("CARGO_PKG_REPOSITORY").trim_start_matches("https://");
    let found = Command::new("git")
        .args(["grep", "-lF", name])
        .current_dir(ROOT)
        .output()
        .expect("git");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "Cargo.toml\n");
}
