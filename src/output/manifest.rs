//! Formats a Kubernetes object as YAML. Our other YAML writer follows PyYAML, and does not quote
//! strings that kubectl reads as other types, such as `y` and `1e3`.

use serde_json::Value as Json;

pub(crate) fn format_manifest(object: &Json) -> String {
    format_lines(object).join("\n") + "\n"
}

fn format_lines(value: &Json) -> Vec<String> {
    let mut all = Vec::new();
    match value {
        Json::Object(fields) if !fields.is_empty() => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(name, _)| *name);
            for (name, value) in fields {
                let name = format_text(name);
                let lines = format_lines(value);
                if (value.is_object() || value.is_array()) && lines != ["{}"] && lines != ["[]"] {
                    all.push(format!("{name}:"));
                    all.extend(lines.iter().map(|line| format!("  {line}")));
                } else {
                    all.push(format!("{name}: {}", lines.concat()));
                }
            }
        }
        Json::Array(items) if !items.is_empty() => {
            let lines = items
                .iter()
                .flat_map(|item| format_lines(item).into_iter().enumerate());
            all.extend(
                lines.map(|(index, line)| format!("{} {line}", if index == 0 { '-' } else { ' ' })),
            );
        }
        Json::String(text) => all.push(format_text(text)),
        other => all.push(other.to_string()),
    }
    all
}

/// Returns a string as a YAML scalar. It is quoted unless it is a simple word and not a keyword.
fn format_text(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./+=".contains(c));
    if is_word && !KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return text.to_owned();
    }

    let escape = |c: char| {
        if c < '\x7f' || c.is_alphanumeric() {
            c.to_string()
        } else {
            format!("\\U{:08x}", u32::from(c))
        }
    };
    Json::from(text).to_string().chars().map(escape).collect()
}
