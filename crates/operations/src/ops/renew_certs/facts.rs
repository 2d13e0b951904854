//! Which certificates there are, who signed them, and which of them are to be made anew. Pure.

use super::remaining::{RemainingCertificates, signing_request_hint};
use super::{kubelet, subjects};
use crate::engine::StepFailure;
use crate::facts::certs::kubelet_files::{is_client_certificate, is_rotated};
use crate::facts::certs::list_certs::SOON;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::HostRoles;
use kopsrun_backup::find_certificates::FileRights;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// How far the clocks of nodes may be apart.
pub(super) const SKEW: SignedDuration = SignedDuration::from_mins(5);

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateUse {
    Etcd,
    Kubernetes,
}

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RenewOptions {
    /// Hosts whose files are written.
    pub hosts: Vec<String>,
    /// Files and directories beside the usual ones.
    pub paths: Vec<String>,
    /// Only certificates of one realm.
    pub only: Option<CertificateUse>,
    /// Only those that end within so many days.
    pub within: Option<i64>,
    /// How many days new ones last; none: as long as the old ones.
    pub days: Option<i64>,
    /// A due certificate that can't be renewed is only a note of the plan: the later steps of `apply` and `recover` don't depend on it.
    #[serde(skip)]
    pub is_best_effort: bool,
}

impl RenewOptions {
    /// The operator has asked for this file with `--path`.
    pub(super) fn names_path(&self, file: &str) -> bool {
        self.paths
            .iter()
            .any(|path| Path::new(file).starts_with(path))
    }
}

/// Written down before the first change: another try knows by it which certificates are new.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RenewIntent {
    pub(super) options: RenewOptions,
    /// When all certificates of this renewal begin; to the second.
    pub(super) begin: Timestamp,
    /// Hosts whose control plane worked when a try began. If one is down later, the renewal may be the cause.
    #[serde(default)]
    pub(super) healthy_hosts: BTreeSet<String>,
}

/// Where a certificate lies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CertificateLocation {
    pub(super) host: String,
    /// The file; a kubeconfig carries it inside.
    pub(super) path: String,
    pub(super) rights: FileRights,
}

/// A certificate that may sign, and the host and file that hold its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SigningAuthority {
    pub(super) issued: IssuedCertificate,
    pub(super) host: String,
    pub(super) path: String,
    pub(super) key: String,
    pub(super) is_of_etcd: bool,
    _is_of_trusted_host: (),
}

impl SigningAuthority {
    /// None on a worker: it can make a CA of any name, and must not sign for other hosts.
    pub(super) fn new(
        (host, roles): (&str, HostRoles),
        issued: IssuedCertificate,
        [path, key]: [String; 2],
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

/// A certificate that was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeafCertificate {
    pub(super) place: CertificateLocation,
    /// Of the host that has it.
    pub(super) roles: HostRoles,
    pub(super) issued: IssuedCertificate,
    /// The file with its private key.
    pub(super) key: Option<String>,
    pub(super) is_read_by_etcd: bool,
}

impl LeafCertificate {
    /// For one whose CA can't say it.
    fn certificate_use(&self) -> CertificateUse {
        if self.is_read_by_etcd || self.place.path.contains("etcd") {
            CertificateUse::Etcd
        } else {
            CertificateUse::Kubernetes
        }
    }
}

/// A certificate to be made anew: one, however many files it lies in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RenewTarget {
    /// The newest that there is.
    pub(super) issued: IssuedCertificate,
    pub(super) authority: SigningAuthority,
    pub(super) places: Vec<CertificateLocation>,
    pub(super) not_after: Timestamp,
    /// It is new already: an earlier try made it.
    pub(super) made: bool,
}

/// What will be done, and what a person has to know first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RenewPlan {
    pub(super) targets: Vec<RenewTarget>,
    pub(super) notes: Vec<String>,
    /// A certificate that is still valid was due, and is left because of its subject. Somebody may depend on it.
    pub(super) leaves_valid_ones: bool,
    pub(super) remaining: RemainingCertificates,
}

