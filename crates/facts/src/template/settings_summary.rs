//! The properties of a template node's files that rules need. Unlike the files, they are recorded.

use super::compare_nodes::NodeSoftware;
use super::template_node::TemplateNode;
use crate::new_machine::accepts_cgroup_v1;
use crate::node::kubeconfig;
use crate::urls::host_and_port;
use kopsrun_cluster::machine::layout::ADMIN_KUBECONFIG;
use serde::{Deserialize, Serialize, Serializer};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SettingsSummary {
    /// The name or address of the API server in the administrator's kubeconfig.
    pub admin_server: Option<String>,
    /// The digest of the CA that the kubelet trusts.
    pub authority: Option<String>,
    /// The number of files that are compared with those of other nodes.
    pub(crate) files_in_use: usize,
    /// True if a file has the node's address of the other IP family.
    pub has_second_address: bool,
    /// True if a file gives the node a name, which would otherwise be its hostname.
    pub overrides_hostname: bool,
    pub accepts_cgroup_v1: bool,
}

impl SettingsSummary {
    pub(super) fn new(template: &TemplateNode) -> Self {
        let has_file = |matches: &dyn Fn(&str) -> bool| {
            let mut files = template.files.values();
            files.any(|file| matches(&String::from_utf8_lossy(file.bytes.expose())))
        };
        let admin_server = template.files.get(ADMIN_KUBECONFIG).and_then(|file| {
            let text = String::from_utf8_lossy(file.bytes.expose());
            Some(host_and_port(&kubeconfig::value(&text, "server")?)?.0)
        });
        let software = NodeSoftware::from(template);
        let second_address = &template.identity.second_address;

        Self {
            admin_server,
            authority: software
                .authority()
                .as_deref()
                .map(kubeconfig::digest_authority),
            files_in_use: software.count_files_in_use(),
            has_second_address: !second_address.is_empty()
                && has_file(&|text| text.contains(second_address)),
            overrides_hostname: has_file(&|text| {
                text.contains("hostname-override") || text.contains("hostnameOverride")
            }),
            accepts_cgroup_v1: has_file(&accepts_cgroup_v1),
        }
    }
}

/// Records a kubeconfig as two lines: its server, and the digest of its CA.
pub(super) fn record_kubeconfig<S: Serializer>(text: &str, record: S) -> Result<S::Ok, S::Error> {
    // A URL with this character has a login in it.
    let server = kubeconfig::value(text, "server").filter(|url| !url.contains('@'));
    let server = server.map(|url| format!("server: {url}\n"));
    let authority = kubeconfig::value(text, "certificate-authority-data").map(|authority| {
        let digest = kubeconfig::digest_authority(&authority);
        format!("certificate-authority-data: {digest}\n")
    });
    record.serialize_str(&server.into_iter().chain(authority).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::host_files;
    use crate::template::node_system::NodeSystem;

    #[test]
    fn a_recorded_template_has_no_secret() {
        let mut template = TemplateNode {
            files: host_files(&[("/etc/default/kubelet", "--hostname-override=a hunter2")]),
            kubeconfig: "server: https://api:6443\ncertificate-authority-data: hunter2\nclient-key-data: hunter2\n".to_owned(),
            system: NodeSystem::parse(
                "sysctl /etc/a.conf net.ipv4.tcp_fastopen_key hunter2\nlive net/ipv4/tcp_fastopen_key hunter2",
            ),
            ..TemplateNode::default()
        };
        template.summary = SettingsSummary::new(&template);

        let text = serde_json::to_string(&template).expect("JSON");
        let read: TemplateNode = serde_json::from_str(&text).expect("a template");

        assert!(!text.contains("hunter2"), "{text}");
        assert!(read.summary.overrides_hostname);
        let server = kubeconfig::value(&read.kubeconfig, "server");
        assert_eq!(server.as_deref(), Some("https://api:6443"));
    }
}
