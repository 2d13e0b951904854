//! Extensions of requests: written from arguments, compared, and told.

use super::der::{self, DerItem, DerReader};
use super::document::{X509Document, X509Extension};
use super::key::colons;
use super::names::{encode_general_name, general_text};
use super::oids::{
    AUTHORITY_ACCESS, AUTHORITY_KEY, BASIC_CONSTRAINTS, EXTENDED_KEY_USAGE, KEY_USAGE,
    NAME_CONSTRAINTS, PURPOSES, SAN, SUBJECT_KEY, TLS_FEATURE, USES,
};
use crate::ModuleFailure;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The names that something is for.
pub(super) fn names(list: &[String]) -> Result<Vec<u8>, ModuleFailure> {
    let names: Vec<Vec<u8>> = list
        .iter()
        .map(|name| encode_general_name(name))
        .collect::<Result<_, _>>()?;
    Ok(der::encode_constructed(der::SEQUENCE, &names))
}

pub(super) fn key_usage(list: &[String]) -> Result<Vec<u8>, ModuleFailure> {
    let mut flags = 0_u16;
    for name in list {
        let found = USES
            .iter()
            .find(|(_, short, long)| short == name || long == name);
        let bit = match (found, name.as_str()) {
            (Some((bit, ..)), _) => *bit,
            (None, "contentCommitment") => 1,
            _ => {
                return Err(ModuleFailure::new(format!(
                    "key_usage: {name:?} isn't known"
                )));
            }
        };
        flags |= 0x8000 >> bit;
    }
    Ok(der::item(der::BITS, &der::flags(flags)))
}

pub(super) fn purposes(list: &[String]) -> Result<Vec<u8>, ModuleFailure> {
    let one = |name: &String| {
        let known = PURPOSES
            .iter()
            .find(|(_, short, long)| short == name || long == name);
        let oid = known.map_or(name.as_str(), |(oid, ..)| oid);
        der::oid(oid)
            .ok_or_else(|| ModuleFailure::new(format!("extended_key_usage: {name:?} isn't known")))
    };
    let all: Vec<Vec<u8>> = list.iter().map(one).collect::<Result<_, _>>()?;
    Ok(der::encode_constructed(der::SEQUENCE, &all))
}

/// `CA:TRUE`, `pathlen:0`.
pub(super) fn basic_constraints(list: &[String]) -> Result<Vec<u8>, ModuleFailure> {
    let mut parts = Vec::new();
    let wrong = |text: &String| {
        ModuleFailure::new(format!(
            "basic_constraints: {text:?} isn't CA:TRUE, CA:FALSE or pathlen:NUMBER"
        ))
    };
    let (mut ca, mut length) = (false, None);
    for text in list {
        match text.split_once(':') {
            Some(("CA", value)) if value.eq_ignore_ascii_case("true") => ca = true,
            Some(("CA", value)) if value.eq_ignore_ascii_case("false") => {}
            Some(("pathlen", value)) => {
                length = Some(value.parse::<u32>().map_err(|_| wrong(text))?);
            }
            _ => return Err(wrong(text)),
        }
    }
    if ca {
        parts.push(der::item(der::BOOLEAN, &[0xff]));
    }
    if let Some(length) = length {
        parts.push(der::integer(&length.to_be_bytes()));
    }
    Ok(der::encode_constructed(der::SEQUENCE, &parts))
}

pub(super) fn name_constraints(
    permitted: &[String],
    excluded: &[String],
) -> Result<Vec<u8>, ModuleFailure> {
    let mut parts = Vec::new();
    for (number, list) in [(0, permitted), (1, excluded)] {
        if !list.is_empty() {
            let trees = list.iter().map(|name| {
                Ok(der::encode_constructed(
                    der::SEQUENCE,
                    &[encode_general_name(name)?],
                ))
            });
            let trees: Vec<Vec<u8>> = trees.collect::<Result<_, ModuleFailure>>()?;
            parts.push(der::encode_constructed(der::context(number, true), &trees));
        }
    }
    Ok(der::encode_constructed(der::SEQUENCE, &parts))
}

