//! How etcd is run on a host: by systemd as a service, or by a kubelet as a static pod, as kubeadm has it. All that differs is
//! here and in the role `etcd_service`.

use crate::engine::StepFailure;
use crate::engine::tagged_playbook::vars;
use indexmap::IndexMap;
use kopsrun_cluster::etcd::etcd_settings::{EtcdSettings, MANIFESTS_ASIDE};
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_language::value::Value;
use serde_json::json;

pub(crate) const UNIT: &str = "/etc/systemd/system/etcd.service";
const KUBERNETES: &str = "/etc/kubernetes/";
/// Repeats the address of the member; kubeadm reads it.
const ADVERTISED: &str = "kubeadm.kubernetes.io/etcd.advertise-client-urls:";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EtcdService {
    /// A kubelet runs it.
    pub(crate) pod: bool,
    /// The manifest, or the unit file; empty: there is none.
    pub(crate) text: String,
}

impl EtcdService {
    /// What runs the member that has these settings.
    pub(crate) async fn read(
        host_access: &dyn HostAccess,
        settings: &EtcdSettings,
    ) -> Result<Self, StepFailure> {
        let pod = settings.file.starts_with(KUBERNETES);
        let file = if pod { settings.file.as_str() } else { UNIT };
        let content = host_access.read(file).await;
        let content =
            content.map_err(|error| StepFailure::from_host_io(host_access.host(), error))?;
        let text = content.map(|text| String::from_utf8_lossy(text.expose()).into_owned());
        Ok(Self {
            pod,
            text: text.unwrap_or_default(),
        })
    }

    /// The last value of a key in the unit file.
    fn unit(&self, key: &str) -> Option<&str> {
        let mut values = self.text.lines().filter_map(|line| {
            let rest = line.trim().strip_prefix(key)?.trim_start();
            Some(rest.strip_prefix('=')?.trim())
        });
        values.next_back()
    }

    /// The program that the unit file names; that of a pod lies in its image.
    pub(crate) fn program(&self) -> Option<&str> {
        let word = self.unit("ExecStart")?.split_whitespace().next()?;
        let word = word.trim_start_matches(['-', '@', ':', '+', '!']);
        word.starts_with('/').then_some(word)
    }

    /// Who owns the data.
    pub(crate) fn user(&self) -> &str {
        self.unit("User").unwrap_or("root")
    }

    /// What the image of the pod is called after.
    pub(crate) fn version(&self) -> Option<EtcdVersion> {
        let mut lines = self
            .text
            .lines()
            .map(|line| line.trim_start_matches([' ', '-']));
        let image = lines.find_map(|line| line.strip_prefix("image:"))?;
        let (_, tag) = image.trim().trim_matches(['"', '\'']).rsplit_once(':')?;
        EtcdVersion::parse(tag)
    }

    /// The manifest with other values of these settings, named as in an environment file (`ETCD_NAME`).
    pub(crate) fn manifest<'a>(
        &self,
        settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> String {
        let mut left: IndexMap<String, &str> = settings
            .into_iter()
            .filter_map(|(name, value)| Some((name.strip_prefix("ETCD_")?, value)))
            .map(|(name, value)| (name.to_ascii_lowercase().replace('_', "-"), value))
            .collect();
        let advertised = left.get("advertise-client-urls").copied();
        let mut lines: Vec<String> = Vec::new();
        let mut end = None;
        for line in self.text.lines() {
            let indent = &line[..line.len() - line.trim_start().len()];
            let flag = line
                .trim()
                .strip_prefix("- --")
                .and_then(|f| f.split_once('='));
            let line = match flag.and_then(|(name, _)| left.shift_remove_entry(name)) {
                Some((name, value)) => format!("{indent}- --{name}={value}"),
                None => match advertised {
                    Some(url) if line.trim().starts_with(ADVERTISED) => {
                        format!("{indent}{ADVERTISED} {url}")
                    }
                    _ => line.to_owned(),
                },
            };
            lines.push(line);
            if flag.is_some() {
                end = Some((lines.len(), indent.to_owned()));
            }
        }
        if let Some((at, indent)) = end {
            let more = left.iter().filter(|(_, value)| !value.is_empty());
            let more = more.map(|(name, value)| format!("{indent}- --{name}={value}"));
            lines.splice(at..at, more.collect::<Vec<_>>());
        }
        lines.join("\n") + "\n"
    }

    /// What the role `etcd_service` is told.
    pub(crate) fn vars(&self) -> IndexMap<String, Value> {
        vars([
            ("etcd_pod", json!(self.pod)),
            ("etcd_manifests_aside", json!(MANIFESTS_ASIDE)),
        ])
    }

    /// A script that prints the end of what etcd has said.
    pub(crate) fn log(&self) -> &'static str {
        match self.pod {
            true => {
                "f=$(ls -td /var/log/pods/kube-system_etcd-*/etcd/*.log 2>/dev/null | head -n 1); \
                 [ -z \"$f\" ] || tail -n 5 \"$f\"; exit 0"
            }
            false => "journalctl -u etcd.service -n 5 -o cat --no-pager 2>/dev/null; exit 0",
        }
    }

    /// Where a person looks when it doesn't start or end.
    pub(crate) fn advice(&self) -> &'static str {
        match self.pod {
            true => {
                "etcd is a static pod, so check the kubelet and the container: journalctl -u kubelet; crictl ps -a --name etcd; crictl logs ID"
            }
            false => "read the etcd log on the hosts: journalctl -u etcd",
        }
    }
}

/// Without one, nobody runs a static pod.
pub(crate) fn no_kubelet(host: &str) -> StepFailure {
    StepFailure::new(format!(
        "{host} has no kubelet to run etcd as a static pod"
    ))
    .hint("install the container runtime and the kubelet as on the other control-plane nodes, then run this command again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_say_what_runs_and_as_whom() {
        let unit = |text: &str| EtcdService {
            pod: false,
            text: text.to_owned(),
        };
        let service = unit(
            "[Service]\nType=notify\nUser=etcd\nExecStart=-/usr/local/bin/etcd --x\nRestart=always\n",
        );
        assert_eq!(service.program(), Some("/usr/local/bin/etcd"));
        assert_eq!(service.user(), "etcd");
        let bare = unit("ExecStart=etcd\n");
        assert_eq!((bare.program(), bare.user()), (None, "root"));
    }

    #[test]
    fn a_manifest_gets_other_values_and_keeps_the_rest() {
        let service = EtcdService {
            pod: true,
            text: "metadata:\n  annotations:\n    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://10.0.0.1:2379\n\
                   spec:\n  containers:\n  - command:\n    - etcd\n    - --advertise-client-urls=https://10.0.0.1:2379\n    \
                   - --name=cp1\n    - --snapshot-count=10000\n    image: registry.k8s.io/etcd:3.5.16-0\n    name: etcd\n"
                .to_owned(),
        };
        assert_eq!(service.version(), EtcdVersion::parse("3.5.16"));
        let made = service.manifest([
            ("ETCD_NAME", "cp3"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "https://10.0.0.3:2379"),
            ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
            ("ETCD_DISCOVERY", ""),
        ]);
        assert_eq!(
            made,
            "metadata:\n  annotations:\n    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://10.0.0.3:2379\n\
             spec:\n  containers:\n  - command:\n    - etcd\n    - --advertise-client-urls=https://10.0.0.3:2379\n    \
             - --name=cp3\n    - --snapshot-count=10000\n    - --initial-cluster-state=existing\n    \
             image: registry.k8s.io/etcd:3.5.16-0\n    name: etcd\n"
        );
    }
}
