//! The lessons that ship with the practice pool.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use practice::lesson::{CheckReport, MistakeKind, Outcome, Replay, StepKind, check};

use crate::source;

const TRANSLATION_SUFFIX: &str = ".zh-CN.md";

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("lessons").join(file)).unwrap()
}

/// Returns the lessons' file names without extension.
fn names() -> BTreeSet<String> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("lessons")).unwrap();
    let files = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    files
        .map(|file| file.split('.').next().unwrap().to_owned())
        .collect()
}

fn passes(replay: Option<&Replay>) -> bool {
    replay.unwrap().evaluation.outcome == Outcome::Passed
}

#[test]
fn solutions_pass_and_wrong_answers_fail_in_both_languages() {
    assert_eq!(names().len(), 15);
    let mut reports: Vec<(String, CheckReport)> = Vec::new();
    for name in names() {
        let (english, chinese) = (
            read(&format!("{name}.md")),
            read(&format!("{name}{TRANSLATION_SUFFIX}")),
        );
        reports.extend(
            [None, Some(chinese.as_str())]
                .map(|translation| (name.clone(), check(&source(&english, translation)))),
        );
    }
    let mistakes = reports.iter().flat_map(|(name, report)| {
        report
            .mistakes
            .iter()
            .map(move |mistake| format!("{name}, {:?}, {mistake}", mistake.file))
    });
    let mistakes: BTreeSet<_> = mistakes.collect();
    assert!(mistakes.is_empty(), "{mistakes:#?}");
    for (name, report) in reports {
        assert!(passes(report.solution.as_ref()), "{name}");
        assert!(
            !passes(report.wrong.as_ref()) && !passes(report.idle.as_ref()),
            "{name}"
        );
        let lesson = report.lesson.unwrap();
        assert_eq!(name[3..], lesson.id);
        let mut kinds: Vec<_> = lesson.steps.iter().map(|step| step.kind).collect();
        kinds.dedup();
        assert_eq!(
            kinds,
            [StepKind::Predict, StepKind::Try, StepKind::Explain],
            "{name}"
        );
        assert!(
            lesson.hints.len() >= 2 && !lesson.teacher_notes.is_empty(),
            "{name}"
        );
        // Emphasis next to Chinese punctuation is easily left unparsed.
        assert!(!serde_json::to_string(&lesson).unwrap().contains("**"), "{name}");
    }
}

/// The texts also quote approaches that are neither the solution nor the wrong answer.
#[test]
fn other_approaches_give_the_quoted_results() {
    let four_more = "create 2 web on atlas; create 2 web on borea";
    let remove = "at 13:00 stop web-2; stop web-3; stop web-4; stop web-5";
    let onto_atlas = ["borea", "cygnus", "draco"]
        .map(|host| format!("migrate app from {host} to atlas; migrate app from {host} to atlas"))
        .join("; ");
    let cases = [
        ("01-one-host", "migrate small-1 to borea; wait 10 s; create big; migrate small from cygnus to borea; wait 10 s; create big; expect instances big is 2".to_owned(), false),
        ("05-scaling-out", "create 2 web on atlas; create web on borea; wait 10 s; expect latency web is 120 ms".to_owned(), true),
        ("06-elasticity", format!("{four_more}; at 24:00 expect instance hours is 120 h; expect shortfall web is 0"), false),
        ("06-elasticity", format!("at 11:00; {four_more}; {remove}; at 24:00 expect instance hours is 32.0 h"), false),
        ("06-elasticity", format!("at 11:30; {four_more}; {remove}"), true),
        ("06-elasticity", format!("at 11:58; {four_more}; {remove}"), true),
        ("06-elasticity", format!("at 11:45 create 4 web on atlas; {remove}"), false),
        ("08-spare-capacity", "stop app-1; stop app-2".to_owned(), true),
        ("09-failover", "migrate mail-1 to borea; migrate mail-2 to borea".to_owned(), false),
        ("10-energy", "at 24:00 expect energy is 3.2 kWh".to_owned(), false),
        ("10-energy", format!("{onto_atlas}; at 00:05 suspend borea; suspend cygnus; suspend draco; at 24:00 expect energy is 1.6 kWh; expect mean cpu steal is 6%"), false),
        ("12-partition", "isolate cygnus; wait 5 min; expect downtime bank is 0".to_owned(), false),
        ("14-recovery-time", "replicate orders-1 to cygnus every 5 min".to_owned(), false),
        ("14-recovery-time", "replicate orders-1 to borea every 5 min; enable ha".to_owned(), false),
        ("14-recovery-time", "replicate orders-1 to cygnus every 5 min; at 09:12:30 promote orders-1".to_owned(), true),
        ("15-flash-sale", "scale shop min 8 max 12; at 22:00 expect instance hours is 24 h".to_owned(), false),
        ("15-flash-sale", "at 19:50 scale shop min 5 max 5; at 20:15 expect latency shop is 2000 ms; at 20:30 scale shop min 2".to_owned(), true),
    ];
    let mut failures = Vec::new();
    for (name, script, should_pass) in cases {
        let text = read(&format!("{name}.md"));
        let (head, rest) = text.split_once("\nsolution:").unwrap();
        let tail = &rest[rest.find("\n---\n").unwrap()..];
        let commands = script.replace("; ", "\n  - ");
        let report = check(&source(
            &format!("{head}\nwrong: [wait 1 s]\nsolution:\n  - {commands}{tail}"),
            None,
        ));
        let mut mistakes = report.mistakes;
        mistakes.retain(|mistake| !matches!(mistake.kind, MistakeKind::SolutionFails { .. }));
        if !mistakes.is_empty() || passes(report.solution.as_ref()) != should_pass {
            failures.push(format!("{mistakes:?} in {name}: {script}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}
