//! Loads YAML into a tree that remembers where each node was written.
//!
//! Scalars stay text, because each format has its own rules for types, tags and merge keys.
//!
//! The tree is built from libyaml's events. Its `Document::load` has no limit on the depth, turns an alias within its
//! own anchor into a cycle, cannot tell `1` from `!!str 1`, and refuses a redefined anchor, which Compose accepts.

use std::collections::HashMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

pub use libyaml_safer::ScalarStyle;
use libyaml_safer::{Event, EventData, MappingStyle, Mark, Parser, SequenceStyle};

/// One of the documents that `---` separates.
#[derive(Debug)]
pub struct Document {
    /// The line on which it starts.
    pub line: u32,
    /// Its content.
    pub root: Rc<Node>,
}

/// A value, with what was written around it.
#[derive(Debug)]
pub struct Node {
    /// Line number, starting at 1.
    pub line: u32,
    /// The bytes of a scalar or an alias in the text, or those that open a collection.
    pub span: Range<usize>,
    /// Whether it is inside `[…]` or `{…}`.
    pub is_in_brackets: bool,
    /// The name after `&`.
    pub anchor: Option<String>,
    /// An explicit tag, with its handle expanded.
    pub tag: Option<String>,
    /// What the node holds.
    pub value: Value,
    /// The levels below it, including those that aliases lead to.
    height: usize,
}

/// The content of a [`Node`].
#[derive(Debug)]
pub enum Value {
    /// Text, and how it was quoted.
    Scalar(String, ScalarStyle),
    /// The items.
    Sequence(Vec<Rc<Node>>),
    /// The keys with their values, as written: duplicates and merge keys are still there.
    Mapping(Vec<(Rc<Node>, Rc<Node>)>),
    /// An earlier node, which is never an alias itself.
    ///
    /// It is shared, so loading takes linear time and memory. Following every alias can take exponential time: a caller
    /// that does so needs a budget.
    Alias(Rc<Node>),
}

impl Node {
    /// Returns the node that an alias stands for, or else this one.
    pub fn resolved(&self) -> &Self {
        match &self.value {
            Value::Alias(target) => target,
            _ => self,
        }
    }
}

/// The text is not valid YAML.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct YamlError {
    /// Line number, starting at 1.
    pub line: u32,
    /// What is wrong there.
    pub problem: YamlProblem,
}

/// Why a text is not valid YAML.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum YamlProblem {
    #[error("{message}")]
    Syntax {
        message: &'static str,
        /// What the parser was reading, and the line on which that starts.
        context: Option<(&'static str, u32)>,
    },
    #[error("YAML does not allow a tab here; use spaces")]
    Tab,
    #[error("YAML does not allow the character U+{:04X}", u32::from(*.0))]
    ForbiddenCharacter(char),
    #[error("cannot parse the YAML from here on; put a value that starts with `!` in quotes")]
    UnquotedExclamationMark,
    #[error("the alias *{0} is not defined; put text that starts with * in quotes")]
    UndefinedAlias(String),
    #[error("the YAML is nested too deeply")]
    TooDeep,
}

impl YamlProblem {
    fn at(self, line: u32) -> YamlError {
        YamlError { line, problem: self }
    }
}

/// Loads each document of `text`.
///
/// No node is more than `depth_max` levels below its root, even through aliases, so a caller can recurse.
///
/// # Panics
/// Where a panic cannot be caught, as in WebAssembly, the caller must keep `!` out of the text: libyaml-safer 0.3 panics
/// on a tag that is followed by a comma, as in `[test, !, -f, x]`.
pub fn load(text: &str, depth_max: usize) -> Result<Vec<Document>, YamlError> {
    // The parser refuses these too, but without a line.
    if let Some((offset, character)) = text
        .char_indices()
        .find(|(_, character)| is_forbidden(*character))
    {
        return Err(YamlProblem::ForbiddenCharacter(character).at(line_at(text, offset)));
    }

    // The parser panics on a block scalar whose last line has no line break.
    let ending = if text.ends_with(['\n', '\r']) { "" } else { "\n" };
    let text = format!("{text}{ending}");

    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut loader = Loader {
        text: &text,
        parser,
        depth_max,
        anchors: HashMap::new(),
        parsed_to_line: 1,
    };

    let mut documents = Vec::new();
    loop {
        let event = loader.next_event()?;
        match event.data {
            EventData::StreamEnd => return Ok(documents),
            EventData::DocumentStart { .. } => {
                let line = line_of(event.start_mark);
                documents.extend(loader.next_node(0, false)?.map(|root| Document { line, root }));
            }
            _ => {}
        }
    }
}

