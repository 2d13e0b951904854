//! The facts about the cluster's keys, and about all that depends on them. A rotation needs these.
//! Most have private keys or the names of users, and are never recorded.

use super::{ClusterHost, ClusterState, PlanResult};
use jiff::Timestamp;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::kube::BootstrapToken;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::host_credentials::{
    CredentialFiles, HostCredentials, read_credential_files,
};
use kopsrun_facts::certs::key_dependents::{self, CredentialObject, RetiringKey, SignedRequest};
use kopsrun_facts::certs::{pod_tokens, rotation};
use kopsrun_step_engine::{OperationError, host_files};
use kopsrun_tools::sign_certs;
use std::collections::BTreeMap;

impl ClusterState {
    /// Returns [`ClusterHost::credentials`]. The result may outlive the name of the host.
    pub fn credentials_of(&self, host: &str) -> PlanResult<&HostCredentials> {
        let name = host.to_owned();
        self.observe_secret(&["hosts", host, "credentials"], async move |reader| {
            Box::pin(HostCredentials::read(&reader.site, &name)).await
        })
    }

    /// Returns the objects that depend on one of `keys`, and the Secrets with tokens.
    pub fn credential_objects(&self, keys: &[RetiringKey]) -> PlanResult<&[CredentialObject]> {
        let identify = |key: &RetiringKey| {
            let [retiring, successor] = [&key.retiring, &key.successor].map(PemBlock::key_hash);
            format!("{} {retiring} {successor}", key.name)
        };
        let names: Vec<_> = keys.iter().map(identify).collect();
        let keys = keys.to_vec();
        self.observe_secret(
            &["credential_objects", &names.join(", ")],
            async move |reader| {
                key_dependents::list_credential_objects(reader.kube().await?, &keys).await
            },
        )
        .map(Vec::as_slice)
    }

    pub fn bootstrap_tokens(&self) -> PlanResult<&[BootstrapToken]> {
        self.observe_secret(&["bootstrap_tokens"], async |reader| {
            Ok(reader.kube().await?.list_bootstrap_tokens().await?)
        })
        .map(Vec::as_slice)
    }

    pub fn signed_requests(&self) -> PlanResult<&[SignedRequest]> {
        self.observe_secret(&["signed_requests"], async |reader| {
            key_dependents::list_signed_requests(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the content of the files of [`Self::certificates`], of their keys, and of the
    /// credentials of network add-ons and users. Public summaries such as
    /// [`Self::authority_expiries`] are facts of their own, so that a report has them.
    pub fn credentials(self) -> PlanResult<&'a HostCredentials> {
        self.state.credentials_of(self.name)
    }

    /// Returns the record and the private keys of a rotation. There are none between rotations.
    pub fn rotation_files(self) -> PlanResult<&'a CredentialFiles> {
        self.observe_secret(&["rotation_files"], async |remote| {
            read_credential_files(remote, &[rotation::DIRECTORY]).await
        })
    }

    /// Returns the files at and below `paths`, with their content.
    pub fn files_at(self, paths: &[&str]) -> PlanResult<&'a BTreeMap<String, HostFile>> {
        let key = format!("{paths:?}");
        let paths: Vec<String> = paths.iter().map(ToString::to_string).collect();
        self.observe_secret(&["files_at", &key], async move |remote| {
            let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
            host_files::files(remote, &paths).await
        })
    }

    /// Returns the self-signed `authority` with the expiry time `end`, signed with the private key
    /// at `key_path`. It is a dry run: nothing is written.
    pub fn extended_authority(
        self,
        authority: &IssuedCertificate,
        key_path: &str,
        end: Timestamp,
    ) -> PlanResult<&'a IssuedCertificate> {
        let key = format!("{} {key_path} {end}", authority.identity);
        let authority = authority.clone();
        let key_path = key_path.to_owned();
        self.observe_secret(&["extended_authority", &key], async move |remote| {
            let unsigned = authority.renewal(&authority, authority.not_before, end);
            let unsigned = unsigned.map_err(OperationError::new)?;
            sign_certs::sign(remote, &key_path, &unsigned, &authority).await
        })
    }

    /// Returns the pods of the host's `node` that have a token of this key, as `namespace/name`.
    pub fn token_holders(self, node: &str, public: &PemBlock) -> PlanResult<&'a [String]> {
        let key = ["token_holders", node, &public.key_hash()];
        let node = node.to_owned();
        let public = public.clone();
        self.observe_by_name(&key, async move |reader, host| {
            let remote = reader.site.host(host).await?;
            pod_tokens::list_token_holders(&remote, &node, &public, reader.kube()).await
        })
        .map(Vec::as_slice)
    }

    /// Returns true if the API server on this host has seen pods use tokens that were replaced.
    pub fn has_seen_stale_tokens(self) -> PlanResult<bool> {
        self.observe_by_name(&["has_seen_stale_tokens"], async |reader, host| {
            pod_tokens::has_seen_stale_tokens(&reader.site, host).await
        })
        .copied()
    }
}
