//! Mistakes are named by line.

use practice::lesson::{FileContent, LessonFile, LessonSource, check};

use crate::{LESSON, TRANSLATION, edit, source};

fn messages(source: &LessonSource, file: LessonFile) -> Vec<String> {
    let mistakes = check(source).mistakes;
    assert!(
        mistakes.iter().all(|mistake| mistake.file == file),
        "{mistakes:?}"
    );
    mistakes.iter().map(ToString::to_string).collect()
}

/// Each case replaces a text, and gives the start of the only message.
fn assert_lesson_mistakes(cases: &[(&str, &str, &str)]) {
    for (from, to, expected) in cases {
        let messages = messages(&source(&edit(LESSON, from, to), None), LessonFile::Lesson);
        assert!(
            matches!(&messages[..], [only] if only.starts_with(expected)),
            "{to}: {messages:?}"
        );
    }
}

#[test]
fn sample_has_no_mistakes() {
    let report = check(&source(LESSON, Some(TRANSLATION)));
    assert_eq!(report.mistakes, []);
    let lesson = report.lesson.unwrap();
    assert_eq!(
        [&lesson.language, &lesson.goals[1].label, &lesson.steps[1].title],
        ["de", "Migrationen", "Ausprobieren"]
    );
}

#[test]
fn typos_get_the_nearest_name() {
    assert_lesson_mistakes(&[
        (
            "title:",
            "titel:",
            "line 3: unknown key `titel`; did you mean `title`?",
        ),
        (
            "{small: 2}",
            "{smal: 2}",
            "line 8: unknown template `smal`; did you mean `small`?",
        ),
        (
            "create, migrate",
            "create, migration",
            "line 10: unknown control `migration`; did you mean `migrate`?",
        ),
        (
            "running big",
            "runing big",
            "line 12: unknown measure `runing big`; did you mean `running`?",
        ),
        (
            "running big",
            "running bigg",
            "line 12: unknown instance `bigg`; did you mean `big`?",
        ),
        (
            "to borea",
            "to boreas",
            "line 15: unknown host `boreas`; did you mean `borea`?",
        ),
        (
            "- migrate",
            "- shift",
            "line 15: unknown command `shift`; use one of: create, start,",
        ),
        (
            "{available}",
            "{availible}",
            "line 36: unknown placeholder `availible`; did you mean `available`?",
        ),
        (
            "## Explain",
            "## Explian",
            "line 39: unknown section `explian`; did you mean `explain`?",
        ),
    ]);
}

#[test]
fn front_matter_mistakes_are_located() {
    assert_lesson_mistakes(&[
        ("---\nid", "id", "line 1: a lesson starts with its settings"),
        ("id: sample\n", "", "line 2: `id` is missing"),
        ("Make room", "Lesson 1: room", "line 3: invalid YAML"),
        ("Make room", "[[[[[[[[[[]]]]]]]]]]", "line 3: more than 8 levels"),
        ("Make room", "*sample", "line 3: YAML aliases are not supported"),
        ("1 GiB}", "1 GiB", "line 5: invalid YAML"),
        (
            "memory: 3 GiB",
            "memory: 3",
            "line 6: cannot read `3`; write it like `4 GiB`",
        ),
        (
            "  borea:",
            "  Atlas:",
            "line 9: `atlas` is already defined on line 8",
        ),
        (
            "borea: {threads: 4",
            "borea: {threads: 0",
            "line 9: the pool refuses this: ",
        ),
        (
            "{small: 2}",
            "{small: 5}",
            "line 8: the pool refuses this: small-5 does not fit",
        ),
        (
            "{small: 2}",
            "{small: 4000000000}",
            "line 8: more than 200 entries",
        ),
        (", at_most: 1", "", "line 13: `at_least` is missing"),
        (
            "allow:",
            "end: 08:00\nallow:",
            "line 10: 08:00 is outside the lesson's time",
        ),
    ]);
}

#[test]
fn markdown_mistakes_are_located() {
    assert_lesson_mistakes(&[
        (
            "- [ ] Yes",
            "- [x] Yes",
            "line 21: a prediction needs two or more choices",
        ),
        (
            "  > The 4 GiB are on two hosts.\n",
            "",
            "line 25: this choice needs an explanation",
        ),
        (
            "**one**",
            "<b>one</b>",
            "line 32: HTML and images are not supported",
        ),
        (
            "Start a",
            "<script>alert(1)</script>\n\nStart a",
            "line 32: HTML and images",
        ),
        (
            "**one**",
            "![one](https://example.com/one.png)",
            "line 32: HTML and images",
        ),
        ("Start a", "- [ ] Start a", "line 32: choices (`- [ ]`) belong"),
        ("Start a", &"> ".repeat(50), "line 32: more than 16 levels"),
        ("1. {host}", "{host}", "line 34: hints are the items of one list"),
        (
            "## Explain",
            "## Try again",
            "line 39: a lesson needs exactly one `## Try` step",
        ),
    ]);
}

