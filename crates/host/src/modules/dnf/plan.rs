//! The table that dnf shows before it asks whether it is right.

/// Packages that a transaction would install and remove.
#[derive(Debug, Default, PartialEq)]
pub(super) struct TransactionPlan {
    rows: Vec<TransactionRow>,
}

#[derive(Debug, PartialEq)]
struct TransactionRow {
    what: TransactionAction,
    name: String,
    arch: String,
    version: String,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum TransactionAction {
    Install,
    Upgrade,
    Downgrade,
    Remove,
}

impl TransactionPlan {
    /// Reads the text of dnf 4 and of dnf 5, which have the same columns.
    pub(super) fn parse(text: &str) -> Self {
        let mut plan = Self::default();
        let mut section = None;
        let mut words: Vec<&str> = Vec::new();
        for line in text.lines() {
            if !line.starts_with(' ') {
                section = parse_heading(line);
                words.clear();
                continue;
            }
            let Some(what) = section else {
                continue;
            };
            // A long name stands on a line of its own.
            words.extend(line.split_whitespace());
            if words.first() == Some(&"replacing") {
                words.clear();
            }
            if let [name, arch, version, _repository, ..] = words[..] {
                plan.rows.push(TransactionRow {
                    what,
                    name: name.to_owned(),
                    arch: arch.to_owned(),
                    // dnf 5 writes the epoch 0 too.
                    version: version.trim_start_matches("0:").to_owned(),
                });
                words.clear();
            }
        }
        plan
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Names of packages that would become older.
    pub(super) fn downgraded_packages(&self) -> impl Iterator<Item = &str> {
        let older = |row: &&TransactionRow| row.what == TransactionAction::Downgrade;
        self.rows.iter().filter(older).map(|row| row.name.as_str())
    }

    /// Names of packages of which there is another version now.
    pub(super) fn replaced_packages(&self) -> impl Iterator<Item = String> {
        let other = |row: &&TransactionRow| {
            matches!(
                row.what,
                TransactionAction::Upgrade | TransactionAction::Downgrade
            )
        };
        self.rows.iter().filter(other).map(|row| row.name.clone())
    }

    /// In Ansible's words.
    pub(super) fn results(&self) -> Vec<String> {
        let mut results: Vec<String> = self
            .rows
            .iter()
            .map(|row| {
                let what = match row.what {
                    TransactionAction::Install
                    | TransactionAction::Upgrade
                    | TransactionAction::Downgrade => "Installed",
                    TransactionAction::Remove => "Removed",
                };
                format!("{what}: {}-{}.{}", row.name, row.version, row.arch)
            })
            .collect();
        results.sort();
        results
    }
}

fn parse_heading(line: &str) -> Option<TransactionAction> {
    let line = line.strip_suffix(':')?;
    if line.starts_with("Installing") {
        return Some(TransactionAction::Install);
    }
    match line {
        "Upgrading" | "Reinstalling" => Some(TransactionAction::Upgrade),
        "Downgrading" => Some(TransactionAction::Downgrade),
        _ if line.starts_with("Removing") => Some(TransactionAction::Remove),
        _ => None,
    }
}

/// Names for which dnf found nothing.
pub(super) fn unmatched_names(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter_map(|line| line.strip_prefix("No match for argument: "))
        .map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As dnf 4.14 writes it, with --assumeno.
    const INSTALL: &str = "Last metadata expiration check: 0:00:02 ago on Sat Nov 21 17:46:33 2026.\nDependencies resolved.\n================================================================================\n Package            Architecture       Version             Repository      Size\n================================================================================\nInstalling:\n kr-b               noarch             1.0-1               kr             6.0 k\nInstalling dependencies:\n kr-a-very-long-name-of-a-package-that-is-broken-into-two\n                    noarch             1:2.0-1             kr             6.0 k\nDowngrading:\n kr-a               noarch             1.0-1               kr             6.0 k\n\nTransaction Summary\n================================================================================\nInstall  2 Packages\n\nTotal size: 12 k\nInstalled size: 8  \nOperation aborted.\n";
    const REMOVE: &str = "Dependencies resolved.\n================================================================================\n Package            Architecture       Version            Repository       Size\n================================================================================\nRemoving:\n kr-b               noarch             1.0-1              @kr               4  \nRemoving unused dependencies:\n kr-lib             noarch             1.0-1              @kr               4  \n\nTransaction Summary\n================================================================================\nRemove  2 Packages\n\nFreed space: 8  \nOperation aborted.\n";
    const NOTHING: &str = "Package kr-b-1.0-1.noarch is already installed.\nDependencies resolved.\nNothing to do.\nComplete!\n";

    #[test]
    fn the_table_is_read() {
        let plan = TransactionPlan::parse(INSTALL);
        assert_eq!(
            plan.results(),
            [
                "Installed: kr-a-1.0-1.noarch",
                "Installed: kr-a-very-long-name-of-a-package-that-is-broken-into-two-1:2.0-1.noarch",
                "Installed: kr-b-1.0-1.noarch",
            ]
        );
        assert_eq!(plan.downgraded_packages().collect::<Vec<_>>(), ["kr-a"]);
        assert_eq!(
            TransactionPlan::parse(REMOVE).results(),
            ["Removed: kr-b-1.0-1.noarch", "Removed: kr-lib-1.0-1.noarch"]
        );
        assert!(TransactionPlan::parse(NOTHING).is_empty());
        let missing = "No match for argument: kr-none\nError: Unable to find a match: kr-none\n";
        assert_eq!(unmatched_names(missing).collect::<Vec<_>>(), ["kr-none"]);
    }
}
