//! Finds out which key has signed a service account token, and refreshes the tokens of pods.

use super::context::RotateContext;
use super::key_store::KeyOnHost;
use super::phase::TrustPhase;
use crate::engine::fan_out::try_join_hosts;
use crate::engine::{StepCheck, StepFailure};
use crate::facts::certs::credential_file::{JWT_START, PemBlock};
use crate::facts::certs::rotation::KeyPurpose;
use crate::facts::machine::read_machine;
use crate::facts::node;
use crate::steps::reconfigure::replace_files::change_in_waves;
use crate::tools::sign_certs;
use crate::wording::list_some;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use constcat::concat;
use k8s_openapi::api::core::v1::{KeyToPath, Pod, VolumeProjection};
use kopsrun_cluster::machine::ComponentKind::Kubelet;
use kopsrun_cluster::quote;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::sync::OnceCell;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_value::EcdsaSigValue;

/// client-go reads its token file again after this time.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);
/// The time limit for new tokens to appear. A kubelet updates a pod's volumes about once a minute.
const REFRESH_LIMIT: Duration = Duration::from_secs(180);

/// A regular expression for the first part of a JWT.
const HEADER: &str = concat!("^", JWT_START, "[A-Za-z0-9_-]+");

/// Returns the key ID (`kid`) that Kubernetes puts into the tokens of this key.
fn format_key_id(public: &PemBlock) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(&public.public_key))
}

/// Returns true if the text contains a token of this key, or the header of one. Tokens from before
/// Kubernetes 1.16 have an empty key ID, and match any key.
pub(super) fn has_token_of(text: &str, public: &PemBlock) -> bool {
    let words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
    let headers = words.filter(|word| word.starts_with(JWT_START));
    let mut headers = headers.filter_map(|word| {
        serde_json::from_slice::<Json>(&URL_SAFE_NO_PAD.decode(word).ok()?).ok()
    });
    headers.any(|header| header["kid"] == format_key_id(public) || header["kid"] == "")
}

/// Returns a token with the claims of `token`, signed by this key. Returns `None` if the key is
/// neither RSA nor on the curve P-256.
pub(super) async fn sign_token(
    token: &str,
    public: &PemBlock,
    key: &KeyOnHost<'_>,
) -> Result<Option<String>, StepFailure> {
    let info = SubjectPublicKeyInfo::from_der(&public.public_key).ok();
    let algorithm = match info.as_ref().and_then(|(_, info)| info.parsed().ok()) {
        Some(PublicKey::RSA(_)) => "RS256",
        Some(PublicKey::EC(point)) if point.key_size() == 256 => "ES256",
        _ => return Ok(None),
    };

    let header = URL_SAFE_NO_PAD
        .encode(json!({ "alg": algorithm, "kid": format_key_id(public) }).to_string());
    let signed = format!("{header}.{}", token.split('.').nth(1).unwrap_or_default());
    let mut signature = sign_certs::sign_bytes(key.remote, key.path, signed.as_bytes()).await?;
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

/// Returns the files into which the kubelet writes this pod's tokens, relative to its `pods`
/// directory.
///
/// The owner of the pod can project any text that looks like a token. So a file is included only if
/// no other source of its volume can write it.
fn list_token_files(pod: &Pod) -> Vec<String> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let mut files = Vec::new();
    for volume in pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
    {
        let sources = volume
            .projected
            .iter()
            .flat_map(|projected| projected.sources.iter().flatten());
        let tokens = sources
            .clone()
            .filter_map(|source| source.service_account_token.as_ref());
        for token in tokens {
            let is_plain = token
                .path
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
            if is_plain && !sources.clone().any(|source| may_write(source, &token.path)) {
                files.push(format!(
                    "{uid}/volumes/kubernetes.io~projected/{}/{}",
                    volume.name, token.path
                ));
            }
        }
    }
    files
}

