//! `kopsrun util eject`, and the operator's edited copy of the step files. tests/lab has a run with one.

use crate::wrong_inputs::{WrongInput, case};
use kopsrun::runner::{PlaySource, PlaybookRequest};
use kopsrun::step_engine::OperationError;
use kopsrun::step_engine::step_directory::OwnStepFiles;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

const MAIN: &str = "roles/etcd_member/tasks/main.yml";
const PREPARE: &str = "roles/etcd_member/tasks/prepare.yml";
const ASIDE: &str = "roles/etcd_member/tasks/aside.yml";
const EJECT: &[&str] = &["util", "eject", "steps"];

fn eject() -> WrongInput {
    let case = case(&[]);
    case.kopsrun(EJECT).says(0, &["--steps steps"]);
    case
}

fn built_in(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).expect("a file")
}

fn read(case: &WrongInput, name: &str) -> String {
    fs::read_to_string(case.path().join(name)).expect("a file")
}

fn append(case: WrongInput, name: &str, text: &str) -> WrongInput {
    let path = format!("steps/{name}");
    let old = fs::read_to_string(case.path().join(&path)).unwrap_or_default();
    case.add(&path, &(old + text))
}

/// As if another version had ejected this file.
fn eject_older(case: WrongInput, name: &str) -> WrongInput {
    let older = built_in(name) + "# older\n";
    let [new, old] = [&built_in(name), &older].map(|text| hex::encode(Sha256::digest(text)));
    let checksums = read(&case, "steps/.ejected.sha256").replace(&new, &old);
    case.add("steps/.ejected.sha256", &checksums)
        .add(&format!("steps/{name}"), &older)
}

/// The plan's notes. The files that would run are in `run/`.
fn plan(case: &WrongInput) -> Result<String, OperationError> {
    let request = PlaybookRequest::new(PlaySource::Playbooks(Vec::new()), Arc::default());
    let (dir, root) = (case.path().join("steps"), case.path().join("run"));
    let notes = OwnStepFiles::load(&dir, &request, &root)?.notes.join("\n");
    Ok(notes.replace(&format!("{}/", case.path().display()), ""))
}

#[test]
fn eject_writes_the_folders_whole() {
    let case = eject();
    for folder in ["playbooks", "roles"] {
        let diff = Command::new("diff")
            .args(["-r", "-x", ".*"])
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))
            .arg(case.path().join("steps").join(folder))
            .output()
            .expect("diff");
        assert!(diff.status.success(), "{diff:?}");
    }
    case.kopsrun(EJECT).says(0, &["wrote 0 of"]);
    assert_eq!(
        plan(&case).expect("a plan"),
        "no step file in steps is edited, so the built-in ones are used"
    );
}

#[test]
fn edited_files_replace_built_in_ones_one_by_one() {
    let case = append(eject(), PREPARE, "- import_tasks: mine.yml\n");
    let mine = "roles/etcd_member/tasks/mine.yml";
    let case = append(case, mine, "- ping:\n");
    fs::remove_file(case.path().join("steps").join(MAIN)).expect("removed");
    assert_eq!(
        plan(&case).expect("a plan"),
        format!("your step files in steps: {mine}, {PREPARE}")
    );
    assert!(read(&case, &format!("run/{PREPARE}")).ends_with("mine.yml\n"));
    assert_eq!(read(&case, &format!("run/{MAIN}")), built_in(MAIN));

    // A resumed run keeps no copy of a file that was deleted.
    fs::remove_dir_all(case.path().join("steps/roles")).expect("removed");
    plan(&case).expect("a plan");
    assert!(!case.path().join("run").join(mine).exists());
}

#[test]
fn after_an_update_edits_are_kept_and_the_rest_is_renewed() {
    let case = eject_older(eject_older(eject(), PREPARE), ASIDE);
    let case = append(append(case, PREPARE, "- ping:\n"), MAIN, "# mine\n");
    let warning = format!("the built-in {PREPARE} has changed since you ejected it");
    let notes = plan(&case).expect("a plan");
    assert!(
        notes.contains(&warning) && notes.contains("replace 1 that"),
        "{notes}"
    );
    assert_eq!(notes.matches("has changed").count(), 1, "{notes}");
    assert_eq!(read(&case, &format!("run/{ASIDE}")), built_in(ASIDE));

    let kept = [MAIN, PREPARE].map(|name| format!("{name}: kept"));
    case.kopsrun(EJECT)
        .says(0, &[&kept[0], &kept[1], "has changed since", "wrote 1 of"]);
    assert!(read(&case, &format!("steps/{PREPARE}")).ends_with("- ping:\n"));
    assert_eq!(read(&case, &format!("steps/{ASIDE}")), built_in(ASIDE));
    assert!(plan(&case).expect("a plan").contains(&warning));

    // What eject advises ends the warning.
    fs::remove_file(case.path().join("steps").join(PREPARE)).expect("removed");
    case.kopsrun(EJECT).says(0, &[]);
    let notes = plan(&append(case, PREPARE, "- ping:\n")).expect("a plan");
    assert_eq!(
        notes,
        format!("your step files in steps: {MAIN}, {PREPARE}")
    );
}

