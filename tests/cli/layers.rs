//! The folders of the crate `operations` import in one direction (ARCHITECTURE.md).

use crate::tidy::sources;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Each may use those after it.
const LAYERS: [&str; 7] = [
    "reports", "ops", "steps", "state", "tools", "facts", "engine",
];

/// A layer, and a file or folder in it.
type ModuleName = (String, String);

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

/// By the module that imports.
fn read_imports(root: &Path) -> BTreeMap<ModuleName, BTreeSet<ModuleName>> {
    let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
    for layer in LAYERS {
        for path in sources(&root.join(layer)) {
            let inner = path.strip_prefix(root.join(layer)).expect("a prefix");
            let inner = inner.to_string_lossy();
            if inner.ends_with("tests.rs") {
                continue;
            }
            let parts: Vec<&str> = inner
                .trim_end_matches(".rs")
                .trim_end_matches("/mod")
                .split('/')
                .collect();
            let text = fs::read_to_string(&path).expect("a source");
            let code = text.lines().take_while(|line| *line != "mod tests {");
            let code = String::from_iter(code.filter(|line| !line.trim_start().starts_with("//")));
            let code = code.replace(&"super::".repeat(parts.len()), &format!("crate::{layer}::"));
            assert!(
                !code.contains("crate::{"),
                "{inner}: use one line for each layer"
            );
            let used = imports
                .entry((layer.to_owned(), parts[0].to_owned()))
                .or_default();
            for other in LAYERS {
                for rest in code.split(&format!("crate::{other}::")).skip(1) {
                    used.extend(
                        list_first_names(rest)
                            .into_iter()
                            .map(|name| (other.to_owned(), name.to_owned())),
                    );
                }
            }
        }
    }
    imports
}

#[test]
fn folders_of_operations_import_in_one_direction() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/operations/src");
    let imports = read_imports(&root);
    assert!(
        imports.values().flatten().count() > 300,
        "too few were found"
    );
    let rank = |layer: &str| LAYERS.iter().position(|one| *one == layer);
    for (module, used) in &imports {
        for other in used {
            assert!(
                rank(&other.0) >= rank(&module.0),
                "{module:?} uses {other:?}"
            );
        }
        if !root.join(&module.0).join(&module.1).is_dir() {
            continue;
        }
        let mut open = Vec::from_iter(used.iter().filter(|other| *other != module));
        let mut seen = BTreeSet::new();
        while let Some(other) = open.pop() {
            let next = imports.get(other).into_iter().flatten();
            for next in next.filter(|next| seen.insert(*next)) {
                assert!(next != module, "{module:?} is in a circle with {other:?}");
                open.push(next);
            }
        }
    }
}

/// A variable that is read by a string has no type, and nobody knows that it is read.
#[test]
fn variables_are_read_only_through_their_declarations() {
    // These two list the names that an inventory has, to say which are misspelt or have no effect.
    const LISTING: [&str; 2] = ["inventory_names.rs", "kubespray_variables.rs"];

    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    for name in ["operations", "healing", "server"] {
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
                is_listing || !reads.iter().any(|read| code.contains(read)),
                "{}",
                path.display()
            );
        }
    }
}
