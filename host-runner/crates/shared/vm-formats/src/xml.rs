//! XML parsing without DTDs or entities. Elements and attributes are matched by local name, because producers
//! disagree about namespaces.

use roxmltree::{Document, Error, Node, ParsingOptions};

use crate::error::FormatError;
use crate::notes::excerpt;

const NODES_MAX: u32 = 100_000;
const DEPTH_MAX: usize = 32;

pub(crate) fn parse(text: &str) -> Result<Document<'_>, FormatError> {
    let options = ParsingOptions {
        allow_dtd: false,
        nodes_limit: NODES_MAX,
        ..ParsingOptions::default()
    };
    let document = Document::parse_with_options(text.trim_start(), options).map_err(|error| match error {
        Error::DtdDetected => FormatError::Doctype,
        Error::NodesLimitReached => FormatError::TooMany {
            what: "XML nodes",
            max: NODES_MAX as usize,
        },
        other => FormatError::Xml(excerpt(&other.to_string())),
    })?;
    if document
        .descendants()
        .any(|node| node.ancestors().nth(DEPTH_MAX + 1).is_some())
    {
        return Err(FormatError::TooMany {
            what: "levels of nested elements",
            max: DEPTH_MAX,
        });
    }
    Ok(document)
}

/// An XML element.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Element<'a>(Node<'a, 'a>);

impl<'a> Element<'a> {
    pub fn root(document: &'a Document<'a>) -> Self {
        Self(document.root_element())
    }

    pub fn name(self) -> &'a str {
        self.0.tag_name().name()
    }

    pub fn children(self) -> impl Iterator<Item = Element<'a>> {
        self.0.children().filter(Node::is_element).map(Element)
    }

    pub fn descendants(self) -> impl Iterator<Item = Element<'a>> {
        self.0.descendants().filter(Node::is_element).map(Element)
    }

    /// Returns the children called `name`.
    pub fn all(self, name: &'static str) -> impl Iterator<Item = Element<'a>> {
        self.children().filter(move |child| child.name() == name)
    }

    /// Returns the first element at a path of names separated by `/`.
    pub fn find(self, path: &str) -> Option<Self> {
        path.split('/').try_fold(self, |parent, name| {
            parent.children().find(|child| child.name() == name)
        })
    }

    /// Returns the trimmed value of an attribute, unless it is empty.
    pub fn attribute(self, name: &str) -> Option<&'a str> {
        let attribute = self.0.attributes().find(|attribute| attribute.name() == name)?;
        Some(attribute.value().trim()).filter(|value| !value.is_empty())
    }

    pub fn attribute_at(self, path: &str, name: &str) -> Option<&'a str> {
        self.find(path)?.attribute(name)
    }

    /// Returns the trimmed text, unless it is empty.
    pub fn text(self) -> Option<&'a str> {
        let texts = self
            .0
            .children()
            .filter(Node::is_text)
            .filter_map(|node| node.text());
        texts.map(str::trim).find(|text| !text.is_empty())
    }

    pub fn text_at(self, path: &str) -> Option<&'a str> {
        self.find(path)?.text()
    }
}
