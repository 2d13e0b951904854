//! Signs test tokens, and refreshes the service account tokens of pods.

use super::context::RotateContext;
use super::key_store::KeyOnHost;
use super::phase::TrustPhase;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kopsrun_cluster::machine::ComponentKind::Kubelet;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::pod_tokens::format_key_id;
use kopsrun_facts::certs::rotation::KeyPurpose;
use kopsrun_facts::machine::read_machine;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_steps::reconfigure::replace_files::change_in_waves;
use kopsrun_tools::sign_certs;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_value::EcdsaSigValue;

/// client-go reads its token file again after this time.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);
/// The time limit for new tokens to appear. A kubelet updates a pod's volumes about once a minute.
const REFRESH_LIMIT: Duration = Duration::from_secs(180);

/// Returns a token with the claims of `token`, signed by this key. Returns `None` if the key is
/// neither RSA nor on the curve P-256.
pub(super) async fn sign_token(
    site: &ClusterSite,
    token: &str,
    public: &PemBlock,
    key: &KeyOnHost<'_>,
) -> Result<Option<String>, OperationError> {
    let info = SubjectPublicKeyInfo::from_der(&public.public_key).ok();
    let algorithm = match info.as_ref().and_then(|(_, info)| info.parsed().ok()) {
        Some(PublicKey::RSA(_)) => "RS256",
        Some(PublicKey::EC(point)) if point.key_size() == 256 => "ES256",
        _ => return Ok(None),
    };

    let header = URL_SAFE_NO_PAD
        .encode(json!({ "alg": algorithm, "kid": format_key_id(public) }).to_string());
    let signed = format!("{header}.{}", token.split('.').nth(1).unwrap_or_default());
    let remote = site.host(key.host).await?;
    let mut signature = sign_certs::sign_bytes(&remote, key.path, signed.as_bytes()).await?;
    if algorithm == "ES256"
        && let Ok((_, value)) = EcdsaSigValue::from_der(&signature.clone())
    {
        // RFC 7518, section 3.4: the signature is two numbers of 32 bytes each.
        let pad = |number: &[u8]| [&[0; 32], number].concat().split_off(number.len());
        signature = [pad(value.r.as_ref()), pad(value.s.as_ref())].concat();
    }

    Ok(Some(format!(
        "{signed}.{}",
        URL_SAFE_NO_PAD.encode(signature)
    )))
}

/// For each host, the pods that have a token of the retiring key, as `namespace/name`.
pub(super) type OldTokenPods = BTreeMap<String, Vec<String>>;

pub(super) fn describe_pods(pods: &OldTokenPods) -> String {
    list_some(
        pods.iter()
            .flat_map(|(host, pods)| pods.iter().map(move |pod| format!("{pod} on {host}"))),
    )
}

impl RotateContext {
    /// Returns the pods on these hosts that have a token of the retiring key.
    pub(super) fn list_old_tokens(
        &self,
        hosts: &[String],
        state: &ClusterState,
    ) -> PlanResult<OldTokenPods> {
        let rotation = self.state();
        let mut changes = self.list_changes(&rotation).into_iter();
        let Some(change) =
            changes.find(|change| change.key.purposes.contains(&KeyPurpose::ServiceAccount))
        else {
            return Ok(OldTokenPods::new());
        };

        let mut pods = collect_all(hosts.iter().map(|host| {
            let node = self.nodes.get(host).unwrap_or(host);
            let pods = state.host(host).token_holders(node, change.retiring())?;
            Ok((host.clone(), pods.to_vec()))
        }))?;
        pods.retain(|(_, pods)| !pods.is_empty());
        Ok(pods.into_iter().collect())
    }

    async fn find_old_tokens(&self, hosts: &[String]) -> Result<OldTokenPods, OperationError> {
        self.decide_now(|state| self.list_old_tokens(hosts, state))
            .await
    }

    pub(super) fn list_node_hosts(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    pub(super) async fn check_tokens(&self) -> Result<StepCheck, OperationError> {
        let is_done = self
            .find_old_tokens(&self.list_node_hosts())
            .await?
            .is_empty();
        Ok(StepCheck::done_if(
            is_done,
            format!(
                "no pod's volume has a token of the {} key",
                self.options.goal.name_keys().1
            ),
        ))
    }

    /// Restarts the kubelets whose pods have old tokens, and waits for new tokens. A kubelet would
    /// keep a token for most of an hour, but requests new ones after a restart.
    pub(super) async fn refresh_tokens(&self) -> Result<(), OperationError> {
        let pods = self.find_old_tokens(&self.list_node_hosts()).await?;
        let hosts: Vec<String> = pods.into_keys().collect();
        let restart = async |host: &str| {
            let remote = self.cx.site.host(host).await?;
            self.prepare_replacement(&remote, TrustPhase::Sign)
                .run(&[], [Kubelet].into())
                .await
        };
        change_in_waves(&hosts, async || self.cx.check_cancelled(), restart).await?;

        let probe = async || {
            let left = self.find_old_tokens(&hosts).await?;
            Ok(left
                .is_empty()
                .then_some(())
                .ok_or_else(|| describe_pods(&left)))
        };
        let on_timeout = |pods| {
            OperationError::new(format!(
                "these pods have no new token {} s after the kubelet's restart: {pods}",
                REFRESH_LIMIT.as_secs()
            ))
            .hint(
                "a pod gets none if its service account, or a ConfigMap of its volume, was deleted",
            )
            .hint("delete these pods with kubectl, then run this command again")
        };
        self.cx
            .wait()
            .until(
                "new tokens in the pods",
                Duration::from_secs(2),
                REFRESH_LIMIT,
                probe,
                on_timeout,
            )
            .await
    }

    /// Waits until programs in pods have had time to read their token files again. Until then, they
    /// still send the token that they read last.
    pub(super) async fn wait_for_token_readers(&self) -> Result<String, OperationError> {
        let starts = self.nodes.keys().map(async |host| {
            let machine = read_machine(&self.cx.site.host(host).await?).await?;
            Ok::<_, OperationError>(
                machine
                    .component(Kubelet)
                    .and_then(|kubelet| Some(kubelet.process.as_ref()?.started)),
            )
        });
        let latest = try_join_hosts(starts.collect())
            .await?
            .into_iter()
            .flatten()
            .max()
            .unwrap_or_default();

        let age = Duration::from_secs(
            jiff::Timestamp::now()
                .as_second()
                .saturating_sub(latest)
                .max(0)
                .unsigned_abs(),
        );
        // The extra quarter is for the seconds that the kubelet needs to write the tokens.
        let rest = (REREAD_INTERVAL + REREAD_INTERVAL / 4).saturating_sub(age);
        self.cx
            .wait()
            .begin("programs in pods to read their new tokens")
            .pause(rest, "")
            .await?;
        Ok(String::new())
    }
}
