//! Decides which certificates are renewed, and by which CA. Performs no I/O.

use super::remaining::{RemainingCertificates, signing_request_hint};
use super::{kubelet, subjects};
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::HostRoles;
use kopsrun_backup::find_certificates::FileRights;
use kopsrun_cluster::machine::layout::ADMIN_KUBECONFIG;
use kopsrun_facts::certs::certificate_summary::CertificateSummary;
use kopsrun_facts::certs::credential_paths::is_in_trust_store;
use kopsrun_facts::certs::kubelet_files::{has_rotated_name, is_client_certificate, is_rotated};
use kopsrun_facts::certs::list_certs::EXPIRY_WARNING_PERIOD;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The tolerated difference between the clocks of nodes.
pub(super) const SKEW: SignedDuration = SignedDuration::from_mins(5);

/// The system that a certificate belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateUse {
    Etcd,
    Kubernetes,
}

/// Options of `certs renew`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RenewOptions {
    /// The hosts whose certificates are renewed.
    pub hosts: Vec<String>,
    /// Files and directories to search in addition to the usual ones.
    pub paths: Vec<String>,
    /// Renew only the certificates of etcd, or only those of Kubernetes.
    pub only: Option<CertificateUse>,
    /// Renew only certificates that expire within this many days.
    pub within: Option<i64>,
    /// The lifetime of new certificates in days, or `None` for that of the old ones.
    pub days: Option<i64>,
    /// Only add a note to the plan, and do not fail, if a due certificate cannot be renewed. The
    /// later steps of `apply` and `recover` do not depend on such a certificate.
    #[serde(skip)]
    pub is_best_effort: bool,
}

impl RenewOptions {
    /// Returns true if the operator has named this file or its directory with `--path`.
    pub(super) fn names_path(&self, file: &str) -> bool {
        self.paths
            .iter()
            .any(|path| Path::new(file).starts_with(path))
    }
}

/// The decisions of a renewal. They are recorded before the first change, so that a later attempt
/// can recognize the new certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RenewIntent {
    pub(super) options: RenewOptions,
    /// The `notBefore` of all certificates of this renewal, in whole seconds.
    pub(super) begin: Timestamp,
    /// The hosts whose control plane was healthy when an attempt began. If one of them is down
    /// later, the renewal may be the cause.
    #[serde(default)]
    pub(super) healthy_hosts: BTreeSet<String>,
}

/// The host and file in which a certificate is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CertificateLocation {
    pub(super) host: String,
    /// The path of a PEM file, or of a kubeconfig that embeds the certificate.
    pub(super) path: String,
    /// The paths by which the components' settings name the file. They may be links.
    pub(super) names: Vec<String>,
    pub(super) rights: FileRights,
}

impl CertificateLocation {
    /// Returns the path of the file, and its other names.
    pub(super) fn list_paths(&self) -> impl Iterator<Item = &str> {
        let others = self.names.iter().filter(|name| **name != self.path);
        [&self.path].into_iter().chain(others).map(String::as_str)
    }
}

/// A CA that may sign, with the host and the file that hold its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SigningAuthority {
    pub(super) issued: CertificateSummary,
    pub(super) host: String,
    pub(super) path: String,
    pub(super) key: String,
    pub(super) is_of_etcd: bool,
    _is_of_trusted_host: (),
}

impl SigningAuthority {
    /// Returns `None` if the host is a worker. A worker can create a CA with any name, and must not
    /// sign for other hosts.
    pub(super) fn new(
        host: &str,
        roles: HostRoles,
        issued: CertificateSummary,
        path: String,
        key: String,
    ) -> Option<Self> {
        (!roles.is_worker()).then(|| Self {
            is_of_etcd: path.contains("etcd"),
            issued,
            host: host.to_owned(),
            path,
            key,
            _is_of_trusted_host: (),
        })
    }

