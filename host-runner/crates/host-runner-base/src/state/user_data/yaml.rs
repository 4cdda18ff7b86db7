//! Loads YAML the way cloud-init does, which uses `safe_load` from `PyYAML`.
//!
//! `PyYAML` implements YAML 1.1 and is more lenient about indentation than a YAML 1.2 parser. libyaml
//! implements the same grammar; this module adds the checks on which `PyYAML` is stricter. Aliases share
//! their node, so nested aliases do not expand.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libyaml_safer::{Event, EventData, MappingStyle, Mark, Parser, ScalarStyle, SequenceStyle};
use regex::Regex;

use super::{UserDataError, error_at};

/// Bounds recursion. Python's own limit is a few times higher.
const DEPTH_MAX: usize = 100;
const STANDARD_TAG_PREFIX: &str = "tag:yaml.org,2002:";
const MERGE_KEY: &str = "<<";

/// Plain scalars that YAML 1.1 reads as booleans, numbers or timestamps. Source: yaml.org/type.
static TYPED_SCALAR: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let pattern = r"(?x-u)^(?:
        yes|Yes|YES|no|No|NO|true|True|TRUE|false|False|FALSE|on|On|ON|off|Off|OFF
        | [-+]?(?: 0b[01_]+ | 0[0-7_]* | 0x[0-9a-fA-F_]+ | [1-9][0-9_]*(?::[0-5]?[0-9])* )
        | (?: [-+]?[0-9][0-9_]*\.[0-9_]* | \.[0-9][0-9_]* )(?:[eE][-+][0-9]+)?
        | [-+]?\.(?:inf|Inf|INF) | \.(?:nan|NaN|NAN)
        | (?<date>[0-9]{4}-[0-9]{2}-[0-9]{2}) (?:[Tt\x20][0-9]{1,2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]*)?(?:Z|[-+][0-9:]+)?)?
    )$";
    Regex::new(pattern).ok()
});

#[derive(Debug)]
pub(super) struct Node {
    /// Line number, starting at 1.
    pub(super) line: usize,
    pub(super) kind: NodeKind,
}

#[derive(Debug)]
pub(super) enum NodeKind {
    Null,
    String(String),
    /// A scalar that is not a string, as written.
    Typed(String),
    List(Vec<Rc<Node>>),
    /// The entries with string keys.
    Mapping(Vec<(String, Rc<Node>)>),
}

impl Node {
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let NodeKind::Mapping(entries) = &self.kind else {
            return None;
        };
        entries
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| &**value)
    }
}

/// Loads a single document; an empty one is null.
pub(super) fn load(text: &str) -> Result<Rc<Node>, UserDataError> {
    check_characters(text)?;
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut loader = Loader {
        text,
        parser,
        anchors: HashMap::new(),
        parsed_to_line: 1,
        tabs_checked_to: 0,
        flow_depth: 0,
    };
    let mut root = None;
    loop {
        let event = loader.next_event()?;
        match event.data {
            EventData::StreamEnd => break,
            EventData::DocumentStart { .. } if root.is_some() => {
                let message = "cloud-init reads only one YAML document; remove `---` and merge the two parts";
                return Err(error_at(line_of(event.start_mark), message));
            }
            EventData::DocumentStart { .. } => {
                let first = loader.next_event()?;
                root = Some(loader.load_node(first, 0)?);
            }
            _ => {}
        }
    }
    loader.check_tabs(text.len())?;
    Ok(root.unwrap_or_else(|| {
        Rc::new(Node {
            line: 1,
            kind: NodeKind::Null,
        })
    }))
}

fn line_of(mark: Mark) -> usize {
    usize::try_from(mark.line).unwrap_or(0) + 1
}

fn offset_of(mark: Mark) -> usize {
    usize::try_from(mark.index).unwrap_or(usize::MAX)
}

fn line_at(text: &str, offset: usize) -> usize {
    text.get(..offset).unwrap_or(text).matches('\n').count() + 1
}

fn tab_error(line: usize) -> UserDataError {
    error_at(line, "cloud-init does not accept a tab here; use spaces")
}

fn check_characters(text: &str) -> Result<(), UserDataError> {
    let is_forbidden = |character: char| {
        (character.is_control() && !matches!(character, '\t' | '\n' | '\r' | '\u{85}'))
            || matches!(character, '\u{fffe}' | '\u{ffff}')
    };
    match text
        .char_indices()
        .find(|(_, character)| is_forbidden(*character))
    {
        Some((offset, character)) => {
            let message = format!("YAML does not allow the character U+{:04X}", u32::from(character));
            Err(error_at(line_at(text, offset), message))
        }
        None => Ok(()),
    }
}

struct Loader<'a> {
    text: &'a str,
    parser: Parser<&'a [u8]>,
    anchors: HashMap<String, Rc<Node>>,
    parsed_to_line: usize,
    tabs_checked_to: usize,
    /// Nesting depth of `[…]` and `{…}`.
    flow_depth: usize,
}