/// Choose. `now` is when it is judged what ends soon.
///
/// Whether a file is renewed depends on that file alone, and only a certificate with the signature of a known CA counts: any host can
/// show a look-alike of another host's.
pub(super) fn plan(
    leaves: Vec<LeafCertificate>,
    authorities: &[SigningAuthority],
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<RenewPlan, StepFailure> {
    let options = &intent.options;
    let (mut targets, mut notes) = (Vec::new(), Vec::new());
    // Copies of a certificate get one successor. For each: the newest copy, and the files that are due.
    let mut groups: BTreeMap<(usize, String), (IssuedCertificate, Vec<CertificateLocation>)> =
        BTreeMap::new();
    let mut signers: BTreeMap<Vec<u8>, Option<usize>> = BTreeMap::new();
    let (mut reported, mut leaves_valid_ones) = (BTreeSet::new(), false);
    let mut remaining = RemainingCertificates::default();
    // Without --within every certificate is renewed, but one that can't be is a failure only when its end is near.
    let soon = now + options.within.map_or(SOON, hours);
    for leaf in leaves {
        let LeafCertificate { place, issued, .. } = &leaf;
        let signer = *(signers.entry(issued.der.clone()))
            .or_insert_with(|| authorities.iter().position(|a| issued.signed_by(&a.issued)));
        let made = issued.not_before == intent.begin;
        let limit = options.within.map(|days| now + hours(days));
        let is_selected = options.hosts.contains(&place.host);
        let is_named = options.names_path(&place.path);
        let renews_itself =
            is_rotated(&place.path) && !is_named && !kubelet::is_overdue(issued, now);
        let used_for = signer.map_or_else(
            || leaf.certificate_use(),
            |signer| authorities[signer].certificate_use(),
        );
        let mut is_due = is_selected
            && options.only.is_none_or(|only| only == used_for)
            && (made || !renews_itself && limit.is_none_or(|limit| issued.not_after <= limit));
        // The system's trust store holds certificates of other machines.
        let is_counted =
            is_selected && !place.path.starts_with("/usr/local/share/ca-certificates/");
        let mut tell = |why: String| {
            if reported.insert((issued.der.clone(), why.clone())) {
                let (subject, path, host) = (&issued.subject, &place.path, &place.host);
                notes.push(format!(
                    "not renewed: '{subject}' ({path} on {host}), {why}"
                ));
            }
        };
        let Some(signer) = signer else {
            // Those of somebody else's authority, self-signed ones.
            if is_due {
                tell(format!(
                    "because no control-plane node or etcd member has the private key of its CA '{}'",
                    issued.issuer
                ));
            }
            // Root on a worker could else plant any subject, and have the operator get it signed.
            let is_foreign =
                leaf.roles.is_worker() && subjects::reason_to_leave(&leaf, now).is_some();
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
            tell(format!(
                "{why}; to renew it: --limit {} --path {}",
                place.host, place.path
            ));
            is_due = false;
            leaves_valid_ones |= issued.not_after > now;
            // A user's certificate may have been left to expire on purpose.
            if issued.not_after <= soon
                && (issued.not_after > now || is_client_certificate(&place.path))
            {
                let (subject, path, host) = (&issued.subject, &place.path, &place.host);
                remaining.add_due(&leaf, format!("if '{subject}' belongs on {host}, renew it: kopsrun certs renew --limit {host} --path {path}"));
            }
        }
        if is_counted && !is_due {
            remaining.add_leaf(&leaf);
        }
        let group = groups.entry((signer, issued.identity.clone()));
        let (newest, places) = group.or_insert_with(|| (issued.clone(), Vec::new()));
        if issued.not_before > newest.not_before {
            newest.clone_from(issued);
        }
        places.extend(is_due.then(|| place.clone()));
    }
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
    notes.splice(0..0, describe_targets(&targets));
    Ok(RenewPlan {
        targets,
        notes,
        leaves_valid_ones,
        remaining,
    })
}

pub(super) fn hours(days: i64) -> SignedDuration {
    SignedDuration::from_hours(days.clamp(0, 36_500) * 24)
}

/// As long as the old one lasted, or as was asked; never beyond the authority.
fn end(
    old: &IssuedCertificate,
    authority: &SigningAuthority,
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<Timestamp, StepFailure> {
    let last = authority.issued.not_after;
    if last <= now {
        return Err(StepFailure::new(format!(
            "the CA '{}' expired on {}: certificates that it signs are not accepted",
            authority.issued.subject,
            last.strftime("%F")
        ))
        .hint("renew the CA first: kopsrun certs renew --ca"));
    }
    let old_length = old.not_after.duration_since(old.not_before);
    let length = match intent.options.days {
        Some(days) => hours(days),
        // A copy of such a lifetime would expire at once. A year is kubeadm's.
        None if old_length < hours(1) => hours(365),
        None => old_length,
    };
    let wanted = (intent.begin + SKEW).checked_add(length);
    Ok(wanted.map_or(last, |wanted| wanted.min(last)))
}

fn describe_targets(targets: &[RenewTarget]) -> Vec<String> {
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

#[cfg(test)]
#[path = "facts_tests.rs"]
mod tests;
