//! kubespray needs neither Python nor Ansible on the controller. `names.txt` has the names that its
//! releases from 2.24 to 2.32 use, and `list_names.py` makes that list from checkouts.

mod checkout;

use kopsrun::language::playbook::{documented_specs, module_of, refusal_reason, schema};
use kopsrun::language::template::Templar;

const NAMES: &str = include_str!("names.txt");

/// The modules that are not built in, each with the reason. docs/modules.md names them too.
const EXCEPTIONS: [(&str, &str); 3] = [
    (
        "mount_facts",
        "it runs only to reset a host, which no operation leaves to kubespray",
    ),
    (
        "community.general.redhat_subscription",
        "it runs only to register a Red Hat host, which needs Red Hat's servers",
    ),
    (
        "community.general.zypper",
        "it runs only on openSUSE, which kopsrun doesn't support",
    ),
];

fn takes_argument(module: &str, name: &str) -> bool {
    let specs = documented_specs().into_iter();
    let mut args = specs
        .filter(|spec| module_of(module) == Some(spec.name))
        .flat_map(|spec| spec.args);
    args.any(|arg| arg.name == name || arg.aliases.contains(&name))
}

#[test]
fn every_name_that_kubespray_uses_is_built_in() {
    let definitions = &schema()["definitions"];
    let has_keyword =
        |owner: &str, name: &str| definitions[owner]["properties"].get(name).is_some();
    let is_valid = |expression: String| Templar::check_expression(&expression).is_empty();
    let is_exception = |module: &str| EXCEPTIONS.iter().any(|(name, _)| *name == module);

    let is_built_in = |line: &&str| match line.split(' ').collect::<Vec<_>>()[..] {
        ["module" | "argument", module, ..] if is_exception(module) => true,
        ["module", name] => module_of(name).is_some(),
        ["argument", module, name] => takes_argument(module, name),
        ["filter", name] => is_valid(format!("x | map('{name}')")),
        ["test", name] => is_valid(format!("x | select('{name}')")),
        ["lookup", name] => is_valid(format!("lookup('{name}')")),
        ["play-keyword", name] => has_keyword("play", name),
        ["task-keyword", name] => has_keyword("task", name),
        _ => false,
    };

    assert!(NAMES.contains("filter community.crypto.x509_certificate_info\n"));
    let missing: Vec<&str> = NAMES.lines().filter(|line| !is_built_in(line)).collect();
    assert!(missing.is_empty(), "not built in: {missing:#?}");
}

#[test]
fn each_exception_is_used_and_refused_with_advice() {
    for (name, reason) in EXCEPTIONS {
        assert!(
            NAMES.contains(&format!("module {name}\n")),
            "{name} is not used"
        );
        assert!(
            module_of(name).is_none(),
            "{name} is built in, although {reason}"
        );
        assert!(refusal_reason(name).is_some(), "{name} has no advice");
    }
}
