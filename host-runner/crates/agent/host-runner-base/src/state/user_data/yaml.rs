//! Reads YAML the way cloud-init does, which uses `safe_load` from `PyYAML`.
//!
//! `PyYAML` implements YAML 1.1 and is more lenient about indentation than a YAML 1.2 parser. libyaml
//! implements the same grammar; this module adds the checks on which `PyYAML` is stricter.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use input::yaml::{self, Node, ScalarStyle, Value, YamlError, YamlProblem, line_at};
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

/// What `PyYAML` makes of a node.
#[derive(Debug, Clone, Copy)]
pub(super) enum NodeKind<'a> {
    Null,
    String(&'a str),
    /// A scalar that is not a string, as written.
    Typed(&'a str),
    List(&'a [Rc<Node>]),
    Mapping(&'a [(Rc<Node>, Rc<Node>)]),
}

pub(super) fn kind(node: &Node) -> NodeKind<'_> {
    match &node.value {
        Value::Alias(target) => kind(target),
        Value::Sequence(items) => NodeKind::List(items),
        Value::Mapping(entries) => NodeKind::Mapping(entries),
        Value::Scalar(text, style) => match (standard_tag(node), style) {
            (None, ScalarStyle::Plain) => implicit_kind(text),
            (None | Some("str"), _) => NodeKind::String(text),
            (Some("null"), _) => NodeKind::Null,
            (Some(_), _) => NodeKind::Typed(text),
        },
    }
}

fn implicit_kind(text: &str) -> NodeKind<'_> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => NodeKind::Null,
        MERGE_KEY | "=" => NodeKind::Typed(text),
        _ if TYPED_SCALAR
            .as_ref()
            .is_some_and(|pattern| pattern.is_match(text)) =>
        {
            NodeKind::Typed(text)
        }
        _ => NodeKind::String(text),
    }
}

/// Returns the short name of an explicit tag, such as `str` for `!!str`.
fn standard_tag(node: &Node) -> Option<&str> {
    node.tag.as_deref()?.strip_prefix(STANDARD_TAG_PREFIX)
}

/// Returns the value under a string key, if `node` is a mapping that has it.
pub(super) fn get<'a>(node: &'a Node, name: &str) -> Option<&'a Node> {
    let NodeKind::Mapping(entries) = kind(node) else {
        return None;
    };
    let is_name = |key: &Node| matches!(kind(key), NodeKind::String(text) if text == name);
    let (_, value) = entries.iter().find(|(key, _)| is_name(key))?;
    Some(value.resolved())
}

/// Loads a single document. Returns `None` if the text has only comments.
pub(super) fn load(text: &str) -> Result<Option<Rc<Node>>, UserDataError> {
    let documents = yaml::load(text, DEPTH_MAX).map_err(|error| syntax_error(text, &error))?;
    if let Some(second) = documents.get(1) {
        let message = "cloud-init reads only one YAML document; remove `---` and merge the two parts";
        return Err(error_at(second.line, message));
    }
    let root = documents.into_iter().next().map(|document| document.root);

    let mut checker = Checker {
        text,
        anchors: HashSet::new(),
        tabs_checked_to: 0,
    };
    if let Some(root) = &root {
        checker.check_node(root)?;
    }
    checker.check_tabs(text.len())?;
    Ok(root)
}

fn syntax_error(text: &str, YamlError { line, problem }: &YamlError) -> UserDataError {
    let YamlProblem::Syntax { context, .. } = problem else {
        return error_at(*line, problem.to_string());
    };
    let context = context.map(|(context, start)| format!(" ({context} at line {start})"));

    // An error at the end of the input belongs to its last line.
    let last_line = line_at(text, text.trim_end().len());
    error_at(
        last_line.min(*line),
        format!("{problem}{}", context.unwrap_or_default()),
    )
}

/// Visits the nodes in the order of the text. It follows no alias, so it visits each node once.
struct Checker<'a> {
    text: &'a str,
    anchors: HashSet<&'a str>,
    tabs_checked_to: usize,
}

impl<'a> Checker<'a> {
    fn check_node(&mut self, node: &'a Node) -> Result<(), UserDataError> {
        if let Some(anchor) = &node.anchor
            && !self.anchors.insert(anchor)
        {
            return Err(error_at(
                node.line,
                format!("the anchor &{anchor} is defined twice"),
            ));
        }

        match &node.value {
            Value::Alias(_) => Ok(()),
            Value::Scalar(text, style) => {
                self.skip_scalar(*style, &node.span)?;
                check_tag(
                    node,
                    &["str", "null", "bool", "int", "float", "binary", "timestamp"],
                )?;
                check_scalar(node, text, *style)
            }
            Value::Sequence(items) => {
                check_tag(node, &["seq", "omap", "pairs"])?;
                items.iter().try_for_each(|item| self.check_value(item))
            }
            Value::Mapping(entries) => {
                check_tag(node, &["map", "set"])?;
                self.check_entries(entries)
            }
        }
    }

