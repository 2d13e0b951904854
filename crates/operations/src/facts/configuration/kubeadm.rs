//! Asks a node's kubeadm whether documents are valid, and which manifests it would write. Both work in a temporary directory.

use super::declared::PatchFiles;
use super::documents::DocumentKind;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::tagged_playbook::WITHOUT_PROXY;
use crate::engine::{StepFailure, groups};
use crate::facts::host::PREPARED;
use crate::facts::settings;
use kopsrun_cluster::{ReleaseVersion, RemoteHost, quote};
use serde_json::{Value as Json, json};
use std::fmt::Write as _;

/// Prints kubeadm's version, and each manifest behind a line `#kopsrun`, in the order of `ComponentKind::CONTROL_PLANE`.
const RENDER: &str = r#"echo "$version"
KUBEADM_INIT_DRYRUN_DIR=$d kubeadm init phase control-plane all --config config --dry-run >/dev/null
for name in kube-apiserver kube-controller-manager kube-scheduler; do echo '#kopsrun'; find . -name $name.yaml -exec cat {} +; done"#;
const VALIDATE: &str = "kubeadm config validate --config config --allow-experimental-api";

/// Where `kubeadm upgrade` itself looks for the address of a node's API server.
const ENDPOINT: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";
/// The keys of the three documents, for "did you mean". Only kubeadm decides whether one is known.
const KNOWN_KEYS: &str = include_str!("known_keys.txt");

/// What kubeadm would write on a control-plane node.
#[derive(Clone)]
pub(crate) struct RenderedManifests {
    pub(crate) kubeadm: Option<ReleaseVersion>,
    /// In the order of `ComponentKind::CONTROL_PLANE`.
    pub(crate) pods: Vec<Json>,
}

/// kubeadm's documents for one node. `api_server`: its manifest.
///
/// Without the node's own address, kubeadm would take that of the default route.
fn format_documents(cluster: &Json, api_server: &Json, others: &[&Json]) -> String {
    let endpoint = api_server["metadata"]["annotations"][ENDPOINT].as_str();
    let endpoint = endpoint.and_then(|text| text.parse::<std::net::SocketAddr>().ok());
    let endpoint = endpoint.map_or_else(
        || json!({}),
        |at| json!({ "advertiseAddress": at.ip(), "bindPort": at.port() }),
    );
    let init = json!({
        "apiVersion": cluster["apiVersion"],
        "kind": "InitConfiguration",
        "localAPIEndpoint": endpoint,
        // No manifest has these, and kubeadm would look for them.
        "nodeRegistration": { "name": "node", "criSocket": "unix:///none" },
        "patches": { "directory": "patches" },
    });
    let mut cluster = cluster.clone();
    cluster["kubernetesVersion"] = "KUBEADM_VERSION".into();
    let all = [&init, &cluster].into_iter().chain(others.iter().copied());
    all.fold(String::new(), |text, document| {
        format!("{text}---\n{document:#}\n")
    })
}

/// The output of `script`, or kubeadm's last line. Documents and patches may have secrets, so all goes through standard input.
async fn ask(
    remote: &RemoteHost,
    (documents, patches): (&str, &PatchFiles),
    script: &str,
) -> Result<String, String> {
    let mut input = format!(
        "set -e; d=$(mktemp -d); trap 'rm -rf \"$d\"' EXIT; cd \"$d\"; mkdir patches; version=$(kubeadm version -o short)\n\
         [ ! -e {PREPARED} ] || {WITHOUT_PROXY}\n\
         printf %s {} | sed \"s/KUBEADM_VERSION/$version/\" >config\n",
        quote(documents)
    );
    for (path, text) in patches {
        let name = path.rsplit('/').next().unwrap_or_default();
        let _infallible = writeln!(input, "printf %s {} >patches/{}", quote(text), quote(name));
    }
    let args =
        json!({ "_raw_params": "sh", "stdin": format!("{{\n{input}{script}\n}} </dev/null") });
    let outcome = remote.run(remote.task("shell", args), indexmap::IndexMap::new());
    match outcome.await {
        Ok(outcome) => Ok(settings::to_text(
            outcome.data.get("stdout").unwrap_or(&Json::Null),
        )),
        Err(error) => {
            let mut lines = error.program_output().lines();
            let why = lines.rfind(|line| !line.starts_with("To see the stack"));
            let why = why.unwrap_or_default();
            Err(why.trim_start_matches("error: ").to_owned())
        }
    }
}

