//! For tests: a reader that knows nothing of its surroundings.

use super::{PlayStrategy, PlaybookLoader, PlaybookSettings};
use std::sync::Arc;

/// `listing`: as for playbooks that are only looked at.
pub fn loader(listing: bool) -> PlaybookLoader {
    PlaybookLoader::new(PlaybookSettings {
        keywords: Vec::new(),
        strategy: PlayStrategy::Linear,
        statics: Arc::default(),
        roles_path: Vec::new(),
        collections_path: Vec::new(),
        extra_vars: Arc::default(),
        vault: Arc::default(),
        library: Vec::new(),
        ansible: None,
        listing,
        rules: super::ReadingRules::default(),
        render: Arc::new(|var, _| Ok(var.value.clone())),
    })
}