    /// Checks a node in any position other than a mapping key.
    fn check_value(&mut self, node: &'a Node) -> Result<(), UserDataError> {
        self.check_node(node)?;
        match kind(node) {
            NodeKind::Typed(text @ (MERGE_KEY | "=")) => Err(error_at(
                node.line,
                format!("{text} has a special meaning in YAML; put it in quotes"),
            )),
            _ => Ok(()),
        }
    }

    fn check_entries(&mut self, entries: &'a [(Rc<Node>, Rc<Node>)]) -> Result<(), UserDataError> {
        let mut key_lines = HashMap::new();
        for (key, value) in entries {
            self.check_node(key)?;
            self.check_value(value)?;

            match kind(key) {
                NodeKind::List(_) | NodeKind::Mapping(_) => {
                    let message = "a list or mapping is used as a key; fill in a {{ placeholder }}, or put the text in quotes";
                    return Err(error_at(key.line, message));
                }
                NodeKind::Typed(MERGE_KEY) => check_merge(value)?,
                NodeKind::Null | NodeKind::Typed(_) => {}
                NodeKind::String(name) => {
                    if let Some(first_line) = key_lines.insert(name, key.line) {
                        let message = format!(
                            "{name:?} is already set on line {first_line}, and cloud-init would drop that value; merge the two"
                        );
                        return Err(error_at(key.line, message));
                    }
                }
            }
        }
        Ok(())
    }

    /// Exempts the content of a quoted or block scalar from the check for tabs.
    fn skip_scalar(&mut self, style: ScalarStyle, span: &Range<usize>) -> Result<(), UserDataError> {
        let opening: &[char] = match style {
            ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted => &['\'', '"'],
            ScalarStyle::Literal | ScalarStyle::Folded => &['\n'],
            _ => return Ok(()),
        };
        let content = self
            .text
            .get(span.clone())
            .and_then(|scalar| scalar.find(opening));
        self.check_tabs(content.map_or(span.end, |at| span.start + at))?;
        self.tabs_checked_to = span.end;
        Ok(())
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
                let message = "cloud-init does not accept a tab here; use spaces";
                return Err(error_at(line_at(self.text, offset), message));
            }
            offset += line.len();
        }
        Ok(())
    }
}

fn check_merge(value: &Node) -> Result<(), UserDataError> {
    let is_mapping = |node: &Node| matches!(kind(node), NodeKind::Mapping(_));
    match kind(value) {
        NodeKind::Mapping(_) => Ok(()),
        NodeKind::List(items) if items.iter().all(|item| is_mapping(item)) => Ok(()),
        _ => Err(error_at(
            value.line,
            "the merge key << requires a mapping or a list of mappings",
        )),
    }
}

/// Checks that an explicit tag is one of the standard tags in `allowed`.
fn check_tag(node: &Node, allowed: &[&str]) -> Result<(), UserDataError> {
    match node.tag.as_deref() {
        None | Some("!") => Ok(()),
        Some(_) if standard_tag(node).is_some_and(|name| allowed.contains(&name)) => Ok(()),
        Some(tag) => Err(error_at(
            node.line,
            format!("cloud-init does not support the tag {tag}; put text that starts with ! in quotes"),
        )),
    }
}

fn check_scalar(node: &Node, text: &str, style: ScalarStyle) -> Result<(), UserDataError> {
    let message = match (standard_tag(node), style) {
        // `PyYAML` ends a plain scalar at the question mark, as in an unquoted URL with a query.
        (_, ScalarStyle::Plain) if node.is_in_brackets && text.contains('?') => {
            "inside brackets, text with a question mark must be in quotes".to_owned()
        }
        (None, ScalarStyle::Plain) if is_impossible_date(text) => {
            format!("{text} is not a valid date; correct it, or put it in quotes")
        }
        (Some("binary"), _) if !is_base64(text) => "the !!binary value is not valid base64".to_owned(),
        _ => return Ok(()),
    };
    Err(error_at(node.line, message))
}

fn is_impossible_date(text: &str) -> bool {
    let date = TYPED_SCALAR
        .as_ref()
        .and_then(|pattern| pattern.captures(text)?.name("date"));
    date.is_some_and(|date| date.as_str().parse::<jiff::civil::Date>().is_err())
}

fn is_base64(text: &str) -> bool {
    STANDARD
        .decode(text.split_whitespace().collect::<String>())
        .is_ok()
}
