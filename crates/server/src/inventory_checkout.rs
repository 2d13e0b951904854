//! The git checkout that has the inventory. It is pulled to show drift, and never to apply it: a merge would be root on every node.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

const PULL_LIMIT: Duration = Duration::from_secs(120);

/// # Errors
/// git fails or takes too long. The text says how to see why.
pub async fn pull(dir: &Path) -> Result<(), String> {
    let mut git = Command::new("git");
    git.arg("-C")
        .arg(dir)
        .args(["pull", "--ff-only", "--quiet"])
        .env("GIT_TERMINAL_PROMPT", "0")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    // git's own words may have the credentials of a URL.
    let why = match timeout(PULL_LIMIT, git.output()).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => output.status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".to_owned(),
    };
    Err(format!(
        "the inventory can't be updated ({why}); to see why, run as the daemon's user: git -C {} pull --ff-only",
        dir.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_checkout_is_pulled_or_not_used() {
        let dir = tempfile::tempdir().expect("a directory");
        let shell = |script: &str| {
            let commit = "commit() { git -C origin add .; git -C origin -c user.name=a -c user.email=a@b commit -qm a; }";
            let mut shell = std::process::Command::new("sh");
            shell.arg("-ec").arg(format!("{commit}; {script}"));
            assert!(shell.current_dir(&dir).status().expect("sh").success());
        };
        shell(
            "git init -q origin; echo 1 >origin/hosts; commit; git clone -q origin site; echo 2 >origin/hosts; commit",
        );
        let checkout = dir.path().join("site");
        pull(&checkout).await.expect("pulled");
        shell("grep -qx 2 site/hosts; rm -rf origin");
        assert!(pull(&checkout).await.is_err());
    }
}
