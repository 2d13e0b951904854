//! Reads from the inventory who can open backup sets, and whose sets and runs are trusted.

use super::backup_stores;
use super::failure::{CliFailure, ExitKind};
use crate::backup::{ListedSigner, PublicKey};
use crate::language::inventory::Inventory;
use crate::language::value::Value;
use crate::step_engine::variables::{KOPSRUN_RECIPIENTS, KOPSRUN_SIGNERS};

/// Renders a variable of the group `all`.
type RenderShared<'a> = dyn Fn(&str) -> Result<Option<Value>, CliFailure> + 'a;

pub(super) struct TeamKeys {
    pub recipients: Vec<PublicKey>,
    pub signers: Vec<ListedSigner>,
}

impl TeamKeys {
    pub(super) fn read(
        inventory: &Inventory,
        render: &RenderShared<'_>,
    ) -> Result<Self, CliFailure> {
        let parse_recipient = |text: &str| {
            let key = text.parse();
            key.map_err(|_| "is not an age public key (`age1…`)".to_owned())
        };
        let [recipients, signers] = [KOPSRUN_RECIPIENTS.name(), KOPSRUN_SIGNERS.name()];
        Ok(Self {
            recipients: read_list(inventory, recipients, render, parse_recipient)?,
            signers: read_list(inventory, signers, render, ListedSigner::parse)?,
        })
    }
}

/// Parses each entry of the variable `name`. An entry may be a whole file, with a key on each line and
/// comments. No message quotes an entry, because it may be a secret key.
fn read_list<T>(
    inventory: &Inventory,
    name: &str,
    render: &RenderShared<'_>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, CliFailure> {
    let texts = backup_stores::names(render(name)?);
    let lines = texts.iter().flat_map(|text| text.lines());
    let entries = lines.filter_map(|line| line.split('#').next());
    let entries = entries.map(str::trim).filter(|entry| !entry.is_empty());

    let mut keys = Vec::new();
    for (number, entry) in (1..).zip(entries) {
        match parse(entry) {
            Ok(key) => keys.push(key),
            Err(why) => {
                let variables = inventory.group_vars("all")?;
                let place = variables.get(name).map(|one| format!("{}: ", one.place));
                let why = format!(
                    "{}entry {number} of {name} {why}",
                    place.unwrap_or_default()
                );
                return Err(CliFailure::new(ExitKind::Input, why).hint(
                    "remove it; then this shows the entries for a key: kopsrun backup trust --identity FILE",
                ));
            }
        }
    }
    Ok(keys)
}
