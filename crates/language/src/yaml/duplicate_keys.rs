//! Ansible's setting `duplicate_dict_key`.

use super::{YamlNode, parse_one};
use crate::source_location::Diagnostic;
use std::path::Path;
use std::sync::Arc;

/// What a key means that a mapping has twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DuplicateKeyPolicy {
    #[default]
    Warns,
    Fails,
    Ignores,
}

impl DuplicateKeyPolicy {
    pub fn from_setting(word: &str) -> Self {
        match word {
            "error" => Self::Fails,
            "ignore" => Self::Ignores,
            _ => Self::Warns,
        }
    }

    /// [`parse_one`] under this policy.
    pub fn parse_one(
        self,
        text: &str,
        file: &Arc<Path>,
        warnings: &mut Vec<Diagnostic>,
    ) -> Result<YamlNode, Diagnostic> {
        let mut duplicates = Vec::new();
        let node = parse_one(text, file, &mut duplicates)?;
        match self {
            Self::Warns => warnings.append(&mut duplicates),
            // Ansible reads JSON with a parser that doesn't notice them.
            Self::Fails
                if !duplicates.is_empty()
                    && serde_json::from_str::<serde::de::IgnoredAny>(text).is_err() =>
            {
                let first = duplicates.swap_remove(0);
                return Err(first.hint("This is an error because of duplicate_dict_key = error."));
            }
            Self::Fails | Self::Ignores => {}
        }
        Ok(node)
    }
}
