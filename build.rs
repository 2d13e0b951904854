//! What the program carries besides its code: the scripts of the lab, and in release builds the agents for hosts.
#![allow(
    clippy::disallowed_methods,
    reason = "cargo talks to build scripts by the environment"
)]

use std::fmt::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// The agent that is there already, packed; otherwise it is built.
const AGENT: &str = "KOPSRUN_AGENT_X86_64";
/// The packed agent for ARM hosts. It needs a cross linker, so it is never built from here (`make agents` does it).
const ARM_AGENT: &str = "KOPSRUN_AGENT_AARCH64";

fn main() -> io::Result<()> {
    let root = PathBuf::from(variable("CARGO_MANIFEST_DIR"));
    lab(&root.join("lab"))?;
    println!("cargo::rustc-check-cfg=cfg(embedded_agent, embedded_arm_agent)");
    println!("cargo::rerun-if-env-changed={AGENT}");
    println!("cargo::rerun-if-env-changed={ARM_AGENT}");
    if env::var_os(ARM_AGENT).is_some() {
        println!("cargo::rustc-cfg=embedded_arm_agent");
    }
    // Debug and demo builds look for the agent beside them: it is built on its own, and less often.
    if variable("PROFILE") == "release" && variable("OPT_LEVEL") != "0" {
        let agent = env::var(AGENT).map_or_else(|_| agent(&root), Ok)?;
        println!("cargo::rustc-env={AGENT}={agent}");
        println!("cargo::rustc-cfg=embedded_agent");
    } else if variable("TARGET").ends_with("-linux-gnu") {
        // At a fixed address, a debug build needn't adjust 400,000 pointers at each start. Tests start it thousands of times.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    Ok(())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_else(|error| panic!("cargo says no {name}: {error}"))
}

/// Builds the agent; where it is then, as it travels to hosts.
fn agent(root: &Path) -> io::Result<String> {
    for part in [
        "crates/agent",
        "crates/host",
        "crates/agent-loader",
        "xtask",
        "Cargo.lock",
    ] {
        println!("cargo::rerun-if-changed={}", root.join(part).display());
    }
    let target = root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let mut xtask = Command::new(variable("CARGO"));
    xtask
        .current_dir(root)
        // Apart from the build that waits for this one.
        .args(["run", "--quiet", "--package", "xtask", "--target-dir"])
        .arg(target.join("xtask"))
        .args(["--", "agent"])
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .env_remove("CARGO_BUILD_TARGET");
    let ended = xtask.status()?;
    let packed = target.join("agent/kopsrun-agent-x86_64.packed");
    if ended.success() {
        Ok(packed.display().to_string())
    } else {
        Err(io::Error::other(format!(
            "the agent can't be built (set {AGENT} to one that was): {ended}"
        )))
    }
}

/// A list of the lab's files, for `kopsrun util lab`: name, content, whether it is a program.
fn lab(dir: &Path) -> io::Result<()> {
    let mut files = Vec::new();
    walk(dir, &mut files)?;
    files.sort();
    let mut list = String::from("&[\n");
    for file in files {
        // Not the whole directory: people let the lab write inventories there, and each would mean another build.
        println!("cargo::rerun-if-changed={}", file.display());
        let name = file.strip_prefix(dir).unwrap_or(&file);
        let runs = fs::metadata(&file)?.permissions().mode() & 0o100 != 0;
        let content =
            format!("include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/lab/\", {name:?}))");
        writeln!(list, "({name:?}, {content}, {runs}),").map_err(io::Error::other)?;
    }
    let out = PathBuf::from(variable("OUT_DIR")).join("lab.rs");
    fs::write(out, list + "]\n")
}

fn walk(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match path.is_dir() {
            true => walk(&path, files)?,
            // What people let the lab write there.
            false if path.extension().is_some_and(|end| end == "yml") => {}
            false => files.push(path),
        }
    }
    Ok(())
}
