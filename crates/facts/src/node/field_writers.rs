//! Finds the writer of a Node's label or annotation in its managed fields.

use kopsrun_cluster::kube::Node;

/// The prefixes of the field manager names of tools with which people and their installers change
/// nodes. The field manager of a Kubernetes controller is the name of its program.
const TOOLS_OF_PEOPLE: [&str; 15] = [
    "kubectl",
    "kopsrun",
    "kubeadm",
    "calicoctl",
    "helm",
    "terraform",
    "hashicorp",
    "pulumi",
    "ansible",
    "openapi-generator",
    "k9s",
    "headlamp",
    "node-fetch",
    "mozilla",
    "curl",
];

/// The key prefixes of labels that describe a machine's location or hardware.
const OF_THE_MACHINE: [&str; 5] = [
    "topology.",
    "failure-domain.beta.kubernetes.io/",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "feature.node.kubernetes.io/",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldWriter {
    Person,
    /// The kubelet, from its flag `--node-labels` or for a storage driver.
    Kubelet,
    /// Several old managers, which may be people or controllers. The API server keeps ten managers
    /// for an object, and merges the oldest into one.
    Merged,
    Controller,
    /// The field is older than the managed fields, or the Node was read without them.
    Unknown,
}

/// Returns the writer of `key` in `section`, which is `labels` or `annotations`. If there are
/// several, a person takes precedence.
pub fn find_writer(node: &Node, section: &str, key: &str) -> FieldWriter {
    let section = format!("f:{section}");
    let key = format!("f:{key}");
    let entries = node.metadata.managed_fields.iter().flatten();
    let writers = entries.filter_map(|entry| {
        entry.fields_v1.as_ref()?.0["f:metadata"][&section].get(&key)?;
        Some(classify_manager(&entry.manager.as_deref()?.to_lowercase()))
    });
    writers.min().unwrap_or(FieldWriter::Unknown)
}

fn classify_manager(manager: &str) -> FieldWriter {
    match manager {
        "kubelet" => FieldWriter::Kubelet,
        "ancient-changes" => FieldWriter::Merged,
        "before-first-apply" | "unknown" => FieldWriter::Unknown,
        _ if TOOLS_OF_PEOPLE.iter().any(|tool| manager.starts_with(tool)) => FieldWriter::Person,
        _ => FieldWriter::Controller,
    }
}

/// Returns whether a label is true of one machine only, such as its zone.
pub fn describes_machine(key: &str) -> bool {
    OF_THE_MACHINE.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns a kubelet's flags without the labels in `--node-labels` that describe its machine.
pub fn without_machine_labels(flags: &str) -> String {
    const FLAG: &str = "--node-labels=";
    let mut parts = flags.split(FLAG);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_quote = |letter: char| letter == '"' || letter == '\'';
        let start = part.find(|letter| !is_quote(letter)).unwrap_or(part.len());
        let (quotes, part) = part.split_at(start);
        let end = part.find(|letter: char| letter.is_whitespace() || is_quote(letter));
        let (labels, rest) = part.split_at(end.unwrap_or(part.len()));

        let kept: Vec<&str> = labels
            .split(',')
            .filter(|label| !describes_machine(label))
            .collect();
        result.extend([FLAG, quotes, &kept.join(","), rest]);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_zone_of_the_template_is_not_copied() {
        let flags = |labels: &str| format!("ARGS=\"--node-labels={labels} --v=2\"\n");
        let copied =
            without_machine_labels(&flags("pool=a,topology.kubernetes.io/zone=b,disk=ssd"));
        assert_eq!(copied, flags("pool=a,disk=ssd"));
        assert_eq!(without_machine_labels(&flags("")), flags(""));
    }
}
