//! Finds the objects that `--skip` leaves out. No I/O.

use super::RestoreObjectsOptions;
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_facts::api_resources::ServedResource;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::{OperatorHint, suggest_options};
use kopsrun_tools::backup::stored_objects::SelectedObjects;
use std::collections::BTreeSet;

/// Returns the keys that `--skip` matches. Refuses a pattern that matches nothing, and an
/// unreadable object that is not skipped.
pub(super) fn find_skipped(
    selected: &SelectedObjects,
    options: &RestoreObjectsOptions,
) -> Result<BTreeSet<ObjectKey>, OperationError> {
    let unreadable = selected.unreadable.iter().map(|(key, _)| key);
    let unread = unreadable.chain(&selected.recreated).map(|key| (key, None));
    let read = selected.objects.iter();
    let read = read.map(|object| (&object.key, Some(&object.resource)));
    let all: Vec<_> = read.chain(unread).collect();

    // `namespace/shop` needs no `-n`, and then `default` would match nothing.
    let namespaces: BTreeSet<_> = all
        .iter()
        .filter_map(|(key, _)| key.namespace.as_deref())
        .collect();
    let namespace = match (&options.selection.namespace, namespaces.first()) {
        (Some(named), _) => named.as_str(),
        (None, Some(only)) if namespaces.len() == 1 => *only,
        (None, _) => "default",
    };

    let mut skipped = BTreeSet::new();
    for pattern in &options.skip {
        let keys: Vec<ObjectKey> = all
            .iter()
            .filter(|(key, resource)| matches_pattern(pattern, namespace, key, *resource))
            .map(|(key, _)| (*key).clone())
            .collect();
        if keys.is_empty() {
            let text = format!("--skip {pattern} matches none of the selected objects");
            return Err(OperationError::new(text).hint(format!(
                "write TYPE, TYPE/NAMESPACE/NAME, or TYPE/NAME for an object in the namespace {namespace}"
            )));
        }
        skipped.extend(keys);
    }

    let mut unreadable = selected.unreadable.iter();
    match unreadable.find(|(key, _)| !skipped.contains(key)) {
        Some((key, why)) => Err(OperationError::new(format!(
            "{key} can't be read from the backup set: {why}"
        ))
        .hint(suggest_options("to restore the rest, add", "--skip").value(&key.resource))),
        None => Ok(skipped),
    }
}

/// Returns true if the pattern matches the object. `namespace` is that of a `TYPE/NAME`.
fn matches_pattern(
    pattern: &str,
    namespace: &str,
    key: &ObjectKey,
    resource: Option<&ServedResource>,
) -> bool {
    let actual = key.namespace.as_deref();
    let parts: Vec<_> = pattern.split('/').collect();
    let (kind, is_named) = match parts[..] {
        [kind] => (kind, true),
        [kind, name] => (
            kind,
            name == key.name && actual.is_none_or(|actual| actual == namespace),
        ),
        [kind, namespace, name] => (kind, name == key.name && actual == Some(namespace)),
        _ => return false,
    };
    is_named && (kind == key.resource || resource.is_some_and(|resource| resource.is_called(kind)))
}

/// Returns the hint that leaves out exactly this object.
pub(super) fn advise_skip(key: &ObjectKey) -> OperatorHint {
    let pattern = match &key.namespace {
        Some(namespace) => format!("{}/{namespace}/{}", key.resource, key.name),
        None => format!("{}/{}", key.resource, key.name),
    };
    suggest_options("to restore the rest without it, add", "--skip").value(&pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the pattern to a Secret `db` in each of these namespaces, and returns the namespaces
    /// in which it is skipped.
    fn skip_in(namespaces: &[&str], pattern: &str, named: Option<&str>) -> String {
        let make_key = |namespace: &&str| ObjectKey::new(Some(*namespace), "secrets", "db");
        let selected = SelectedObjects {
            recreated: namespaces.iter().map(make_key).collect(),
            ..SelectedObjects::default()
        };
        let mut options = RestoreObjectsOptions {
            skip: vec![pattern.to_owned()],
            ..RestoreObjectsOptions::default()
        };
        options.selection.namespace = named.map(str::to_owned);

        match find_skipped(&selected, &options) {
            Ok(keys) => keys.into_iter().filter_map(|key| key.namespace).collect(),
            Err(why) => why.message,
        }
    }

    #[test]
    fn a_name_is_skipped_in_one_namespace_only() {
        assert_eq!(skip_in(&["a", "b"], "secrets/db", Some("b")), "b");
        assert_eq!(skip_in(&["a", "default"], "secrets/db", None), "default");
        assert_eq!(skip_in(&["a"], "secrets/db", None), "a");
        assert_eq!(skip_in(&["a", "b"], "secrets/a/db", None), "a");
        assert_eq!(skip_in(&["a", "b"], "secrets", None), "ab");
        assert_eq!(
            skip_in(&["a", "b"], "secrets/db", None),
            "--skip secrets/db matches none of the selected objects"
        );
    }

    #[test]
    fn an_unreadable_object_must_be_skipped() {
        let key = ObjectKey::new(Some("shop"), "secrets", "db");
        let selected = SelectedObjects {
            unreadable: vec![(key, "no key decrypts it".to_owned())],
            ..SelectedObjects::default()
        };
        let mut options = RestoreObjectsOptions::default();

        let why = find_skipped(&selected, &options).expect_err("not skipped");
        let text = why.to_line();
        assert!(
            text.contains("secrets/db -n shop can't be read from the backup set: no key"),
            "{text}"
        );
        assert!(text.ends_with("--skip secrets"), "{text}");

        options.skip.push("secrets".to_owned());
        assert!(find_skipped(&selected, &options).is_ok());
    }
}
