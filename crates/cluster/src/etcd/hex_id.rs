//! Writes member and cluster ids in JSON as hexadecimal text, as etcdctl shows them. Numbers would
//! not be safe: jq and browsers round those above 2^53.
//!
//! Earlier versions wrote some ids as numbers, so those are read too.

use serde::{Deserialize, Deserializer, Serializer};

#[derive(Deserialize)]
#[serde(untagged)]
enum StoredId {
    Number(u64),
    Text(String),
}

impl StoredId {
    fn parse<E: serde::de::Error>(self) -> Result<u64, E> {
        match self {
            Self::Number(id) => Ok(id),
            Self::Text(text) => u64::from_str_radix(&text, 16).map_err(E::custom),
        }
    }
}

/// # Errors
/// The serializer fails.
pub fn serialize<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&format_args!("{id:x}"))
}

/// # Errors
/// The value is neither a number nor hexadecimal text.
pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    StoredId::deserialize(from)?.parse()
}

/// The hexadecimal format for `Option<u64>` fields.
pub(crate) mod optional {
    use super::{Deserialize, Deserializer, Serializer, StoredId};

    #[allow(clippy::ref_option, reason = "serde passes fields by reference")]
    pub(crate) fn serialize<S: Serializer>(id: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
        match id {
            Some(id) => super::serialize(id, to),
            None => to.serialize_none(),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        Option::deserialize(from)?.map(StoredId::parse).transpose()
    }
}
