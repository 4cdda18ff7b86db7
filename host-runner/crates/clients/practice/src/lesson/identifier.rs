//! Reads the ID and the language of a lesson or a translation.

use super::mistake::Mistake;
use super::names;
use super::yaml::Node;

const IDENTIFIER_LENGTH_MAX: usize = 64;

fn parse_identifier(text: &str) -> Option<String> {
    let is_valid = text.len() <= IDENTIFIER_LENGTH_MAX
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    is_valid.then(|| text.to_owned())
}

pub(super) fn read_id(node: &Node) -> Result<String, Mistake> {
    node.read("my-lesson", |text| parse_identifier(&names::normalize(text)))
}

pub(super) fn read_language(node: &Node) -> Result<String, Mistake> {
    node.read("zh-CN", |text| parse_identifier(&text.replace('_', "-")))
}
