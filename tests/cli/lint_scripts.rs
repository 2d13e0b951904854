//! `.ci/lint-scripts` with the real linters, on a project of one Python file.

use std::fs;
use std::process::Command;

/// Returns the linters' complaints about a project with this file, or `None` if it passes.
fn lint(name: &str, text: &str) -> Option<String> {
    let project = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        (".ci/lint-scripts", include_str!("../../.ci/lint-scripts")),
        (".ci/unlinted", "old.py\n"),
        (name, text),
    ] {
        let file = project.path().join(name);
        fs::create_dir_all(file.parent().expect("a directory")).expect("made");
        fs::write(file, text).expect("written");
    }

    let mut shell = Command::new("bash");
    shell.args(["-c", "git init -q && bash .ci/lint-scripts 2>&1"]);
    let output = shell.current_dir(project.path()).output().expect("bash");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (!output.status.success()).then_some(text)
}

#[test]
fn new_python_is_linted_and_only_source_needs_types() {
    let unused = "import os\n";
    let untyped = "def double(x):\n    return 2 * x\n";
    let typed = "def double(x: int) -> int:\n    return 2 * x\n";
    let mistyped = typed.replace("-> int", "-> str");

    assert_eq!(lint("old.py", unused), None);
    assert_eq!(lint("tests/new.py", untyped), None);
    assert_eq!(lint("new.py", typed), None);
    for (name, text, rule) in [
        ("tests/new.py", unused, "F401"),
        ("new.py", untyped, "ANN001"),
        ("new.py", &mistyped, "invalid-return-type"),
    ] {
        let complaints = lint(name, text).unwrap_or_default();
        assert!(complaints.contains(rule), "{name}: {complaints}");
    }
}
