//! Reads YAML as Compose does: a tree of texts, with variables, aliases and merge keys resolved.

use std::collections::BTreeMap;
use std::rc::Rc;

use input::yaml::{self, ScalarStyle, Value};

const DEPTH_MAX: usize = 50;
/// Bounds the bytes of text plus [`NODE_SIZE`] for each node, with every alias counted in full.
const SIZE_MAX: usize = 2_000_000;
const NODE_SIZE: usize = 10;
const NO_BREAK_SPACE: &str = "replace the no-break spaces with ordinary ones";

/// A line number and a message.
pub(crate) type SyntaxError = (u32, String);

/// Where a node was written.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    /// The file, within the project.
    pub file: String,
    /// The directory of the project at which its relative paths start.
    pub dir: String,
}

/// What a node does to the one that it overrides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum MergeTag {
    #[default]
    Merge,
    /// `!override`
    Replace,
    /// `!reset`
    Remove,
}

/// A scalar, a sequence or a mapping. The fields of the other kinds are empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    pub origin: Rc<Origin>,
    pub line: u32,
    pub tag: MergeTag,
    pub text: String,
    pub items: Vec<Rc<Node>>,
    /// Includes those with `!reset`, which the methods hide.
    pub entries: BTreeMap<String, Rc<Node>>,
}

impl Node {
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let node = self.entries.get(key)?;
        (node.tag != MergeTag::Remove).then_some(node)
    }

    /// Returns the node at the end of a path of keys.
    pub(crate) fn find(&self, keys: &[&str]) -> Option<&Self> {
        keys.iter().try_fold(self, |node, key| node.get(key))
    }

    /// Returns the text under `key`, which is empty if there is none.
    pub(crate) fn text_of(&self, key: &str) -> &str {
        self.get(key).map_or("", |node| &node.text)
    }

    /// Returns the items under `key`, where a single text counts as a list of one.
    pub(crate) fn list(&self, key: &str) -> Vec<&Self> {
        match self.get(key) {
            Some(node) if node.text.is_empty() => node.items.iter().map(Rc::as_ref).collect(),
            single => single.into_iter().collect(),
        }
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = (&String, &Rc<Self>)> {
        self.entries
            .iter()
            .filter(|(_, node)| node.tag != MergeTag::Remove)
    }

    pub(crate) fn members(&self, key: &str) -> impl Iterator<Item = (&String, &Rc<Self>)> {
        self.get(key).into_iter().flat_map(Self::children)
    }

    /// Returns an empty node in this one's place.
    pub(crate) fn emptied(&self) -> Self {
        Self {
            origin: Rc::clone(&self.origin),
            line: self.line,
            tag: self.tag,
            ..Self::default()
        }
    }
}

/// Loads each document of `text`. `interpolate` rewrites every scalar that is not a key.
pub(crate) fn load(
    text: &str,
    origin: Origin,
    interpolate: &mut dyn FnMut(&str) -> Result<String, String>,
) -> Result<Vec<Rc<Node>>, SyntaxError> {
    let mut resolver = Resolver {
        origin: Rc::new(origin),
        interpolate,
        size: 0,
    };
    let roots = match yaml::load(text, DEPTH_MAX) {
        Ok(documents) => documents
            .iter()
            .map(|document| resolver.resolve(&document.root))
            .collect(),
        Err(error) => Err((error.line, error.problem.to_string())),
    };
    roots.map_err(|error| find_paste_damage(text).unwrap_or(error))
}

/// Finds what editors and web pages put into YAML, and what the parser's messages do not name.
fn find_paste_damage(text: &str) -> Option<SyntaxError> {
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let message = match line.trim_start_matches(' ').chars().next()? {
            '\t' => "YAML must be indented with spaces, not tabs",
            '`' if line.starts_with("```") => "remove the Markdown code fence",
            first if first == '\u{a0}' || line.contains(":\u{a0}") => NO_BREAK_SPACE,
            _ => return None,
        };
        Some((number, message.to_owned()))
    })
}

struct Resolver<'a> {
    origin: Rc<Origin>,
    interpolate: &'a mut dyn FnMut(&str) -> Result<String, String>,
    size: usize,
}

impl Resolver<'_> {
    fn resolve(&mut self, source: &yaml::Node) -> Result<Rc<Node>, SyntaxError> {
        let mut node = Node {
            origin: Rc::clone(&self.origin),
            line: source.line,
            tag: match source.tag.as_deref() {
                Some("!override") => MergeTag::Replace,
                Some("!reset") => MergeTag::Remove,
                _ => MergeTag::Merge,
            },
            ..Node::default()
        };

        match &source.value {
            Value::Alias(target) => return self.resolve(target),
            Value::Scalar(text, ScalarStyle::Plain) if text == "~" || text == "null" => {}
            // This would change the structure without an error.
            Value::Scalar(text, ScalarStyle::Plain) if text.contains(":\u{a0}") => {
                return Err((node.line, NO_BREAK_SPACE.to_owned()));
            }
            Value::Scalar(text, _) => {
                node.text = (self.interpolate)(text).map_err(|message| (node.line, message))?;
            }
            Value::Sequence(items) => {
                node.items = items
                    .iter()
                    .map(|item| self.resolve(item))
                    .collect::<Result<_, _>>()?;
            }
            Value::Mapping(entries) => node.entries = self.resolve_entries(entries)?,
        }

        self.count(source)?;
        Ok(Rc::new(node))
    }

    fn resolve_entries(
        &mut self,
        sources: &[(Rc<yaml::Node>, Rc<yaml::Node>)],
    ) -> Result<BTreeMap<String, Rc<Node>>, SyntaxError> {
        let mut entries = BTreeMap::new();
        for (key, value) in sources {
            let name = match &key.resolved().value {
                // This would hide the key.
                Value::Scalar(text, ScalarStyle::Plain) if text.contains('\u{a0}') => {
                    return Err((key.line, NO_BREAK_SPACE.to_owned()));
                }
                Value::Scalar(text, _) => text.as_str(),
                _ => "",
            };
            self.count(key.resolved())?;

            if entries.insert(name.to_owned(), self.resolve(value)?).is_some() {
                return Err((key.line, format!("`{name}` appears twice")));
            }
        }

        // A mapping's own keys win over merged ones, and an earlier source over a later one.
        let merged = entries.remove("<<").unwrap_or_default();
        for (key, value) in merged
            .items
            .iter()
            .chain([&merged])
            .flat_map(|source| &source.entries)
        {
            entries.entry(key.clone()).or_insert_with(|| Rc::clone(value));
        }
        Ok(entries)
    }

    /// Charges a node as it was written. What variables add to it has a limit of its own.
    fn count(&mut self, source: &yaml::Node) -> Result<(), SyntaxError> {
        self.size += match &source.value {
            Value::Scalar(text, _) => NODE_SIZE + text.len(),
            _ => NODE_SIZE,
        };
        if self.size > SIZE_MAX {
            return Err((
                source.line,
                "the YAML is too large, or its aliases expand too far".to_owned(),
            ));
        }
        Ok(())
    }
}
