//! Rules for the crates of the cluster operations that cargo doesn't check (ARCHITECTURE.md).

use crate::tidy::sources;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The crates from the reports down to the step engine.
pub const LIFECYCLE_CRATES: [&str; 7] = [
    "reports",
    "operations",
    "steps",
    "state",
    "tools",
    "facts",
    "step-engine",
];

/// The first name of each path in `a::b` or in `{a::{b, c}, d}`.
fn list_first_names(text: &str) -> Vec<&str> {
    fn first_name(text: &str) -> &str {
        let mut words = text
            .trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_');
        words.next().unwrap_or_default()
    }
    let (mut names, mut depth) = (vec![first_name(text)], 0);
    for (index, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(c, '{' | ',') {
            names.push(first_name(&text[index + 1..]));
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Returns the top-level modules of a crate, each with those that it imports.
fn read_imports(root: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
    for path in sources(root) {
        let inner = path.strip_prefix(root).expect("a prefix").to_string_lossy();
        if inner.ends_with("tests.rs") {
            continue;
        }
        let module = inner.trim_end_matches(".rs").trim_end_matches("/mod");
        let parts: Vec<&str> = module.split('/').collect();

        let text = fs::read_to_string(&path).expect("a source");
        let code = text.lines().take_while(|line| *line != "mod tests {");
        let code: String = code
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect();
        let code = code.replace(&"super::".repeat(parts.len()), "crate::");

        let used = imports.entry(parts[0].to_owned()).or_default();
        for rest in code.split("crate::").skip(1) {
            used.extend(list_first_names(rest).into_iter().map(str::to_owned));
        }
    }
    imports
}

#[test]
fn no_folders_of_a_crate_import_each_other_in_a_circle() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    let mut count = 0;
    for name in LIFECYCLE_CRATES {
        let root = crates.join(name).join("src");
        let imports = read_imports(&root);
        count += imports.values().flatten().count();

        for (module, used) in &imports {
            if !root.join(module).is_dir() {
                continue;
            }
            let mut open: Vec<_> = used.iter().filter(|other| *other != module).collect();
            let mut seen = BTreeSet::new();
            while let Some(other) = open.pop() {
                let next = imports.get(other).into_iter().flatten();
                for next in next.filter(|next| seen.insert(*next)) {
                    assert!(
                        next != module,
                        "{name}: {module} is in a circle with {other}"
                    );
                    open.push(next);
                }
            }
        }
    }
    assert!(count > 200, "too few imports were found: {count}");
}

/// A variable that is read by a string has no type, and nobody knows that it is read.
#[test]
fn variables_are_read_only_through_their_declarations() {
    // These two list the names that an inventory has, to say which are misspelt or have no effect.
    const LISTING: [&str; 2] = ["inventory_names.rs", "kubespray_variables.rs"];
    // A fixture stands in for the program, which renders the variables.
    const FIXTURE: &str = "test_cluster.rs";

    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    for name in LIFECYCLE_CRATES.into_iter().chain(["healing", "server"]) {
        for path in sources(&crates.join(name)) {
            let code: String = fs::read_to_string(&path)
                .expect("a source")
                .split_whitespace()
                .collect();
            let reads = [
                "inventory.vars(",
                "inventory.group_vars(",
                "variables::name_unsupported(",
            ];
            let is_listing = LISTING.iter().any(|file| path.ends_with(file));
            assert!(
                is_listing
                    || path.ends_with(FIXTURE)
                    || !reads.iter().any(|read| code.contains(read)),
                "{}",
                path.display()
            );
        }
    }
}