    pub(super) fn certificate_use(&self) -> CertificateUse {
        if self.is_of_etcd {
            CertificateUse::Etcd
        } else {
            CertificateUse::Kubernetes
        }
    }
}

/// A leaf certificate that was found in a file on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeafCertificate {
    pub(super) place: CertificateLocation,
    /// The roles of the host that has the file.
    pub(super) roles: HostRoles,
    pub(super) issued: CertificateSummary,
    /// The index of the [`SigningAuthority`] that has signed it, or `None` if none has.
    pub(super) signer: Option<usize>,
    /// The file with its private key.
    pub(super) key: Option<String>,
    pub(super) is_read_by_etcd: bool,
    /// True if a process may read the file that a renewal would not restart.
    pub(super) has_unknown_reader: bool,
    /// False for the further client certificates of a kubeconfig, which are never replaced.
    pub(super) is_first_in_file: bool,
}

impl LeafCertificate {
    /// Returns false for a certificate of another CA that a renewal would leave in any case, such as
    /// the one that a kubelet signs itself.
    pub(super) fn is_of_cluster(&self, options: &RenewOptions) -> bool {
        let is_meant = !self.has_unknown_reader || options.names_path(&self.place.path);
        self.signer.is_some() || is_meant && self.is_first_in_file
    }

    /// Guesses the use from the file, for a certificate whose signing CA is not available.
    fn certificate_use(&self) -> CertificateUse {
        if self.is_read_by_etcd || self.place.path.contains("etcd") {
            CertificateUse::Etcd
        } else {
            CertificateUse::Kubernetes
        }
    }
}

/// A certificate to renew. All files with a copy of it form one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RenewTarget {
    /// The newest of the existing copies.
    pub(super) issued: CertificateSummary,
    pub(super) authority: SigningAuthority,
    pub(super) places: Vec<CertificateLocation>,
    pub(super) not_after: Timestamp,
    /// True if an earlier attempt has already created the new certificate.
    pub(super) made: bool,
}

/// The certificates to renew, and the notes that the operator must read first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RenewPlan {
    pub(super) targets: Vec<RenewTarget>,
    pub(super) notes: Vec<String>,
    /// True if a file is damaged, or if a due certificate that is still valid is not renewed although
    /// its CA could sign. Somebody may depend on it.
    pub(super) is_incomplete: bool,
    pub(super) remaining: RemainingCertificates,
}

/// The copies of each certificate, by the index of its CA and by its identity. A value holds the
/// newest copy and the files that are due. All copies get the same successor.
type CertificateGroups = BTreeMap<(usize, String), (CertificateSummary, Vec<CertificateLocation>)>;

