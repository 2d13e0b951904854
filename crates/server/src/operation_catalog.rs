//! What operators may start from the page or the API: kopsrun's own operations and the playbooks that the settings name. What is typed
//! becomes values of known options, never words of its own.

use kopsrun_cluster::ReleaseVersion;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// An operation with its fields, as the form and the API description show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OperationForm {
    /// `replace-node`
    pub name: String,
    pub title: String,
    pub about: String,
    /// The command line begins so.
    #[serde(skip)]
    words: Vec<String>,
    pub fields: Vec<FormField>,
    /// Its plan can be looked at before anything is changed.
    pub plans: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FormField {
    pub name: &'static str,
    pub label: &'static str,
    pub kind: FieldKind,
    pub required: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FieldKind {
    /// A host of the inventory.
    Host,
    /// `--with=HOST`
    OtherHost,
    /// Hosts with commas between them. The option is repeated for each.
    HostList,
    /// Hosts as `--limit` takes them.
    Limit,
    /// `v1.34.2`
    Version,
    /// `--in-place`, where it is on.
    Flag,
    /// A number of days.
    Days,
    /// The name of a backup set.
    BackupSet,
    /// `SHA256:…` of a host key.
    Fingerprint,
    /// `TYPE/NAME` of a Kubernetes object.
    Object,
    /// `--namespace=shop`
    Namespace,
    /// `if-needed`, `always` or `never`.
    RebootPolicy,
}

struct BuiltinOperation {
    name: &'static str,
    title: &'static str,
    about: &'static str,
    words: &'static [&'static str],
    fields: &'static [(&'static str, &'static str, FieldKind, bool)],
    plans: bool,
}

const DELETE_EMPTYDIR_DATA: (&str, &str, FieldKind, bool) = (
    "delete-emptydir-data",
    "Also evict pods with emptyDir volumes (their data will be lost)",
    FieldKind::Flag,
    false,
);

const FENCED_HOSTS: (&str, &str, FieldKind, bool) = (
    "fenced",
    "Unreachable hosts that are confirmed to be powered off",
    FieldKind::HostList,
    false,
);

const HOST_KEY: (&str, &str, FieldKind, bool) = (
    "host-key",
    "Fingerprint of the new host key",
    FieldKind::Fingerprint,
    false,
);

