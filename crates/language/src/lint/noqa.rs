//! Comments that silence rules: `# noqa: RULE…` on a line of the task, and `# noqa` for all of them.

use super::LintFinding;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

/// Files that were read for their comments.
#[derive(Default)]
pub(super) struct NoqaComments(HashMap<Arc<Path>, Vec<String>>);

impl NoqaComments {
    pub(super) fn silences_finding(&mut self, finding: &LintFinding) -> bool {
        let Some(place) = &finding.place else {
            return false;
        };
        let lines = self.0.entry(Arc::clone(&place.file)).or_insert_with(|| {
            let text = std::fs::read_to_string(&place.file).unwrap_or_default();
            text.lines().map(str::to_owned).collect()
        });
        let first = (place.line as usize).saturating_sub(1);
        let indent = |line: &str| line.len() - line.trim_start().len();
        let own = lines.get(first).map_or(0, |line| indent(line));
        // The task goes on as long as lines stand further in than its dash.
        let rest = lines.iter().skip(first + 1);
        let rest = rest.take_while(|line| line.trim().is_empty() || indent(line) > own);
        lines.get(first).into_iter().chain(rest).any(|line| {
            line.split_once("# noqa").is_some_and(|(_, rules)| {
                let rules = rules.trim_start_matches(':').split([' ', ',']);
                let mut rules = rules.filter(|rule| !rule.is_empty()).peekable();
                rules.peek().is_none() || rules.any(|rule| rule == finding.rule.name)
            })
        })
    }
}
