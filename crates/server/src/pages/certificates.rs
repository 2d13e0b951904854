//! Certificates: those that need attention, or all.

use super::charts;
use super::request::PageRequest;
use axum::response::Response;
use indexmap::IndexMap;
use jiff::Timestamp;
use kopsrun_facts::certs::list_certs::{CertificateLine as Certificate, CertificateState};
use minijinja::context;
use minijinja::value::Serde;
use serde::Serialize;
use std::collections::BTreeSet;

/// One certificate with all its places: it is copied to many.
#[derive(Serialize)]
struct CertificateCopies<'a> {
    subject: &'a str,
    not_after: Timestamp,
    days: i64,
    expires_soon: bool,
    problems: BTreeSet<&'a str>,
    places: Vec<(&'a str, &'a str)>,
}

fn group_copies(lines: &[Certificate]) -> Vec<CertificateCopies<'_>> {
    let mut all: IndexMap<_, CertificateCopies<'_>> = IndexMap::new();
    for line in lines {
        let one = &line.found.certificate;
        let same = (&one.spki_sha256, one.not_after, &one.subject);
        let copies = all.entry(same).or_insert_with(|| CertificateCopies {
            subject: &one.subject,
            not_after: one.not_after,
            days: line.days,
            expires_soon: line.state > CertificateState::Fine,
            problems: BTreeSet::new(),
            places: Vec::new(),
        });
        copies
            .problems
            .extend(line.problems.iter().map(String::as_str));
        copies.places.push((&line.node, &line.found.place));
    }
    all.into_values().collect()
}

pub(super) async fn show(page: PageRequest) -> Response {
    let Some(seen) = page.service.cluster_cache.latest() else {
        return page.render("certificates.html", context! {});
    };
    let listing = &seen.certificates;
    let (mut shown, good): (Vec<_>, Vec<_>) = group_copies(&listing.certificates)
        .into_iter()
        .partition(|one| one.expires_soon || !one.problems.is_empty());
    let operations: &[&str] = if seen.overview.is_rotating {
        &["commit-rotation", "rotate-certificates", "revert-rotation"]
    } else {
        &["renew-certificates", "rotate-certificates"]
    };
    let counts = context! {
        total => shown.len() + good.len(),
        bad => shown.len(),
        next_days => seen.overview.certificate.as_ref().map(|next| next.days),
        is_rotating => seen.overview.is_rotating,
        ..page.operation_forms(operations)
    };
    if page.wants_all() {
        shown.extend(good);
    }
    let values = context! {
        plot => Serde(charts::draw_certificates(listing)),
        unread_hosts => seen.count_unread_hosts(),
        certificates => Serde(&shown),
        unread => Serde(&listing.unread),
        all => page.wants_all(),
        ..counts
    };
    page.render("certificates.html", values)
}
