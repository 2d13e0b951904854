//! From libyaml's events to a tree: anchors, merge keys, tags, duplicate keys, depth.

use super::catch_panics::catch_panic;
use super::node::{YamlNode, YamlNodeKind};
use super::resolve::{self, PlainScalar};
use super::{syntax, timestamp};
use crate::source_location::{Diagnostic, SourceLocation};
use base64::Engine;
use libyaml_safer::{Event, EventData, Mark, Parser, ScalarStyle};
use num_bigint::BigInt;
use std::borrow::Cow;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::Path;
use std::sync::Arc;

/// Deepest nesting that is read, aliases followed. PyYAML gives up at a few hundred with Python's recursion limit.
const MAX_DEPTH: u32 = 200;

/// The most values that the aliases of one text may stand for. Whoever prints or walks them expands them.
const MAX_ALIASED: usize = 2_000_000;
/// A long scalar counts as one more value for each so many bytes.
const BYTES_PER_VALUE: usize = 64;

/// A node, and how deep what is below it goes (1: a scalar).
#[derive(Clone)]
struct ComposedNode {
    node: YamlNode,
    height: u32,
    /// The number of its values, with all aliases expanded.
    size: usize,
}

enum AnchorState {
    /// Its node isn't complete: an alias here would make the value contain itself.
    Open(SourceLocation),
    Done(ComposedNode),
}

/// Tag, as far as it decides what a node becomes.
enum YamlTag {
    None,
    Null,
    Bool,
    Int,
    Float,
    Str,
    Timestamp,
    Binary,
    Seq,
    Map,
    /// Of Ansible: kept on the node.
    Kept(Arc<str>),
}

pub struct NodeComposer<'a> {
    parser: Parser<&'a mut &'a [u8]>,
    text: &'a str,
    file: &'a Arc<Path>,
    /// Where the last event ended.
    read: Mark,
    anchors: HashMap<String, AnchorState>,
    warnings: &'a mut Vec<Diagnostic>,
    /// Numbers are typed as in JSON.
    json: bool,
    /// The number of values that the aliases so far stand for.
    aliased: usize,
}

/// The text with an end of its last line: libyaml-safer 0.3 panics on a block scalar whose last line has none.
/// [`NodeComposer`] takes that end away again.
pub fn with_last_line_ended(text: &str) -> Cow<'_, str> {
    if text.is_empty() || text.ends_with('\n') {
        Cow::Borrowed(text)
    } else {
        Cow::Owned(format!("{text}\n"))
    }
}

impl<'a> NodeComposer<'a> {
    /// `input` is `text`, or what [`with_last_line_ended`] makes of it.
    pub fn new(
        text: &'a str,
        input: &'a mut &'a [u8],
        file: &'a Arc<Path>,
        warnings: &'a mut Vec<Diagnostic>,
    ) -> Self {
        let mut parser = Parser::new();
        parser.set_input(input);
        Self {
            parser,
            text,
            file,
            read: Mark::default(),
            anchors: HashMap::new(),
            warnings,
            json: false,
            aliased: 0,
        }
    }

    /// For text that is known to be JSON.
    pub fn json(&mut self) -> &mut Self {
        self.json = true;
        self
    }

    /// All documents.
    pub fn documents(&mut self) -> Result<Vec<YamlNode>, Diagnostic> {
        let mut documents = Vec::new();
        loop {
            let event = self.event()?;
            match event.data {
                EventData::StreamEnd => return Ok(documents),
                EventData::DocumentStart { .. } => {
                    self.anchors.clear();
                    let first = self.event()?;
                    documents.push(self.node(first, 1)?.node);
                }
                _ => {}
            }
        }
    }

    fn event(&mut self) -> Result<Event, Diagnostic> {
        match catch_panic(|| self.parser.parse()) {
            Some(Ok(mut event)) => {
                self.read = event.end_mark;
                self.take_added_end(&mut event);
                Ok(event)
            }
            Some(Err(error)) => Err(syntax::fault(&error, self.text, self.file)),
            None => Err(Diagnostic::new("this can't be read as YAML")
                .at(&self.place(self.read))
                .hint("the mistake is at this place or soon after it; a tag (!name) must be followed by a space")),
        }
    }