/// Returns the number of the line that has the byte at `offset`.
pub fn line_at(text: &str, offset: usize) -> u32 {
    let breaks = text.bytes().take(offset).filter(|byte| *byte == b'\n');
    u32::try_from(breaks.count() + 1).unwrap_or(u32::MAX)
}

fn line_of(mark: Mark) -> u32 {
    u32::try_from(mark.line + 1).unwrap_or(u32::MAX)
}

fn offset_of(mark: Mark) -> usize {
    usize::try_from(mark.index).unwrap_or(usize::MAX)
}

fn is_forbidden(character: char) -> bool {
    (character.is_control() && !matches!(character, '\t' | '\n' | '\r' | '\u{85}'))
        || matches!(character, '\u{fffe}' | '\u{ffff}')
}

struct Loader<'a> {
    text: &'a str,
    parser: Parser<&'a [u8]>,
    depth_max: usize,
    /// Only complete nodes are here, so no alias leads to a node that contains it.
    anchors: HashMap<String, Rc<Node>>,
    parsed_to_line: u32,
}

impl Loader<'_> {
    fn next_event(&mut self) -> Result<Event, YamlError> {
        // The parser is not used again after an error, so a panic cannot leave it in a state that matters.
        let event = catch_unwind(AssertUnwindSafe(|| self.parser.parse()))
            .map_err(|_| YamlProblem::UnquotedExclamationMark.at(self.parsed_to_line))?
            .map_err(|error| self.syntax_error(&error))?;

        self.parsed_to_line = line_of(event.end_mark);
        Ok(event)
    }

    fn syntax_error(&self, error: &libyaml_safer::Error) -> YamlError {
        let mark = error.problem_mark().unwrap_or_default();
        let problem = match self.text.as_bytes().get(offset_of(mark)) {
            Some(b'\t') => YamlProblem::Tab,
            _ => YamlProblem::Syntax {
                message: error.problem(),
                context: error.context().zip(error.context_mark().map(line_of)),
            },
        };
        problem.at(line_of(mark))
    }

    /// Returns `None` at the end of a sequence or a mapping.
    fn next_node(&mut self, depth: usize, is_in_brackets: bool) -> Result<Option<Rc<Node>>, YamlError> {
        let event = self.next_event()?;
        let line = line_of(event.start_mark);

        let (anchor, tag, value) = match event.data {
            EventData::SequenceEnd | EventData::MappingEnd => return Ok(None),
            // Before the descent, which would overflow the stack.
            _ if depth > self.depth_max => return Err(YamlProblem::TooDeep.at(line)),
            EventData::Alias { anchor } => {
                let target = self.anchors.get(&anchor).cloned();
                let target = target.ok_or_else(|| YamlProblem::UndefinedAlias(anchor).at(line))?;
                (None, None, Value::Alias(target))
            }
            EventData::Scalar {
                anchor,
                tag,
                value,
                style,
                ..
            } => (anchor, tag, Value::Scalar(value, style)),
            EventData::SequenceStart {
                anchor, tag, style, ..
            } => {
                let items = self.children(depth, style == SequenceStyle::Flow)?;
                (anchor, tag, Value::Sequence(items))
            }
            EventData::MappingStart {
                anchor, tag, style, ..
            } => {
                // The parser reports an omitted key or value as an empty scalar, so they always alternate.
                let mut children = self.children(depth, style == MappingStyle::Flow)?.into_iter();
                let entries = std::iter::from_fn(|| children.next().zip(children.next()));
                (anchor, tag, Value::Mapping(entries.collect()))
            }
            _ => return Ok(None),
        };

        let height = height_of(&value);
        if depth + height > self.depth_max {
            return Err(YamlProblem::TooDeep.at(line));
        }

        let node = Rc::new(Node {
            line,
            span: offset_of(event.start_mark)..offset_of(event.end_mark),
            is_in_brackets,
            anchor,
            tag,
            value,
            height,
        });
        if let Some(anchor) = &node.anchor {
            self.anchors.insert(anchor.clone(), Rc::clone(&node));
        }
        Ok(Some(node))
    }

    fn children(&mut self, depth: usize, is_in_brackets: bool) -> Result<Vec<Rc<Node>>, YamlError> {
        std::iter::from_fn(|| self.next_node(depth + 1, is_in_brackets).transpose()).collect()
    }
}

