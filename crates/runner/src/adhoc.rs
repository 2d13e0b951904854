//! One task on some hosts, as a play.

use kopsrun_language::playbook::{Play, PlaybookLoader};
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use std::path::Path;
use std::sync::Arc;

/// The play of `kopsrun exec PATTERN -m MODULE -a ARGS`.
pub(super) fn plays(
    loader: &PlaybookLoader,
    pattern: &str,
    module: &str,
    args: &str,
    dir: &Path,
) -> Result<Vec<Arc<Play>>, Vec<Diagnostic>> {
    // JSON is YAML: nothing of what was typed can be taken for anything else.
    let arguments: serde_json::Value = match args.trim() {
        "" => serde_json::Value::Null,
        text if text.starts_with('{') && !text.starts_with("{{") => {
            match serde_json::from_str(text) {
                Ok(map @ serde_json::Value::Object(_)) => map,
                _ => text.into(),
            }
        }
        text => text.into(),
    };
    let play = serde_json::json!([{
        "name": "Ad hoc",
        "hosts": pattern,
        "gather_facts": false,
        "tasks": [{ module: arguments }],
    }]);
    let name = Path::new("the command line");
    loader
        .plays(&play.to_string(), name, dir)
        .map_err(|faults| {
            faults
                .into_iter()
                .map(|fault| without_location(fault, name))
                .collect()
        })
}

/// Lines and columns of the play that was made here say nothing to the person who typed.
fn without_location(mut fault: Diagnostic, name: &Path) -> Diagnostic {
    if let Some(place) = fault.place.take_if(|place| *place.file == *name) {
        fault.place = Some(SourceLocation::file(&place.file));
    }
    fault
}
