//! Removes the lab of a test that is killed, as nextest does at a time limit. Its cluster would slow down all later tests.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A shell that waits for a line. If the test's process ends first, it gets none.
pub(super) struct LabGuard(Child);

impl LabGuard {
    pub(super) fn start(name: &str) -> Self {
        let lab = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/lab");
        let shell = Command::new("sh")
            .args(["-c", r#"read -r line || exec "$0" down"#, lab])
            .env("LAB", name)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // nextest kills the test's whole group.
            .process_group(0)
            .spawn();
        Self(shell.expect("a shell"))
    }
}

impl Drop for LabGuard {
    fn drop(&mut self) {
        let _gone = self.0.stdin.take().map(|mut input| input.write_all(b"\n"));
        let _gone = self.0.wait();
    }
}