fn height_of(value: &Value) -> usize {
    let highest_child = match value {
        Value::Alias(target) => return target.height,
        Value::Scalar(..) => None,
        Value::Sequence(items) => items.iter().map(|item| item.height).max(),
        Value::Mapping(entries) => entries
            .iter()
            .map(|(key, value)| key.height.max(value.height))
            .max(),
    };
    highest_child.map_or(0, |height| height + 1)
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    /// Writes a tree as `LINE:TEXT`, `[…]` and `{…}`, with its aliases followed.
    fn outline(node: &Node) -> String {
        let list = |nodes: Vec<String>| nodes.join(" ");
        match &node.value {
            Value::Alias(target) => outline(target),
            Value::Scalar(text, _) => format!("{}:{text}", node.line),
            Value::Sequence(items) => format!("[{}]", list(items.iter().map(|item| outline(item)).collect())),
            Value::Mapping(entries) => {
                let entries = entries
                    .iter()
                    .map(|(key, value)| format!("{}={}", outline(key), outline(value)));
                format!("{{{}}}", list(entries.collect()))
            }
        }
    }

    /// Returns a text in which each of `levels` lists has the one before it twice.
    fn alias_bomb(levels: usize) -> String {
        let mut text = "- &a0 x\n".to_owned();
        for level in 1..=levels {
            writeln!(text, "- &a{level} [*a{0}, *a{0}]", level - 1).unwrap();
        }
        text
    }

    #[test]
    fn documents_keep_their_lines_and_an_alias_takes_the_latest_anchor() {
        let text = "a: &x one\nb: [&x two, *x]\nc:\n---\n- |\n  last";

        let documents = load(text, 2).unwrap();
        let outlines: Vec<_> = documents
            .iter()
            .map(|document| (document.line, outline(&document.root)))
            .collect();
        assert_eq!(
            outlines,
            [
                (1, "{1:a=1:one 2:b=[2:two 2:two] 3:c=3:}".to_owned()),
                (4, "[5:last\n]".to_owned())
            ]
        );
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        for (text, message) in [
            ("a:\n\t- b\n", "line 2: YAML does not allow a tab"),
            (
                "é: 1\nb: \u{1b}\n",
                "line 2: YAML does not allow the character U+001B",
            ),
            (
                "a:\n- [test, !, x]\n",
                "line 2: cannot parse the YAML from here on",
            ),
            (
                "a: 1\nb: &cycle [*cycle]\n",
                "line 2: the alias *cycle is not defined",
            ),
            ("a: 1\nb: c: d\n", "line 2: mapping values are not allowed"),
        ] {
            let error = load(text, 10).unwrap_err().to_string();
            assert!(error.starts_with(message), "{text}: {error}");
        }
    }

    #[test]
    fn depth_is_limited_also_through_aliases() {
        let problem = |text: &str, depth_max| load(text, depth_max).err().map(|error| error.problem);

        assert_eq!(problem("[[a]]", 2), None);
        assert_eq!(problem("[[a]]", 1), Some(YamlProblem::TooDeep));
        assert_eq!(problem(&"[".repeat(1 << 20), 100), Some(YamlProblem::TooDeep));

        assert_eq!(problem(&alias_bomb(99), 100), None);
        assert_eq!(problem(&alias_bomb(100), 100), Some(YamlProblem::TooDeep));
    }
}
