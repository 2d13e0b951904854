//! What hosts and groups may be called. Names come from operators, from the API of a cloud, and from hosts themselves (`group_by`), and
//! they become paths (`group_vars/NAME`) and parts of templates.

use crate::source_location::Diagnostic;

/// Refuses a name that could be more than a name. `kind` is "host" or "group".
pub fn check(kind: &str, name: &str) -> Result<(), Diagnostic> {
    let strange = |c: &char| {
        c.is_whitespace()
            || c.is_control()
            || matches!(c, '{' | '}' | '/' | '\\' | '\'' | '"' | '`')
    };
    let why = match name.chars().find(strange) {
        None if matches!(name, "." | "..") => "is a directory".to_owned(),
        None => return Ok(()),
        Some(c) => format!("contains {c:?}"),
    };
    Err(
        Diagnostic::new(format!("{name:?} isn't a valid {kind} name: it {why}"))
            .hint("Names may contain letters, digits, `_`, `-`, `.` and `:`."),
    )
}

/// Whether templates can write the group as `groups.NAME`: Ansible's `INVALID_VARIABLE_NAMES`.
pub fn is_valid_group(name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || c == '_') && !name.starts_with(char::is_numeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_no_paths_and_no_templates() {
        for good in [
            "node1",
            "k8s_cluster",
            "os_Debian-13",
            "10.0.0.1",
            "fe80::1%eth0",
            "größe",
        ] {
            check("host", good).unwrap();
        }
        for bad in [
            "{{ x }}",
            "a b",
            "../up",
            "..",
            "a\u{1b}[2J",
            "a\nb",
            "it's",
            "",
        ] {
            assert_eq!(check("group", bad).is_err(), !bad.is_empty(), "{bad:?}");
        }
    }
}
