//! Subjects, and the names that a certificate is for.

use super::der::{self, DerItem, DerReader};
use std::net::IpAddr;

/// Identifier and short name of the parts of a subject, as OpenSSL spells them.
const SUBJECT: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.4", "SN"),
    ("2.5.4.42", "GN"),
    ("2.5.4.12", "title"),
    ("2.5.4.17", "postalCode"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The parts of a subject: identifiers and values, in order.
pub(super) type SubjectParts = Vec<(String, String)>;

/// `reader` is inside of the name.
pub(super) fn read(reader: DerReader<'_>) -> SubjectParts {
    let mut subject = Vec::new();
    for set in reader {
        for mut pair in set.content_reader().map(|pair| pair.content_reader()) {
            if let (Some(oid), Some(value)) =
                (DerReader::next(&mut pair), DerReader::next(&mut pair))
            {
                subject.push((der::format_oid(oid.content), text(value)));
            }
        }
    }
    subject
}

fn text(item: DerItem<'_>) -> String {
    // Letters of two bytes (BMPString); all others are ASCII or UTF-8.
    if item.tag == 0x1e {
        let units: Vec<u16> = item
            .content
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| u16::from_be_bytes(*pair))
            .collect();
        return String::from_utf16_lossy(&units);
    }
    String::from_utf8_lossy(item.content).into_owned()
}

pub(super) fn general_text(item: DerItem<'_>) -> String {
    let plain = || String::from_utf8_lossy(item.content).into_owned();
    match item.tag & 0x1f {
        1 => format!("email:{}", plain()),
        2 => format!("DNS:{}", plain()),
        4 => {
            let mut inside = item.content_reader();
            let subject = DerReader::next(&mut inside)
                .map(|name| read(name.content_reader()))
                .unwrap_or_default();
            let parts: Vec<String> = subject
                .iter()
                .map(|(oid, value)| format!("{}={value}", short_name(oid)))
                .collect();
            format!("dirName:{}", parts.join(","))
        }
        6 => format!("URI:{}", plain()),
        7 => format!("IP:{}", address_text(item.content)),
        8 => format!("RID:{}", der::format_oid(item.content)),
        _ => format!("otherName:{}", hex::encode(item.content)),
    }
}

pub(super) fn short_name(oid: &str) -> String {
    let known = SUBJECT.iter().find(|(known, _)| *known == oid);
    known.map_or(oid, |(_, short)| short).to_owned()
}

fn address_text(bytes: &[u8]) -> String {
    let one = |bytes: &[u8]| -> Option<IpAddr> {
        if let Ok(four) = <[u8; 4]>::try_from(bytes) {
            return Some(four.into());
        }
        <[u8; 16]>::try_from(bytes).ok().map(Into::into)
    };
    if let Some(address) = one(bytes) {
        return address.to_string();
    }
    let (address, mask) = bytes.split_at(bytes.len() / 2);
    let length: u32 = mask.iter().map(|byte| byte.count_ones()).sum();
    one(address).map_or_else(
        || hex::encode(bytes),
        |address| format!("{address}/{length}"),
    )
}
