//! Which release of ansible-core gives templates and conditions their meaning, and which releases a collection accepts.

use crate::pep440::Pep440Version;
use crate::yaml::{self, YamlNode};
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
        clauses.all(|clause| fits_clause(&self.version(), clause.trim()).unwrap_or(true))
    }

    /// What a `requires_ansible` asks for: 2.19 only where 2.18 is too old.
    pub fn from_requirement(requirement: &str) -> Self {
        let is_too_old = |clause: &str| {
            let version = clause.trim_start_matches(['>', '=', '~', ' ']);
            let version = version.trim_end_matches(['.', '*', ' ']);
            Pep440Version::parse(version) >= Pep440Version::parse("2.19.dev0")
        };
        if requirement.split(',').any(is_too_old) {
            Self::Core219
        } else {
            Self::Core218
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

/// Returns the release of Ansible that a checkout of kubespray accepts, if that is older than 2.18.
///
/// Each release of kubespray asserts one minor version of Ansible, by `maximal_ansible_version`. Templates mean the same from 2.15 to 2.18.
pub fn release_for_kubespray(checkout: &Path) -> Option<[i64; 3]> {
    /// The last patch release of both 2.16 and 2.17 when this was written.
    const REVISION: i64 = 14;

    let text = std::fs::read_to_string(checkout.join("playbooks/ansible_version.yml")).ok()?;
    let mut lines = text.lines().map(str::trim_start);
    let limit = lines.find_map(|line| line.strip_prefix("maximal_ansible_version:"))?;
    let first_refused: i64 = limit.split('.').nth(1)?.parse().ok()?;
    (16..=18)
        .contains(&first_refused)
        .then(|| [2, first_refused - 1, REVISION])
}

fn fits_clause(release: &str, clause: &str) -> Option<bool> {
    let (operator, bound) = clause.split_at(clause.find(|c: char| c.is_ascii_digit())?);
    let series = bound.strip_suffix(".*");
    let order = Pep440Version::parse(release)?.cmp(&Pep440Version::parse(series.unwrap_or(bound))?);
    let is_in = |series: &str| release.starts_with(&format!("{series}."));
    let is_equal = order.is_eq() || series.is_some_and(is_in);
    Some(match operator.trim() {
        ">=" => order.is_ge(),
        ">" => order.is_gt(),
        "<=" => order.is_le(),
        "<" => order.is_lt(),
        "==" => is_equal,
        "!=" => !is_equal,
        "~=" => order.is_ge() && is_in(bound.rsplit_once('.')?.0),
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
