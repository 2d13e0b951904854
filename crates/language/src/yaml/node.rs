//! A tree of what was written, with places.

use crate::source_location::{Diagnostic, SourceLocation};
use crate::value::{Key, OperatorText, Value};
use crate::vault::SealedValue;
use indexmap::IndexMap;
use num_bigint::BigInt;
use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, RwLock};

/// One value that a person wrote. Cloning is cheap: containers are shared, and an alias is the very node of its anchor.
#[derive(Clone, Debug)]
pub struct YamlNode {
    /// First character of the value; of a block scalar its indicator (`|` or `>`); of an aliased node the anchor's
    /// value, where it was written.
    pub place: SourceLocation,
    /// A tag that was written and that carries a meaning of its own (`!vault`, `!unsafe`), or [`Self::TIMESTAMP`] for
    /// a date, which is kept as text.
    pub tag: Option<Arc<str>>,
    pub kind: YamlNodeKind,
}

#[derive(Clone, Debug)]
pub enum YamlNodeKind {
    Null,
    Bool(bool),
    Int(i64),
    /// Only for integers that don't fit `Int`.
    BigInt(Arc<BigInt>),
    Float(f64),
    Str(Arc<str>),
    Seq(Arc<[YamlNode]>),
    /// In order; every key once; merge keys (`<<`) resolved.
    Map(Arc<[(YamlNode, YamlNode)]>),
}

impl YamlNode {
    /// Tag of text that is encrypted with ansible-vault (also written `!vault-encrypted`).
    pub const VAULT: &'static str = "!vault";
    /// Tag of text that is never a template, and of containers that hold only such text.
    pub const UNSAFE: &'static str = "!unsafe";
    /// Tag of dates and times, whose text is kept as it was written.
    pub const TIMESTAMP: &'static str = "tag:yaml.org,2002:timestamp";

    /// Tag of a list that is a Python tuple; only INI inventories give such.
    pub const TUPLE: &'static str = "tag:yaml.org,2002:python/tuple";

    /// Null, at the whole of a file.
    pub fn null(file: &Path) -> Self {
        Self {
            place: SourceLocation::file(file),
            tag: None,
            kind: YamlNodeKind::Null,
        }
    }

    /// The value of a key that is text. None when there is no such key or this isn't a mapping.
    pub fn get(&self, key: &str) -> Option<&YamlNode> {
        self.entry(key).map(|(_, value)| value)
    }

    /// The key that is this text (for its place) and its value.
    pub fn entry(&self, key: &str) -> Option<&(YamlNode, YamlNode)> {
        self.as_map()?
            .iter()
            .find(|(name, _)| name.as_str() == Some(key))
    }

    pub fn as_str(&self) -> Option<&str> {
        match &self.kind {
            YamlNodeKind::Str(text) => Some(text),
            _ => None,
        }
    }

    pub fn as_bool(&self) -> Option<bool> {
        match self.kind {
            YamlNodeKind::Bool(value) => Some(value),
            _ => None,
        }
    }

    pub fn as_int(&self) -> Option<i64> {
        match self.kind {
            YamlNodeKind::Int(value) => Some(value),
            _ => None,
        }
    }

    pub fn as_seq(&self) -> Option<&[YamlNode]> {
        match &self.kind {
            YamlNodeKind::Seq(items) => Some(items),
            _ => None,
        }
    }

    pub fn as_map(&self) -> Option<&[(YamlNode, YamlNode)]> {
        match &self.kind {
            YamlNodeKind::Map(entries) => Some(entries),
            _ => None,
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self.kind, YamlNodeKind::Null)
    }

    /// What kind of value this is, for sentences: "a list", "text".
    pub fn describe(&self) -> &'static str {
        match &self.kind {
            YamlNodeKind::Null => "nothing",
            YamlNodeKind::Bool(_) => "a boolean",
            YamlNodeKind::Int(_) | YamlNodeKind::BigInt(_) => "an integer",
            YamlNodeKind::Float(_) => "a number",
            YamlNodeKind::Str(_) => "text",
            YamlNodeKind::Seq(_) => "a list",
            YamlNodeKind::Map(_) => "a mapping",
        }
    }

    /// The value for templates. Text is trusted (may be templated) unless it is tagged `!unsafe`; a node that was
    /// aliased becomes one shared container, as in Python. `!vault` becomes a [`SealedValue`], which is opened when
    /// it is used.
    pub fn value(&self) -> Result<Value, Diagnostic> {
        ContainerConversion::default().value(self, true)
    }
}

/// Containers that were converted already, by address: aliases stay shared.
#[derive(Default)]
struct ContainerConversion {
    done: HashMap<(usize, bool), Value>,
}

impl ContainerConversion {
    fn value(&mut self, node: &YamlNode, trusted: bool) -> Result<Value, Diagnostic> {
        let trusted = trusted && node.tag.as_deref() != Some(YamlNode::UNSAFE);
        Ok(match &node.kind {
            YamlNodeKind::Null => Value::None,
            YamlNodeKind::Bool(value) => Value::Bool(*value),
            YamlNodeKind::Int(value) => Value::Int(*value),
            YamlNodeKind::BigInt(value) => Value::BigInt(Arc::clone(value)),
            YamlNodeKind::Float(value) => Value::Float(*value),
            YamlNodeKind::Str(text) if node.tag.as_deref() == Some(YamlNode::VAULT) => {
                SealedValue::value(text, &node.place)
            }
            YamlNodeKind::Str(text) => Value::Str(OperatorText::new(Arc::clone(text), trusted)),
            YamlNodeKind::Seq(items) => {
                let address = Arc::as_ptr(items).cast::<()>() as usize;
                self.convert_shared(address, Arc::strong_count(items), trusted, |this| {
                    let items = items.iter().map(|item| this.value(item, trusted));
                    let items: Vec<Value> = items.collect::<Result<_, _>>()?;
                    Ok(match node.tag.as_deref() {
                        Some(YamlNode::TUPLE) => Value::Tuple(items.into()),
                        _ => Value::List(Arc::new(RwLock::new(items))),
                    })
                })?
            }
            YamlNodeKind::Map(entries) => {
                let address = Arc::as_ptr(entries).cast::<()>() as usize;
                self.convert_shared(address, Arc::strong_count(entries), trusted, |this| {
                    let mut dict = IndexMap::with_capacity(entries.len());
                    for (key, value) in entries.iter() {
                        let key = this.value(key, trusted)?;
                        dict.insert(Key(key), this.value(value, trusted)?);
                    }
                    Ok(Value::Dict(Arc::new(RwLock::new(dict))))
                })?
            }
        })
    }

    /// Converts a container once. Only one that several nodes hold can come again.
    fn convert_shared(
        &mut self,
        address: usize,
        holders: usize,
        trusted: bool,
        convert: impl FnOnce(&mut Self) -> Result<Value, Diagnostic>,
    ) -> Result<Value, Diagnostic> {
        if holders == 1 {
            return convert(self);
        }
        if let Some(value) = self.done.get(&(address, trusted)) {
            return Ok(value.clone());
        }
        let value = convert(self)?;
        self.done.insert((address, trusted), value.clone());
        Ok(value)
    }
}
