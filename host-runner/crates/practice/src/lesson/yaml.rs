//! Loads a lesson's front matter into a tree that remembers line numbers.
//!
//! Scalars stay text, because the key decides their type: `11:00` is a time, and `no` can be a name.

use libyaml_safer::{Event, EventData, Mark, Parser};

use super::mistake::{Mistake, MistakeKind, NameKind};
use super::names::{self, unknown};

const DEPTH_MAX: usize = 8;
const ENTRIES_MAX: usize = 200;
/// Stands in for `!` while parsing, so that no text is a tag. Lessons have no use for tags, and libyaml-safer 0.3
/// panics on one that is followed by a comma, as in `[!a, b]`.
const MASKED_EXCLAMATION_MARK: &str = "\u{fdd0}";

#[derive(Debug)]
pub(super) struct Node {
    pub(super) line: u32,
    value: Value,
}

#[derive(Debug)]
enum Value {
    Scalar(String),
    List(Vec<Node>),
    Mapping(Vec<Entry>),
}

#[derive(Debug)]
pub(super) struct Entry {
    /// The key, normalized.
    pub(super) key: String,
    pub(super) line: u32,
    pub(super) value: Node,
}

/// A mapping whose keys are all known.
pub(super) struct Fields<'a> {
    line: u32,
    entries: &'a [Entry],
}

impl Node {
    /// Reads a scalar with `parse`. `example` shows the author what is expected if that fails.
    pub(super) fn read<T>(&self, example: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, Mistake> {
        let parsed = match &self.value {
            Value::Scalar(text) if !text.is_empty() => parse(text),
            _ => None,
        };
        parsed.ok_or_else(|| self.invalid(example))
    }

    pub(super) fn text(&self, example: &str) -> Result<String, Mistake> {
        self.read(example, |text| Some(text.to_owned()))
    }

    /// Returns the items of a list. Any other value counts as a list of one.
    pub(super) fn items(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            _ if self.is_empty() => &[],
            _ => std::slice::from_ref(self),
        }
    }

    pub(super) fn entries(&self, example: &str) -> Result<&[Entry], Mistake> {
        match &self.value {
            Value::Mapping(entries) => Ok(entries),
            _ if self.is_empty() => Ok(&[]),
            _ => Err(self.invalid(example)),
        }
    }

    /// Returns the fields of a mapping that may only have the given keys.
    pub(super) fn fields(&self, keys: &[&str], example: &str) -> Result<Fields<'_>, Mistake> {
        let entries = self.entries(example)?;
        let is_known = |entry: &&Entry| keys.iter().any(|key| entry.has_key(key));
        match entries.iter().find(|entry| !is_known(entry)) {
            Some(entry) => Err(unknown(NameKind::Key, &entry.key, keys).at(entry.line)),
            None => Ok(Fields {
                line: self.line,
                entries,
            }),
        }
    }

    /// Returns the value of a key, if this is a mapping that has it.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        find(self.entries("").ok()?, key)
    }

    fn is_empty(&self) -> bool {
        matches!(&self.value, Value::Scalar(text) if text.is_empty())
    }

    fn invalid(&self, example: &str) -> Mistake {
        let found = match &self.value {
            Value::Scalar(text) => text.clone(),
            Value::List(_) => "[…]".to_owned(),
            Value::Mapping(entries) => entries
                .first()
                .map_or_else(|| "{}".to_owned(), |entry| format!("{}: …", entry.key)),
        };
        MistakeKind::invalid(&found, example).at(self.line)
    }
}

impl Entry {
    fn has_key(&self, key: &str) -> bool {
        field_name(&self.key).eq(key.chars())
    }
}

/// Treats `at least` and `at-least` as `at_least`.
fn field_name(key: &str) -> impl Iterator<Item = char> {
    key.chars().map(|c| if matches!(c, ' ' | '-') { '_' } else { c })
}

fn find<'a>(entries: &'a [Entry], key: &str) -> Option<&'a Node> {
    let entry = entries.iter().find(|entry| entry.has_key(key))?;
    Some(&entry.value)
}

