//! Decodes a lesson file, and splits it into front matter and Markdown.

use input::text::DecodeError;

use super::markdown::{self, Document};
use super::mistake::{Mistake, MistakeKind};
use super::model::FileContent;
use super::yaml::{self, Node};

/// Maximum size of a lesson or a translation.
pub const FILE_KIB_MAX: usize = 128;

/// Word processors and input methods insert these, but neither YAML nor Markdown takes them for spaces.
const TYPOGRAPHIC_SPACES: [char; 3] = ['\u{a0}', '\u{202f}', '\u{3000}'];

/// The two parts of a file, which have their mistakes independently.
pub(super) struct Parts {
    pub(super) front_matter: Result<Node, Mistake>,
    pub(super) document: Result<Document, Mistake>,
}

pub(super) fn read(content: &FileContent) -> Result<Parts, Mistake> {
    let text = decode(content)?;
    let mut lines = (1..)
        .zip(text.split_inclusive('\n'))
        .skip_while(|(_, line)| line.trim().is_empty());
    let is_fence = |line: &str| line.trim_end() == "---";
    let opening = match lines.next() {
        Some((number, line)) if is_fence(line.trim_start()) => number,
        other => return Err(MistakeKind::NoFrontMatter.at(other.map_or(1, |(number, _)| number))),
    };
    let mut front_matter = String::new();
    let closing = loop {
        match lines.next() {
            Some((number, line)) if is_fence(line) => break number,
            Some((_, line)) => front_matter.push_str(line),
            None => return Err(MistakeKind::NoFrontMatter.at(opening)),
        }
    };
    let body: String = lines.map(|(_, line)| line).collect();
    Ok(Parts {
        front_matter: yaml::load(&front_matter, opening + 1),
        document: markdown::parse(&body, closing + 1),
    })
}

/// Returns the text with plain spaces and line breaks.
fn decode(content: &FileContent) -> Result<String, Mistake> {
    let bytes = match content {
        FileContent::Text(text) => text.as_bytes(),
        FileContent::Bytes(bytes) => bytes,
    };
    if bytes.len() > FILE_KIB_MAX * 1024 {
        return Err(MistakeKind::TooLarge {
            max_kib: FILE_KIB_MAX,
        }
        .at(1));
    }
    let text = input::text::decode(bytes.to_vec()).map_err(|error| match error {
        DecodeError::NotUtf8 { line, .. } => MistakeKind::NotText.at(u32::try_from(line).unwrap_or(1)),
        DecodeError::Binary { .. } | DecodeError::InvalidUtf16 | DecodeError::UnmarkedUtf16 => {
            MistakeKind::NotText.at(1)
        }
    })?;
    // DOS editors end a file with Ctrl-Z, and text pasted from a web page can have zero-width spaces.
    let text = text
        .trim_end_matches('\u{1a}')
        .replace(['\u{200b}', '\u{feff}'], "");
    let text = text
        .replace("\r\n", "\n")
        .replace(['\r', '\u{85}', '\u{2028}', '\u{2029}'], "\n");
    let is_forbidden = |c: char| (c.is_control() && c != '\t') || matches!(c, '\u{fffe}' | '\u{ffff}');
    match (1..)
        .zip(text.lines())
        .find(|(_, line)| line.contains(is_forbidden))
    {
        Some((number, _)) => Err(MistakeKind::NotText.at(number)),
        None => Ok(text.replace(TYPOGRAPHIC_SPACES, " ")),
    }
}