/// After the first node of an upgrade, the ConfigMap may have a format that only the new kubeadm of that node reads.
///
/// # Errors
/// No control-plane node's kubeadm renders them. The text is the last line of the node's own.
pub(crate) async fn render(
    site: &ClusterSite,
    own: &RemoteHost,
    (cluster, api_server): (&Json, &Json),
    patches: &PatchFiles,
) -> Result<RenderedManifests, String> {
    let documents = format_documents(cluster, api_server, &[]);
    let mut output = ask(own, (&documents, patches), RENDER).await;
    for host in groups::control_plane_hosts(site) {
        if output.is_err()
            && host != own.name
            && let Ok(other) = site.host(&host).await
        {
            output = ask(&other, (&documents, patches), RENDER).await.or(output);
        }
    }
    let output = output?;
    let mut parts = output.split("#kopsrun\n");
    let kubeadm = ReleaseVersion::parse(parts.next().unwrap_or_default().trim());
    let pods = Vec::from_iter(parts.map_while(|text| settings::parse_document(text.as_bytes())));
    if pods.len() != 3
        || !pods
            .iter()
            .all(|pod| pod["spec"]["containers"][0].is_object())
    {
        return Err("it has rendered no manifest".to_owned());
    }
    Ok(RenderedManifests { kubeadm, pods })
}

/// `others`: a kubelet's and kube-proxy's documents.
///
/// # Errors
/// kubeadm finds an unknown key, or a value that it doesn't accept.
pub(crate) async fn validate(
    remote: &RemoteHost,
    (cluster, api_server): (&Json, &Json),
    others: &[&Json],
) -> Result<(), StepFailure> {
    let documents = format_documents(cluster, api_server, others);
    let answer = ask(remote, (&documents, &PatchFiles::new()), VALIDATE).await;
    answer.map(drop).map_err(|why| explain_invalid(&why))
}

fn explain_invalid(why: &str) -> StepFailure {
    let kind = [
        ("KubeletConfiguration", DocumentKind::Kubelet),
        ("KubeProxyConfiguration", DocumentKind::Proxy),
    ];
    let kind = kind.iter().find(|(name, _)| why.contains(name));
    let variable = kind
        .map_or(DocumentKind::Cluster, |found| found.1)
        .variable();
    let unknown = why.split_once("unknown field \"");
    let Some(path) = unknown.and_then(|(_, rest)| rest.split('"').next()) else {
        let why = why.split_once("}: ").map_or(why, |parts| parts.1);
        return StepFailure::new(format!("kubeadm refuses `{variable}`: {why}"));
    };
    let key = path.rsplit('.').next().unwrap_or(path);
    StepFailure::new(format!("`{variable}` has the unknown key {path}"))
        .suggest(key, &Vec::from_iter(KNOWN_KEYS.split_whitespace()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_key_gets_a_suggestion() {
        let why = explain_invalid(
            r#"error unmarshaling configuration schema.GroupVersionKind{Group:"kubelet.config.k8s.io", Version:"v1beta1", Kind:"KubeletConfiguration"}: strict decoding error: unknown field "authentication.anonymus""#,
        );
        assert_eq!(
            why.message,
            "`kubelet_configuration` has the unknown key authentication.anonymus"
        );
        assert_eq!(why.hints, ["did you mean anonymous?"]);
    }
}