/// Returns true if this source can write text of the pod's owner to a file named like `path`.
fn may_write(source: &VolumeProjection, path: &str) -> bool {
    let is_same = |other: &str| Path::new(other).file_name() == Path::new(path).file_name();
    // Without items, each key becomes a file.
    let has_item = |items: &Option<Vec<KeyToPath>>| {
        items
            .as_ref()
            .is_none_or(|items| items.is_empty() || items.iter().any(|item| is_same(&item.path)))
    };
    let mut fields = source
        .downward_api
        .iter()
        .flat_map(|projection| projection.items.iter().flatten());
    source
        .config_map
        .as_ref()
        .is_some_and(|projection| has_item(&projection.items))
        || source
            .secret
            .as_ref()
            .is_some_and(|projection| has_item(&projection.items))
        || fields.any(|item| is_same(&item.path))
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
    /// Finds the pods that have a token of the retiring key. Reads only the headers of the tokens.
    pub(super) async fn find_old_tokens(
        &self,
        hosts: &[String],
    ) -> Result<OldTokenPods, StepFailure> {
        let state = self.state();
        let mut changes = self.list_changes(&state).into_iter();
        let Some(change) =
            changes.find(|change| change.key.purposes.contains(&KeyPurpose::ServiceAccount))
        else {
            return Ok(OldTokenPods::new());
        };

        let kube = OnceCell::new();
        let searches = hosts.iter().map(async |host| {
            let remote = self.cx.site.host(host).await?;
            let kubelet = read_machine(&remote)
                .await?
                .component(Kubelet)
                .map(|component| component.current_config())
                .unwrap_or_default();
            let root = quote(kubelet.flag("root-dir").unwrap_or("/var/lib/kubelet"));
            let script = format!(
                "grep -rhsoE '{HEADER}' -- {root}/pods/*/volumes/kubernetes.io~projected | sort -u"
            );
            if !has_token_of(&remote.script(&script).await?, change.retiring()) {
                return Ok(None);
            }

            let kube = kube.get_or_try_init(|| node::open(&self.cx.site)).await?;
            let pods = kube
                .pods_on(self.nodes.get(host).unwrap_or(host), "")
                .await?
                .take_to_hold_up();
            let files: Vec<String> = pods
                .iter()
                .flat_map(list_token_files)
                .map(|file| quote(&file))
                .collect();
            let headers = remote
                .script(&format!(
                    "cd {root}/pods || exit; grep -HsoE '{HEADER}' -- /dev/null {}; true",
                    files.join(" ")
                ))
                .await?;

            let old = headers
                .lines()
                .filter(|line| has_token_of(line, change.retiring()));
            let uids: Vec<Option<&str>> = old.map(|line| line.split('/').next()).collect();
            let names: Vec<String> = pods
                .iter()
                .filter(|pod| uids.contains(&pod.metadata.uid.as_deref()))
                .map(|pod| {
                    let [namespace, name] = [&pod.metadata.namespace, &pod.metadata.name]
                        .map(|text| text.as_deref().unwrap_or_default());
                    format!("{namespace}/{name}")
                })
                .collect();
            Ok::<_, StepFailure>((!names.is_empty()).then(|| (host.clone(), names)))
        });

        Ok(try_join_hosts(searches.collect())
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    pub(super) fn list_node_hosts(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    pub(super) async fn check_tokens(&self) -> Result<StepCheck, StepFailure> {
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
    pub(super) async fn refresh_tokens(&self) -> Result<(), StepFailure> {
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
            StepFailure::new(format!(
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
    pub(super) async fn wait_for_token_readers(&self) -> Result<String, StepFailure> {
        let starts = self.nodes.keys().map(async |host| {
            let machine = read_machine(&self.cx.site.host(host).await?).await?;
            Ok::<_, StepFailure>(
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::make_pod;

    #[test]
    fn only_a_file_that_the_kubelet_alone_writes_is_a_token() {
        let count_files = |sources: Json| {
            let spec = json!({ "volumes": [{ "name": "v", "projected": { "sources": sources } }] });
            list_token_files(&make_pod("app", "node4", spec)).len()
        };
        let token = json!({ "serviceAccountToken": { "path": "token" } });
        let config_map = |path: &str| json!({ "configMap": { "name": "a", "items": [{ "key": "a", "path": path }] } });

        assert_eq!(count_files(json!([token, config_map("ca.crt")])), 1);
        assert_eq!(count_files(json!([config_map("token")])), 0);
        assert_eq!(count_files(json!([token, config_map("./token")])), 0);
        assert_eq!(
            count_files(json!([token, { "secret": { "name": "a" } }])),
            0
        );
    }
}