/// That the server shall show that the certificate still holds (RFC 7633).
pub(super) fn must_staple() -> Vec<u8> {
    der::encode_constructed(der::SEQUENCE, &[der::integer(&[5])])
}

/// Which CA: by the name of its key, and what [`authority_issuer`] gave.
pub(super) fn authority_key(identifier: Option<&[u8]>, issuer: Vec<Vec<u8>>) -> Vec<u8> {
    let key = identifier.map(|bytes| der::item(der::context(0, false), bytes));
    let parts: Vec<Vec<u8>> = key.into_iter().chain(issuer).collect();
    der::encode_constructed(der::SEQUENCE, &parts)
}

/// The CA's certificate by who issued it, and its number.
pub(super) fn authority_issuer(
    issuer: &[String],
    serial: u64,
) -> Result<Vec<Vec<u8>>, ModuleFailure> {
    let names = issuer.iter().map(|name| encode_general_name(name));
    let names: Vec<Vec<u8>> = names.collect::<Result<_, _>>()?;
    let mut number = der::integer(&serial.to_be_bytes());
    number[0] = der::context(2, false);
    Ok(vec![
        der::encode_constructed(der::context(1, true), &names),
        number,
    ])
}

/// What extensions say, whatever their order, and for lists of names and purposes whatever the order in them.
pub(super) fn normalize_extensions(
    list: &[X509Extension],
) -> BTreeMap<String, (bool, Vec<Vec<u8>>)> {
    let one = |extension: &X509Extension| {
        let mut parts = vec![extension.value.clone()];
        if [SAN, EXTENDED_KEY_USAGE].contains(&extension.oid.as_str())
            && let Some(list) = DerReader(&extension.value).if_tag(der::SEQUENCE)
        {
            parts = list
                .content_reader()
                .map(|item| item.whole.to_vec())
                .collect();
            parts.sort();
        }
        (extension.oid.clone(), (extension.critical, parts))
    };
    list.iter().map(one).collect()
}

/// What results say of the extensions of a request or a certificate.
pub(super) fn describe(document: &X509Document) -> Map<String, Value> {
    let mut all = Map::new();
    let mut tell = |name: &str, oid: &str, read: &dyn Fn(DerItem<'_>) -> Value| {
        let extension = document.extension(oid);
        let value = extension
            .and_then(|extension| DerReader(&extension.value).next())
            .map(read);
        all.insert(name.to_owned(), value.unwrap_or_default());
        all.insert(
            format!("{name}_critical"),
            extension.is_some_and(|extension| extension.critical).into(),
        );
    };
    let list = |item: DerItem<'_>| -> Value { item.content_reader().map(general_text).collect() };
    tell("subject_alt_name", SAN, &list);
    tell("key_usage", KEY_USAGE, &key_usages);
    tell("extended_key_usage", EXTENDED_KEY_USAGE, &|item| {
        let mut names: Vec<String> = item
            .content_reader()
            .map(|item| {
                let oid = der::format_oid(item.content);
                let known = PURPOSES.iter().find(|(known, ..)| *known == oid);
                known.map_or(oid.as_str(), |(.., long)| long).to_owned()
            })
            .collect();
        names.sort();
        names.into()
    });
    tell("basic_constraints", BASIC_CONSTRAINTS, &|item| {
        let mut inside = item.content_reader();
        let ca = inside
            .if_tag(der::BOOLEAN)
            .is_some_and(|flag| flag.content != [0]);
        let mut texts = vec![if ca { "CA:TRUE" } else { "CA:FALSE" }.to_owned()];
        if let Some(length) = inside.if_tag(der::INTEGER) {
            texts.push(format!("pathlen:{}", der::decimal(length.content)));
        }
        texts.sort();
        texts.into()
    });
    tell("ocsp_must_staple", TLS_FEATURE, &|item| {
        item.content_reader()
            .any(|feature| [&[5][..], &[17]].contains(&feature.content))
            .into()
    });
    let key = |item: DerItem<'_>| -> Value { colons(item.content).into() };
    let identifier = document
        .extension(SUBJECT_KEY)
        .and_then(|extension| DerReader(&extension.value).next());
    all.insert(
        "subject_key_identifier".to_owned(),
        identifier.map(key).unwrap_or_default(),
    );
    all.extend(authority(document));
    all.insert("extensions_by_oid".to_owned(), by_oid(document));
    all
}

