//! Lookups in a replay. Those that could run a program, write a file or use the network get their recorded values.

use super::ShadowReplay;
use super::recording::{RecordedLookup, last_name};
use crate::run_state::lock;
use kopsrun_language::template::ReplayLookup;
use kopsrun_language::value::Value;
use serde_json::Value as Json;
use std::sync::Arc;

/// Lookups that only read variables and files. The plugin has the same list, and records all others.
pub const LIVE_LOOKUPS: &str = "
cartesian config csvfile dependent dict env file fileglob filetree first_found flattened indexed_items ini inventory_hostnames items
list merge_variables nested sequence subelements template together unvault varnames vars
";

impl ShadowReplay {
    /// For the settings of templates.
    pub(crate) fn lookup_source(self: &Arc<Self>) -> ReplayLookup {
        let shadow = Arc::clone(self);
        Arc::new(move |name, terms, named, host| {
            if LIVE_LOOKUPS.split_whitespace().any(|live| live == name) {
                return None;
            }
            let terms = terms.iter().map(Value::to_json).collect();
            let named = named.iter();
            let named = named.map(|(name, value)| (name.to_string(), value.to_json()));
            let named = Json::Object(named.collect());
            let found = shadow.find_lookup(last_name(name), &terms, &named, host);
            Some(match found.map(|lookup| &lookup.values) {
                Some(Json::Array(values)) => Ok(values.iter().map(Value::from_json).collect()),
                Some(_) => Err("it failed in the recorded run".to_owned()),
                None => Err("it was not recorded with these arguments".to_owned()),
            })
        })
    }

    /// The programs don't evaluate variables equally often. The host's current step has the best answer, but any will do.
    fn find_lookup(
        &self,
        name: &str,
        terms: &Json,
        named: &Json,
        host: &str,
    ) -> Option<&RecordedLookup> {
        let is_asked = |lookup: &&RecordedLookup| {
            lookup.name == name && lookup.terms == *terms && lookup.named == *named
        };
        let mut state = lock(&self.state);
        let playbook = self.current_playbook(&state);
        let mut cursor = state.hosts.get_mut(host);
        if let (Some(playbook), Some(cursor)) = (playbook, &mut cursor)
            && let Some(position) = cursor.pending.front()
        {
            let own = playbook.steps[*position].lookups.iter().enumerate();
            let mut latest = None;
            for (index, lookup) in own.filter(|(_, lookup)| is_asked(lookup)) {
                latest = Some(lookup);
                if cursor.used_lookups.insert(index) {
                    break;
                }
            }
            if latest.is_some() {
                return latest;
            }
        }
        let playbooks = self.recording.playbooks.iter();
        let steps = playbooks.flat_map(|playbook| &playbook.steps);
        let in_steps = steps.flat_map(|step| &step.lookups);
        let found = self.recording.lookups.iter().chain(in_steps).find(is_asked);
        if let (None, Some(cursor)) = (found, cursor) {
            cursor.unknown_lookup = Some(name.to_owned());
        }
        found
    }
}
