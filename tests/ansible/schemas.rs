//! What `kopsrun util schema` says of files fits the files of this project, as the validator of Python's package jsonschema sees it.

use crate::oracle;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Prints each file that doesn't fit, and why. Tags of Ansible's (`!vault`) are text.
const VALIDATE: &str = r#"
import json, sys, jsonschema, yaml
yaml.SafeLoader.add_multi_constructor("!", lambda loader, tag, node: node.value)
schema = json.load(open(sys.argv[1]))
jsonschema.Draft7Validator.check_schema(schema)
for path in sys.argv[2:]:
    for error in jsonschema.Draft7Validator(schema).iter_errors(yaml.safe_load(open(path))):
        print(path, list(error.absolute_path), error.message[:200])
"#;

const REQUIREMENTS: &str = "jsonschema==4.25.1\nPyYAML==6.0.3\n";

/// What doesn't fit.
fn faults(schema: &str, files: &[PathBuf]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let printed = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
        .args(["util", "schema", schema])
        .env("HOME", dir.path())
        .output()
        .expect("it starts");
    let file = dir.path().join("schema.json");
    fs::write(&file, printed.stdout).expect("written");
    let ran = Command::new(oracle::python_with(REQUIREMENTS))
        .args(["-c", VALIDATE])
        .arg(&file)
        .args(files)
        .output()
        .expect("Python starts");
    let said = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{schema}: {said}");
    String::from_utf8_lossy(&ran.stdout).into_owned()
}

fn below(dir: &str) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let pattern = root.join(dir).join("**/*.yml").display().to_string();
    let found = glob::glob(&pattern).expect("a pattern");
    let found: Vec<PathBuf> = found.map(|path| path.expect("readable")).collect();
    assert!(!found.is_empty(), "nothing in {dir}");
    found
}

fn written(text: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("file.yml");
    fs::write(&path, text).expect("written");
    (dir, path)
}

#[test]
fn playbooks_fit_and_mistakes_do_not() {
    let mut files = below("playbooks");
    let tasks = ["tasks", "handlers"].map(|part| format!("/{part}/"));
    let roles = below("roles").into_iter();
    files.extend(roles.filter(|path| {
        let path = path.display().to_string();
        tasks.iter().any(|part| path.contains(part))
    }));
    assert_eq!(faults("playbook", &files), "");
    let (_dir, file) = written(
        "- hosts: all\n  tasks:\n    - copy: {src: a, dest: b, modus: '0644'}\n    - kopy: {}\n",
    );
    let found = faults("playbook", &[file]);
    assert!(
        found.contains("kopy") && found.lines().count() == 2,
        "{found}"
    );
}

#[test]
fn inventories_fit_and_mistakes_do_not() {
    let inventories = below("inventory.example").into_iter();
    let inventories = inventories.filter(|path| !path.display().to_string().contains("_vars"));
    assert_eq!(faults("inventory", &inventories.collect::<Vec<_>>()), "");
    let (_dir, file) = written("all:\n  host:\n    node1:\n");
    assert!(faults("inventory", &[file]).contains("host"));
}

/// Takes the example that each page begins with.
#[test]
fn settings_of_daemons_fit_and_mistakes_do_not() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (name, page) in [("heal", "docs/healing.md"), ("serve", "docs/serve.md")] {
        let page = fs::read_to_string(root.join(page)).expect("a page");
        let example = page.split("```yaml\n").nth(1).expect("an example");
        let example = example.split("```").next().expect("its end");
        let (_dir, file) = written(example);
        assert_eq!(faults(name, &[file]), "", "{name}");
        let (_dir, file) = written(&format!("{name}:\n  evry: 3\n"));
        assert!(faults(name, &[file]).contains("evry"), "{name}");
    }
}