#[test]
fn the_plan_names_files_that_nothing_uses() {
    let unused = [
        "replace-node.yml",
        "playbooks/replace_node.yml",
        "roles/etcd-member/tasks/main.yml",
        "roles/etcd_member/task/main.yml",
        "roles/etcd_member/tasks/main.yaml",
        "roles/etcd_member/tasks/mine.yml",
    ];
    let others = [
        "README.md",
        ".git/config",
        "roles/etcd_member/handlers/main.yml",
    ];
    let names = unused.iter().chain(&others);
    let case = names.fold(eject(), |case, name| append(case, name, "- ping:\n"));
    let notes = plan(&case).expect("a plan");
    for name in unused {
        assert!(
            notes.contains(&format!("steps/{name} is not used")),
            "{name}: {notes}"
        );
    }
    assert_eq!(
        notes.matches("is not used").count(),
        unused.len(),
        "{notes}"
    );
}

#[test]
fn broken_files_are_refused_with_their_place() {
    let template = "roles/kubeadm_machine/templates/config.toml.j2";
    let playbook = "playbooks/replace-node.yml";
    for (name, text, words) in [
        (PREPARE, "- name: [\n", ""),
        (PREPARE, "- cpoy: {}\n", "cpoy"),
        (PREPARE, "- file: {path: /a, stat: absent}\n", "stat"),
        (PREPARE, "- debug: {msg: '{{ a'}\n", ""),
        (PREPARE, "- import_tasks: nowhere.yml\n", "nowhere.yml"),
        (template, "{% if a %}\n", ""),
        (MAIN, "- ping:\n", "would never run"),
    ] {
        let why = plan(&append(eject(), name, text)).expect_err(text).message;
        assert!(
            why.contains(&format!("/steps/{name}:")) && why.contains(words),
            "{why}"
        );
    }
    let without_tag = built_in(MAIN).replace("tags: start", "tags: prepare");
    let why = plan(&eject().add(&format!("steps/{MAIN}"), &without_tag)).expect_err("no tag");
    assert!(
        why.message
            .contains("replace-node.yml has no task with the tag 'start'"),
        "{why}"
    );
    let elsewhere = "- {hosts: localhost, tasks: [{ping: {}, tags: start}]}\n";
    let why = plan(&append(eject(), playbook, elsewhere)).expect_err("other hosts");
    assert!(why.message.contains("has other hosts"), "{why}");
}

/// Nobody can reach them.
const HOSTS: &str =
    "etcd: {hosts: {a: {}, b: {}}, vars: {ansible_host: 127.0.0.1, ansible_port: 1}}";

#[test]
fn a_wrong_directory_is_refused() {
    let case = eject().add("prod/hosts.yml", HOSTS);
    let replace = |case: &WrongInput, more: &[&str]| {
        case.kopsrun(
            &[
                &["replace-node", "a", "--plan", "-i", "prod/hosts.yml"],
                more,
            ]
            .concat(),
        )
    };
    replace(&case, &["--steps", "nowhere"]).says(5, &["nowhere does not exist", "util eject"]);
    replace(&case, &["--steps", "steps/roles"]).says(5, &["neither playbooks/ nor roles/"]);
    let case = case.add("prod/group_vars/etcd.yml", "kopsrun_steps: steps");
    replace(&case, &[]).says(5, &["prod/steps does not exist", "kopsrun_steps"]);
    let case = case.add("prod/group_vars/etcd.yml", "kopsrun_steps: [steps]");
    replace(&case, &[]).says(5, &["must be the path of a directory"]);
    let case = case
        .add("prod/group_vars/etcd.yml", "kopsrun_steps: ../steps")
        .add("prod/host_vars/b.yml", "kopsrun_steps: other")
        .add("prod/other/roles/README.md", "");
    replace(&case, &[]).says(5, &["a and b have different values"]);
}

#[test]
fn resume_keeps_the_directory_of_the_run() {
    let case = eject()
        .add("inventory.yml", HOSTS)
        .add("group_vars/all.yml", "kopsrun_steps: steps")
        .add("other/roles/README.md", "");
    case.kopsrun(&["replace-node", "a", "--yes"]).says(5, &[]);
    let case = case.add("group_vars/all.yml", "kopsrun_steps: other");
    case.kopsrun(&["resume", "last", "--steps", "other"])
        .says(5, &["uses the step files in", "/steps"]);
    fs::remove_dir_all(case.path().join("steps")).expect("removed");
    case.kopsrun(&["resume", "last"])
        .says(5, &["/steps does not exist"]);
}
