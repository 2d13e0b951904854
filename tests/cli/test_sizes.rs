//! `.ci/test` with the real cargo-nextest, on a project of a few tests: what each size runs, shards, and `AGAIN=1`.

use std::fs;
use std::path::Path;
use std::process::Command;

const MANIFEST: &str = "[package]\nname = \"sample\"\nedition = \"2024\"\n[workspace]\n";

/// Each test notes that it ran, and fails while there is a file with its name.
const TESTS: &str = r#"
#[cfg(test)]
fn note(name: &str) {
    std::fs::write(format!("notes/ran/{name}"), "").unwrap();
    assert!(!std::fs::exists(format!("notes/{name}")).unwrap());
    if std::fs::remove_file(format!("notes/{name}-edits")).is_ok() {
        std::fs::write("edited", "").unwrap();
    }
    if std::fs::exists(format!("notes/{name}-kills")).unwrap() {
        // The other tests have ended, but their results may not have reached the log yet.
        let wait = "until [ $(cat target/test-results/*.log | grep -c 'PASS.* sample ') = 2 ]; do sleep 0.05; done";
        std::process::Command::new("timeout").args(["60", "sh", "-c", wait]).status().unwrap();
        std::process::Command::new("kill").args(["-KILL", "--", &format!("-{}", std::fs::read_to_string("notes/group").unwrap())]).status().unwrap();
    }
}
#[test] fn small() { note("small") }
#[test] #[ignore = "make test-full"] fn full() { note("full") }
#[test] #[ignore = "make test-full, and with every step in make test-long"] fn both() { note("both") }
#[test] #[ignore = "slow: make test-long"] fn long() { note("long") }
#[test] #[ignore = "slow: make test-long"] fn long_too() { note("long_too") }
"#;

struct SampleProject(tempfile::TempDir);

impl SampleProject {
    fn new() -> Self {
        let project = Self(tempfile::tempdir().expect("a directory"));
        project.write("Cargo.toml", MANIFEST);
        project.write(".gitignore", "/target\n/notes\nCargo.lock\n");
        project.write(
            ".config/nextest.toml",
            "[profile.default]\nfail-fast = false\n[profile.long]\n",
        );
        project.write(".ci/test", include_str!("../../.ci/test"));
        project.write("src/lib.rs", TESTS);
        let commit = "git init -q && git add . && git -c user.name=a -c user.email=a@example.org -c commit.gpgsign=false commit -qm sample";
        assert!(project.shell(commit).status().expect("git").success());
        project
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.path().join(name);
        fs::create_dir_all(file.parent().expect("below")).expect("made");
        fs::write(file, text).expect("written");
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        // The run that this test is a part of has settings of its own.
        let unset = "unset AGAIN SHARD CARGO_TARGET_DIR RUSTC_WRAPPER; exec 2>&1";
        command
            .args(["-c", &format!("{unset}\n{script}")])
            .current_dir(self.path());
        command
    }

    /// Checks the exit code and the names of the tests that ran. Returns the output.
    #[track_caller]
    fn assert_runs(&self, settings: &str, size: &str, code: i32, names: &str) -> String {
        let script = format!(
            "rm -rf notes/ran; mkdir -p notes/ran
            {settings} setsid --wait bash -c 'printf $$ >notes/group; exec bash .ci/test {size}'; code=$?
            echo ran: $(LC_ALL=C ls notes/ran); exit $code"
        );
        let output = self.shell(&script).output().expect("bash");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert_eq!(
            text.lines().last(),
            Some(format!("ran: {names}").trim()),
            "{text}"
        );
        text
    }
}

#[test]
fn a_size_runs_the_tests_that_name_it_and_shards_divide_them() {
    let project = SampleProject::new();
    project.assert_runs("", "test", 0, "small");
    project.assert_runs("", "test-full", 0, "both full small");
    project.assert_runs("", "test-long", 0, "both long long_too");
    project.assert_runs("SHARD=1/2", "test-long", 0, "both");
    project.assert_runs("SHARD=2/2", "test-long", 0, "long long_too");
    for wrong in [
        "SHARD=3/2",
        "SHARD=0/2",
        "SHARD=3",
        "SHARD=9/9",
        "AGAIN=yes",
        "MODULES=copy",
    ] {
        project.assert_runs(wrong, "test-long", 2, "");
    }
}