    /// A block scalar at the very end of a text whose last line isn't ended has no newline there either.
    fn take_added_end(&self, event: &mut Event) {
        let beyond = event.end_mark.index > self.text.len() as u64;
        let blank = |text: &str| {
            text.lines()
                .next_back()
                .is_none_or(|line| line.trim().is_empty())
        };
        if let EventData::Scalar {
            value,
            style: ScalarStyle::Literal | ScalarStyle::Folded,
            ..
        } = &mut event.data
            && beyond
            && !blank(self.text)
            && value.ends_with('\n')
        {
            value.pop();
        }
    }

    fn place(&self, mark: Mark) -> SourceLocation {
        let count = |value: u64| u32::try_from(value + 1).unwrap_or(u32::MAX);
        SourceLocation::new(self.file, count(mark.line), count(mark.column))
    }

    fn node(&mut self, event: Event, depth: u32) -> Result<ComposedNode, Diagnostic> {
        let place = self.place(event.start_mark);
        if depth > MAX_DEPTH {
            return Err(too_deep(&place));
        }
        match event.data {
            EventData::Alias { anchor } => self.alias(&anchor, &place, depth),
            EventData::Scalar {
                anchor,
                tag,
                value,
                plain_implicit,
                ..
            } => {
                let size = 1 + value.len() / BYTES_PER_VALUE;
                let mut node = scalar(value, tag.as_deref(), plain_implicit, place)?;
                if self.json
                    && plain_implicit
                    && let Some(value) = node.as_str().and_then(|text| text.parse().ok())
                {
                    node.kind = YamlNodeKind::Float(value);
                }
                Ok(self.register_anchor(
                    anchor,
                    ComposedNode {
                        node,
                        height: 1,
                        size,
                    },
                ))
            }
            EventData::SequenceStart { anchor, tag, .. } => {
                self.open(anchor.as_ref(), &place);
                let built = self.sequence(tag.as_deref(), place, depth)?;
                Ok(self.register_anchor(anchor, built))
            }
            EventData::MappingStart { anchor, tag, .. } => {
                self.open(anchor.as_ref(), &place);
                let built = self.mapping(tag.as_deref(), place, depth)?;
                Ok(self.register_anchor(anchor, built))
            }
            other => Err(Diagnostic::new(format!("unexpected {other:?} in YAML")).at(&place)),
        }
    }

    fn alias(
        &mut self,
        name: &str,
        place: &SourceLocation,
        depth: u32,
    ) -> Result<ComposedNode, Diagnostic> {
        match self.anchors.get(name) {
            Some(AnchorState::Done(built)) if depth + built.height > MAX_DEPTH => {
                Err(too_deep(place))
            }
            Some(AnchorState::Done(built)) if self.aliased + built.size > MAX_ALIASED => {
                let why = format!("the aliases expand to more than {MAX_ALIASED} values");
                Err(Diagnostic::new(why)
                    .at(place)
                    .hint("check for aliases of aliases"))
            }
            Some(AnchorState::Done(built)) => {
                self.aliased += built.size;
                Ok(built.clone())
            }
            Some(AnchorState::Open(anchor)) => Err(Diagnostic::new(format!(
                "alias `*{name}` is used inside the value of its own anchor `&{name}` (line {})",
                anchor.line
            ))
            .at(place)
            .hint("a value can't contain itself")),
            None => {
                let mut names: Vec<&str> = self.anchors.keys().map(String::as_str).collect();
                names.sort_unstable();
                let known = if names.is_empty() {
                    "no anchor is defined above this line".to_owned()
                } else {
                    format!("anchors defined above: {}", names.join(", "))
                };
                Err(
                    Diagnostic::new(format!("alias `*{name}` has no anchor `&{name}` before it"))
                        .at(place)
                        .hint(known)
                        .hint("text that starts with `*` must be quoted"),
                )
            }
        }
    }

    fn open(&mut self, anchor: Option<&String>, place: &SourceLocation) {
        if let Some(name) = anchor {
            self.anchors
                .insert(name.clone(), AnchorState::Open(place.clone()));
        }
    }

    fn register_anchor(&mut self, anchor: Option<String>, built: ComposedNode) -> ComposedNode {
        if let Some(name) = anchor {
            self.anchors.insert(name, AnchorState::Done(built.clone()));
        }
        built
    }

