//! Compares the software that a backup set records with that of the new machines. A
//! difference is reported, but does not stop the rebuild.

use kopsrun_tools::backup::record::InstalledSoftware;
use std::collections::BTreeMap;

/// Returns the name, old value and new value of each entry that is in both maps and differs.
fn changed_values<'a>(
    old: &'a BTreeMap<String, String>,
    new: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = (&'a String, &'a String, &'a String)> {
    let both = old
        .iter()
        .filter_map(|(name, old)| Some((name, old, new.get(name)?)));
    both.filter(|(_, old, new)| old != new)
}

pub(super) fn compare_software(old: &InstalledSoftware, new: &InstalledSoftware) -> Vec<String> {
    let versions = changed_values(&old.system, &new.system)
        .chain(changed_values(&old.packages, &new.packages))
        .map(|(name, old, new)| format!("{name} is {new}, was {old}"));
    // A changed version already explains a changed hash, so only the version is reported.
    let programs = changed_values(&old.programs, &new.programs)
        .filter(|(name, ..)| old.packages.get(*name) == new.packages.get(*name))
        .map(|(name, old, new)| format!("{name} has the SHA-256 {new:.12}, had {old:.12}"));
    versions.chain(programs).collect()
}

pub(super) fn compare_images(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Vec<String> {
    changed_values(old, new)
        .map(|(name, old, new)| format!("the image {name} is {new:.19}, was {old:.19}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_reported_only_where_no_version_explains_it() {
        let old = InstalledSoftware::parse(
            "package runc 1.1\nprogram runc aa\npackage kubelet 1\nprogram kubelet bb\nprogram crio cc",
        );
        let new = InstalledSoftware::parse(
            "package runc 1.2\nprogram runc dd\npackage kubelet 1\nprogram kubelet ee",
        );
        assert_eq!(
            compare_software(&old, &new),
            ["runc is 1.2, was 1.1", "kubelet has the SHA-256 ee, had bb"]
        );
        assert!(compare_software(&old, &old).is_empty());
    }
}