#[test]
fn a_test_without_a_size_fails_every_run() {
    let project = SampleProject::new();
    project.write(
        "src/lib.rs",
        &format!("{TESTS}#[test] #[ignore] fn forgotten() {{}}"),
    );
    let text = project.assert_runs("", "test", 2, "");
    assert!(text.contains("sample forgotten"), "{text}");
}

#[test]
fn again_runs_what_has_failed_until_the_code_changes() {
    let project = SampleProject::new();
    project.write("notes/both", "");
    let text = project.assert_runs("", "test-full", 1, "both full small");
    assert!(text.contains("test-full: 3 passed, 1 failed"), "{text}");
    project.assert_runs("AGAIN=1", "test-full", 1, "both");
    fs::remove_file(project.path().join("notes/both")).expect("removed");
    let text = project.assert_runs("AGAIN=1", "test-full", 0, "both");
    assert!(text.contains("test-full: 4 passed, 0 failed"), "{text}");
    project.assert_runs("AGAIN=1", "test-full", 0, "");
    // There it runs with other settings.
    project.assert_runs("AGAIN=1", "test-long", 0, "both long long_too");
    project.write("src/lib.rs", &format!("{TESTS}\n"));
    project.assert_runs("AGAIN=1", "test-full", 0, "both full small");
}

#[test]
fn long_tests_leave_their_last_result_with_the_commit() {
    let project = SampleProject::new();
    let list_results = || {
        let list = "grep \" $(git rev-parse --short=12 HEAD) 2...-..-..$\" tests/long-results.txt";
        let script = format!("{list} | cut -d' ' -f2,3 | xargs");
        let output = project.shell(&script).output().expect("bash");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };

    project.assert_runs("SHARD=1/2", "test-long", 0, "both");
    project.write("notes/long", "");
    project.assert_runs("SHARD=2/2", "test-long", 1, "long long_too");
    assert_eq!(list_results(), "both passed long failed long_too passed");

    fs::remove_file(project.path().join("notes/long")).expect("removed");
    project.assert_runs("AGAIN=1", "test-long", 0, "long");
    project.write("notes/both", "");
    project.assert_runs("", "test-full", 1, "both full small");
    assert_eq!(list_results(), "both passed long passed long_too passed");
}

#[test]
fn results_of_code_that_changed_during_the_run_do_not_count() {
    let project = SampleProject::new();
    project.write("notes/small-edits", "");
    project.assert_runs("", "test", 0, "small");
    fs::remove_file(project.path().join("edited")).expect("removed");
    project.assert_runs("AGAIN=1", "test", 0, "small");
}

#[test]
fn personal_settings_and_files_do_not_disturb_the_results() {
    let project = SampleProject::new();
    let untidy = "ln -s nowhere src/.#lib.rs; touch ./-x; git init -q nested";
    assert!(project.shell(untidy).status().expect("bash").success());
    let settings = "NEXTEST_STATUS_LEVEL=fail CARGO_TARGET_DIR=$PWD/build";
    project.assert_runs(settings, "test", 0, "small");
    project.assert_runs(&format!("{settings} AGAIN=1"), "test", 0, "");
}

#[test]
fn again_goes_on_where_a_run_was_killed() {
    let project = SampleProject::new();
    // It has all processors, so it begins after the others have ended.
    let last = "[[profile.default.overrides]]\nfilter = 'test(=small)'\nthreads-required = 'num-test-threads'\npriority = -1\n";
    project.write(".config/nextest.toml", last);
    project.write("notes/small-kills", "");
    project.assert_runs("", "test-full", 137, "both full small");
    fs::remove_file(project.path().join("notes/small-kills")).expect("removed");
    project.assert_runs("AGAIN=1", "test-full", 0, "small");
}
