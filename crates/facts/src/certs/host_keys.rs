//! Finds the keys that a host uses: those that signed the certificates that its API server and its
//! etcd member present, regardless of file names.

use super::credential_file::PemBlock;
use super::host_credentials::{CredentialFile, HostCredentials};
use super::rotation::{KeyPurpose, RotatedKey};
use crate::machine::locate_on_host;
use jiff::Timestamp;
use kopsrun_backup::HostRoles;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::machine::ComponentKind::ApiServer;
use serde::{Deserialize, Serialize};

pub const SIGNING_KEY_FLAG: &str = "service-account-signing-key-file";

pub fn list_etcd_instances(host: &HostCredentials) -> EtcdInstances {
    EtcdInstances::from_machine(host.machine.clone(), EtcdClusterKind::default())
}

fn describe_key(purpose: KeyPurpose, old: &PemBlock, trust_path: &str) -> RotatedKey {
    RotatedKey {
        purposes: [purpose].into(),
        old: old.clone(),
        new: old.clone(),
        cross: None,
        ancestors: Vec::new(),
        trust_paths: [trust_path.to_owned()].into(),
        client_name: String::new(),
    }
}

/// Finds the CA that signed the leaf certificate in `presented`. Returns `None` if `bundle`, the
/// file at `path`, doesn't trust that CA.
fn find_authority(
    purpose: KeyPurpose,
    path: &str,
    bundle: &CredentialFile,
    presented: &CredentialFile,
) -> Option<RotatedKey> {
    let leaf = presented.sections.first()?.leaf()?;
    let find_issuer = |below: &&PemBlock| {
        let is_issuer = |block: &&PemBlock| !block.has_same_key(below) && below.is_signed_by(block);
        // A bundle may have an expired certificate of a CA beside its new one.
        let trusted = bundle
            .blocks()
            .filter(is_issuer)
            .max_by_key(|block| Some(block.certificate.as_ref()?.not_after));
        trusted.or_else(|| presented.blocks().find(is_issuer))
    };
    let old = find_issuer(&leaf)?;

    // The chain is limited, because hosts may have CAs that sign each other in a cycle.
    let above = std::iter::successors(find_issuer(&old), find_issuer).take(10);
    let ancestors: Vec<_> = above
        .filter(|block| bundle.trusts(block))
        .cloned()
        .collect();
    // Only the etcd CA may be trusted through a CA above it: kubeconfigs that contain only a
    // company's root CA can't be distinguished from those of other clusters.
    let is_trusted = bundle.trusts(old) || purpose == KeyPurpose::Etcd && !ancestors.is_empty();
    let client_name = leaf.as_leaf()?.common_name().to_owned();
    is_trusted.then(|| RotatedKey {
        ancestors,
        client_name,
        ..describe_key(purpose, old, path)
    })
}

fn find_service_account_key(
    host: &HostCredentials,
    signing: &CredentialFile,
) -> Option<RotatedKey> {
    let config = &host.machine.component(ApiServer)?.config;
    let mut flags = config
        .flags
        .iter()
        .filter(|(flag, _)| flag == "service-account-key-file");
    flags.find_map(|(_, value)| {
        let (path, file) = host.find_named(&locate_on_host(config, value)?)?;
        let mut public = file
            .blocks()
            .filter(|block| !block.is_private() && block.certificate.is_none());
        let old =
            public.find(|public| signing.blocks().any(|key| key.is_private_key_of(public)))?;
        Some(describe_key(KeyPurpose::ServiceAccount, old, path))
    })
}

/// Returns each key that the host's components use, or the reason why it can't be identified.
pub fn list_host_keys(
    host: &HostCredentials,
    roles: HostRoles,
) -> Vec<(KeyPurpose, Result<RotatedKey, String>)> {
    let flag = |name| {
        if roles.control_plane {
            host.find_by_flag(ApiServer, name)
        } else {
            None
        }
    };
    let mut pairs = vec![
        (
            KeyPurpose::Kubernetes,
            flag("client-ca-file"),
            flag("kubelet-client-certificate").or_else(|| flag("tls-cert-file")),
        ),
        (
            KeyPurpose::FrontProxy,
            flag("requestheader-client-ca-file"),
            flag("proxy-client-cert-file"),
        ),
    ];
    if roles.etcd
        && let Some(member) = list_etcd_instances(host).member
    {
        for prefix in ["PEER_", ""] {
            let file = |name| host.find_named(member.settings.get(&format!("{prefix}{name}"))?);
            pairs.push((KeyPurpose::Etcd, file("TRUSTED_CA_FILE"), file("CERT_FILE")));
        }
    }

    let mut keys = Vec::new();
    for (purpose, bundle, presented) in pairs {
        if let Some(((bundle_path, bundle), (presented_path, presented))) = bundle.zip(presented) {
            let why = || format!("{bundle_path} doesn't have the CA that signed {presented_path}");
            keys.push((
                purpose,
                find_authority(purpose, bundle_path, bundle, presented).ok_or_else(why),
            ));
        }
    }

    if let Some((signing_path, signing)) = flag(SIGNING_KEY_FLAG) {
        let why = || format!("no --service-account-key-file has the PUBLIC KEY of {signing_path}");
        keys.push((
            KeyPurpose::ServiceAccount,
            find_service_account_key(host, signing).ok_or_else(why),
        ));
    }
    keys
}

/// The end of the validity of a CA that a host uses.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuthorityExpiry {
    pub purpose: KeyPurpose,
    /// The purpose and the subject, for messages.
    pub name: String,
    pub not_after: Timestamp,
}

/// Returns the expiry of each CA among the [`list_host_keys`] that can be identified.
pub fn list_expiries(host: &HostCredentials, roles: HostRoles) -> Vec<AuthorityExpiry> {
    let keys = list_host_keys(host, roles).into_iter();
    let expiries = keys.filter_map(|(purpose, key)| {
        let key = key.ok()?;
        Some(AuthorityExpiry {
            purpose,
            name: key.describe(),
            not_after: key.old.certificate.as_ref()?.not_after,
        })
    });
    expiries.collect()
}
