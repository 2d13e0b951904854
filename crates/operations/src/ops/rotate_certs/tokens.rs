//! Service account tokens: which key has signed one, and the tokens that pods have.

use super::context::RotateContext;
use super::key_store::KeyOnHost;
use super::phase::TrustPhase;
use crate::engine::fan_out::try_join_hosts;
use crate::engine::{StepCheck, StepFailure};
use crate::facts::certs::credential_file::PemBlock;
use crate::facts::certs::rotation::KeyPurpose;
use crate::facts::machine::read_machine;
use crate::steps::reconfigure::replace_files::change_in_waves;
use crate::tools::sign_certs;
use crate::wording::list_some;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kopsrun_cluster::machine::ComponentKind::Kubelet;
use kopsrun_cluster::quote;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::time::Duration;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_value::EcdsaSigValue;

/// client-go reads its token file again after this time.
const REREAD: Duration = Duration::from_secs(60);
/// A kubelet looks at each pod's volumes about once a minute.
const REFRESH: Duration = Duration::from_secs(180);

/// The `kid` that Kubernetes gives to the tokens of this key.
fn format_key_id(public: &PemBlock) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(&public.public_key))
}

/// The text has a token of this key, or the header of one. Tokens from before Kubernetes 1.16 have an empty key id, and count.
pub(super) fn has_token_of(text: &str, public: &PemBlock) -> bool {
    let words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
    let headers = words.filter(|word| word.starts_with("eyJhbGci"));
    let mut headers = headers.filter_map(|word| {
        serde_json::from_slice::<Json>(&URL_SAFE_NO_PAD.decode(word).ok()?).ok()
    });
    headers.any(|header| header["kid"] == format_key_id(public) || header["kid"] == "")
}

/// A token with the claims of `token`, signed by this key. None: its curve is not P-256.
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
        // RFC 7518, 3.4: two numbers of 32 bytes.
        let pad = |number: &[u8]| [&[0; 32], number].concat().split_off(number.len());
        signature = [pad(value.r.as_ref()), pad(value.s.as_ref())].concat();
    }
    Ok(Some(format!(
        "{signed}.{}",
        URL_SAFE_NO_PAD.encode(signature)
    )))
}

impl RotateContext {
    /// Those of `hosts` on which a pod's volume has a token of the key that leaves. Only the tokens' headers are read.
    pub(super) async fn find_old_tokens(
        &self,
        hosts: &[String],
    ) -> Result<Vec<String>, StepFailure> {
        let state = self.state();
        let mut changes = self.list_changes(&state).into_iter();
        let Some(change) =
            changes.find(|one| one.key.purposes.contains(&KeyPurpose::ServiceAccount))
        else {
            return Ok(Vec::new());
        };
        let each = hosts.iter().map(async |host| {
            let remote = self.cx.site.host(host).await?;
            let kubelet = read_machine(&remote).await?.component(Kubelet).map(|one| one.current_config()).unwrap_or_default();
            let root = quote(kubelet.flag("root-dir").unwrap_or("/var/lib/kubelet"));
            let script = format!("grep -rhsoE '^eyJhbGci[A-Za-z0-9_-]+' -- {root}/pods/*/volumes/kubernetes.io~projected | sort -u");
            Ok::<_, StepFailure>(has_token_of(&remote.script(&script).await?, change.retiring()).then(|| host.clone()))
        });
        Ok(try_join_hosts(each.collect())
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

    /// A kubelet would keep a token for most of an hour. After a restart it asks for new ones.
    pub(super) async fn refresh_tokens(&self) -> Result<(), StepFailure> {
        let hosts = self.find_old_tokens(&self.list_node_hosts()).await?;
        let restart = async |host: &str| {
            let remote = self.cx.site.host(host).await?;
            self.prepare_replacement(&remote, TrustPhase::Sign)
                .run(&[], [Kubelet].into())
                .await
        };
        change_in_waves(&hosts, async || self.cx.check_cancelled(), restart).await?;
        let look = async || {
            let left = self.find_old_tokens(&hosts).await?;
            Ok(left
                .is_empty()
                .then_some(())
                .ok_or_else(|| list_some(&left)))
        };
        let late = |hosts| {
            StepFailure::new(format!("pods on {hosts} have no new token {} s after the kubelet's restart", REFRESH.as_secs()))
                .hint("look for pods there that are stuck in Terminating, or whose service account was deleted")
        };
        self.cx
            .wait()
            .until(
                "new tokens in the pods",
                (Duration::from_secs(2), REFRESH),
                look,
                late,
            )
            .await
    }

    /// The files are new, but programs still send what they read last.
    pub(super) async fn wait_for_token_readers(&self) -> Result<String, StepFailure> {
        let starts = self.nodes.keys().map(async |host| {
            let machine = read_machine(&self.cx.site.host(host).await?).await?;
            Ok::<_, StepFailure>(
                machine
                    .component(Kubelet)
                    .and_then(|one| Some(one.process.as_ref()?.started)),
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
        // The kubelet needs some seconds to write them.
        let rest = (REREAD + REREAD / 4).saturating_sub(age);
        self.cx
            .wait()
            .begin("programs in pods to read their new tokens")
            .pause(rest, "")
            .await?;
        Ok(String::new())
    }
}