    fn sequence(
        &mut self,
        tag: Option<&str>,
        place: SourceLocation,
        depth: u32,
    ) -> Result<ComposedNode, Diagnostic> {
        let tag = match known_tag(tag, &place)? {
            YamlTag::None | YamlTag::Seq => None,
            YamlTag::Kept(tag) if &*tag == YamlNode::UNSAFE => Some(tag),
            _ => return Err(wrong_tag(tag, "a list", &place)),
        };
        let mut items = Vec::new();
        let mut height = 0;
        let mut size = 1;
        loop {
            let event = self.event()?;
            if matches!(event.data, EventData::SequenceEnd) {
                break;
            }
            let item = self.node(event, depth + 1)?;
            height = height.max(item.height);
            size += item.size;
            items.push(item.node);
        }
        let node = YamlNode {
            place,
            tag,
            kind: YamlNodeKind::Seq(items.into()),
        };
        Ok(ComposedNode {
            node,
            height: height + 1,
            size,
        })
    }

    fn mapping(
        &mut self,
        tag: Option<&str>,
        place: SourceLocation,
        depth: u32,
    ) -> Result<ComposedNode, Diagnostic> {
        let tag = match known_tag(tag, &place)? {
            YamlTag::None | YamlTag::Map => None,
            YamlTag::Kept(tag) if &*tag == YamlNode::UNSAFE => Some(tag),
            _ => return Err(wrong_tag(tag, "a mapping", &place)),
        };
        let mut merged = Vec::new();
        let mut own = Vec::new();
        let mut height = 0;
        let mut size = 1;
        loop {
            let event = self.event()?;
            if matches!(event.data, EventData::MappingEnd) {
                break;
            }
            let merge = is_merge_key(&event);
            let key = self.node(event, depth + 1)?;
            size += key.size;
            let key = key.node;
            let event = self.event()?;
            let value = self.node(event, depth + 1)?;
            height = height.max(value.height);
            size += value.size;
            if merge {
                merge_into(&mut merged, &value.node, &key)?;
            } else {
                own.push((key, value.node));
            }
        }
        let entries = self.unique(merged, own)?;
        let node = YamlNode {
            place,
            tag,
            kind: YamlNodeKind::Map(entries.into()),
        };
        Ok(ComposedNode {
            node,
            height: height + 1,
            size,
        })
    }

    /// Every key once, at its first position and with its last value, as a Python dict. A key that was written twice
    /// is a warning; one that overrides a merged key is what merging is for.
    fn unique(
        &mut self,
        merged: Vec<(YamlNode, YamlNode)>,
        own: Vec<(YamlNode, YamlNode)>,
    ) -> Result<Vec<(YamlNode, YamlNode)>, Diagnostic> {
        let mut entries: Vec<(YamlNode, YamlNode)> = Vec::with_capacity(merged.len() + own.len());
        let mut seen: HashMap<KeyIdentity, (usize, bool)> = HashMap::with_capacity(own.len());
        let merged = merged.into_iter().map(|entry| (entry, false));
        let own = own.into_iter().map(|entry| (entry, true));
        for ((key, value), is_own) in merged.chain(own) {
            let identity =
                KeyIdentity::from_node(&key).ok_or_else(|| unhashable(&key, self.text))?;
            match seen.entry(identity) {
                Entry::Vacant(vacant) => {
                    vacant.insert((entries.len(), is_own));
                    entries.push((key, value));
                }
                Entry::Occupied(mut occupied) => {
                    let (position, was_own) = occupied.insert((occupied.get().0, is_own));
                    if was_own && is_own {
                        let warning = duplicate(&key, &entries[position].0.place);
                        self.warnings.push(warning);
                    }
                    // As in a Python dict the first key stays (1 and True are one key); it now stands where its value does.
                    let first = &mut entries[position];
                    first.0.place = key.place;
                    first.1 = value;
                }
            }
        }
        Ok(entries)
    }
}

/// A plain, untagged `<<`, or one that is tagged as a merge key.
fn is_merge_key(event: &Event) -> bool {
    match &event.data {
        EventData::Scalar {
            tag,
            value,
            plain_implicit,
            ..
        } => match tag.as_deref() {
            None | Some("!") => *plain_implicit && value == "<<",
            Some(tag) => tag == "tag:yaml.org,2002:merge",
        },
        _ => false,
    }
}

