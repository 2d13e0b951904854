//! Which certificates there are, who signed them, and which of them are to be made anew. Pure.

use crate::engine::StepFailure;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::find_certificates::FileRights;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    /// Show the plan and change nothing.
    pub plan_only: bool,
    /// Don't ask before the first change.
    pub yes: bool,
}

/// Written down before the first change: another try knows by it which certificates are new.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RenewIntent {
    pub(super) options: RenewOptions,
    /// When all certificates of this renewal begin; to the second.
    pub(super) begin: Timestamp,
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
}

impl SigningAuthority {
    pub(super) fn certificate_use(&self) -> CertificateUse {
        match self.path.contains("etcd") {
            true => CertificateUse::Etcd,
            false => CertificateUse::Kubernetes,
        }
    }
}

/// A certificate that was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeafCertificate {
    pub(super) place: CertificateLocation,
    pub(super) issued: IssuedCertificate,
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
}

/// Why a certificate that has ended isn't given new life, unless it was named: somebody may still have its key who isn't to get in.
fn left_to_end(
    newest: &IssuedCertificate,
    places: &[CertificateLocation],
    options: &RenewOptions,
    now: Timestamp,
) -> Option<String> {
    let is_named = |place: &CertificateLocation| {
        let named = |path: &String| std::path::Path::new(&place.path).starts_with(path);
        options.paths.iter().any(named)
    };
    if newest.not_after > now || places.iter().any(is_named) {
        return None;
    }
    let ended = newest.not_after.strftime("%F");
    if places.iter().all(|place| place.path.starts_with("/root/")) {
        return Some(format!("a user certificate that expired on {ended}"));
    }
    let usual = |place: &CertificateLocation| {
        let name = place.path.rsplit('/').next().unwrap_or_default();
        USUAL.iter().any(|usual| name.starts_with(usual))
    };
    let long = now.duration_since(newest.not_after) > LONG_AGO;
    (long && !places.iter().any(usual))
        .then(|| format!("which expired on {ended}, more than a year ago"))
}

/// What files of certificates begin with that kubeadm and kubespray make: a cluster needs them, however long it was off.
const USUAL: [&str; 11] = [
    "admin",
    "apiserver",
    "client",
    "controller-manager",
    "front-proxy",
    "healthcheck",
    "member",
    "node",
    "peer",
    "scheduler",
    "server",
];

/// Anything else that ended before this is nobody's concern any more.
const LONG_AGO: SignedDuration = SignedDuration::from_hours(24 * 366);

/// Choose. `now` is when it is judged what ends soon.
pub(super) fn plan(
    leaves: Vec<LeafCertificate>,
    authorities: &[SigningAuthority],
    intent: &RenewIntent,
    now: Timestamp,
) -> Result<RenewPlan, StepFailure> {
    let options = &intent.options;
    let mut groups: BTreeMap<String, Vec<LeafCertificate>> = BTreeMap::new();
    for leaf in leaves {
        let group = groups.entry(leaf.issued.identity.clone()).or_default();
        group.push(leaf);
    }
    let (mut targets, mut notes) = (Vec::new(), Vec::new());
    for group in groups.into_values() {
        let newest = group.iter().max_by_key(|leaf| leaf.issued.not_before);
        let Some(newest) = newest.map(|leaf| leaf.issued.clone()) else {
            continue;
        };
        let places: Vec<CertificateLocation> = group
            .into_iter()
            .map(|leaf| leaf.place)
            .filter(|place| options.hosts.contains(&place.host))
            .collect();
        let Some(first) = places.first() else {
            continue;
        };
        let made = newest.not_before == intent.begin;
        let limit = options.within.map(|days| now + hours(days));
        if !made && limit.is_some_and(|limit| newest.not_after > limit) {
            continue;
        }
        if !made && let Some(why) = left_to_end(&newest, &places, options, now) {
            notes.push(format!(
                "not renewed: '{}' ({} on {}), {why}; to renew it: --path {}",
                newest.subject, first.path, first.host, first.path
            ));
            continue;
        }
        let signer = authorities.iter().find(|a| newest.signed_by(&a.issued));
        let Some(authority) = signer else {
            // Those of somebody else's authority, self-signed ones.
            notes.push(format!(
                "not renewed: '{}' ({} on {}), because no host has the private key of its CA '{}'",
                newest.subject, first.path, first.host, newest.issuer
            ));
            continue;
        };
        if options
            .only
            .is_some_and(|only| only != authority.certificate_use())
        {
            continue;
        }
        let not_after = end(&newest, authority, intent, now)?;
        targets.push(RenewTarget {
            authority: authority.clone(),
            issued: newest,
            places,
            not_after,
            made,
        });
    }
    targets.sort_by(|a, b| {
        (a.authority.certificate_use(), &a.issued.subject)
            .cmp(&(b.authority.certificate_use(), &b.issued.subject))
    });
    notes.splice(0..0, describe_targets(&targets));
    Ok(RenewPlan { targets, notes })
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
        .hint("replace the CA on all nodes first"));
    }
    let length = match intent.options.days {
        Some(days) => hours(days),
        None => old.not_after.duration_since(old.not_before),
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
        match target.made {
            true => format!(
                "{realm}: '{}' ({copies}) was renewed by an earlier run and expires {}",
                target.issued.subject,
                day(target.issued.not_after)
            ),
            false => format!(
                "{realm}: '{}' ({copies}) expires {}, after renewal {}",
                target.issued.subject,
                day(target.issued.not_after),
                day(target.not_after)
            ),
        }
    };
    targets.iter().map(line).collect()
}

#[cfg(test)]
#[path = "facts_tests.rs"]
mod tests;
