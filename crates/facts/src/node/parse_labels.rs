//! Parses labels and taints in kubectl's syntax: `key=value`, `key=value:NoSchedule`, and a
//! trailing `-` for removal.

use kopsrun_cluster::kube::NodeTaint;
use kopsrun_step_engine::OperationError;
use std::collections::BTreeMap;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Parses label arguments into a map from key to new value. `None` removes the label.
pub fn labels(words: &[String]) -> Result<BTreeMap<String, Option<String>>, OperationError> {
    let mut labels = BTreeMap::new();
    for word in words {
        let (key, value) = match (word.split_once('='), word.strip_suffix('-')) {
            (Some((key, value)), _) => (key, Some(value.to_owned())),
            (None, Some(key)) => (key, None),
            (None, None) => {
                return Err(
                    OperationError::new(format!("'{word}' is not a valid label"))
                        .hint("key=value sets a label, key- removes it"),
                );
            }
        };
        if key.is_empty() {
            return Err(OperationError::new(format!("'{word}' has no key")));
        }
        labels.insert(key.to_owned(), value);
    }
    Ok(labels)
}

/// Returns whether Kubernetes accepts the key and value of a label or taint:
/// <https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#syntax-and-character-set>.
pub fn is_valid(key: &str, value: &str) -> bool {
    let is_word = |text: &str, longest: usize, marks: &str| {
        let is_edge = |c: char| c.is_ascii_alphanumeric();
        text.len() <= longest
            && text.starts_with(is_edge)
            && text.ends_with(is_edge)
            && text.chars().all(|c| is_edge(c) || marks.contains(c))
    };
    let (domain, name) = key.split_once('/').unwrap_or(("a", key));
    domain.len() <= 253
        && domain == domain.to_lowercase()
        && domain.split('.').all(|part| is_word(part, 253, "-"))
        && is_word(name, 63, "-_.")
        && (value.is_empty() || is_word(value, 63, "-_."))
}

/// Returns the taints `now` after the changes in `words`. A new taint replaces one with the same
/// key and effect.
pub fn taints(now: &[NodeTaint], words: &[String]) -> Result<Vec<NodeTaint>, OperationError> {
    let mut taints = now.to_vec();
    for word in words {
        let (taint, is_removal) = match word.strip_suffix('-') {
            Some(taint) => (taint, true),
            None => (word.as_str(), false),
        };
        let (pair, effect) = taint.split_once(':').unwrap_or((taint, ""));
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let known = EFFECTS.contains(&effect) || is_removal && effect.is_empty();
        if key.is_empty() || !known {
            return Err(
                OperationError::new(format!("'{word}' is not a valid taint"))
                    .hint("key=value:NoSchedule sets a taint, key- or key:NoSchedule- removes it")
                    .hint(format!("valid effects: {}", EFFECTS.join(", "))),
            );
        }

        taints.retain(|taint| taint.key != key || !effect.is_empty() && taint.effect != effect);
        if !is_removal {
            taints.push(NodeTaint {
                key: key.to_owned(),
                value: value.to_owned(),
                effect: effect.to_owned(),
            });
        }
    }
    Ok(taints)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn format_taints(taints: &[NodeTaint]) -> String {
        let texts = taints
            .iter()
            .map(|taint| format!("{}={}:{}", taint.key, taint.value, taint.effect));
        texts.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn taints_replace_each_other_by_key_and_effect() {
        let change = |now: &str, change: &str| {
            let now = taints(&[], &words(now)).expect("taints");
            taints(&now, &words(change)).map(|t| format_taints(&t))
        };

        assert_eq!(
            change("a=1:NoSchedule", "a=2:NoSchedule").unwrap(),
            "a=2:NoSchedule"
        );
        let both = change("a=1:NoSchedule", "a:NoExecute").unwrap();
        assert_eq!(both, "a=1:NoSchedule a=:NoExecute");
        assert_eq!(
            change("a=1:NoSchedule a:NoExecute b:NoExecute", "a-").unwrap(),
            "b=:NoExecute"
        );
        assert_eq!(
            change("a=1:NoSchedule a:NoExecute", "a:NoExecute-").unwrap(),
            "a=1:NoSchedule"
        );
        for wrong in ["a", "a=1", "a:Never", ":NoSchedule", "-"] {
            let why = change("", wrong).expect_err(wrong);
            assert_eq!(why.message, format!("'{wrong}' is not a valid taint"));
        }
    }

    #[test]
    fn only_what_kubernetes_accepts_is_valid() {
        assert!(is_valid("node-role.kubernetes.io/Ingress_1", "") && is_valid("disk", "a.B-1"));
        for key in [
            "",
            "bad key",
            "a/b/c",
            "/a",
            "a/",
            "Upper.org/a",
            "a..b/c",
            "a-",
            &"a".repeat(64),
        ] {
            assert!(!is_valid(key, ""), "{key}");
        }
        assert!(!is_valid("a", "a b") && !is_valid("a", "a/b"));
    }

    #[test]
    fn labels_are_set_and_taken_away() {
        let found = labels(&words("zone=a-1 disk- empty=")).expect("labels");
        assert_eq!(found["zone"].as_deref(), Some("a-1"));
        assert_eq!(found["empty"].as_deref(), Some(""));
        assert_eq!(found["disk"], None);
        assert!(labels(&words("zone")).is_err() && labels(&words("=a")).is_err());
    }

    #[test]
    fn a_label_needs_a_value_or_a_minus() {
        assert!(labels(&words("disk=ssd zone-")).is_ok());
        let why = labels(&words("disk")).expect_err("a refusal");
        assert_eq!(why.message, "'disk' is not a valid label");
    }
}
