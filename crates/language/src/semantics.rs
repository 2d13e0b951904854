//! Which release of ansible-core gives templates and conditions their meaning, and which releases a collection accepts.

use crate::yaml::{self, YamlNode};
use std::cmp::Ordering;
use std::path::Path;
use std::sync::Arc;

/// The setting `ansible_semantics`. docs/language.md lists what differs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AnsibleSemantics {
    #[default]
    Core218,
    /// A template gives the value of its only expression, and text is never read as a literal.
    Core219,
}

impl AnsibleSemantics {
    /// The release that was compared.
    pub fn release(self) -> [i64; 3] {
        match self {
            Self::Core218 => [2, 18, 19],
            Self::Core219 => [2, 19, 15],
        }
    }

    /// The same as text.
    pub fn version(self) -> String {
        let [major, minor, revision] = self.release();
        format!("{major}.{minor}.{revision}")
    }

    /// Whether the release fits a `requires_ansible`, which is a version specifier of PEP 440. A clause that can't be read
    /// fits, as in Ansible.
    pub fn satisfies(self, requirement: &str) -> bool {
        let mut clauses = requirement.split(',');
        clauses.all(|clause| fits_clause(self.release(), clause.trim()).unwrap_or(true))
    }

    /// What a `requires_ansible` asks for: 2.19 only where 2.18 is too old.
    pub fn from_requirement(requirement: &str) -> Self {
        let is_too_old = |clause: &str| {
            let version = numbers(clause.trim_start_matches(['>', '=', '~', ' ']));
            version.as_slice() >= [2, 19].as_slice()
        };
        match requirement.split(',').any(is_too_old) {
            true => Self::Core219,
            false => Self::Core218,
        }
    }
}

/// `requires_ansible` of the collection in a directory.
pub fn requires_ansible(collection: &Path) -> Option<String> {
    let file: Arc<Path> = Arc::from(collection.join("meta/runtime.yml"));
    let text = std::fs::read_to_string(&file).ok()?;
    // The rest of the file may be thousands of lines of redirects.
    let line = text
        .lines()
        .find(|line| line.starts_with("requires_ansible"))?;
    let root = yaml::parse_one(line, &file, &mut Vec::new()).ok()?;
    let requirement = root.get("requires_ansible").and_then(YamlNode::as_str);
    requirement.map(str::to_owned)
}

/// The numbers that a version begins with: `2.19.0b1` is 2, 19, 0.
fn numbers(version: &str) -> Vec<i64> {
    let digits = version.split(|c: char| !c.is_ascii_digit() && c != '.');
    let parts = digits.take(1).flat_map(|digits| digits.split('.'));
    parts.map_while(|part| part.parse().ok()).collect()
}

fn fits_clause(release: [i64; 3], clause: &str) -> Option<bool> {
    let (operator, version) = clause.split_at(clause.find(|c: char| c.is_ascii_digit())?);
    let mut bound = numbers(version);
    let is_equal = |bound: &[i64]| release.starts_with(bound);
    let series = bound[..bound.len().saturating_sub(1)].to_vec();
    if !version.ends_with('*') {
        bound.resize(3, 0);
    }
    let order = release.as_slice().cmp(&bound);
    Some(match operator.trim() {
        ">=" => order != Ordering::Less,
        ">" => order == Ordering::Greater,
        "<=" => order != Ordering::Greater,
        "<" => order == Ordering::Less,
        "==" => is_equal(&bound),
        "!=" => !is_equal(&bound),
        "~=" => order != Ordering::Less && is_equal(&series),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::AnsibleSemantics::{self, Core218, Core219};

    #[test]
    fn requirements_choose_a_release() {
        for (requirement, chosen, fits) in [
            (">=2.9.10", Core218, true),
            (">=2.18.0,<2.19.0", Core218, true),
            (">=2.15, <2.20", Core218, true),
            (">=2.16,<2.18", Core218, false),
            ("~=2.17", Core218, true),
            ("~=2.17.0", Core218, false),
            (">=2.16,!=2.19.0", Core218, true),
            (">= 2.19.0b1", Core219, true),
            ("==2.19.*", Core219, true),
            (">=2.20", Core219, false),
            ("any", Core218, true),
        ] {
            let found = AnsibleSemantics::from_requirement(requirement);
            assert_eq!(found, chosen, "{requirement}");
            assert_eq!(found.satisfies(requirement), fits, "{requirement}");
        }
    }
}
