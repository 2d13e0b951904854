//! Sorts the certificates of all hosts into leaf certificates and the CAs that may sign. No I/O.

use super::facts::{CertificateLocation, LeafCertificate, RenewOptions, SigningAuthority};
use kopsrun_backup::HostRoles;
use kopsrun_facts::certs::certificate_summary::CertificateSummary;
use kopsrun_facts::certs::credential_file::CLIENT_CERTIFICATE;
use kopsrun_facts::certs::host_certificates::{CertificateFile, HostCertificates};
use kopsrun_facts::certs::kubelet_files;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups};

#[derive(Default)]
pub(super) struct ClusterCertificates {
    pub(super) leaves: Vec<LeafCertificate>,
    pub(super) authorities: Vec<SigningAuthority>,
    /// Every CA on the selected hosts, with or without its key.
    pub(super) trusted: Vec<CertificateSummary>,
    /// A note for each file that should hold a certificate or a key, and doesn't.
    pub(super) damaged: Vec<String>,
}

/// Returns the certificates of the selected hosts, and of those whose CAs may sign. Refuses if a
/// selected host can't be read.
pub(super) fn collect_certificates(
    site: &ClusterSite,
    options: &RenewOptions,
    state: &ClusterState,
) -> PlanResult<ClusterCertificates> {
    let roles = site.roles();
    let hosts = site.inventory.hosts();
    let mut hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    hosts.retain(|host| !roles(host).is_worker() || options.hosts.contains(host));
    let results = collect_all(
        hosts
            .iter()
            .map(|host| state.host(host).certificates_with(&options.paths).attempt()),
    )?;

    let mut all = ClusterCertificates::default();
    let mut unread = Vec::new();
    for (host, result) in hosts.iter().zip(results) {
        let is_selected = options.hosts.contains(host);
        match result {
            Ok(stored) => {
                all.add_host(host, roles(host), stored);
                if is_selected {
                    all.add_selected_host(host, stored, options);
                }
            }
            Err(why) if is_selected => unread.push((host.clone(), why)),
            // A host that is not selected is read only for its CA keys. Without it, the signing CA
            // is found on another host, or reported as missing.
            Err(_) => {}
        }
    }
    if !unread.is_empty() {
        return Err(refuse_unread(site, options, &unread).into());
    }

    all.find_signers(state)?;
    all.leaves.retain(|leaf| leaf.is_of_cluster(options));
    Ok(all)
}

fn refuse_unread(
    site: &ClusterSite,
    options: &RenewOptions,
    unread: &[(String, OperationError)],
) -> OperationError {
    let hosts: Vec<&str> = unread.iter().map(|(host, _)| host.as_str()).collect();
    let names = hosts.join(", ");
    let limit = groups::advise_limit(
        "or renew only the other hosts",
        site,
        &options.hosts,
        &hosts,
    );
    OperationError::new(format!(
        "{names} can't be read, so old certificates would stay"
    ))
    .with_causes(unread)
    .hint(limit)
}

impl ClusterCertificates {
    pub(super) fn list_issuers(&self) -> Vec<String> {
        self.leaves
            .iter()
            .map(|leaf| leaf.issued.issuer.clone())
            .collect()
    }

    /// Adds the leaf certificates and the signing CAs of a host.
    fn add_host(&mut self, host: &str, roles: HostRoles, stored: &HostCertificates) {
        for file in &stored.files {
            self.leaves.extend(list_leaves(host, roles, file));
        }

        for found in &stored.authorities {
            let authority = SigningAuthority::new(
                host,
                roles,
                found.summary.clone(),
                found.path.clone(),
                found.key_path.clone(),
            );
            self.authorities.extend(authority.map(|mut authority| {
                authority.is_of_etcd |= found.is_found_through_etcd;
                authority
            }));
        }
    }

    /// Adds the trusted CAs and the damaged files of a host whose certificates are renewed.
    fn add_selected_host(&mut self, host: &str, stored: &HostCertificates, options: &RenewOptions) {
        let all = stored.files.iter().flat_map(|file| &file.certificates);
        let authorities = all.filter(|found| found.entry.is_none() && found.summary.ca);
        self.trusted
            .extend(authorities.map(|found| found.summary.clone()));

        for path in stored.damaged.iter().chain(&stored.misplaced_directories) {
            if !kubelet_files::is_read_at_start(path) || options.names_path(path) {
                self.damaged.push(format!(
                    "not renewed: {path} on {host} is empty or damaged; to bring it back: kopsrun restore certs {host}"
                ));
            }
        }
    }

    /// Sets the signer of each leaf certificate to the first CA that has signed it.
    fn find_signers(&mut self, state: &ClusterState) -> PlanResult<()> {
        let find_signer = |leaf: &LeafCertificate| -> PlanResult<Option<usize>> {
            let authorities = self.authorities.iter();
            let answers = authorities.map(|ca| state.is_signed_by(&leaf.issued, &ca.issued));
            Ok(collect_all(answers)?
                .iter()
                .position(|has_signed| *has_signed))
        };
        let signers = collect_all(self.leaves.iter().map(find_signer))?;

        for (leaf, signer) in self.leaves.iter_mut().zip(signers) {
            leaf.signer = signer;
        }
        Ok(())
    }
}

/// Returns the first certificate of a PEM file unless it is a CA, or the client certificates of a
/// kubeconfig.
fn list_leaves(host: &str, roles: HostRoles, file: &CertificateFile) -> Vec<LeafCertificate> {
    let candidates = file
        .certificates
        .iter()
        .enumerate()
        .filter(|(index, found)| {
            let entry = found.entry.as_deref();
            entry.map_or(*index == 0, |entry| entry == CLIENT_CERTIFICATE)
        });

    let mut leaves = Vec::new();
    for (position, (_, found)) in candidates.enumerate() {
        if found.summary.ca {
            continue;
        }
        leaves.push(LeafCertificate {
            place: CertificateLocation {
                host: host.to_owned(),
                path: file.path.clone(),
                names: file.usage.names.clone(),
                rights: file.rights.clone(),
            },
            roles,
            issued: found.summary.clone(),
            signer: None,
            key: file.key_path.clone(),
            is_read_by_etcd: file.usage.is_read_by_etcd,
            has_unknown_reader: file.usage.is_indirect
                || kubelet_files::is_read_at_start(&file.path),
            is_first_in_file: position == 0,
        });
    }
    leaves
}
