//! Converts a lesson's Markdown into sections of typed text.

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag};

use super::mistake::{Mistake, MistakeKind};
use super::model::Choice;
use super::text::{Block, Inline};

/// Bounds recursion, here and on the page.
const DEPTH_MAX: usize = 16;

/// A value and the line that it starts on.
pub(super) struct Located<T> {
    pub(super) line: u32,
    pub(super) value: T,
}

/// The Markdown part of a lesson.
pub(super) struct Document {
    pub(super) introduction: Vec<Block>,
    pub(super) sections: Vec<Section>,
}

/// A `##` heading and what follows it.
pub(super) struct Section {
    pub(super) line: u32,
    pub(super) title: String,
    elements: Vec<Element>,
}

/// A Markdown event. The start of a container holds the events up to its end.
struct Element {
    line: u32,
    event: Event<'static>,
    children: Vec<Element>,
}

/// Parses `text`, which starts on line `first_line` of its file.
pub(super) fn parse(text: &str, first_line: u32) -> Result<Document, Mistake> {
    let mut introduction = Vec::new();
    let mut sections: Vec<Section> = Vec::new();
    for element in parse_elements(text, first_line)? {
        if matches!(
            element.event,
            Event::Start(Tag::Heading {
                level: HeadingLevel::H2,
                ..
            })
        ) {
            sections.push(Section {
                line: element.line,
                title: element.plain_text(),
                elements: Vec::new(),
            });
        } else {
            sections
                .last_mut()
                .map_or(&mut introduction, |section| &mut section.elements)
                .push(element);
        }
    }
    let introduction = blocks(&introduction)?;
    Ok(Document {
        introduction,
        sections,
    })
}

fn parse_elements(text: &str, first_line: u32) -> Result<Vec<Element>, Mistake> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let (mut finished, mut open): (Vec<Element>, Vec<Element>) = (Vec::new(), Vec::new());
    let options = Options::ENABLE_TASKLISTS | Options::ENABLE_TABLES;
    for (event, range) in Parser::new_ext(text, options).into_offset_iter() {
        let lines_before = line_ends.partition_point(|end| *end < range.start);
        let line = u32::try_from(lines_before).map_or(u32::MAX, |lines| lines.saturating_add(first_line));
        let element = Element {
            line,
            event: event.into_static(),
            children: Vec::new(),
        };
        let closed = match element.event {
            Event::Start(_) if open.len() == DEPTH_MAX => {
                return Err(MistakeKind::TooDeep { max: DEPTH_MAX }.at(line));
            }
            Event::Start(_) => {
                open.push(element);
                None
            }
            Event::End(_) => open.pop(),
            _ => Some(element),
        };
        open.last_mut()
            .map_or(&mut finished, |parent| &mut parent.children)
            .extend(closed);
    }
    Ok(finished)
}

impl Section {
    pub(super) fn blocks(&self) -> Result<Vec<Block>, Mistake> {
        blocks(&self.elements)
    }

    /// Reads the section as a question that ends with a task list of choices.
    pub(super) fn question(&self) -> Result<(Vec<Block>, Vec<Choice>), Mistake> {
        let content = self.content();
        match content.split_last() {
            Some((list, question)) if list.is_list() => {
                let question = blocks(question)?;
                Ok((
                    question,
                    list.children.iter().map(choice).collect::<Result<_, _>>()?,
                ))
            }
            _ => Ok((blocks(content)?, Vec::new())),
        }
    }

    /// Reads the section as one list.
    pub(super) fn list_items(&self) -> Result<Vec<Located<Vec<Block>>>, Mistake> {
        let item = |item: &Element| {
            blocks(&item.children).map(|value| Located {
                line: item.line,
                value,
            })
        };
        match self.content() {
            [list] if list.is_list() => list.children.iter().map(item).collect(),
            _ => Err(MistakeKind::HintsNotList.at(self.line)),
        }
    }

    /// Returns the elements without trailing rules and comments.
    fn content(&self) -> &[Element] {
        let length = self
            .elements
            .iter()
            .rposition(|element| !element.is_invisible())
            .map_or(0, |last| last + 1);
        &self.elements[..length]
    }
}

impl Element {
    fn is_list(&self) -> bool {
        matches!(self.event, Event::Start(Tag::List(_)))
    }

    fn is_block(&self) -> bool {
        use Tag::{BlockQuote, CodeBlock, Heading, List, Paragraph, Table};
        matches!(
            self.event,
            Event::Start(Paragraph | Heading { .. } | BlockQuote(_) | CodeBlock(_) | List(_) | Table(_))
        )
    }

    fn is_invisible(&self) -> bool {
        match self.event {
            Event::Rule => true,
            Event::InlineHtml(_) | Event::Start(Tag::HtmlBlock) => {
                let html = self.plain_text();
                let comment = html
                    .trim()
                    .strip_prefix("<!--")
                    .and_then(|rest| rest.split_once("-->"));
                comment.is_some_and(|(_, after)| after.is_empty())
            }
            _ => false,
        }
    }