/// Appends what a merge key brings. Of a list of mappings the first one wins, so it comes last.
fn merge_into(
    merged: &mut Vec<(YamlNode, YamlNode)>,
    source: &YamlNode,
    key: &YamlNode,
) -> Result<(), Diagnostic> {
    let refuse = |node: &YamlNode| {
        Diagnostic::new(format!(
            "a merge key `<<` takes a mapping or a list of mappings, this is {}",
            node.describe()
        ))
        .at(&node.place)
        .hint(format!("the merge key is at {}", key.place))
    };
    match &source.kind {
        YamlNodeKind::Map(entries) => merged.extend(entries.iter().cloned()),
        YamlNodeKind::Seq(sources) => {
            for source in sources.iter().rev() {
                match &source.kind {
                    YamlNodeKind::Map(entries) => merged.extend(entries.iter().cloned()),
                    _ => return Err(refuse(source)),
                }
            }
        }
        _ => return Err(refuse(source)),
    }
    Ok(())
}

/// What makes two keys one, as Python hashes and compares: 1, 1.0 and True are the same key.
#[derive(PartialEq, Eq, Hash)]
enum KeyIdentity {
    Null,
    Int(i64),
    Big(Arc<BigInt>),
    Float(u64),
    Str(Arc<str>),
}

impl KeyIdentity {
    /// None for containers, which can't be keys.
    fn from_node(key: &YamlNode) -> Option<Self> {
        Some(match &key.kind {
            YamlNodeKind::Null => Self::Null,
            YamlNodeKind::Bool(value) => Self::Int(i64::from(*value)),
            YamlNodeKind::Int(value) => Self::Int(*value),
            YamlNodeKind::BigInt(value) => Self::Big(Arc::clone(value)),
            #[expect(
                clippy::cast_possible_truncation,
                reason = "checked to be whole and small"
            )]
            YamlNodeKind::Float(value) if value.fract() == 0.0 && value.abs() < 9e15 => {
                Self::Int(*value as i64)
            }
            YamlNodeKind::Float(value) => Self::Float(value.to_bits()),
            YamlNodeKind::Str(text) => Self::Str(Arc::clone(text)),
            YamlNodeKind::Seq(_) | YamlNodeKind::Map(_) => return None,
        })
    }
}

fn scalar(
    value: String,
    tag: Option<&str>,
    plain: bool,
    place: SourceLocation,
) -> Result<YamlNode, Diagnostic> {
    let wrong = |place: &SourceLocation| {
        let start: String = value.chars().take(40).collect();
        wrong_tag(tag, &format!("`{start}`"), place)
    };
    let mut kept = None;
    let kind =
        match known_tag(tag, &place)? {
            YamlTag::None if plain => match resolve::resolve_plain(&value) {
                PlainScalar::Timestamp => {
                    kept = Some(Arc::from(YamlNode::TIMESTAMP));
                    YamlNodeKind::Str(timestamp::format_as_python(&value).into())
                }
                scalar => kind_of(scalar, value),
            },
            YamlTag::None | YamlTag::Str => YamlNodeKind::Str(value.into()),
            YamlTag::Null => YamlNodeKind::Null,
            YamlTag::Bool => {
                YamlNodeKind::Bool(resolve::tagged_bool(&value).ok_or_else(|| wrong(&place))?)
            }
            YamlTag::Int => {
                let scalar = resolve::tagged_int(&value).ok_or_else(|| wrong(&place))?;
                kind_of(scalar, value)
            }
            YamlTag::Float => {
                YamlNodeKind::Float(resolve::tagged_float(&value).ok_or_else(|| wrong(&place))?)
            }
            YamlTag::Timestamp => {
                kept = Some(Arc::from(YamlNode::TIMESTAMP));
                YamlNodeKind::Str(timestamp::format_as_python(&value).into())
            }
            YamlTag::Binary => YamlNodeKind::Str(binary(&value).ok_or_else(|| {
                wrong(&place).hint("only base64 of UTF-8 text can be a value here")
            })?),
            YamlTag::Kept(tag) => {
                kept = Some(tag);
                YamlNodeKind::Str(value.into())
            }
            YamlTag::Seq | YamlTag::Map => return Err(wrong(&place)),
        };
    Ok(YamlNode {
        place,
        tag: kept,
        kind,
    })
}

