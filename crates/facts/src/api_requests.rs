//! Test requests that an API server must be able to serve. `/readyz` is not enough: it reports ok
//! even if no kubelet can authenticate.

use crate::machine::read_machine;
use crate::settings::{self, to_text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use kopsrun_backup::clean_path;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{KubeClient, KubeError, KubeIdentity};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use serde_json::{Value as Json, json};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const PROBE: &str = "kopsrun-probe";
const TOKEN: &str = "/api/v1/namespaces/kube-system/serviceaccounts/default/token";

/// Client credentials from before a change. They must still work after it.
pub struct ClientCredentials {
    /// The node's name and its kubelet's certificate, or `None` if the kubelet has another kind of
    /// credential.
    kubelet: Option<(String, KubeIdentity)>,
    service_account: KubeIdentity,
}

async fn read_kubelet_identity(remote: &RemoteHost) -> Option<KubeIdentity> {
    let path = read_machine(remote).await.ok()?.kubelet_kubeconfig();
    let kubeconfig = settings::parse_document(remote.read(&path).await.ok()??.expose())?;
    let user = &kubeconfig["users"][0]["user"];
    let read = async |name: &str| match user[format!("{name}-data")].as_str() {
        Some(text) => STANDARD.decode(text).ok().map(Secret::new),
        None => {
            let file = clean_path(path.rsplit_once('/')?.0, user[name].as_str()?)?;
            remote.read(&file).await.ok()?
        }
    };
    Some(KubeIdentity::Certificate(
        read("client-certificate").await?,
        read("client-key").await?,
    ))
}

impl ClientCredentials {
    /// Reads the kubelet's certificate, and gets a token from `kube` that may only list the APIs.
    /// `node` is the name of the host's node, if it has one.
    pub async fn read(
        kube: &KubeClient,
        remote: &RemoteHost,
        node: Option<&str>,
    ) -> Result<Self, OperationError> {
        let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": { "expirationSeconds": 3600 } });
        let answer = kube
            .send(
                "get a token of kube-system/default",
                Method::POST,
                TOKEN,
                &request,
            )
            .await?;

        Ok(Self {
            kubelet: node
                .map(str::to_owned)
                .zip(read_kubelet_identity(remote).await),
            service_account: KubeIdentity::Token(Secret::new(to_text(&answer["status"]["token"]))),
        })
    }

    /// Checks that this API server reads a Secret, writes an object, and accepts a kubelet and a
    /// service account.
    ///
    /// # Errors
    /// Returns which of the requests failed, and why.
    pub async fn try_requests(&self, kube: &KubeClient) -> Result<(), String> {
        let explain = |who: &'static str| move |why: KubeError| format!("{who}: {why}");
        // With a limit, the list comes from etcd and not from the cache.
        let secrets = kube.object("/api/v1/secrets?limit=1").await;
        secrets.map_err(explain("a Secret can't be read"))?;
        write_lease(kube)
            .await
            .map_err(explain("an object can't be written"))?;

        let ask = async |identity, path: &str| kube.with_identity(identity)?.text(path).await;
        if let Some((node, identity)) = &self.kubelet {
            let answer = ask(identity, &format!("/api/v1/nodes/{node}")).await;
            answer.map_err(explain("kubelets would be locked out"))?;
        }
        let answer = ask(&self.service_account, "/api").await;
        answer
            .map(drop)
            .map_err(explain("service accounts would be locked out"))
    }
}

/// Creates and deletes a Lease. It may already exist or already be gone, because of an earlier
/// attempt.
async fn write_lease(kube: &KubeClient) -> Result<(), KubeError> {
    let tolerate = |answer: Result<Json, KubeError>, code| match answer {
        Err(why) if why.code() != code => Err(why),
        _ => Ok(()),
    };

    let lease = json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": PROBE } });
    tolerate(
        kube.send("create a Lease", Method::POST, LEASES, &lease)
            .await,
        409,
    )?;

    let path = format!("{LEASES}/{PROBE}");
    tolerate(
        kube.send("delete a Lease", Method::DELETE, &path, &json!({}))
            .await,
        404,
    )
}

/// Sends a pod through admission, and stores nothing.
pub async fn admit_pod(kube: &KubeClient) -> Result<(), KubeError> {
    let container = json!({ "name": "probe", "image": "registry.k8s.io/pause" });
    let pod = json!({ "metadata": { "name": PROBE, "namespace": "kube-system" }, "spec": { "containers": [container] } });
    let pod = serde_json::from_value(pod).expect("this text is a pod");
    kube.admit_pod(&pod).await
}

/// Checks that the API server reaches the kubelet, as `kubectl logs` and `kubectl exec` need.
pub async fn reach_kubelet(kube: &KubeClient, node: &str) -> Result<(), String> {
    let answer = kube
        .text(&format!("/api/v1/nodes/{node}/proxy/healthz"))
        .await;
    answer.map(drop).map_err(|why| {
        format!("the API server no longer reaches the kubelet, so logs and exec would fail: {why}")
    })
}