impl<'a> Fields<'a> {
    pub(super) fn get(&self, key: &str) -> Option<&'a Node> {
        find(self.entries, key)
    }

    pub(super) fn require(&self, key: &str) -> Result<&'a Node, Mistake> {
        self.get(key).ok_or_else(|| self.missing(key))
    }

    pub(super) fn missing(&self, key: &str) -> Mistake {
        MistakeKind::MissingKey { key: key.to_owned() }.at(self.line)
    }

    /// Reads an optional scalar, as [`Node::read`] does.
    pub(super) fn read<T>(
        &self,
        key: &str,
        example: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Mistake> {
        self.get(key).map(|node| node.read(example, parse)).transpose()
    }

    /// Reads optional prose. YAML takes prose that has a colon for a mapping, hence the quotes in the example.
    pub(super) fn text(&self, key: &str) -> Result<Option<String>, Mistake> {
        self.get(key)
            .map(|node| node.text("\"Text in quotes\""))
            .transpose()
    }

    /// Returns the items of an optional list.
    pub(super) fn items(&self, key: &str) -> &'a [Node] {
        self.get(key).map_or(&[], Node::items)
    }

    /// Returns the entries of an optional mapping.
    pub(super) fn entries(&self, key: &str, example: &str) -> Result<&'a [Entry], Mistake> {
        self.get(key).map_or(Ok(&[]), |node| node.entries(example))
    }
}

/// Loads the first document of `text`, which ends with a line break and starts on line `first_line` of its file.
pub(super) fn load(text: &str, first_line: u32) -> Result<Node, Mistake> {
    let text = text.replace('!', MASKED_EXCLAMATION_MARK);
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut loader = Loader { parser, first_line };
    loop {
        let event = loader.next_event()?;
        match event.data {
            EventData::StreamStart { .. } | EventData::DocumentStart { .. } => {}
            EventData::StreamEnd => return Err(MistakeKind::NoFrontMatter.at(first_line)),
            _ => return loader.load_node(event, 0),
        }
    }
}

struct Loader<'a> {
    parser: Parser<&'a [u8]>,
    first_line: u32,
}

impl Loader<'_> {
    fn line_of(&self, mark: Mark) -> u32 {
        u32::try_from(mark.line).map_or(u32::MAX, |line| line.saturating_add(self.first_line))
    }

    fn next_event(&mut self) -> Result<Event, Mistake> {
        self.parser.parse().map_err(|error| {
            // The parser notices an unclosed bracket or quote, or a missing colon, only on a later line.
            let starts_earlier = error.context().is_some_and(|context| {
                ["flow", "quoted", "simple key"]
                    .iter()
                    .any(|word| context.contains(word))
            });
            let mark = error
                .context_mark()
                .filter(|_| starts_earlier)
                .or(error.problem_mark());
            let problem = error.problem().to_owned();
            MistakeKind::Yaml { problem }.at(self.line_of(mark.unwrap_or_default()))
        })
    }

    fn load_node(&mut self, event: Event, depth: usize) -> Result<Node, Mistake> {
        let line = self.line_of(event.start_mark);
        if depth > DEPTH_MAX {
            return Err(MistakeKind::TooDeep { max: DEPTH_MAX }.at(line));
        }
        let value = match event.data {
            EventData::Scalar { value, .. } => {
                Value::Scalar(value.trim().replace(MASKED_EXCLAMATION_MARK, "!"))
            }
            EventData::SequenceStart { .. } => Value::List(self.load_children(depth, ENTRIES_MAX)?),
            EventData::MappingStart { .. } => {
                Value::Mapping(pair(self.load_children(depth, 2 * ENTRIES_MAX)?)?)
            }
            _ => return Err(MistakeKind::Alias.at(line)),
        };
        Ok(Node { line, value })
    }

    fn load_children(&mut self, depth: usize, max: usize) -> Result<Vec<Node>, Mistake> {
        let mut children = Vec::new();
        loop {
            let event = self.next_event()?;
            if matches!(event.data, EventData::SequenceEnd | EventData::MappingEnd) {
                return Ok(children);
            }
            let child = self.load_node(event, depth + 1)?;
            if children.len() == max {
                return Err(MistakeKind::TooMany { max: ENTRIES_MAX }.at(child.line));
            }
            children.push(child);
        }
    }
}

/// Turns alternating keys and values into entries.
fn pair(nodes: Vec<Node>) -> Result<Vec<Entry>, Mistake> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut nodes = nodes.into_iter();
    while let (Some(key), Some(value)) = (nodes.next(), nodes.next()) {
        let (line, key) = (key.line, names::normalize(&key.text("key: value")?));
        if let Some(first) = entries
            .iter()
            .find(|entry| field_name(&entry.key).eq(field_name(&key)))
        {
            let first_line = first.line;
            return Err(MistakeKind::Duplicate {
                name: key,
                first_line,
            }
            .at(line));
        }
        entries.push(Entry { key, line, value });
    }
    Ok(entries)
}