/// Chooses the certificates to renew. Remaining lifetimes are measured from `now`.
///
/// The decision for a file depends on that file alone, and only a certificate that a known CA has
/// signed counts, because any host can present an imitation of another host's certificate.
pub(super) fn plan(
    leaves: Vec<LeafCertificate>,
    authorities: &[SigningAuthority],
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<RenewPlan, OperationError> {
    let options = &intent.options;
    let mut notes = Vec::new();
    let mut groups = CertificateGroups::new();
    let mut reported = BTreeSet::new();
    let mut is_incomplete = false;
    let mut remaining = RemainingCertificates::default();
    // Without --within all certificates are due, but one that can't be renewed is a failure only if
    // it expires soon.
    let soon = now + options.within.map_or(EXPIRY_WARNING_PERIOD, hours);

    for leaf in leaves {
        let LeafCertificate { place, issued, .. } = &leaf;
        let is_selected = options.hosts.contains(&place.host);
        let is_named = options.names_path(&place.path);
        let authority = leaf.signer.map(|signer| &authorities[signer]);
        let mut is_due = is_selected && needs_renewal(&leaf, authority, intent, now);
        let is_counted = is_selected && !is_in_trust_store(&place.path);

        let subject = &issued.subject;
        let CertificateLocation { host, path, .. } = place;
        if is_due && path == ADMIN_KUBECONFIG && issued.not_after <= now + EXPIRY_WARNING_PERIOD {
            notes.push(format!(
                "copies of {path} on {host}, such as a user's ~/.kube/config, keep their old certificate: copy the file again afterwards"
            ));
        }
        let mut report_skipped = |why: String| {
            if reported.insert((issued.fingerprint.clone(), why.clone())) {
                notes.push(format!(
                    "not renewed: '{subject}' ({path} on {host}), {why}"
                ));
            }
        };

        if is_due && !leaf.is_first_in_file {
            report_skipped("which is not the first client certificate of that file".to_owned());
            is_due = false;
            is_incomplete |= issued.not_after > now;
        }

        let Some(signer) = leaf.signer else {
            // The certificate is self-signed, or comes from an external CA.
            if is_due {
                report_skipped(format!(
                    "because no control-plane node or etcd member has the private key of its CA '{}'",
                    issued.issuer
                ));
            }
            // Ignore other identities on a worker. Otherwise root on a worker could plant any
            // subject, and have the operator get it signed.
            let is_foreign = leaf.roles.is_worker() && subjects::check_leaf(&leaf, now).is_some();
            if is_counted && !is_foreign {
                remaining.add_leaf(&leaf);
                if is_due && issued.not_after <= soon {
                    remaining.add_due(&leaf, signing_request_hint(&leaf));
                }
            }
            continue;
        };

        if is_due
            && !is_named
            && let Some(why) = subjects::reason_to_leave(&leaf, now)
        {
            report_skipped(format!(
                "{why}; to renew it: --limit {} --path {}",
                place.host, place.path
            ));
            is_due = false;
            is_incomplete |= issued.not_after > now;
            // A user's certificate may have been left to expire on purpose.
            if issued.not_after <= soon
                && (issued.not_after > now || is_client_certificate(&place.path))
            {
                remaining.add_due(
                    &leaf,
                    suggest_command(
                        format!("if '{subject}' belongs on {host}, renew it"),
                        "kopsrun certs renew --limit",
                    )
                    .value(&host)
                    .words("--path")
                    .value(&path),
                );
            }
        }

        if is_counted && !is_due {
            remaining.add_leaf(&leaf);
        }
        add_copy(&mut groups, signer, &leaf, is_due);
    }

    let targets = build_targets(groups, authorities, intent, now)?;
    Ok(RenewPlan {
        targets,
        notes,
        is_incomplete,
        remaining,
    })
}

/// Adds a leaf certificate to the group of its copies. `signer` is the index of its CA.
fn add_copy(groups: &mut CertificateGroups, signer: usize, leaf: &LeafCertificate, is_due: bool) {
    let issued = &leaf.issued;
    let group = groups.entry((signer, issued.identity.clone()));
    let (newest, places) = group.or_insert_with(|| (issued.clone(), Vec::new()));
    if issued.not_before > newest.not_before {
        newest.clone_from(issued);
    }
    if is_due {
        places.push(leaf.place.clone());
    }
}

/// Returns true if the certificate matches `--only`, and either is due or was created by an earlier
/// attempt of this renewal. `authority` is the CA that signed it, if its key is available.
fn needs_renewal(
    leaf: &LeafCertificate,
    authority: Option<&SigningAuthority>,
    intent: &RenewIntent,
    now: Timestamp,
) -> bool {
    let LeafCertificate { place, issued, .. } = leaf;
    let options = &intent.options;
    let is_from_this_run = issued.not_before == intent.begin;
    let limit = options.within.map(|days| now + hours(days));
    let is_named = options.names_path(&place.path);
    let is_of_kubelet =
        is_rotated(&place.path) || leaf.has_unknown_reader && has_rotated_name(&place.path);
    let renews_itself = is_of_kubelet && !is_named && !kubelet::is_overdue(issued, now);
    let used_for =
        authority.map_or_else(|| leaf.certificate_use(), SigningAuthority::certificate_use);

    options.only.is_none_or(|only| only == used_for)
        && (is_from_this_run
            || !renews_itself && limit.is_none_or(|limit| issued.not_after <= limit))
}

/// Builds one target for each group that has a due file, sorted by use and subject.
fn build_targets(
    groups: CertificateGroups,
    authorities: &[SigningAuthority],
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<Vec<RenewTarget>, OperationError> {
    let mut targets = Vec::new();
    for ((signer, _), (newest, places)) in groups {
        if places.is_empty() {
            continue;
        }
        let authority = &authorities[signer];
        targets.push(RenewTarget {
            authority: authority.clone(),
            not_after: end(&newest, authority, intent, now)?,
            made: newest.not_before == intent.begin,
            issued: newest,
            places,
        });
    }

    targets.sort_by(|a, b| {
        (a.authority.certificate_use(), &a.issued.subject)
            .cmp(&(b.authority.certificate_use(), &b.issued.subject))
    });
    Ok(targets)
}

/// Converts a number of days to a duration, limited to between zero and 100 years.
pub(super) fn hours(days: i64) -> SignedDuration {
    SignedDuration::from_hours(days.clamp(0, 36_500) * 24)
}

/// Returns the expiry time of the new certificate. Its lifetime is that of `--days` or of the old
/// certificate, but it never outlasts the CA.
fn end(
    old: &CertificateSummary,
    authority: &SigningAuthority,
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<Timestamp, OperationError> {
    let last = authority.issued.not_after;
    if last <= now {
        return Err(OperationError::new(format!(
            "the CA '{}' expired on {}: certificates that it signs are not accepted",
            authority.issued.subject,
            last.strftime("%F")
        ))
        .hint(suggest_command(
            "renew the CA first",
            "kopsrun certs renew --ca",
        )));
    }

    let old_length = old.not_after.duration_since(old.not_before);
    let length = match intent.options.days {
        Some(days) => hours(days),
        // With so short a lifetime it would expire at once. One year is kubeadm's default.
        None if old_length < hours(1) => hours(365),
        None => old_length,
    };
    let wanted = (intent.begin + SKEW).checked_add(length);
    Ok(wanted.map_or(last, |wanted| wanted.min(last)))
}

pub(super) fn describe_targets(targets: &[RenewTarget]) -> Vec<String> {
    let line = |target: &RenewTarget| {
        let realm = match target.authority.certificate_use() {
            CertificateUse::Etcd => "etcd",
            CertificateUse::Kubernetes => "Kubernetes",
        };
        let copies = match target.places.len() {
            1 => format!("{} on {}", target.places[0].path, target.places[0].host),
            count => format!("{} in {count} files", target.places[0].path),
        };
        let day = |at: Timestamp| at.strftime("%F").to_string();

        if target.made {
            format!(
                "{realm}: '{}' ({copies}) was renewed by an earlier run and expires {}",
                target.issued.subject,
                day(target.issued.not_after)
            )
        } else {
            format!(
                "{realm}: '{}' ({copies}) expires {}, after renewal {}",
                target.issued.subject,
                day(target.issued.not_after),
                day(target.not_after)
            )
        }
    };
    targets.iter().map(line).collect()
}

/// Returns one note about all targets, or `None` if there are none.
pub(super) fn summarize_targets(targets: &[RenewTarget]) -> Option<String> {
    let before = targets.iter().map(|target| target.issued.not_after).min()?;
    let after = targets.iter().map(|target| target.not_after).min()?;
    Some(format!(
        "{} (-v lists them): the first expires {}, after renewal {}",
        kopsrun_step_engine::wording::count_of(targets.len(), "certificate"),
        before.strftime("%F"),
        after.strftime("%F")
    ))
}

#[cfg(test)]
#[path = "facts_tests.rs"]
mod tests;
