//! Names say what a thing is, in the terms of Kubernetes, etcd, Ansible and SSH (STYLE.md, "Names in the code"). What can be counted is counted here.

use crate::tidy::sources;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Metaphors that were the names of types and files once, and what they are called now.
const METAPHORS: &[(&str, &str)] = &[
    ("chair", "LeaderStatusSender"),
    ("chronicle", "EventRecorder"),
    ("deed", "action, change"),
    ("desk", "service"),
    ("door", "HostAccess, http"),
    ("doors", "FailoverDialer"),
    ("ear", "Subscription"),
    ("eyes", "probes"),
    ("glimpse", "NodeSnapshot"),
    ("hand", "RemoteHost"),
    ("hands", "remediation, transport"),
    ("impostor", "foreign_cluster"),
    ("judge", "policy, check"),
    ("keeper", "scheduler, store"),
    ("ledger", "FleetState"),
    ("newcomer", "NewNode"),
    ("patient", "RemediationTarget"),
    ("seat", "LeaderStatus, EtcdMembership"),
    ("shelf", "BackupCache, LocationListing"),
    ("sight", "NodeObservation, ClusterCache"),
    ("story", "RunDetails"),
    ("tenure", "LeaseState"),
    ("throwaway", "TemporaryEtcd"),
    ("told", "say what it is"),
    ("visitor", "TemporaryAccount"),
    ("voice", "Reporter"),
    ("wanted", "WantedCertificate: say what is wanted"),
    ("wishes", "options, overrides"),
];

/// Pronouns, adverbs, adjectives and metaphors that were names of functions. They say neither what is done nor to what.
const VAGUE_FUNCTIONS: &str = "\
    about act after alone aside back bad before behind between bring brought chosen circle climb doubt down each earlier elsewhere ends \
    enough everywhere fine fits flat found give_back go_on good greet guest hand_over heed heir here holds how inside is kept knows lacks \
    late leads leaves like look lost mend of old other ours outside part plain pour same say says seen serves shape short sick sound spot \
    stand standing strange sweep takes talk tell theirs then there those through together told trouble turn unwell verdict way well who \
    whose within worse written wrong";

/// Participles that are terms of Ansible, or of a library's trait.
const PARTICIPLE_TERMS: &str = "\
    changed connected disconnected failed flattened nested required skipped unchanged undefined untrusted";

fn all_sources() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dirs = ["src", "crates", "tests", "xtask", "examples", "benches"];
    dirs.iter()
        .flat_map(|dir| sources(&root.join(dir)))
        .collect()
}

/// Types that are defined in a text, without the associated types of traits.
fn types(text: &str) -> Vec<&str> {
    let defined = text.lines().filter_map(|line| {
        let words = line.trim_start();
        let words = match words.strip_prefix("pub(") {
            Some(rest) => rest.split_once(") ")?.1,
            None => words.strip_prefix("pub ").unwrap_or(words),
        };
        let (kind, rest) = words.split_once(' ')?;
        let is_type =
            matches!(kind, "struct" | "enum" | "trait") || words == line && kind == "type";
        let name = rest.split(|c: char| !c.is_alphanumeric()).next()?;
        (is_type && name.starts_with(char::is_uppercase)).then_some(name)
    });
    defined.collect()
}

/// `HostFacts` has two words, `Facts` one.
fn words(name: &str) -> usize {
    name.chars().filter(|c| c.is_uppercase()).count()
}

#[test]
fn types_say_what_of_what_and_exist_once() {
    let texts = all_sources();
    let texts: Vec<String> = texts
        .iter()
        .map(|path| fs::read_to_string(path).expect("a source"))
        .collect();
    let names: Vec<&str> = texts.iter().flat_map(|text| types(text)).collect();
    assert!(names.len() > 1000, "{} types were found", names.len());
    let mut count = BTreeMap::<&str, usize>::new();
    for name in &names {
        *count.entry(name).or_default() += 1;
    }
    let share = |count: usize| 100 * count / names.len();
    let short = names.iter().filter(|name| words(name) < 2).count();
    assert!(share(short) < 5, "{short} types have one word");
    let twice: Vec<_> = count.iter().filter(|(_, count)| **count > 1).collect();
    assert!(twice.is_empty(), "these names exist twice: {twice:?}");
}

#[test]
fn no_type_or_file_is_called_by_a_metaphor() {
    let refused: BTreeSet<&str> = METAPHORS.iter().map(|(word, _)| *word).collect();
    let mut wrong = Vec::new();
    for path in all_sources() {
        let text = fs::read_to_string(&path).expect("a source");
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let folder = path.parent().and_then(Path::file_name).unwrap_or_default();
        let folder = folder.to_string_lossy();
        let names = types(&text).into_iter().map(str::to_lowercase);
        for name in names.chain([stem.into_owned(), folder.into_owned()]) {
            if refused.contains(name.as_str()) {
                wrong.push(format!("{}: {name}", path.display()));
            }
        }
    }
    let instead = METAPHORS.iter().map(|(word, now)| format!("{word}: {now}"));
    let instead: Vec<String> = instead.collect();
    assert!(wrong.is_empty(), "{wrong:#?}\n{}", instead.join("\n"));
}

#[test]
fn no_field_function_or_variable_is_called_by_a_metaphor() {
    // Plain English as local names, and the term of serde.
    let plain = ["told", "wanted", "visitor"];
    let refused =
        |name: &str| !plain.contains(&name) && METAPHORS.iter().any(|(word, _)| *word == name);
    let mut wrong = Vec::new();
    for path in all_sources() {
        let text = fs::read_to_string(&path).expect("a source");
        for (number, line) in (1..).zip(text.lines()) {
            let code = line.split(['"', '/']).next().unwrap_or_default();
            let mut names = code.split(|c: char| !c.is_alphanumeric() && c != '_');
            // What doesn't end as code does is a line of a long text.
            if code.ends_with([';', ',', '{', '('])
                && let Some(name) = names.find(|name| refused(name))
            {
                wrong.push(format!("{}:{number}: {name}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A function is a verb and its object. Helpers of tests are read beside their use, and aren't counted.
#[test]
fn functions_say_what_they_do() {
    let is_in = |list: &str, name: &str| list.split(' ').any(|word| word == name);
    let is_vague = |name: &str| {
        let is_participle = name.ends_with("ed") && !name.ends_with("eed") && !name.contains('_');
        is_in(VAGUE_FUNCTIONS, name) || is_participle && !is_in(PARTICIPLE_TERMS, name)
    };
    let (mut count, mut wrong) = (0, Vec::new());
    for path in all_sources() {
        let name = path.to_string_lossy();
        let test_ends = ["tests.rs", "testing.rs", "simulation.rs", "receiver.rs"];
        let in_project = &name[env!("CARGO_MANIFEST_DIR").len()..];
        if !in_project.contains("/src/") || test_ends.iter().any(|end| name.ends_with(end)) {
            continue;
        }
        let text = fs::read_to_string(&path).expect("a source");
        let code = text
            .lines()
            .take_while(|line| !line.ends_with("mod tests {"));
        for (number, line) in (1..).zip(code) {
            let Some((_, rest)) = line.split_once("fn ") else {
                continue;
            };
            count += 1;
            let function = rest.split(['(', '<']).next().unwrap_or_default();
            if is_vague(function) {
                wrong.push(format!("{name}:{number}: {function}"));
            }
        }
    }
    assert!(count > 3000, "{count} functions were found");
    assert!(wrong.is_empty(), "name a verb and its object: {wrong:#?}");
}
