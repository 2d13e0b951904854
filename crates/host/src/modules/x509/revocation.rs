//! `crl_distribution_points`: where lists of revoked certificates are (RFC 5280, 4.2.1.13).

use super::names::{SubjectParts, attribute_oid, encode_general_name, write};
use super::{der, der::DerReader};
use crate::ModuleFailure;
use serde::Deserialize;

/// Why a certificate may be on the list, by the number of the bit.
const REASONS: [&str; 8] = [
    "key_compromise",
    "ca_compromise",
    "affiliation_changed",
    "superseded",
    "cessation_of_operation",
    "certificate_hold",
    "privilege_withdrawn",
    "aa_compromise",
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DistributionPoint {
    full_name: Option<Vec<String>>,
    relative_name: Option<Vec<String>>,
    crl_issuer: Option<Vec<String>>,
    reasons: Option<Vec<String>>,
}

pub(super) fn points(list: &[DistributionPoint]) -> Result<Vec<u8>, ModuleFailure> {
    let written = list.iter().enumerate().map(|(index, point)| {
        let wrong = |failure: ModuleFailure| {
            failure.with_context(format!(
                "Error while parsing CRL distribution point #{index}"
            ))
        };
        point.write().map_err(wrong)
    });
    let all: Vec<Vec<u8>> = written.collect::<Result<_, _>>()?;
    Ok(der::encode_constructed(der::SEQUENCE, &all))
}

impl DistributionPoint {
    fn write(&self) -> Result<Vec<u8>, ModuleFailure> {
        let names = |list: &[String]| -> Result<Vec<Vec<u8>>, ModuleFailure> {
            list.iter().map(|name| encode_general_name(name)).collect()
        };
        let mut parts = Vec::new();
        let place = match (&self.full_name, &self.relative_name) {
            (Some(_), Some(_)) => {
                return Err(ModuleFailure::new(
                    "full_name and relative_name are mutually exclusive",
                ));
            }
            (Some(list), None) => Some(der::encode_constructed(
                der::context(0, true),
                &names(list)?,
            )),
            (None, Some(list)) => Some(relative(list)?),
            (None, None) => None,
        };
        parts.extend(place.map(|place| der::encode_constructed(der::context(0, true), &[place])));
        if let Some(list) = &self.reasons {
            parts.push(reasons(list)?);
        }
        if let Some(list) = &self.crl_issuer {
            parts.push(der::encode_constructed(
                der::context(2, true),
                &names(list)?,
            ));
        }
        Ok(der::encode_constructed(der::SEQUENCE, &parts))
    }
}

/// `CN=x`, as a set of pairs.
fn relative(list: &[String]) -> Result<Vec<u8>, ModuleFailure> {
    let pair = |text: &String| {
        let (name, value) = text
            .trim_start_matches('/')
            .split_once('=')
            .ok_or_else(|| {
                ModuleFailure::new(format!("relative_name: {text:?} isn't NAME=VALUE"))
            })?;
        Ok((attribute_oid(name.trim())?, value.trim().to_owned()))
    };
    let subject: SubjectParts = list
        .iter()
        .map(pair)
        .collect::<Result<_, ModuleFailure>>()?;
    // A subject is a list of such sets; here all pairs are in one.
    let whole = write(&subject);
    let sets = DerReader(&whole).need(der::SEQUENCE)?;
    let pairs: Vec<Vec<u8>> = sets
        .content_reader()
        .map(|set| set.content.to_vec())
        .collect();
    Ok(der::encode_constructed(der::context(1, true), &pairs))
}

fn reasons(list: &[String]) -> Result<Vec<u8>, ModuleFailure> {
    let mut bits = 0_u16;
    for reason in list {
        let at = REASONS.iter().position(|known| known == reason);
        let at = at.ok_or_else(|| {
            ModuleFailure::new(format!(
                "reasons: {reason:?} isn't one of {}",
                REASONS.join(", ")
            ))
        })?;
        bits |= 0x4000 >> at;
    }
    let content = der::flags(bits);
    Ok(der::item(der::context(1, false), &content))
}