impl Loader<'_> {
    fn next_event(&mut self) -> Result<Event, UserDataError> {
        let event = self.parse_event()?;
        match &event.data {
            EventData::SequenceStart {
                style: SequenceStyle::Flow,
                ..
            }
            | EventData::MappingStart {
                style: MappingStyle::Flow,
                ..
            } => self.flow_depth += 1,
            EventData::SequenceEnd | EventData::MappingEnd => {
                self.flow_depth = self.flow_depth.saturating_sub(1);
            }
            // `PyYAML` ends a plain scalar at the question mark, as in an unquoted URL with a query.
            EventData::Scalar {
                style: ScalarStyle::Plain,
                value,
                ..
            } if self.flow_depth > 0 && value.contains('?') => {
                let message = "inside brackets, text with a question mark must be in quotes";
                return Err(error_at(line_of(event.start_mark), message));
            }
            _ => {}
        }
        Ok(event)
    }

    fn parse_event(&mut self) -> Result<Event, UserDataError> {
        // libyaml-safer 0.3 panics on a tag that is followed by a comma, as in `[test, !, -f, x]`. The parser is
        // not used again after an error.
        let parsed = catch_unwind(AssertUnwindSafe(|| self.parser.parse())).map_err(|_| {
            let message = "cannot parse the YAML from here on; put a value that starts with `!` in quotes";
            error_at(self.parsed_to_line, message)
        })?;
        if let Ok(event) = &parsed {
            self.parsed_to_line = line_of(event.end_mark);
        }
        parsed.map_err(|error| {
            let mark = error.problem_mark().unwrap_or_default();
            if self.text.as_bytes().get(offset_of(mark)) == Some(&b'\t') {
                return tab_error(line_of(mark));
            }
            let context = error
                .context()
                .filter(|context| !context.is_empty())
                .zip(error.context_mark());
            let context = context.map(|(context, start)| format!(" ({context} at line {})", line_of(start)));
            // An error at the end of the input belongs to its last line.
            let line = line_of(mark).min(self.text.trim_end().lines().count());
            error_at(
                line,
                format!("{}{}", error.problem(), context.unwrap_or_default()),
            )
        })
    }

    /// Rejects tabs between the last quoted or block scalar and `end`. `PyYAML` allows tabs only in those
    /// scalars and in comments.
    fn check_tabs(&self, end: usize) -> Result<(), UserDataError> {
        let mut offset = self.tabs_checked_to;
        for line in self
            .text
            .get(offset..end)
            .unwrap_or_default()
            .split_inclusive('\n')
        {
            let starts_comment =
                |(at, _): &(usize, &str)| *at == 0 || line.as_bytes().get(at - 1) == Some(&b' ');
            let comment = line
                .match_indices('#')
                .find(starts_comment)
                .map_or(line.len(), |(at, _)| at);
            if line.find('\t').is_some_and(|tab| tab < comment) {
                return Err(tab_error(line_at(self.text, offset)));
            }
            offset += line.len();
        }
        Ok(())
    }

    fn load_node(&mut self, event: Event, depth: usize) -> Result<Rc<Node>, UserDataError> {
        let line = line_of(event.start_mark);
        if depth > DEPTH_MAX {
            return Err(error_at(line, "the YAML is nested too deeply"));
        }
        let (anchor, kind) = match event.data {
            EventData::Alias { anchor } => {
                let undefined = || {
                    error_at(
                        line,
                        format!("the alias *{anchor} is not defined; put text that starts with * in quotes"),
                    )
                };
                return self.anchors.get(&anchor).cloned().ok_or_else(undefined);
            }
            EventData::Scalar {
                anchor,
                tag,
                value,
                style,
                ..
            } => {
                self.skip_scalar(style, offset_of(event.start_mark), offset_of(event.end_mark))?;
                (anchor, resolve_scalar(value, tag.as_deref(), style, line)?)
            }
            EventData::SequenceStart { anchor, tag, .. } => {
                standard_tag(tag.as_deref(), &["seq", "omap", "pairs"], line)?;
                (anchor, self.load_list(depth)?)
            }
            EventData::MappingStart { anchor, tag, .. } => {
                standard_tag(tag.as_deref(), &["map", "set"], line)?;
                (anchor, self.load_mapping(depth)?)
            }
            _ => return Err(error_at(line, "a value is missing")),
        };
        let node = Rc::new(Node { line, kind });
        if let Some(anchor) = anchor
            && self.anchors.insert(anchor.clone(), Rc::clone(&node)).is_some()
        {
            return Err(error_at(line, format!("the anchor &{anchor} is defined twice")));
        }
        Ok(node)
    }

    /// Exempts the content of a quoted or block scalar from the check for tabs.
    fn skip_scalar(&mut self, style: ScalarStyle, start: usize, end: usize) -> Result<(), UserDataError> {
        let opening: &[char] = match style {
            ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted => &['\'', '"'],
            ScalarStyle::Literal | ScalarStyle::Folded => &['\n'],
            _ => return Ok(()),
        };
        let content = self.text.get(start..end).and_then(|scalar| scalar.find(opening));
        self.check_tabs(content.map_or(end, |at| start + at))?;
        self.tabs_checked_to = end;
        Ok(())
    }

    fn load_list(&mut self, depth: usize) -> Result<NodeKind, UserDataError> {
        let mut items = Vec::new();
        loop {
            let event = self.next_event()?;
            if matches!(event.data, EventData::SequenceEnd) {
                return Ok(NodeKind::List(items));
            }
            items.push(self.load_value(event, depth + 1)?);
        }
    }

    /// Loads a node in any position other than a mapping key.
    fn load_value(&mut self, event: Event, depth: usize) -> Result<Rc<Node>, UserDataError> {
        let node = self.load_node(event, depth)?;
        match &node.kind {
            NodeKind::Typed(text) if text == MERGE_KEY || text == "=" => Err(error_at(
                node.line,
                format!("{text} has a special meaning in YAML; put it in quotes"),
            )),
            _ => Ok(node),
        }
    }

    fn load_mapping(&mut self, depth: usize) -> Result<NodeKind, UserDataError> {
        let (mut entries, mut key_lines) = (Vec::new(), HashMap::new());
        loop {
            let event = self.next_event()?;
            if matches!(event.data, EventData::MappingEnd) {
                return Ok(NodeKind::Mapping(entries));
            }
            let key = self.load_node(event, depth + 1)?;
            let event = self.next_event()?;
            let value = self.load_value(event, depth + 1)?;
            match &key.kind {
                NodeKind::List(_) | NodeKind::Mapping(_) => {
                    let message = "a list or mapping is used as a key; fill in a {{ placeholder }}, or put the text in quotes";
                    return Err(error_at(key.line, message));
                }
                NodeKind::Typed(text) if text == MERGE_KEY => check_merge(&value)?,
                NodeKind::Null | NodeKind::Typed(_) => {}
                NodeKind::String(name) => {
                    if let Some(first_line) = key_lines.insert(name.clone(), key.line) {
                        let message = format!(
                            "{name:?} is already set on line {first_line}, and cloud-init would drop that value; merge the two"
                        );
                        return Err(error_at(key.line, message));
                    }
                    entries.push((name.clone(), value));
                }
            }
        }
    }
}

