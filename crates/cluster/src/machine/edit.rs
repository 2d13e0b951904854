//! Edits one setting in a unit, script, environment file, manifest or configuration file, without
//! I/O. All other lines stay. The caller verifies the result by reading it with the model again.

use std::ops::Range;

/// Sets the value of each `PREFIX=value`, or for a flag also of `PREFIX value`. If `value` is
/// `None`, removes the assignment. Returns `None` if the text has no such assignment.
pub fn replace_assignment(text: &str, prefix: &str, value: Option<&str>) -> Option<String> {
    let mut edited = String::new();
    let mut is_found = false;

    for line in text.split_inclusive('\n') {
        let Some((start, range)) = find_value(line, prefix) else {
            edited.push_str(line);
            continue;
        };

        is_found = true;
        match value {
            Some(value) if range.start == start + prefix.len() => {
                edited.extend([&line[..range.start], "=", value, &line[range.end..]]);
            }
            Some(value) => edited.extend([&line[..range.start], value, &line[range.end..]]),
            None => {
                let is_quoted = line[..range.start].ends_with(['"', '\'']);
                let rest = [
                    &line[..start],
                    &line[(range.end + usize::from(is_quoted)).min(line.len())..],
                ]
                .concat();
                let bare = rest.replace(['"', '\''], "");
                // After a line that ends with a backslash, the empty line is needed to end the
                // command.
                let is_needed = bare.trim().is_empty() && edited.ends_with("\\\n");
                if is_needed || !["", "-", "export", "Environment="].contains(&bare.trim()) {
                    edited.push_str(&rest);
                }
            }
        }
    }

    is_found.then_some(edited)
}

/// Returns the offset at which the assignment begins, and the range of its value without quotes.
/// Returns `None` if the line is a comment or has no such assignment.
fn find_value(line: &str, prefix: &str) -> Option<(usize, Range<usize>)> {
    if line.trim_start().starts_with(['#', ';']) {
        return None;
    }

    let is_end = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '\'' | '\\');
    line.match_indices(prefix).find_map(|(start, _)| {
        let before = line[..start].chars().next_back();
        if before.is_some_and(|letter| !is_end(letter) && letter != '=') {
            return None;
        }

        let end = start + prefix.len();
        let rest = &line[end..];
        let is_flag = prefix.starts_with('-');
        let value = match rest.strip_prefix('=') {
            Some(value) => value,
            None if !is_flag || rest.starts_with(|letter| !is_end(letter)) => return None,
            None if !rest.starts_with(' ')
                || rest.trim().is_empty()
                || rest.trim_start().starts_with(['-', '\\']) =>
            {
                return Some((start, end..end));
            }
            None => rest.trim_start(),
        };

        let value = value.strip_prefix(['"', '\'']).unwrap_or(value);
        let at = line.len() - value.len();
        Some((start, at..at + value.find(is_end).unwrap_or(value.len())))
    })
}

/// Returns the manifest with one more flag after its last one, or `None` if it has no flags.
pub fn append_pod_flag(manifest: &str, flag: &str, value: &str) -> Option<String> {
    let mut lines: Vec<String> = manifest.lines().map(str::to_owned).collect();
    let is_flag = |line: &String| {
        line.trim_start()
            .strip_prefix("- ")
            .is_some_and(|item| item.trim_start_matches(['"', '\'']).starts_with("--"))
    };
    let last = lines.iter().rposition(is_flag)?;
    let indent = lines[last].split('-').next().unwrap_or_default().to_owned();
    lines.insert(last + 1, format!("{indent}- --{flag}={value}"));
    Some(lines.join("\n") + "\n")
}

/// Sets a top-level key of a YAML document, or removes it if `value` is `None`.
pub fn set_yaml_key(document: &str, key: &str, value: Option<&str>) -> String {
    let mut new = value.map(|value| format!("{key}: {}\n", serde_json::Value::from(value)));
    let mut edited = String::new();
    let mut is_inside = false;
    for line in document.lines() {
        // A value may continue in indented lines.
        is_inside = line.starts_with(&format!("{key}:")) || is_inside && line.starts_with(' ');
        if is_inside {
            edited.extend(new.take());
        } else {
            edited.extend([line, "\n"]);
        }
    }
    edited + &new.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_setting_changes() {
        for (text, prefix, changed, removed) in [
            (
                "#A=1\nA=\"1\"\nA_B=1\n",
                "A",
                "#A=1\nA=\"2\"\nA_B=1\n",
                "#A=1\nA_B=1\n",
            ),
            ("Environment=\"A=1\"\n", "A", "Environment=\"A=2\"\n", ""),
            (
                "x \\\n  --a 1\nUser=y\n",
                "--a",
                "x \\\n  --a 2\nUser=y\n",
                "x \\\n  \nUser=y\n",
            ),
            (
                "x --a-b=1 --a --c\n",
                "--a",
                "x --a-b=1 --a=2 --c\n",
                "x --a-b=1  --c\n",
            ),
            ("  - \"--a=n=1,m=2\"\n", "--a", "  - \"--a=2\"\n", ""),
        ] {
            assert_eq!(
                replace_assignment(text, prefix, Some("2")).as_deref(),
                Some(changed)
            );
            assert_eq!(
                replace_assignment(text, prefix, None).as_deref(),
                Some(removed)
            );
        }

        assert_eq!(replace_assignment("x ${A} --peer-a=1\n", "A", None), None);
        assert_eq!(
            set_yaml_key("a: >\n  1\nb: 1\n", "a", Some("2")),
            "a: \"2\"\nb: 1\n"
        );
    }
}
