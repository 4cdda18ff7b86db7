//! Tests of the lesson format and of the built-in lessons.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod built_in;
mod goals;
mod mistakes;
mod robustness;

use practice::lesson::{FileContent, Lesson, LessonSource};

/// A small valid lesson, which the tests edit.
const LESSON: &str = include_str!("sample.md");
const TRANSLATION: &str = include_str!("sample.de.md");

fn source(lesson: &str, translation: Option<&str>) -> LessonSource {
    let content = |text: &str| FileContent::Text(text.to_owned());
    LessonSource {
        lesson: content(lesson),
        translation: translation.map(content),
    }
}

fn parse(text: &str) -> Lesson {
    Lesson::parse(&source(text, None)).unwrap()
}

/// Replaces the first occurrence of `from`, which must exist.
fn edit(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "no {from:?} to replace");
    text.replacen(from, to, 1)
}
