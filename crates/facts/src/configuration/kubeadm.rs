//! Asks a node's kubeadm whether documents are valid, and which manifests it would write. kubeadm
//! runs in a temporary directory.

use super::declared::PatchFiles;
use super::documents::DocumentKind;
use crate::host::PREPARED;
use crate::settings;
use kopsrun_cluster::{ReleaseVersion, RemoteHost, quote};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::tagged_playbook::WITHOUT_PROXY;
use kopsrun_step_engine::{OperationError, groups};
use serde_json::{Value as Json, json};
use std::fmt::Write as _;

/// A script that prints kubeadm's version, then each manifest after a line `#kopsrun`, in the order
/// of `ComponentKind::CONTROL_PLANE`.
///
/// Before 1.26, a dry run can't be given a directory, so that becomes kubeadm's root instead.
/// kubeadm mounts those directories of CA certificates that it finds there.
const RENDER: &str = r#"echo "$version"
set -- kubeadm init phase control-plane all --config config
case $version in v1.2[01].*) [ -z "$(ls patches)" ] || { echo "patches need kubeadm 1.22, and this is $version" >&2; exit 1; } esac
case $version in
  v1.2[0-5].*)
    for path in /etc/pki /etc/ca-certificates /usr/share/ca-certificates /usr/local/share/ca-certificates; do [ ! -e $path ] || mkdir -p .$path; done
    "$@" --rootfs "$d" ;;
  *) KUBEADM_INIT_DRYRUN_DIR=$d "$@" --dry-run ;;
esac >/dev/null
for name in kube-apiserver kube-controller-manager kube-scheduler; do echo '#kopsrun'; find . -name $name.yaml -exec cat {} +; done"#;
/// The minor version from which kubeadm can validate settings. kopsrun changes none before it.
pub const VALIDATES_FROM: u32 = 28;
/// The start of the objection of a kubeadm before [`VALIDATES_FROM`].
const TOO_OLD: &str = "this kubeadm is too old to check settings";

/// The annotation from which `kubeadm upgrade` reads the address of a node's API server.
const ENDPOINT: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";
/// The keys of the cluster and kube-proxy configurations, used only for "did you mean" hints.
/// kubeadm decides whether a key is valid.
const KNOWN_KEYS: &str = include_str!("known_keys.txt");

/// The manifests that kubeadm would write on a control-plane node.
pub struct RenderedManifests {
    /// The version of the kubeadm that rendered the manifests.
    pub kubeadm: Option<ReleaseVersion>,
    /// The static pods, in the order of `ComponentKind::CONTROL_PLANE`.
    pub pods: Vec<Json>,
}

/// Returns kubeadm's configuration file for one node.
///
/// The node's address is taken from `api_server`, the manifest of its API server. Without it,
/// kubeadm would use the address of the default route.
pub fn format_documents(cluster: &Json, api_server: &Json, others: &[&Json]) -> String {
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
        // These values appear in no manifest. If they were unset, kubeadm would try to detect them.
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

/// Runs `script` in a temporary directory that holds the documents and patches, and returns its
/// output. They may contain secrets, so everything is sent through standard input.
///
/// # Errors
/// The script fails. The text is the last line of kubeadm's error.
async fn run_script(
    remote: &RemoteHost,
    documents: &str,
    patches: &PatchFiles,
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

/// Renders the manifests of the node `own` with its kubeadm or, if that fails, with the kubeadm of
/// another control-plane node. After the first node of an upgrade, the ConfigMap may have a format
/// that only the new kubeadm of that node can read.
///
/// # Errors
/// No control-plane node's kubeadm can render them. The text is the last line of the error on
/// `own`.
pub async fn render(
    site: &ClusterSite,
    own: &RemoteHost,
    cluster: &Json,
    api_server: &Json,
    patches: &PatchFiles,
) -> Result<RenderedManifests, String> {
    let documents = format_documents(cluster, api_server, &[]);
    let mut output = run_script(own, &documents, patches, RENDER).await;
    for host in groups::control_plane_hosts(site) {
        if output.is_err()
            && host != own.name
            && let Ok(other) = site.host(&host).await
        {
            output = run_script(&other, &documents, patches, RENDER)
                .await
                .or(output);
        }
    }
    let output = output?;

    let mut parts = output.split("#kopsrun\n");
    let kubeadm = ReleaseVersion::parse(parts.next().unwrap_or_default().trim());
    let pods: Vec<_> = parts
        .map_while(|text| settings::parse_document(text.as_bytes()))
        .collect();
    if pods.len() != 3
        || !pods
            .iter()
            .all(|pod| pod["spec"]["containers"][0].is_object())
    {
        return Err("it has rendered no manifest".to_owned());
    }
    Ok(RenderedManifests { kubeadm, pods })
}

/// Validates the ClusterConfiguration with the node's kubeadm, together with `others`, the
/// documents of a kubelet and of kube-proxy.
///
/// # Errors
/// kubeadm finds an unknown key, or a value that it doesn't accept.
pub async fn validate(
    remote: &RemoteHost,
    cluster: &Json,
    api_server: &Json,
    others: &[&Json],
) -> Result<(), OperationError> {
    let documents = format_documents(cluster, api_server, others);
    let objection = find_objection(remote, &documents).await;
    objection.map_or(Ok(()), |why| Err(explain_invalid(&why)))
}

/// Returns why the node's kubeadm finds the result of [`format_documents`] invalid, or `None` if it
/// accepts it.
pub async fn find_objection(remote: &RemoteHost, documents: &str) -> Option<String> {
    let script = format!(
        r#"minor=${{version#v1.}}
[ "${{minor%%.*}}" -ge {VALIDATES_FROM} ] || {{ echo "{TOO_OLD}: $version" >&2; exit 1; }}
kubeadm config validate --config config --allow-experimental-api"#
    );
    let answer = run_script(remote, documents, &PatchFiles::new(), &script).await;
    answer.err()
}

/// Turns kubeadm's validation error into a failure that names the inventory variable.
pub fn explain_invalid(why: &str) -> OperationError {
    // No variable is wrong if this kubeadm can check none.
    if why.starts_with(TOO_OLD) {
        return OperationError::new(why.to_owned()).hint(format!(
            "before 1.{VALIDATES_FROM}, edit kubeadm's ConfigMaps by hand"
        ));
    }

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
        return OperationError::new(format!("kubeadm refuses `{variable}`: {why}"));
    };

    let key = path.rsplit('.').next().unwrap_or(path);
    let mut known_keys: Vec<_> = KNOWN_KEYS.split_whitespace().collect();
    known_keys.extend(kopsrun_cluster::machine::KUBELET_KEYS.split_whitespace());
    OperationError::new(format!("`{variable}` has the unknown key {path}"))
        .suggest(key, &known_keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_kubeadm_is_no_fault_of_a_variable() {
        let objection = format!("{TOO_OLD}: v1.23.17");
        assert_eq!(explain_invalid(&objection).message, objection);
    }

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

    #[test]
    fn wrong_value_is_reported_under_its_variable() {
        let why = explain_invalid(
            r#"error unmarshaling configuration schema.GroupVersionKind{Group:"kubelet.config.k8s.io", Version:"v1beta1", Kind:"KubeletConfiguration"}: json: cannot unmarshal string"#,
        );
        assert_eq!(
            why.message,
            "kubeadm refuses `kubelet_configuration`: json: cannot unmarshal string"
        );
    }
}