fn check_merge(value: &Node) -> Result<(), UserDataError> {
    let is_mapping = |node: &Node| matches!(node.kind, NodeKind::Mapping(_));
    match &value.kind {
        NodeKind::Mapping(_) => Ok(()),
        NodeKind::List(items) if items.iter().all(|item| is_mapping(item)) => Ok(()),
        _ => Err(error_at(
            value.line,
            "the merge key << requires a mapping or a list of mappings",
        )),
    }
}

/// Returns the short name of an explicit tag, which must be one of `allowed`.
fn standard_tag<'a>(
    tag: Option<&'a str>,
    allowed: &[&str],
    line: usize,
) -> Result<Option<&'a str>, UserDataError> {
    let Some(tag) = tag.filter(|tag| *tag != "!") else {
        return Ok(None);
    };
    let name = tag
        .strip_prefix(STANDARD_TAG_PREFIX)
        .filter(|name| allowed.contains(name));
    let unknown = || {
        error_at(
            line,
            format!("cloud-init does not support the tag {tag}; put text that starts with ! in quotes"),
        )
    };
    name.map(Some).ok_or_else(unknown)
}

fn resolve_scalar(
    value: String,
    tag: Option<&str>,
    style: ScalarStyle,
    line: usize,
) -> Result<NodeKind, UserDataError> {
    match standard_tag(
        tag,
        &["str", "null", "bool", "int", "float", "binary", "timestamp"],
        line,
    )? {
        Some("null") => return Ok(NodeKind::Null),
        None if style == ScalarStyle::Plain => {}
        Some("str") | None => return Ok(NodeKind::String(value)),
        Some("binary") if !is_base64(&value) => {
            return Err(error_at(line, "the !!binary value is not valid base64"));
        }
        Some(_) => return Ok(NodeKind::Typed(value)),
    }
    match value.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(NodeKind::Null),
        MERGE_KEY | "=" => return Ok(NodeKind::Typed(value)),
        _ => {}
    }
    let Some(typed) = TYPED_SCALAR.as_ref().and_then(|pattern| pattern.captures(&value)) else {
        return Ok(NodeKind::String(value));
    };
    if typed
        .name("date")
        .is_some_and(|date| date.as_str().parse::<jiff::civil::Date>().is_err())
    {
        return Err(error_at(
            line,
            format!("{value} is not a valid date; correct it, or put it in quotes"),
        ));
    }
    Ok(NodeKind::Typed(value))
}

fn is_base64(text: &str) -> bool {
    STANDARD
        .decode(text.split_whitespace().collect::<String>())
        .is_ok()
}
