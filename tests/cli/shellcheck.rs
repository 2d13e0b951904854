//! The shell that kopsrun runs on hosts passes shellcheck: the tasks and files of roles, and the scripts below crates/.

use fancy_regex::Regex;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

fn find_files(pattern: &str) -> Vec<PathBuf> {
    let files = glob::glob(&format!("{}/{pattern}", env!("CARGO_MANIFEST_DIR")));
    files.expect("a pattern").flatten().collect()
}

/// The name and the script of each `shell` task. Its `environment` is assigned in the first line.
fn list_scripts(tasks: &Value) -> Vec<(String, String)> {
    let mut scripts = Vec::new();
    for task in tasks.as_array().into_iter().flatten() {
        for part in ["block", "rescue", "always"] {
            scripts.extend(list_scripts(&task[part]));
        }
        if let Some(script) = task["shell"].as_str().or(task["shell"]["cmd"].as_str()) {
            let names = task["environment"].as_object().into_iter().flatten();
            let exports: String = names
                .map(|(name, _)| format!("export {name}=x; "))
                .collect();
            let name = task["name"].as_str().expect("a name");
            scripts.push((
                name.replace('/', " "),
                format!("true; {exports}\n{script}\n"),
            ));
        }
    }
    scripts
}

#[test]
fn shell_on_hosts_passes_shellcheck() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut files = find_files("crates/**/*.sh");
    files.extend(find_files("roles/*/files/*.sh"));
    let functions = Regex::new(r"\{\{ lookup\('file', '([\w.]+)'\) \}\}").expect("a pattern");
    // An expression of a template becomes one word, and two in the list of a `for`.
    let expression = Regex::new(r"\{\{.*?\}\}").expect("a pattern");
    let statement = Regex::new(r"\{%.*?%\}").expect("a pattern");
    for path in find_files("roles/*/tasks/*.yml") {
        let text = fs::read_to_string(&path).expect("readable");
        let tasks = serde_saphyr::from_str(&text).expect("YAML");
        for (name, script) in list_scripts(&tasks) {
            let script = script.replace("{{ kopsrun_copy_whole }}", "copy_whole() { true; }");
            let script = script.replace("{{ kopsrun_apt_functions }}", "true");
            let source = format!(". {}/$1", path.with_file_name("../files").display());
            let script = functions.replace_all(&script, source.as_str());
            let script = script.replace(" in {{", " in one {{");
            let script = expression.replace_all(&script, "value");
            let file = dir.path().join(format!("{} {name}", files.len()));
            fs::write(&file, &*statement.replace_all(&script, "")).expect("written");
            files.push(file);
        }
    }
    assert!(files.len() > 20, "{files:?}");
    let checked = Command::new("shellcheck")
        .args(["--norc", "--external-sources", "--shell=sh"])
        .args(files)
        .output()
        .expect("shellcheck, which lab/setup installs");
    let findings = [checked.stdout, checked.stderr].concat();
    assert!(
        checked.status.success(),
        "{}",
        String::from_utf8_lossy(&findings)
    );
}
