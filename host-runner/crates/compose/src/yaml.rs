//! Loads YAML as a tree of texts with their line numbers, with aliases and merge keys resolved.

use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use libyaml_safer::{EventData, Parser, ScalarStyle};

const DEPTH_MAX: usize = 50;
/// Bounds the nodes and the bytes of text, with every alias counted in full.
const SIZE_MAX: usize = 2_000_000;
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
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut loader = Loader {
        parser,
        origin: Rc::new(origin),
        interpolate,
        anchors: HashMap::new(),
        line: 1,
        size: 0,
    };
    let documents = std::iter::from_fn(|| loader.next_node(0, false).transpose()).collect::<Result<_, _>>();
    documents.map_err(|message| find_paste_damage(text).unwrap_or((loader.line, message)))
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

fn merge_tag(event: &EventData) -> MergeTag {
    let (EventData::Scalar { tag, .. }
    | EventData::SequenceStart { tag, .. }
    | EventData::MappingStart { tag, .. }) = event
    else {
        return MergeTag::Merge;
    };

    match tag.as_deref() {
        Some("!override") => MergeTag::Replace,
        Some("!reset") => MergeTag::Remove,
        _ => MergeTag::Merge,
    }
}

struct Loader<'a> {
    parser: Parser<&'a [u8]>,
    origin: Rc<Origin>,
    interpolate: &'a mut dyn FnMut(&str) -> Result<String, String>,
    /// Each anchor's node and size.
    anchors: HashMap<String, (Rc<Node>, usize)>,
    line: u32,
    size: usize,
}

impl Loader<'_> {
    fn next_event(&mut self) -> Result<EventData, String> {
        loop {
            // libyaml-safer 0.3 panics on a tag that is followed by a comma. The parser is not used after an error.
            let parsed = catch_unwind(AssertUnwindSafe(|| self.parser.parse()));
            let parsed = parsed.map_err(|_| "put a value that starts with `!` in quotes")?;
            let mark = parsed
                .as_ref()
                .map_or_else(libyaml_safer::Error::problem_mark, |event| Some(event.start_mark));
            self.line = mark
                .and_then(|mark| u32::try_from(mark.line + 1).ok())
                .unwrap_or(self.line);
            match parsed.map_err(|error| error.problem().to_owned())?.data {
                EventData::StreamStart { .. }
                | EventData::DocumentStart { .. }
                | EventData::DocumentEnd { .. } => {}
                event => return Ok(event),
            }
        }
    }

    /// Returns `None` at the end of a sequence, a mapping or the text.
    fn next_node(&mut self, depth: usize, is_key: bool) -> Result<Option<Rc<Node>>, String> {
        let (event, size_before) = (self.next_event()?, self.size);
        if depth > DEPTH_MAX || self.size > SIZE_MAX {
            return Err("the YAML is nested too deeply, or its aliases expand too far".to_owned());
        }
        let mut node = Node {
            origin: Rc::clone(&self.origin),
            line: self.line,
            tag: merge_tag(&event),
            ..Node::default()
        };
        let anchor = match event {
            EventData::Alias { anchor } => {
                let (node, size) = self
                    .anchors
                    .get(&anchor)
                    .ok_or(format!("the alias *{anchor} is not defined"))?;
                self.size += size;
                return Ok(Some(Rc::clone(node)));
            }
            EventData::Scalar {
                anchor, value, style, ..
            } => {
                // These would hide a key, or change the structure without an error.
                if style == ScalarStyle::Plain
                    && (value.contains(":\u{a0}") || (is_key && value.contains('\u{a0}')))
                {
                    return Err(NO_BREAK_SPACE.to_owned());
                }
                if is_key {
                    node.text = value;
                } else if style != ScalarStyle::Plain || !matches!(value.as_str(), "~" | "null") {
                    node.text = (self.interpolate)(&value)?;
                }
                anchor
            }
            EventData::SequenceStart { anchor, .. } => {
                while let Some(item) = self.next_node(depth + 1, false)? {
                    node.items.push(item);
                }
                anchor
            }
            EventData::MappingStart { anchor, .. } => {
                node.entries = self.load_entries(depth + 1)?;
                anchor
            }
            _ => return Ok(None),
        };
        self.size += 1 + node.text.len();
        let node = Rc::new(node);
        self.anchors
            .extend(anchor.map(|name| (name, (Rc::clone(&node), self.size - size_before))));
        Ok(Some(node))
    }

    fn load_entries(&mut self, depth: usize) -> Result<BTreeMap<String, Rc<Node>>, String> {
        let mut entries = BTreeMap::new();
        while let Some(key) = self.next_node(depth, true)? {
            if entries.contains_key(&key.text) {
                return Err(format!("`{}` appears twice", key.text));
            }
            entries.insert(
                key.text.clone(),
                self.next_node(depth, false)?.unwrap_or_default(),
            );
        }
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
}