/// Uses of a key by name, sorted.
fn key_usages(item: DerItem<'_>) -> Value {
    let bits = item.content.get(1..).unwrap_or_default();
    let is_set = |bit: u8| {
        bits.get(usize::from(bit / 8))
            .is_some_and(|byte| byte & (0x80 >> (bit % 8)) != 0)
    };
    let set = USES.iter().filter(|(bit, ..)| is_set(*bit));
    let mut names: Vec<&str> = set.map(|(.., long)| *long).collect();
    names.sort_unstable();
    names.into()
}

fn authority(document: &X509Document) -> Map<String, Value> {
    let mut all = Map::new();
    let (mut key, mut issuer, mut serial) = (Value::Null, Value::Null, Value::Null);
    let extension = document.extension(AUTHORITY_KEY);
    let parts = extension.and_then(|extension| DerReader(&extension.value).if_tag(der::SEQUENCE));
    for item in parts.into_iter().flat_map(|parts| parts.content_reader()) {
        match item.tag & 0x1f {
            0 => key = colons(item.content).into(),
            1 => issuer = item.content_reader().map(general_text).collect(),
            _ => serial = der::number(item.content),
        }
    }
    all.insert("authority_key_identifier".to_owned(), key);
    all.insert("authority_cert_issuer".to_owned(), issuer);
    all.insert("authority_cert_serial_number".to_owned(), serial);
    all
}

fn by_oid(document: &X509Document) -> Value {
    let one = |extension: &X509Extension| {
        let value =
            json!({"critical": extension.critical, "value": STANDARD.encode(&extension.value)});
        (extension.oid.clone(), value)
    };
    Value::Object(document.extensions.iter().map(one).collect())
}

/// Which names a CA may and may not sign.
pub(super) fn constraints(document: &X509Document) -> Map<String, Value> {
    let extension = document.extension(NAME_CONSTRAINTS);
    let mut lists = [Value::Null, Value::Null];
    if let Some(list) =
        extension.and_then(|extension| DerReader(&extension.value).if_tag(der::SEQUENCE))
    {
        lists = [json!([]), json!([])];
        for trees in list.content_reader() {
            let names: Value = trees
                .content_reader()
                .filter_map(|tree| DerReader::next(&mut tree.content_reader()))
                .map(general_text)
                .collect();
            lists[usize::from(trees.tag & 1)] = names;
        }
    }
    let [permitted, excluded] = lists;
    let mut all = Map::new();
    all.insert("name_constraints_permitted".to_owned(), permitted);
    all.insert("name_constraints_excluded".to_owned(), excluded);
    all.insert(
        "name_constraints_critical".to_owned(),
        extension.is_some_and(|extension| extension.critical).into(),
    );
    all
}

/// Where the issuer and its revocations are found: URIs of a kind (RFC 5280, 4.2.2.1).
pub(super) fn access(document: &X509Document, kind: &str) -> Value {
    let Some(extension) = document.extension(AUTHORITY_ACCESS) else {
        return Value::Null;
    };
    let list = DerReader(&extension.value).if_tag(der::SEQUENCE);
    let found = list
        .into_iter()
        .flat_map(|list| list.content_reader())
        .find_map(|entry| {
            let mut parts = entry.content_reader();
            let oid = der::format_oid(parts.if_tag(der::OID)?.content);
            let place = DerReader::next(&mut parts)?;
            (oid == kind && place.tag & 0x1f == 6)
                .then(|| String::from_utf8_lossy(place.content).into_owned())
        });
    found.map_or(Value::Null, Into::into)
}
