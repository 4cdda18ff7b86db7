//! The text of a lesson, as a tree that cannot express HTML, scripts, links or images.

use serde::Serialize;
use ts_rs::TS;

use super::values::Unit;

/// A block of text.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants are those of Markdown")]
pub enum Block {
    Paragraph {
        content: Vec<Inline>,
    },
    Heading {
        content: Vec<Inline>,
    },
    List {
        ordered: bool,
        items: Vec<Vec<Block>>,
    },
    Quote {
        blocks: Vec<Block>,
    },
    Code {
        text: String,
    },
    Table {
        header: Vec<Vec<Inline>>,
        rows: Vec<Vec<Vec<Inline>>>,
    },
}

/// A run of text within a block.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[expect(missing_docs, reason = "most variants are those of Markdown")]
pub enum Inline {
    Text {
        text: String,
    },
    Code {
        text: String,
    },
    Strong {
        content: Vec<Inline>,
    },
    Emphasis {
        content: Vec<Inline>,
    },
    /// A `{name}` in a hint that has not been filled.
    Placeholder {
        name: String,
    },
    /// The figure that fills a placeholder. The page formats it in the reader's language.
    Quantity {
        value: f64,
        unit: Unit,
    },
}

/// A hint whose placeholders are filled.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
pub struct Hint {
    /// Its position among the lesson's hints.
    pub index: u32,
    /// Its text.
    pub blocks: Vec<Block>,
}