#[test]
fn replay_mistakes_are_located() {
    assert_lesson_mistakes(&[
        (
            "at_most: 1",
            "at_most: 0",
            "line 13: the solution misses this goal: the simulator measures 1",
        ),
        (
            "small from atlas to",
            "small onto",
            "line 15: cannot read `migrate small onto borea`; write it like",
        ),
        ("wait 10 s", "stop small-1", "line 16: students cannot do this"),
        (
            "wait 10 s",
            "at 08:59",
            "line 16: 08:59 is outside the lesson's time",
        ),
        (
            "wait 10 s",
            "wait 1 s",
            "line 17: the pool refuses this: big-1 does not fit: atlas: needs 3 GiB",
        ),
        (
            "wait 10 s",
            "at 09:01 expect free memory is 5 GiB",
            "line 16: expected `5 GiB`, but the simulator measures 4096 MiB",
        ),
        (
            "wrong: [",
            "wrong: [migrate small-3 to atlas, wait 1 min, create big, wait 1 min, migrate small-1 to borea, ",
            "line 18: the wrong answer meets every goal",
        ),
        (
            "allow:",
            "schedule: [at 10:00 suspend atlas]\nallow:",
            "line 10: the pool refuses this: atlas still has instances",
        ),
    ]);
    let trivial = edit(LESSON, "running big", "running small");
    assert_eq!(
        messages(&source(&trivial, None), LessonFile::Lesson),
        [
            "line 12: doing nothing meets every goal",
            "line 18: the wrong answer meets every goal"
        ]
    );
}

#[test]
fn independent_mistakes_are_reported_together() {
    let text = edit(
        &edit(&edit(LESSON, "**one**", "<br>"), "migrations,", "moves,"),
        "id: sample",
        "id: a b",
    );
    let lines: Vec<_> = check(&source(&text, None))
        .mistakes
        .iter()
        .map(|mistake| mistake.line)
        .collect();
    assert_eq!(lines, [2, 13, 32]);
}

#[test]
fn translation_cannot_drift() {
    let differs = "the translation differs from line";
    for (from, to, expected) in [
        (
            "translates: sample",
            "translates: other",
            format!("line 2: {differs} 1 of the lesson in its lesson ID"),
        ),
        (
            "language:",
            "hosts: {}\nlanguage:",
            "line 3: unknown key `hosts`".to_owned(),
        ),
        (
            ", Migrationen",
            "",
            format!("line 5: {differs} 12 of the lesson in its number of goals"),
        ),
        (
            "- [x] Nein",
            "- [ ] Kaum\n  > Doch.\n- [x] Nein",
            format!("line 8: {differs} 21 of the lesson in its choices"),
        ),
        (
            "2. Im Pool",
            "Im Pool",
            format!("line 21: {differs} 34 of the lesson in its number of hints"),
        ),
        (
            "{free memory}",
            "4 GiB",
            format!("line 24: {differs} 37 of the lesson in its placeholders"),
        ),
        (
            "## Erklärung",
            "## Try",
            format!("line 26: {differs} 39 of the lesson in its sections"),
        ),
    ] {
        let messages = messages(
            &source(LESSON, Some(&edit(TRANSLATION, from, to))),
            LessonFile::Translation,
        );
        assert!(
            matches!(&messages[..], [only] if only.starts_with(&expected)),
            "{to}: {messages:?}"
        );
    }
    let alone = messages(&source(TRANSLATION, None), LessonFile::Lesson);
    assert!(
        matches!(&alone[..], [only] if only.starts_with("line 2: this file is a translation of the lesson `sample`"))
    );
}

#[test]
fn unreadable_files_are_rejected() {
    for (bytes, expected) in [
        (
            b"---\nid: a\ntitle: B\xfcro\n".to_vec(),
            "line 3: the file is neither UTF-8",
        ),
        (vec![b'\n'; 200_000], "line 1: the file is larger than 128 KiB"),
        (Vec::new(), "line 1: a lesson starts with its settings"),
    ] {
        let source = LessonSource {
            lesson: FileContent::Bytes(bytes),
            translation: None,
        };
        assert!(
            messages(&source, LessonFile::Lesson)[0].starts_with(expected),
            "{expected}"
        );
    }
}
