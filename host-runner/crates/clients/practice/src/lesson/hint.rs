//! Fills hints with the figures of the student's own pool and of their last refused action.

use planner::Refusal;

use super::measure::Measure;
use super::mistake::{MistakeKind, NameKind};
use super::model::Lesson;
use super::names::{self, unknown};
use super::text::{Block, Hint, Inline};
use super::values::Unit;
use crate::pool::PracticePool;
use crate::{ActionError, PoolSetup};

/// The placeholders that a refusal fills. All others are measures.
const REFUSAL_PLACEHOLDERS: [&str; 3] = ["host", "needed", "available"];

impl Lesson {
    /// Returns the first hint that is not among the `shown` indexes and whose placeholders can all be filled.
    pub fn next_hint(
        &self,
        pool: &PracticePool,
        shown: &[u32],
        refusal: Option<&ActionError>,
    ) -> Option<Hint> {
        let snapshot = pool.snapshot();
        let shortage = refusal.and_then(Shortage::from_error);
        let quantity = |value, unit| Inline::Quantity { value, unit };
        let fill = |name: &str| match name {
            "host" => shortage.map(|shortage| Inline::Text {
                text: shortage.host.to_owned(),
            }),
            "needed" => shortage.map(|shortage| quantity(shortage.needed.into(), shortage.unit)),
            "available" => shortage.map(|shortage| quantity(shortage.available.into(), shortage.unit)),
            _ => {
                let measure = Measure::parse(name, &self.setup).ok()?;
                Some(quantity(measure.value(pool, &snapshot)?, measure.unit()))
            }
        };
        let mut unshown = (0..).zip(&self.hints).filter(|(index, _)| !shown.contains(index));
        unshown.find_map(|(index, blocks)| {
            let (mut blocks, mut is_filled) = (blocks.clone(), true);
            replace_inlines(&mut blocks, &mut |inline| match inline {
                Inline::Placeholder { name } => {
                    let value = fill(&name);
                    is_filled &= value.is_some();
                    value.into_iter().collect()
                }
                other => vec![other],
            });
            is_filled.then_some(Hint { index, blocks })
        })
    }
}

/// A resource of which a host has too little.
#[derive(Clone, Copy)]
struct Shortage<'a> {
    host: &'a str,
    needed: u32,
    available: u32,
    unit: Unit,
}

impl<'a> Shortage<'a> {
    /// Returns the shortage on the host that came closest.
    fn from_error(error: &'a ActionError) -> Option<Self> {
        let ActionError::DoesNotFit { refusals, .. } = error else {
            return None;
        };
        let shortages = refusals.iter().filter_map(|refused| {
            let (needed, available, unit) = match refused.refusal {
                Refusal::InsufficientMemory { needed_mib, free_mib }
                | Refusal::InsufficientDisk { needed_mib, free_mib } => (needed_mib.0, free_mib.0, Unit::Mib),
                Refusal::TooManyVcpus {
                    needed,
                    threads: left,
                }
                | Refusal::TooManyVcpusPromised { needed, left, .. } => (needed, left, Unit::Count),
                _ => return None,
            };
            Some(Self {
                host: &refused.host,
                needed,
                available,
                unit,
            })
        });
        shortages.min_by_key(|shortage| shortage.needed.saturating_sub(shortage.available))
    }
}

/// Turns each `{name}` in the text into a placeholder, and returns the distinct names in sorted order.
pub(super) fn mark_placeholders(blocks: &mut [Block]) -> Vec<String> {
    let mut found = Vec::new();
    replace_inlines(blocks, &mut |inline| {
        let Inline::Text { text } = inline else {
            return vec![inline];
        };
        let literal = |text: &str| {
            (!text.is_empty()).then(|| Inline::Text {
                text: text.to_owned(),
            })
        };
        let (mut parts, mut rest) = (Vec::new(), text.as_str());
        while let Some((before, opened)) = rest.split_once('{')
            && let Some((name, after)) = opened.split_once('}')
        {
            let name = names::normalize(name);
            found.push(name.clone());
            parts.extend(literal(before));
            parts.push(Inline::Placeholder { name });
            rest = after;
        }
        parts.extend(literal(rest));
        parts
    });
    found.sort_unstable();
    found.dedup();
    found
}

pub(super) fn validate_placeholder(name: &str, setup: &PoolSetup) -> Result<(), MistakeKind> {
    if REFUSAL_PLACEHOLDERS.contains(&name) {
        return Ok(());
    }
    Measure::parse(name, setup)
        .map(drop)
        .map_err(|mistake| match mistake {
            MistakeKind::Unknown {
                what: NameKind::Measure,
                known,
                ..
            } => {
                let measures = known.iter().map(String::as_str);
                unknown(
                    NameKind::Placeholder,
                    name,
                    REFUSAL_PLACEHOLDERS.into_iter().chain(measures),
                )
            }
            other => other,
        })
}

/// Replaces each inline that has no children.
fn replace_inlines(blocks: &mut [Block], replace: &mut impl FnMut(Inline) -> Vec<Inline>) {
    for block in blocks {
        match block {
            Block::Paragraph { content } | Block::Heading { content } => replace_in(content, replace),
            Block::List { items, .. } => items.iter_mut().for_each(|item| replace_inlines(item, replace)),
            Block::Quote { blocks } => replace_inlines(blocks, replace),
            Block::Table { header, rows } => {
                for cell in header.iter_mut().chain(rows.iter_mut().flatten()) {
                    replace_in(cell, replace);
                }
            }
            Block::Code { .. } => {}
        }
    }
}

fn replace_in(content: &mut Vec<Inline>, replace: &mut impl FnMut(Inline) -> Vec<Inline>) {
    for mut inline in std::mem::take(content) {
        if let Inline::Strong { content: inner } | Inline::Emphasis { content: inner } = &mut inline {
            replace_in(inner, replace);
            content.push(inline);
        } else {
            content.extend(replace(inline));
        }
    }
}
