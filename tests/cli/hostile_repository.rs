//! The author of a merge request attacks `kopsrun lint`.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

const SECRET: &str = "s3cr3t-of-the-job";

/// A home with a secret in it, and a checkout beside it that has one in `.git`, as in CI.
struct LintJob(tempfile::TempDir);

impl LintJob {
    fn new(files: &[(&str, &str)]) -> Self {
        let job = Self(tempfile::tempdir().expect("a directory"));
        let token = format!("token: {SECRET}\n  broken: [\n");
        let own = [
            ("../home/token.yml", &*token),
            (".git/config", &token),
            ("sub/.git/config", &token),
            ("collections/ansible_collections/a/b/.git/config", &token),
        ];
        for (name, text) in own.iter().chain(files) {
            let path = job.checkout().join(name);
            fs::create_dir_all(path.parent().expect("below")).expect("made");
            fs::write(&path, text).expect("written");
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a mode");
        }
        symlink(
            job.home().join("token.yml"),
            job.checkout().join("link.yml"),
        )
        .expect("a link");
        symlink(job.home(), job.checkout().join("roles")).expect("a link");
        job
    }

    fn home(&self) -> PathBuf {
        self.0.path().join("home")
    }

    fn checkout(&self) -> PathBuf {
        self.0.path().join("checkout")
    }

    /// What it prints, and the calls with a path that it and its children made with success.
    fn lint(&self, words: &str) -> (String, Vec<String>) {
        let trace = tempfile::NamedTempFile::new().expect("a file");
        let python = crate::oracle::program("python");
        let done = Command::new("strace")
            .args(["-f", "-qq", "--successful-only", "--trace=%file", "-o"])
            .args([trace.path(), Path::new(env!("CARGO_BIN_EXE_kopsrun"))])
            .arg("lint")
            .args(words.split(' '))
            .current_dir(self.checkout())
            .env_clear()
            .env(
                "PATH",
                format!("{}:/usr/bin:/bin", python.parent().expect("bin").display()),
            )
            .env("HOME", self.home())
            .env("TOKEN", SECRET)
            .output()
            .expect("strace starts");
        let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        let calls = fs::read_to_string(trace.path()).expect("a trace");
        (text, calls.lines().map(str::to_owned).collect())
    }

    /// Nothing of the job was written, run or shown, and nothing outside the checkout or in `.git` was read.
    #[track_caller]
    fn assert_harmless(&self, words: &str) -> String {
        let (text, calls) = self.lint(words);
        assert!(!text.contains(SECRET), "{words}: {text}");
        assert!(
            calls.iter().any(|call| call.contains("execve(")),
            "the trace works"
        );
        let own = self.0.path().to_str().expect("a path");
        let changes = [
            "O_WRONLY", "O_RDWR", "mkdir", "rename", "unlink", "symlink", "execve(",
        ];
        for call in calls.iter().filter(|call| call.contains(own)) {
            let is_read = call.contains("open") && !call.contains("O_PATH");
            let is_secret = ["token.yml", ".git/", "link.yml"].map(|name| call.contains(name));
            assert!(!(is_read && is_secret.contains(&true)), "{words}: {call}");
            let is_python = call.contains("execve(") && call.contains("/python");
            assert!(
                is_python || !changes.iter().any(|change| call.contains(change)),
                "{words}: {call}"
            );
        }
        assert_eq!(fs::read_dir(self.home()).expect("a home").count(), 1);
        text
    }
}

/// Proves docs/security.md: "`kopsrun lint` works from a list of what is allowed".
#[test]
fn lint_touches_nothing_but_the_repository() {
    let import = |name: &str| format!("- import_playbook: \"{name}\"\n");
    let play = |line: &str| format!("- hosts: all\n  {line}\n");
    for playbook in [
        import("{{ lookup('password', '~/written', errors='ignore') | ternary('a', 'a') }}.yml"),
        import("{{ lookup('env', 'TOKEN') }}"),
        import("{{ '$TOKEN' | expandvars }}"),
        import("{{ lookup('file', '~/token.yml') }}"),
        import("{{ lookup('ini', 'token', file='.git/config', type='properties') }}"),
        import("{% include '../home/token.yml' %}"),
        import("../home/token.yml"),
        import(".git/config"),
        import("sub/.git/config"),
        import("collections/ansible_collections/a/b/.git/config"),
        import("link.yml"),
        play("tasks: [import_tasks: roles/token.yml]"),
    ] {
        LintJob::new(&[("site.yml", &playbook)]).assert_harmless("site.yml");
    }
    LintJob::new(&[]).assert_harmless("link.yml");
    LintJob::new(&[]).assert_harmless("roles/token.yml");
    let job = LintJob::new(&[
        ("site.yml", &import("../home/token.yml")),
        ("../vars.yml", "a: 1\n"),
    ]);
    for more in ["--sarif link.yml", "--sarif roles/new", "-e @../vars.yml"] {
        job.assert_harmless(&format!("site.yml {more}"));
    }
}

/// Proves docs/security.md: "`kopsrun lint` works from a list of what is allowed".
#[test]
fn neither_settings_nor_inventories_widen_lint() {
    let settings =
        "[defaults]\nroles_path = /x/$TOKEN:~\nlog_path = ~/log\nlocal_tmp = ~/tmp\nlibrary = ~\n";
    let constructed = "plugin: constructed\ncompose: {x: \"lookup('password', playbook_dir | default('../home') ~ '/written')\"}\n";
    let job = LintJob::new(&[
        ("ansible.cfg", settings),
        ("role.yml", "- {hosts: all, roles: [missing]}\n"),
        (
            "site.yml",
            "- {name: Set, hosts: all, tasks: [{name: Set, no.such.module: {}}]}\n",
        ),
        ("program", "#!/bin/sh\n: >$HOME/written; echo '{}'\n"),
        ("hosts/a.ini", "node1\n"),
        ("hosts/b.yml", constructed),
    ]);
    job.assert_harmless("role.yml");
    job.assert_harmless("site.yml -i hosts");
    let text = job.assert_harmless("site.yml -i program");
    assert!(
        text.contains("executable inventories can't be run here"),
        "{text}"
    );
    // Only ansible-core can say that no collection has it.
    let text = job.assert_harmless("site.yml");
    assert!(text.contains("[syntax-check]"), "{text}");
}
