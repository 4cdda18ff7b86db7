//! Reads a lesson's front matter as a tree that remembers line numbers.
//!
//! Scalars stay text, because the key decides their type: `11:00` is a time, and `no` can be a name.

use std::rc::Rc;

use input::yaml::{self, YamlError, YamlProblem};

use super::mistake::{Mistake, MistakeKind, NameKind};
use super::names::{self, unknown};

const DEPTH_MAX: usize = 8;
const ENTRIES_MAX: usize = 200;
/// Stands in for `!` while parsing, so that no text is a tag. Lessons have no use for tags, and in
/// WebAssembly [`yaml::load`] must not meet one.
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

/// Loads the first document of `text`, which starts on line `first_line` of its file.
pub(super) fn load(text: &str, first_line: u32) -> Result<Node, Mistake> {
    // Empty lines take the place of those before it, so that all line numbers are the file's.
    let mut padded: String = (1..first_line).map(|_| '\n').collect();
    padded.push_str(&text.replace('!', MASKED_EXCLAMATION_MARK));

    match yaml::load(&padded, DEPTH_MAX).map_err(to_mistake)?.first() {
        Some(document) => convert(&document.root),
        None => Err(MistakeKind::NoFrontMatter.at(first_line)),
    }
}

fn to_mistake(YamlError { line, problem }: YamlError) -> Mistake {
    let line = match problem {
        YamlProblem::TooDeep => return MistakeKind::TooDeep { max: DEPTH_MAX }.at(line),
        YamlProblem::UndefinedAlias(_) => return MistakeKind::Alias.at(line),
        // The parser notices an unclosed bracket or quote, or a missing colon, only on a later line.
        YamlProblem::Syntax {
            context: Some((context, start)),
            ..
        } if ["flow", "quoted", "simple key"]
            .iter()
            .any(|word| context.contains(word)) =>
        {
            start
        }
        _ => line,
    };
    let problem = problem.to_string();
    MistakeKind::Yaml { problem }.at(line)
}

fn convert(source: &yaml::Node) -> Result<Node, Mistake> {
    let line = source.line;
    let too_many = |excess: &yaml::Node| MistakeKind::TooMany { max: ENTRIES_MAX }.at(excess.line);

    let value = match &source.value {
        yaml::Value::Alias(_) => return Err(MistakeKind::Alias.at(line)),
        yaml::Value::Scalar(text, _) => Value::Scalar(text.trim().replace(MASKED_EXCLAMATION_MARK, "!")),
        yaml::Value::Sequence(items) => match items.get(ENTRIES_MAX) {
            Some(item) => return Err(too_many(item)),
            None => Value::List(items.iter().map(|item| convert(item)).collect::<Result<_, _>>()?),
        },
        yaml::Value::Mapping(entries) => match entries.get(ENTRIES_MAX) {
            Some((key, _)) => return Err(too_many(key)),
            None => Value::Mapping(convert_entries(entries)?),
        },
    };
    Ok(Node { line, value })
}

fn convert_entries(sources: &[(Rc<yaml::Node>, Rc<yaml::Node>)]) -> Result<Vec<Entry>, Mistake> {
    let mut entries: Vec<Entry> = Vec::new();
    for (key, value) in sources {
        let line = key.line;
        let key = names::normalize(&convert(key)?.text("key: value")?);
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

        let value = convert(value)?;
        entries.push(Entry { key, line, value });
    }
    Ok(entries)
}