const KNOWN: &[BuiltinOperation] = &[
    BuiltinOperation {
        name: "backup-create",
        title: "Take a backup",
        about: "Saves etcd, certificates and configuration as one backup set.",
        words: &["backup", "create"],
        fields: &[(
            "drill",
            "Also verify it with a restore drill",
            FieldKind::Flag,
            false,
        )],
        plans: false,
    },
    BuiltinOperation {
        name: "backup-drill",
        title: "Verify a backup",
        about: "Restores the backup into a temporary etcd and checks its data.",
        words: &["backup", "drill"],
        fields: &[(
            "set",
            "Backup set (default: the newest)",
            FieldKind::BackupSet,
            false,
        )],
        plans: false,
    },
    BuiltinOperation {
        name: "restore-objects",
        title: "Restore objects",
        about: "Brings a namespace or one object back. Nothing else in the cluster is set back.",
        words: &["restore", "objects"],
        fields: &[
            ("set", "Backup set", FieldKind::BackupSet, true),
            (
                "object",
                "Object, such as namespace/shop or deployment/web",
                FieldKind::Object,
                true,
            ),
            ("namespace", "Its namespace", FieldKind::Namespace, false),
            (
                "deleted",
                "It was deleted in the minutes before this backup",
                FieldKind::Flag,
                false,
            ),
            (
                "overwrite",
                "Replace objects that exist with other content",
                FieldKind::Flag,
                false,
            ),
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "recover",
        title: "Recover the cluster",
        about: "Brings etcd and the control plane back, by the way that loses the least data.",
        words: &["recover"],
        fields: &[
            FENCED_HOSTS,
            (
                "from",
                "Keep only the etcd data of this host (if the plan asks you to choose)",
                FieldKind::OtherHost,
                false,
            ),
            HOST_KEY,
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "restore-etcd",
        title: "Restore etcd",
        about: "Only after etcd has lost its quorum. Everything written since the backup will be lost.",
        words: &["restore", "etcd"],
        fields: &[
            ("set", "Backup set", FieldKind::BackupSet, true),
            FENCED_HOSTS,
            (
                "skip-verification",
                "Allow a backup that is not verified",
                FieldKind::Flag,
                false,
            ),
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "drain",
        title: "Drain a node",
        about: "Cordons the node and evicts its pods, respecting PodDisruptionBudgets.",
        words: &["node", "drain"],
        fields: &[
            ("node", "Node", FieldKind::Host, true),
            DELETE_EMPTYDIR_DATA,
            (
                "skip-downtime",
                "Also evict pods that can't start again elsewhere (they stay Pending)",
                FieldKind::Flag,
                false,
            ),
            (
                "force",
                "Also evict unmanaged pods (they will not be recreated)",
                FieldKind::Flag,
                false,
            ),
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "cordon",
        title: "Cordon a node",
        about: "Keeps new pods off the node. Running pods stay.",
        words: &["node", "cordon"],
        fields: &[("node", "Node", FieldKind::Host, true)],
        plans: false,
    },
    BuiltinOperation {
        name: "uncordon",
        title: "Uncordon a node",
        about: "Allows new pods on the node again.",
        words: &["node", "uncordon"],
        fields: &[("node", "Node", FieldKind::Host, true)],
        plans: false,
    },
    BuiltinOperation {
        name: "replace-node",
        title: "Replace a node",
        about: "Rebuilds a dead node or moves it to another machine, including its etcd member.",
        words: &["replace-node"],
        fields: &[
            ("node", "Node", FieldKind::Host, true),
            (
                "with",
                "Replacement host (if it is another one)",
                FieldKind::OtherHost,
                false,
            ),
            HOST_KEY,
            (
                "in-place",
                "Rebuild a healthy node on the same machine",
                FieldKind::Flag,
                false,
            ),
            (
                "fenced",
                "Confirm that the unreachable old machine is powered off",
                FieldKind::Flag,
                false,
            ),
            (
                "discard-data",
                "Move the dead etcd member's data on the machine aside",
                FieldKind::Flag,
                false,
            ),
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "add-node",
        title: "Add a node",
        about: "Sets up an inventory host like the healthy nodes and joins it to the cluster.",
        words: &["add-node"],
        fields: &[("node", "Host", FieldKind::Host, true)],
        plans: true,
    },
    BuiltinOperation {
        name: "remove-node",
        title: "Remove a node",
        about: "Drains the node, stops its services and deletes it from Kubernetes.",
        words: &["remove-node"],
        fields: &[
            ("node", "Node", FieldKind::Host, true),
            (
                "fenced",
                "Confirm that the unreachable machine is powered off",
                FieldKind::Flag,
                false,
            ),
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "apply",
        title: "Apply the inventory",
        about: "Changes nodes, settings, version and certificates until the cluster matches the inventory.",
        words: &["apply", "--no-create"],
        fields: &[
            (
                "prune",
                "Also remove a node that the inventory no longer has",
                FieldKind::Flag,
                false,
            ),
            (
                "discard-edits",
                "Also overwrite settings that were edited by hand",
                FieldKind::Flag,
                false,
            ),
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "upgrade",
        title: "Upgrade Kubernetes",
        about: "Upgrades control-plane nodes, then worker nodes, one at a time. Workloads keep running.",
        words: &["upgrade"],
        fields: &[
            ("to", "Version", FieldKind::Version, true),
            ("limit", "Only these hosts", FieldKind::Limit, false),
            DELETE_EMPTYDIR_DATA,
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "patch",
        title: "Patch the operating system",
        about: "Installs updates, and reboots if they need it. One node at a time is drained.",
        words: &["patch"],
        fields: &[
            ("limit", "Only these hosts", FieldKind::Limit, false),
            ("reboot", "Reboot", FieldKind::RebootPolicy, false),
            ("security", "Only security updates", FieldKind::Flag, false),
            DELETE_EMPTYDIR_DATA,
        ],
        plans: true,
    },
    BuiltinOperation {
        name: "renew-certificates",
        title: "Renew certificates",
        about: "Issues new certificates from the cluster's CAs, one node at a time.",
        words: &["certs", "renew"],
        fields: &[(
            "within",
            "Only certificates that expire within this many days",
            FieldKind::Days,
            false,
        )],
        plans: true,
    },
    BuiltinOperation {
        name: "rotate-certificates",
        title: "Rotate the CAs",
        about: "Replaces the CAs and the service account key. Old credentials work until the commit.",
        words: &["certs", "rotate"],
        fields: &[],
        plans: true,
    },
    BuiltinOperation {
        name: "commit-rotation",
        title: "Commit the rotation",
        about: "Drops the old keys. Old kubeconfigs and tokens stop working. This cannot be undone.",
        words: &["certs", "rotate", "--commit"],
        fields: &[(
            "restart-pods",
            "Drain each node once, because the private key of a CA has leaked",
            FieldKind::Flag,
            false,
        )],
        plans: true,
    },
    BuiltinOperation {
        name: "revert-rotation",
        title: "Take the rotation back",
        about: "Returns to the old keys, and drops the new ones.",
        words: &["certs", "rotate", "--rollback"],
        fields: &[],
        plans: true,
    },
    BuiltinOperation {
        name: "fence",
        title: "Fence a node",
        about: "Powers the machine off, so that its pods and volumes can move to other nodes.",
        words: &["node", "fence"],
        fields: &[("node", "Node", FieldKind::Host, true)],
        plans: true,
    },
    BuiltinOperation {
        name: "unfence",
        title: "Unfence a node",
        about: "Powers the machine on, and lets it take pods again.",
        words: &["node", "unfence"],
        fields: &[("node", "Node", FieldKind::Host, true)],
        plans: true,
    },
];

/// All that may be started.
pub fn catalog(playbooks: &[PathBuf]) -> Vec<OperationForm> {
    let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
    let known = KNOWN.iter().map(|known| OperationForm {
        name: known.name.to_owned(),
        title: known.title.to_owned(),
        about: known.about.to_owned(),
        words: words(known.words),
        fields: known
            .fields
            .iter()
            .map(|&(name, label, kind, required)| FormField {
                name,
                label,
                kind,
                required,
            })
            .collect(),
        plans: known.plans,
    });
    let playbooks = playbooks.iter().map(|path| {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        OperationForm {
            name: format!("play-{name}"),
            title: format!("Run playbook {name}"),
            about: format!("Runs {}.", path.display()),
            words: vec!["play".to_owned(), path.display().to_string()],
            fields: vec![FormField {
                name: "limit",
                label: "Only these hosts",
                kind: FieldKind::Limit,
                required: false,
            }],
            plans: false,
        }
    });
    known.chain(playbooks).collect()
}

impl OperationForm {
    /// Returns true for a change of one node that needs no plan. It has a record only once it has
    /// succeeded, and that shows nothing more.
    pub fn is_small_change(&self) -> bool {
        !self.plans && self.fields.iter().any(|one| one.kind == FieldKind::Host)
    }

    /// The command line that is meant by these values.
    ///
    /// # Errors
    /// A value is missing, unknown, or nothing that its field takes.
    pub fn command_line(
        &self,
        values: &BTreeMap<String, String>,
        plan_only: bool,
        is_host: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, String> {
        let known = |name: &str| self.fields.iter().any(|field| field.name == name);
        if let Some(other) = values.keys().find(|name| !known(name)) {
            return Err(format!("{} has no field '{other}'", self.name));
        }
        if plan_only && !self.plans {
            return Err(format!("{} cannot show a plan", self.name));
        }
        let mut line = self.words.clone();
        for field in &self.fields {
            let value = values.get(field.name).map_or("", |value| value.trim());
            if value.is_empty() {
                if field.required {
                    return Err(format!("{} is required", field.name));
                } else {
                    continue;
                }
            }
            let name = field.name;
            let option = format!("--{name}={value}");
            let word = match field.kind {
                FieldKind::Host if is_host(value) => Some(value.to_owned()),
                FieldKind::OtherHost if is_host(value) => Some(option),
                FieldKind::Host | FieldKind::OtherHost => {
                    return Err(format!("the inventory has no host '{value}'"));
                }
                FieldKind::HostList => {
                    for host in value.split(',').map(str::trim) {
                        if !is_host(host) {
                            return Err(format!("the inventory has no host '{host}'"));
                        }
                        line.push(format!("--{name}={host}"));
                    }
                    None
                }
                FieldKind::Flag => match value {
                    "on" | "true" => Some(match name {
                        "fenced" => format!(
                            "--fenced={}",
                            values.get("node").map_or("", |node| node.trim())
                        ),
                        _ if name.starts_with("skip-") => {
                            name.replacen("skip-", "--skip-check=", 1)
                        }
                        _ => format!("--{name}"),
                    }),
                    "off" | "false" => None,
                    _ => return Err(format!("{name} must be true or false, not '{value}'")),
                },
                FieldKind::Version if ReleaseVersion::parse_wanted(value).is_some() => Some(option),
                FieldKind::Version => {
                    return Err(format!("'{value}' is not a version like v1.34.2"));
                }
                FieldKind::Days if value.parse::<u16>().is_ok() => Some(format!("{option}d")),
                FieldKind::Days => return Err(format!("'{value}' is not a number of days")),
                FieldKind::BackupSet if is_set_name(value) => Some(value.to_owned()),
                FieldKind::BackupSet => {
                    return Err(format!("'{value}' is not the name of a backup set"));
                }
                FieldKind::Object
                    if value
                        .split_once('/')
                        .is_some_and(|(kind, _)| is_set_name(kind)) =>
                {
                    Some(value.to_owned())
                }
                FieldKind::Object => {
                    return Err(format!("'{value}' is not an object like deployment/web"));
                }
                FieldKind::Namespace if is_set_name(value) => Some(option),
                FieldKind::Namespace => {
                    return Err(format!("'{value}' is not the name of a namespace"));
                }
                FieldKind::RebootPolicy if ["if-needed", "always", "never"].contains(&value) => {
                    Some(option)
                }
                FieldKind::RebootPolicy => {
                    return Err(format!(
                        "{name} must be if-needed, always or never, not '{value}'"
                    ));
                }
                FieldKind::Fingerprint if kopsrun_backup::is_fingerprint(value) => Some(option),
                FieldKind::Fingerprint => {
                    return Err(format!("'{value}' is not a fingerprint like SHA256:…"));
                }
                // A file could be named, and what is in it shown.
                FieldKind::Limit if !value.contains('@') => Some(option),
                FieldKind::Limit => {
                    return Err("limit must list hosts: @file is not allowed".to_owned());
                }
            };
            line.extend(word);
        }
        if self.plans {
            // Who starts it here has said yes.
            line.push(if plan_only { "--plan" } else { "--yes" }.to_owned());
        }
        Ok(line)
    }
}

/// Neither an option nor a path.
fn is_set_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    text.starts_with(char::is_alphanumeric) && text.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command_line(name: &str, values: &[(&str, &str)], plan: bool) -> Result<String, String> {
        let all = catalog(&["/srv/site.yml".into()]);
        let offer = all
            .iter()
            .find(|offer| offer.name == name)
            .expect("an offer");
        let values = values
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let line = offer.command_line(&values.collect(), plan, |host| host.starts_with("node"));
        line.map(|line| line.join(" "))
    }

    #[test]
    fn each_of_several_fenced_hosts_gets_its_option() {
        let recover = |hosts| command_line("recover", &[("fenced", hosts)], true);
        assert_eq!(
            recover("node1, node3").as_deref(),
            Ok("recover --fenced=node1 --fenced=node3 --plan")
        );
        assert!(recover("node1,--yes").is_err());
    }

    #[test]
    fn values_become_options_and_nothing_else() {
        assert_eq!(
            command_line("replace-node", &[("node", "node4"), ("fenced", "on")], true).as_deref(),
            Ok("replace-node node4 --fenced=node4 --plan")
        );
        assert_eq!(
            command_line("upgrade", &[("to", "v1.34.2"), ("limit", "node4")], false).as_deref(),
            Ok("upgrade --to=v1.34.2 --limit=node4 --yes")
        );
        assert_eq!(
            command_line("play-site", &[], false).as_deref(),
            Ok("play /srv/site.yml")
        );
        for (name, values) in [
            ("replace-node", &[("node", "--yes")][..]),
            ("replace-node", &[]),
            (
                "replace-node",
                &[("node", "node4"), ("private-key", "/etc/shadow")],
            ),
            ("replace-node", &[("node", "node4"), ("fenced", "maybe")]),
            ("replace-node", &[("node", "node4"), ("host-key", "any")]),
            ("restore-etcd", &[("set", "--skip-check=cluster-identity")]),
            ("restore-etcd", &[("set", "a/../../b")]),
            ("upgrade", &[("to", "latest")]),
            ("patch", &[("reboot", "--yes")]),
            ("upgrade", &[("to", "v1.34.2"), ("limit", "@/etc/shadow")]),
            ("renew-certificates", &[("within", "-1")]),
        ] {
            assert!(
                command_line(name, values, false).is_err(),
                "{name} {values:?}"
            );
        }
        assert!(command_line("backup-create", &[], true).is_err());
    }
}
