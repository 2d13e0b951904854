//! A limit that is written as a percentage (`30%`) or as a number of nodes.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::borrow::Cow;
use std::fmt;

/// A limit on the number of nodes in a group that may be affected at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CountOrPercent {
    Percent(u8),
    Nodes(usize),
}

impl CountOrPercent {
    /// Returns the limit for a group of `all` nodes. It is at least 1: otherwise 20% of three nodes
    /// would forbid every repair (github.com/kubernetes-sigs/karpenter/issues/2134).
    pub fn count_out_of(self, all: usize) -> usize {
        match self {
            Self::Percent(percent) => (all * usize::from(percent) / 100).max(1),
            Self::Nodes(nodes) => nodes.max(1),
        }
    }
}

impl fmt::Display for CountOrPercent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Percent(percent) => write!(f, "{percent}%"),
            Self::Nodes(nodes) => write!(f, "{nodes}"),
        }
    }
}

impl JsonSchema for CountOrPercent {
    fn schema_name() -> Cow<'static, str> {
        "Share".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["string", "integer"], "pattern": "^[0-9]+ *%?$", "minimum": 0 })
    }
}

impl Serialize for CountOrPercent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CountOrPercent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum CountOrPercentText {
            Nodes(usize),
            Text(String),
        }

        let wrong = || de::Error::custom("expected a percentage like `30%` or a number of nodes");
        match CountOrPercentText::deserialize(deserializer).map_err(|_| wrong())? {
            CountOrPercentText::Nodes(nodes) => Ok(Self::Nodes(nodes)),
            CountOrPercentText::Text(text) => {
                let percent = text.strip_suffix('%').and_then(|t| t.trim().parse().ok());
                match percent.filter(|percent| *percent <= 100) {
                    Some(percent) => Ok(Self::Percent(percent)),
                    None => text.parse().map(Self::Nodes).map_err(|_| wrong()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Karpenter rounded 20% of a pool of three nodes down to zero, so it never repaired that pool.
    #[test]
    fn lesson_4_a_share_of_a_small_pool_is_never_nothing() {
        let share: CountOrPercent = serde_json::from_str("\"20%\"").expect("a share");
        for (all, expected) in [(1, 1), (3, 1), (4, 1), (5, 1), (10, 2), (99, 19)] {
            assert_eq!(share.count_out_of(all), expected, "of {all}");
        }
    }

    #[test]
    fn shares_are_written_as_percent_or_as_nodes() {
        let read = |text: &str| serde_json::from_str::<CountOrPercent>(text).ok();
        assert_eq!(read("\"30%\""), Some(CountOrPercent::Percent(30)));
        assert_eq!(read("2"), Some(CountOrPercent::Nodes(2)));
        assert_eq!(read("\"2\""), Some(CountOrPercent::Nodes(2)));
        assert_eq!(read("\"130%\""), None);
        assert_eq!(read("\"half\""), None);
    }
}
