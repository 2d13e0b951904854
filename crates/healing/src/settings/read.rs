//! Parsing of `heal.yml`.

use super::HealSettings;
use kopsrun_language::settings;
use kopsrun_language::source_location::Diagnostic;
use std::path::Path;

/// Parses the settings from the whole of `text`, or from its `heal:` key if it has one. All
/// contradictions are reported, not only the first.
pub fn read(text: &str, file: &Path) -> Result<HealSettings, Vec<Diagnostic>> {
    settings::read(text, file, "heal", HealSettings::contradictions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str) -> Vec<String> {
        let describe_fault = |fault: &Diagnostic| {
            let place = fault.place.as_ref().expect("a place");
            format!("{}:{} {}", place.line, place.column, fault.message)
        };
        let faults = read(text, Path::new("heal.yml")).expect_err("a mistake");
        faults.iter().map(describe_fault).collect()
    }

    #[test]
    fn mistakes_are_shown_where_they_stand() {
        let typo = faults("heal:\n  brake:\n    sikc: 30%\n");
        assert!(typo[0].starts_with("3:5 unknown field `sikc`"), "{typo:?}");

        let kind = faults("rules:\n- name: a\n  hosts: all\n  checks:\n  - {kind: smell}\n");
        assert!(
            kind[0].starts_with("5:5 unknown variant `smell`"),
            "{kind:?}"
        );

        let all = faults(
            "rules:\n- name: a\n  checks: [{kind: condition}]\n- name: a\n  hosts: b\n  checks: []\n",
        );
        assert_eq!(all.len(), 3, "{all:?}");
        assert!(
            all.iter()
                .any(|f| f.starts_with("4:9 duplicate rule name: a"))
        );
    }

    /// YAML 1.1 reads 22:00 as a base-60 number.
    #[test]
    fn the_evening_is_a_time() {
        let text = "window: {from: 22:00, to: 05:00}\nrules:\n- {name: a, hosts: all, checks: [{kind: condition}]}\n";
        let settings = read(text, Path::new("heal.yml")).expect("settings");
        let window = settings.window.expect("a window");
        assert_eq!(
            (window.from.as_str(), window.to.as_str()),
            ("22:00", "05:00")
        );
    }
}
