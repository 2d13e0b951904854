//! Finds the keys of a cluster: those that signed the certificates that its API servers and etcd
//! members present, regardless of file names.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::certs::credential_file::PemBlock;
use crate::facts::certs::host_credentials::{CredentialFile, HostCredentials};
use crate::facts::certs::rotation::{KeyPurpose, RotatedKey};
use crate::facts::machine::locate_on_host;
use crate::state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_backup::HostRoles;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::machine::ComponentKind::ApiServer;

pub(super) const SIGNING_KEY_FLAG: &str = "service-account-signing-key-file";

pub(super) fn list_etcd_instances(host: &HostCredentials) -> EtcdInstances {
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
fn list_host_keys(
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

/// Refuses if the CA of Kubernetes or etcd that one of these hosts uses has expired.
pub(crate) fn refuse_expired_authority(
    site: &ClusterSite,
    hosts: &[String],
    state: &ClusterState,
) -> PlanResult<()> {
    let roles = site.roles();
    let servers = hosts.iter().filter(|host| !roles(host).is_worker());
    // A host that can't be read is left out, because it must not stop a recovery.
    let servers = collect_all(servers.map(|host| state.host(host).credentials().attempt()))?;

    for host in servers.into_iter().flatten() {
        let keys = list_host_keys(host, roles(&host.name))
            .into_iter()
            .filter(|(purpose, _)| *purpose != KeyPurpose::FrontProxy);
        for key in keys.filter_map(|(_, key)| key.ok()) {
            if let Some(old) = &key.old.certificate
                && old.not_after <= state.now()
            {
                let day = old.not_after.strftime("%F");
                let failure = StepFailure::new(format!("{} expired on {day}", key.describe()));
                return Err(failure
                    .hint("renew it first: kopsrun certs renew --ca")
                    .into());
            }
        }
    }
    Ok(())
}

/// Returns the keys that have a purpose for which `is_wanted` is true. A key with several purposes
/// is rotated for all of them.
///
/// # Errors
/// A wanted key can't be identified on one of these control-plane and etcd hosts.
pub(super) fn find_keys(
    servers: &[&HostCredentials],
    roles: impl Fn(&str) -> HostRoles,
    is_wanted: impl Fn(KeyPurpose) -> bool,
) -> Result<Vec<RotatedKey>, StepFailure> {
    let mut keys: Vec<RotatedKey> = Vec::new();
    for host in servers {
        let name = &host.name;
        for (purpose, result) in list_host_keys(host, roles(name)) {
            match result {
                Ok(key) => match keys
                    .iter_mut()
                    .find(|known| known.old.has_same_key(&key.old))
                {
                    Some(known) => {
                        known.purposes.insert(purpose);
                        known.trust_paths.extend(key.trust_paths);
                    }
                    None => keys.push(key),
                },
                Err(why) if is_wanted(purpose) => {
                    let failure = StepFailure::new(format!(
                        "{name}: {} can't be found: {why}",
                        purpose.describe()
                    ));
                    return Err(failure.hint("to leave it as it is, name the others with --only"));
                }
                Err(_) => {}
            }
        }
    }

    keys.retain(|key| key.purposes.iter().any(|purpose| is_wanted(*purpose)));
    Ok(keys)
}
