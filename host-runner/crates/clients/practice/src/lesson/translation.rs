//! Replaces a lesson's text with a translation's. A translation holds only text, so its goals cannot drift.

use super::file;
use super::identifier::{read_id, read_language};
use super::markdown::Section;
use super::mistake::{LessonFile, Mistake, MistakeKind, Mistakes, TranslatedPart};
use super::model::{FileContent, Lesson};
use super::sections::{self, Content, Outline};
use super::yaml::Node;

const KEYS: [&str; 6] = [
    "translates",
    "language",
    "title",
    "concept",
    "misconception",
    "goals",
];

/// Fails if the front matter is that of a translation.
pub(super) fn reject(root: &Node) -> Result<(), Mistake> {
    match root.get("translates") {
        Some(node) => Err(MistakeKind::IsTranslation { id: read_id(node)? }.at(node.line)),
        None => Ok(()),
    }
}

pub(super) fn apply(
    lesson: &mut Lesson,
    outline: &[Outline],
    content: &FileContent,
) -> Result<(), Vec<Mistake>> {
    let mut mistakes = Mistakes::default();
    if let Some(parts) = mistakes.record(file::read(content)) {
        mistakes.record(parts.front_matter.and_then(|root| apply_settings(lesson, &root)));
        let kind_of = |index, section: &Section| {
            // Headings in other languages have no keyword, so a section's position decides its kind.
            let original = outline.get(index);
            let is_same = |original: &&Outline| {
                sections::kind_of(section)
                    .ok()
                    .is_none_or(|kind| kind == original.kind)
            };
            let lesson_line = original.or(outline.last()).map_or(1, |original| original.line);
            let kind = original.filter(is_same).map(|original| original.kind);
            kind.ok_or_else(|| differs(TranslatedPart::Sections, lesson_line, section.line))
        };
        let document = mistakes.record(parts.document);
        if let Some(content) =
            document.and_then(|document| Content::read(document, kind_of, None, &mut mistakes))
        {
            compare(outline, &content.outline, &mut mistakes);
            lesson.set_content(content);
        }
    }
    let mut mistakes = mistakes.into_sorted();
    for mistake in &mut mistakes {
        mistake.file = LessonFile::Translation;
    }
    if mistakes.is_empty() {
        Ok(())
    } else {
        Err(mistakes)
    }
}

fn apply_settings(lesson: &mut Lesson, root: &Node) -> Result<(), Mistake> {
    let fields = root.fields(&KEYS, "translates: my-lesson")?;
    let id = fields.require("translates")?;
    if read_id(id)? != lesson.id {
        return Err(differs(TranslatedPart::Id, 1, id.line));
    }
    lesson.language = read_language(fields.require("language")?)?;
    lesson.title = fields.require("title")?.text("My lesson")?;
    for (key, text) in [
        ("concept", &mut lesson.concept),
        ("misconception", &mut lesson.misconception),
    ] {
        *text = match fields.text(key)? {
            None if text.is_some() => return Err(fields.missing(key)),
            translated => translated,
        };
    }
    let labels = fields.require("goals")?;
    if labels.items().len() != lesson.goals.len() {
        let lesson_line = lesson.goals.first().map_or(1, |goal| goal.line);
        return Err(differs(TranslatedPart::Goals, lesson_line, labels.line));
    }
    for (goal, label) in lesson.goals.iter_mut().zip(labels.items()) {
        goal.label = label.text("- The label of the goal")?;
    }
    Ok(())
}

fn compare(original: &[Outline], translated: &[Outline], mistakes: &mut Mistakes) {
    if let Some(missing) = original.get(translated.len()) {
        let line = translated.last().map_or(1, |section| section.line);
        mistakes.push(differs(TranslatedPart::Sections, missing.line, line));
    }
    for (original, translated) in original.iter().zip(translated) {
        if original.choices != translated.choices {
            mistakes.push(differs(TranslatedPart::Choices, original.line, translated.line));
        }
        if original.hints.len() != translated.hints.len() {
            mistakes.push(differs(TranslatedPart::Hints, original.line, translated.line));
            continue;
        }
        for (original, translated) in original.hints.iter().zip(&translated.hints) {
            if original.value != translated.value {
                mistakes.push(differs(
                    TranslatedPart::Placeholders,
                    original.line,
                    translated.line,
                ));
            }
        }
    }
}

fn differs(part: TranslatedPart, lesson_line: u32, line: u32) -> Mistake {
    MistakeKind::TranslationDiffers { part, lesson_line }.at(line)
}
