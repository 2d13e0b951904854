//! Ansible's setting `precedence`: in which order the sources of group variables win over each other.

/// One entry of the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupVarsSource {
    /// The group `all`; otherwise the host's other groups.
    pub(super) is_all: bool,
    pub(super) place: GroupVarsPlace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupVarsPlace {
    Inventory,
    BesideInventory,
    BesidePlaybook,
}

/// In Ansible's default order, the weakest first.
const SOURCES: [(&str, bool, GroupVarsPlace); 6] = [
    ("all_inventory", true, GroupVarsPlace::Inventory),
    ("groups_inventory", false, GroupVarsPlace::Inventory),
    (
        "all_plugins_inventory",
        true,
        GroupVarsPlace::BesideInventory,
    ),
    ("all_plugins_play", true, GroupVarsPlace::BesidePlaybook),
    (
        "groups_plugins_inventory",
        false,
        GroupVarsPlace::BesideInventory,
    ),
    ("groups_plugins_play", false, GroupVarsPlace::BesidePlaybook),
];

impl GroupVarsSource {
    pub fn from_word(word: &str) -> Option<Self> {
        let (_, is_all, place) = SOURCES.into_iter().find(|source| source.0 == word)?;
        Some(Self { is_all, place })
    }

    pub(super) fn default_order() -> Vec<Self> {
        SOURCES
            .map(|(_, is_all, place)| Self { is_all, place })
            .to_vec()
    }
}
