//! Which keys a cluster has: those that signed what its API servers and etcd members present, whatever their files are called.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::certs::credential_file::PemBlock;
use crate::facts::certs::host_credentials::{CredentialFile, HostCredentials};
use crate::facts::certs::rotation::{KeyPurpose, RotatedKey};
use crate::facts::machine::locate_on_host;
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup::HostRoles;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::machine::ComponentKind::ApiServer;

type NamedFile<'a> = (&'a String, &'a CredentialFile);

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

fn find_authority(
    purpose: KeyPurpose,
    (path, bundle): NamedFile<'_>,
    (_, presented): NamedFile<'_>,
) -> Option<RotatedKey> {
    let leaf = presented.sections.first()?.leaf()?;
    let find_issuer = |below: &&PemBlock| {
        let is_issuer = |one: &&PemBlock| !one.has_same_key(below) && below.is_signed_by(one);
        // A bundle may have an expired certificate of a CA beside its new one.
        let trusted = bundle
            .blocks()
            .filter(is_issuer)
            .max_by_key(|one| Some(one.certificate.as_ref()?.not_after));
        trusted.or_else(|| presented.blocks().find(is_issuer))
    };
    let old = find_issuer(&leaf)?;
    // Hosts may have CAs that sign each other in a circle.
    let above = std::iter::successors(find_issuer(&old), find_issuer).take(10);
    let ancestors = Vec::from_iter(above.filter(|one| bundle.trusts(one)).cloned());
    // Kubeconfigs that have only a company's root can't be told from those of other clusters.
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
    (_, signing): NamedFile<'_>,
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

/// For each key that the host's components use: the key, or why it can't be told.
fn list_host_keys(
    host: &HostCredentials,
    roles: HostRoles,
) -> Vec<(KeyPurpose, Result<RotatedKey, String>)> {
    let flag = |name| {
        host.find_by_flag(ApiServer, name)
            .filter(|_| roles.control_plane)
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
    if let Some(member) = list_etcd_instances(host).member.filter(|_| roles.etcd) {
        for prefix in ["PEER_", ""] {
            let file = |name| host.find_named(member.settings.get(&format!("{prefix}{name}"))?);
            pairs.push((KeyPurpose::Etcd, file("TRUSTED_CA_FILE"), file("CERT_FILE")));
        }
    }
    let mut keys = Vec::new();
    for (purpose, bundle, presented) in pairs {
        if let Some((bundle, presented)) = bundle.zip(presented) {
            let why = || {
                format!(
                    "{} doesn't have the CA that signed {}",
                    bundle.0, presented.0
                )
            };
            keys.push((
                purpose,
                find_authority(purpose, bundle, presented).ok_or_else(why),
            ));
        }
    }
    if let Some(signing) = flag(SIGNING_KEY_FLAG) {
        let why = || {
            format!(
                "no --service-account-key-file has the PUBLIC KEY of {}",
                signing.0
            )
        };
        keys.push((
            KeyPurpose::ServiceAccount,
            find_service_account_key(host, signing).ok_or_else(why),
        ));
    }
    keys
}

/// Hosts that can't be read are left out.
///
/// # Errors
/// On one of these hosts, the CA of Kubernetes or etcd that is in use has expired.
pub(crate) async fn refuse_expired_authority(
    site: &ClusterSite,
    hosts: &[String],
) -> Result<(), StepFailure> {
    let roles = site.roles();
    let servers = hosts.iter().filter(|host| !roles(host).is_worker());
    for host in join_all(servers.map(|host| Box::pin(HostCredentials::read(site, host))))
        .await
        .iter()
        .flatten()
    {
        let keys = list_host_keys(host, roles(&host.remote.name))
            .into_iter()
            .filter(|(purpose, _)| *purpose != KeyPurpose::FrontProxy);
        for key in keys.filter_map(|(_, key)| key.ok()) {
            if let Some(old) = key
                .old
                .certificate
                .as_ref()
                .filter(|one| one.not_after <= Timestamp::now())
            {
                let why = format!(
                    "{} expired on {}",
                    key.describe(),
                    old.not_after.strftime("%F")
                );
                return Err(StepFailure::new(why).hint("renew it first: kopsrun certs renew --ca"));
            }
        }
    }
    Ok(())
}

/// The keys with a purpose that `is_wanted`. One that has several purposes is rotated for all of them.
///
/// # Errors
/// Such a key can't be told on one of these control-plane and etcd hosts.
pub(super) fn find_keys(
    servers: &[HostCredentials],
    roles: impl Fn(&str) -> HostRoles,
    is_wanted: impl Fn(KeyPurpose) -> bool,
) -> Result<Vec<RotatedKey>, StepFailure> {
    let mut keys: Vec<RotatedKey> = Vec::new();
    for host in servers {
        let name = &host.remote.name;
        for (purpose, found) in list_host_keys(host, roles(name)) {
            match found {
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
