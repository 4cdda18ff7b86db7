//! Files as people save them, and files that are damaged.

use practice::lesson::{Block, FileContent, Inline, Lesson, LessonSource, check};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::{LESSON, TRANSLATION, edit, parse, source};

#[test]
fn encodings_and_typing_habits_give_the_same_lesson() {
    let utf16 = format!("\u{feff}{LESSON}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let variants = [
        format!("\u{feff}{LESSON}"),
        LESSON.replace('\n', "\r\n"),
        LESSON.replace('\n', "\r"),
        LESSON.replace('\n', " \n"),
        LESSON.trim_end().to_owned(),
        edit(LESSON, "  atlas: {threads", "\u{a0}\u{a0}Atlas: {Threads"),
        LESSON.replace(' ', "\u{a0}"),
        edit(LESSON, "at_least", "at least"),
        edit(LESSON, "1 GiB", "1024MB"),
        edit(LESSON, "- [x]", "- [X]"),
        edit(LESSON, "  > No host", "\n  No host"),
        edit(LESSON, "\n\n## Try", "\n\n---\n<!-- check this -->\n## Try"),
    ];
    for bytes in variants.map(String::into_bytes).into_iter().chain([utf16]) {
        let source = LessonSource {
            lesson: FileContent::Bytes(bytes),
            translation: None,
        };
        assert_eq!(Lesson::parse(&source), Ok(parse(LESSON)));
    }
}

#[test]
fn links_become_text_and_wrapped_chinese_gets_no_space() {
    let text = edit(
        LESSON,
        "An instance must fit into one host.",
        "见\n[this](javascript:x)\npage",
    );
    let content = vec![Inline::Text {
        text: "见this (javascript:x) page".to_owned(),
    }];
    assert_eq!(parse(&text).steps[2].body, [Block::Paragraph { content }]);
}

#[test]
fn exclamation_mark_is_text_and_not_a_tag() {
    assert_eq!(
        parse(&edit(LESSON, "Make room", "!Make room!")).title,
        "!Make room!"
    );
    let mistakes = check(&source(&edit(LESSON, "[create,", "[!create,"), None)).mistakes;
    assert!(mistakes[0].message.starts_with("unknown control `!create`"));
}

const FRAGMENTS: [&str; 36] = [
    "\n",
    "\n\n",
    " ",
    "\t",
    ":",
    ": ",
    "- ",
    "? ",
    ",",
    "[",
    "]",
    "{",
    "}",
    "\"",
    "'",
    "\\",
    "#",
    "|\n",
    ">",
    "&a ",
    "*a",
    "!",
    "!<",
    "%",
    "\n...\n",
    "\n---\n",
    "\n## ",
    "- [x] ",
    "`",
    "<",
    "预",
    "0",
    "99999999999",
    "at 167:59 ",
    "\nend: 09:01\n",
    "\nschedule: [power off atlas]\n",
];

/// Replaces a few spans of the text with fragments of syntax.
fn damaged(text: &'static str) -> impl Strategy<Value = String> {
    let splice = (any::<Index>(), 0..6_usize, select(&FRAGMENTS[..]));
    prop::collection::vec(splice, 0..5).prop_map(move |splices| {
        let mut characters: Vec<char> = text.chars().collect();
        for (position, length, fragment) in splices {
            let start = position.index(characters.len());
            characters.splice(start..characters.len().min(start + length), fragment.chars());
        }
        characters.into_iter().collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn damaged_files_give_a_lesson_or_mistakes(lesson in damaged(LESSON), translation in damaged(TRANSLATION)) {
        for source in [source(&lesson, None), source(LESSON, Some(&translation))] {
            let report = check(&source);
            prop_assert!(report.lesson.is_some() || !report.mistakes.is_empty());
            prop_assert!(report.mistakes.iter().all(|mistake| mistake.line >= 1));
        }
    }

    #[test]
    fn arbitrary_front_matter_is_a_mistake(fragments in prop::collection::vec(select(&FRAGMENTS[..]), 0..12)) {
        let text = format!("---\n{}\n---\n", fragments.concat());
        prop_assert!(!check(&source(&text, None)).mistakes.is_empty());
    }
}