    fn plain_text(&self) -> String {
        match &self.event {
            Event::Text(text) | Event::Code(text) | Event::Html(text) | Event::InlineHtml(text) => {
                text.to_string()
            }
            _ => self.children.iter().map(Self::plain_text).collect(),
        }
    }
}

/// Reads `- [x] answer`, followed by an explanation in a quote or in further paragraphs.
fn choice(item: &Element) -> Result<Choice, Mistake> {
    let line = item.line;
    let (answer, rest) = match item.children.split_first() {
        Some((first, rest)) if first.event == Event::Start(Tag::Paragraph) => {
            (first.children.as_slice(), rest)
        }
        _ => item
            .children
            .split_at(item.children.iter().take_while(|child| !child.is_block()).count()),
    };
    let [
        Element {
            event: Event::TaskListMarker(correct),
            ..
        },
        answer @ ..,
    ] = answer
    else {
        return Err(MistakeKind::Choices.at(line));
    };
    let unquote = |block| match block {
        Block::Quote { blocks } => blocks,
        other => vec![other],
    };
    let value = Choice {
        text: inlines(answer)?,
        correct: *correct,
        explanation: blocks(rest)?.into_iter().flat_map(unquote).collect(),
    };
    if value.explanation.is_empty() {
        return Err(MistakeKind::NoExplanation.at(line));
    }
    Ok(value)
}

fn blocks(elements: &[Element]) -> Result<Vec<Block>, Mistake> {
    let mut result = Vec::new();
    // The items of a tight list have text without a paragraph around it.
    for run in elements.chunk_by(|a, b| !a.is_block() && !b.is_block()) {
        match run {
            [element] if element.is_block() => result.push(block(element)?),
            _ if run.iter().all(Element::is_invisible) => {}
            _ => result.push(Block::Paragraph {
                content: inlines(run)?,
            }),
        }
    }
    Ok(result)
}

fn block(element: &Element) -> Result<Block, Mistake> {
    let children = &element.children;
    Ok(match element.event {
        Event::Start(Tag::Heading { .. }) => Block::Heading {
            content: inlines(children)?,
        },
        Event::Start(Tag::BlockQuote(_)) => Block::Quote {
            blocks: blocks(children)?,
        },
        Event::Start(Tag::CodeBlock(_)) => Block::Code {
            text: element.plain_text(),
        },
        Event::Start(Tag::List(first_number)) => Block::List {
            ordered: first_number.is_some(),
            items: children
                .iter()
                .map(|item| blocks(&item.children))
                .collect::<Result<_, _>>()?,
        },
        Event::Start(Tag::Table(_)) => {
            let mut rows = children
                .iter()
                .map(|row| row.children.iter().map(|cell| inlines(&cell.children)).collect());
            Block::Table {
                header: rows.next().transpose()?.unwrap_or_default(),
                rows: rows.collect::<Result<_, _>>()?,
            }
        }
        _ => Block::Paragraph {
            content: inlines(children)?,
        },
    })
}

fn inlines(elements: &[Element]) -> Result<Vec<Inline>, Mistake> {
    let mut result = Vec::new();
    for element in elements.iter().filter(|element| !element.is_invisible()) {
        let children = &element.children;
        match &element.event {
            Event::Text(text) => push_text(&mut result, text),
            Event::SoftBreak | Event::HardBreak => {
                if !matches!(result.last(), Some(Inline::Text { text }) if text.ends_with(is_unspaced_script))
                {
                    push_text(&mut result, " ");
                }
            }
            Event::Code(text) => result.push(Inline::Code {
                text: text.to_string(),
            }),
            Event::Start(Tag::Strong) => result.push(Inline::Strong {
                content: inlines(children)?,
            }),
            Event::Start(Tag::Emphasis) => result.push(Inline::Emphasis {
                content: inlines(children)?,
            }),
            // Classrooms are often offline, and handouts are printed, so an address is shown as text.
            Event::Start(Tag::Link { dest_url, .. }) => {
                let label = element.plain_text();
                let text = if label == **dest_url {
                    label
                } else {
                    format!("{label} ({dest_url})")
                };
                push_text(&mut result, &text);
            }
            Event::TaskListMarker(_) => return Err(MistakeKind::MisplacedChoice.at(element.line)),
            _ => return Err(MistakeKind::UnsupportedMarkup.at(element.line)),
        }
    }
    Ok(result)
}

fn push_text(inlines: &mut Vec<Inline>, more: &str) {
    match inlines.last_mut() {
        Some(Inline::Text { text }) => text.push_str(more),
        _ => inlines.push(Inline::Text {
            text: more.to_owned(),
        }),
    }
}

/// Chinese and Japanese put no space where a line was wrapped.
fn is_unspaced_script(character: char) -> bool {
    matches!(character, '\u{3000}'..='\u{9fff}' | '\u{ff00}'..='\u{ffef}')
}