fn kind_of(scalar: PlainScalar, text: String) -> YamlNodeKind {
    match scalar {
        PlainScalar::Null => YamlNodeKind::Null,
        PlainScalar::Bool(value) => YamlNodeKind::Bool(value),
        PlainScalar::Int(value) => YamlNodeKind::Int(value),
        PlainScalar::BigInt(value) => YamlNodeKind::BigInt(value),
        PlainScalar::Float(value) => YamlNodeKind::Float(value),
        PlainScalar::Timestamp | PlainScalar::Merge | PlainScalar::Str => {
            YamlNodeKind::Str(text.into())
        }
    }
}

fn binary(text: &str) -> Option<Arc<str>> {
    let compact: String = text.split_ascii_whitespace().collect();
    let bytes = base64::engine::general_purpose::STANDARD
        .decode(compact)
        .ok()?;
    Some(String::from_utf8(bytes).ok()?.into())
}

fn known_tag(tag: Option<&str>, place: &SourceLocation) -> Result<YamlTag, Diagnostic> {
    let Some(tag) = tag.filter(|tag| *tag != "!") else {
        return Ok(YamlTag::None);
    };
    Ok(match tag.strip_prefix("tag:yaml.org,2002:") {
        Some("null") => YamlTag::Null,
        Some("bool") => YamlTag::Bool,
        Some("int") => YamlTag::Int,
        Some("float") => YamlTag::Float,
        Some("str" | "python/unicode" | "merge" | "value") => YamlTag::Str,
        Some("timestamp") => YamlTag::Timestamp,
        Some("binary") => YamlTag::Binary,
        Some("seq") => YamlTag::Seq,
        Some("map" | "python/dict") => YamlTag::Map,
        Some(other) => {
            return Err(Diagnostic::new(format!("the YAML tag `!!{other}` isn't supported"))
                .at(place)
                .hint("known tags: !!str !!int !!float !!bool !!null !!timestamp !!binary !!seq !!map"));
        }
        None if matches!(tag, YamlNode::VAULT | "!vault-encrypted") => {
            YamlTag::Kept(Arc::from(YamlNode::VAULT))
        }
        None if tag == YamlNode::UNSAFE => YamlTag::Kept(Arc::from(tag)),
        None => {
            return Err(Diagnostic::new(format!("unknown YAML tag `{tag}`"))
                .at(place)
                .hint("Ansible's tags: !vault and !unsafe")
                .hint("text that starts with `!` must be quoted"));
        }
    })
}

fn wrong_tag(tag: Option<&str>, what: &str, place: &SourceLocation) -> Diagnostic {
    let tag = tag.unwrap_or_default();
    let tag = match tag.strip_prefix("tag:yaml.org,2002:") {
        Some(short) => format!("!!{short}"),
        None => tag.to_owned(),
    };
    Diagnostic::new(format!("the YAML tag `{tag}` doesn't fit {what}")).at(place)
}

fn too_deep(place: &SourceLocation) -> Diagnostic {
    Diagnostic::new(format!(
        "this is nested more than {MAX_DEPTH} levels deep (aliases included)"
    ))
    .at(place)
    .hint("check for a run of opening brackets or for aliases of aliases")
}

fn duplicate(key: &YamlNode, first: &SourceLocation) -> Diagnostic {
    let name = match &key.kind {
        YamlNodeKind::Str(text) => text.to_string(),
        YamlNodeKind::Int(value) => value.to_string(),
        YamlNodeKind::Bool(value) => value.to_string(),
        _ => key.describe().to_owned(),
    };
    Diagnostic::new(format!(
        "duplicate key `{name}`: the last value wins, the one at line {}, column {} is lost",
        first.line, first.column
    ))
    .at(&key.place)
    .hint(format!("remove one of them; the first is at {first}"))
}

/// A container as key: nearly always an unquoted `{{ template }}`.
fn unhashable(key: &YamlNode, text: &str) -> Diagnostic {
    let fault = Diagnostic::new(format!("{} can't be the key of a mapping", key.describe()));
    if let Some(line) = syntax::line(text, key.place.line) {
        let column = key.place.column.saturating_sub(2) as usize;
        let before: String = line.chars().skip(column).take(2).collect();
        if before == "{{" {
            return Diagnostic::new("a value that starts with `{{` must be quoted")
                .at(&SourceLocation {
                    column: key.place.column.saturating_sub(1),
                    ..key.place.clone()
                })
                .hint(syntax::quote_template_hint(line));
        }
    }
    fault.at(&key.place)
}
