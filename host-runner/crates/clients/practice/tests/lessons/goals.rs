//! Goals and hints are measured on the student's run.

use practice::Action;
use practice::lesson::{Block, GoalStatus, Inline, Lesson, LessonError, Outcome, Unit, check};
use practice::recording::Run;
use practice::setup::InstanceTemplate;

use practice::request::Engine;
use serde_json::{Value, json};

use crate::{LESSON, TRANSLATION, edit, parse, source};

fn start(lesson: &Lesson) -> Run {
    Run::new(lesson.setup.clone()).unwrap()
}

fn wait(run: &mut Run, seconds: u32) {
    run.advance_to(run.pool().now_s() + seconds);
}

fn migrate(instance: &str, host: &str) -> Action {
    Action::MigrateInstance {
        instance: instance.to_owned(),
        host: host.to_owned(),
    }
}

fn create_big(lesson: &Lesson, memory_mib: u32) -> Action {
    let template = InstanceTemplate {
        memory_mib,
        ..lesson.setup.templates[1].clone()
    };
    Action::CreateInstance {
        template,
        name: None,
        host: None,
    }
}

fn solve(lesson: &Lesson) -> Run {
    let mut run = start(lesson);
    run.apply(&migrate("small-1", "borea")).unwrap();
    wait(&mut run, 10);
    run.apply(&create_big(lesson, 3072)).unwrap();
    run
}

fn statuses(lesson: &Lesson, run: &Run) -> (Vec<GoalStatus>, Outcome) {
    let evaluation = lesson.evaluate(run);
    (
        evaluation.goals.iter().map(|goal| goal.status).collect(),
        evaluation.outcome,
    )
}

#[test]
fn goals_are_decided_when_the_pool_has_settled() {
    use GoalStatus::{Met, NotMet, Undecided};
    let lesson = parse(LESSON);
    assert_eq!(
        statuses(&lesson, &start(&lesson)),
        (vec![NotMet, Met], Outcome::InProgress)
    );
    let mut run = solve(&lesson);
    assert_eq!(
        statuses(&lesson, &run),
        (vec![Undecided, Undecided], Outcome::InProgress)
    );
    wait(&mut run, 10);
    assert_eq!(statuses(&lesson, &run), (vec![Met, Met], Outcome::Passed));
}

#[test]
fn exceeding_a_total_fails_at_once() {
    let lesson = parse(LESSON);
    let mut run = start(&lesson);
    run.apply(&migrate("small-1", "borea")).unwrap();
    run.apply(&migrate("small-3", "atlas")).unwrap();
    assert_eq!(
        statuses(&lesson, &run),
        (vec![GoalStatus::Undecided, GoalStatus::NotMet], Outcome::Failed)
    );
}

#[test]
fn timed_lesson_is_judged_at_its_end() {
    let lesson = parse(&edit(LESSON, "allow:", "end: 09:10\nallow:"));
    let mut run = solve(&lesson);
    wait(&mut run, 60);
    assert_eq!(lesson.evaluate(&run).outcome, Outcome::InProgress);
    wait(&mut run, 3600);
    run.apply(&Action::DeleteInstance {
        instance: "big-1".to_owned(),
    })
    .unwrap();
    assert_eq!(lesson.evaluate(&run).outcome, Outcome::Passed);

    let mut idle = start(&lesson);
    wait(&mut idle, 600);
    assert_eq!(lesson.evaluate(&idle).outcome, Outcome::Failed);
}

#[test]
fn recording_that_bypasses_the_lesson_does_not_pass() {
    let lesson = parse(LESSON);
    let mut honest = solve(&lesson);
    wait(&mut honest, 10);
    assert_eq!(
        lesson.verify(honest.recording()).unwrap().outcome,
        Outcome::Passed
    );

    let stop = Action::StopInstance {
        instance: "small-1".to_owned(),
    };
    let mut small_as_big = lesson
        .setup
        .templates
        .iter()
        .find(|template| template.name == "small")
        .unwrap()
        .clone();
    small_as_big.group = Some("big".to_owned());
    let disguise = Action::CreateInstance {
        template: small_as_big,
        name: None,
        host: None,
    };
    for actions in [
        vec![disguise],
        vec![create_big(&lesson, 1024)],
        vec![stop, create_big(&lesson, 3072)],
    ] {
        let mut run = start(&lesson);
        for action in &actions {
            run.apply(action).unwrap();
        }
        wait(&mut run, 10);
        let evaluation = lesson.verify(run.recording()).unwrap();
        assert!(evaluation.goals.iter().all(|goal| goal.status == GoalStatus::Met));
        assert_eq!(evaluation.outcome, Outcome::Failed);
        assert_eq!(evaluation.forbidden.unwrap().action, actions[0]);
    }

    let mut edited = honest.recording().clone();
    edited.actions.remove(0);
    assert!(matches!(
        lesson.verify(&edited),
        Err(LessonError::Unplayable { .. })
    ));
    edited.setup.hosts[0].memory_mib *= 2;
    assert_eq!(lesson.verify(&edited), Err(LessonError::DifferentSetup));
}

#[test]
fn hints_quote_the_refusal_and_the_pool() {
    let lesson = parse(LESSON);
    let mut run = start(&lesson);
    let refusal = run.apply(&create_big(&lesson, 3072)).unwrap_err();
    let hint = |shown: &[u32], refusal| {
        lesson
            .next_hint(run.pool(), shown, refusal)
            .map(|hint| (hint.index, hint.blocks))
    };
    let text = |text: &str| Inline::Text {
        text: text.to_owned(),
    };
    let mib = |value| Inline::Quantity {
        value,
        unit: Unit::Mib,
    };
    let paragraph = |content| vec![Block::Paragraph { content }];

    let first = paragraph(vec![text("atlas"), text(" has "), mib(2048.0), text(" free.")]);
    let second = paragraph(vec![text("The pool has "), mib(4096.0), text(" free.")]);
    assert_eq!(hint(&[], Some(&refusal)), Some((0, first)));
    assert_eq!(hint(&[0], Some(&refusal)), Some((1, second.clone())));
    assert_eq!(hint(&[], None), Some((1, second)));
    assert_eq!(hint(&[0, 1], Some(&refusal)), None);
}

#[test]
fn page_plays_a_lesson_through_requests() {
    let mut engine = Engine::default();
    let mut send = |name: &str, args: Value| -> Value {
        let response = engine.handle_json(&json!({ "name": name, "args": args }).to_string());
        serde_json::from_str(&response).unwrap()
    };
    let source = json!({ "lesson": LESSON.as_bytes(), "translation": TRANSLATION });
    let report = send("lesson_check", json!({ "source": source }))["ok"].take();
    send("start", json!({ "setup": report["lesson"]["setup"] }));
    let hint = send(
        "lesson_hint",
        json!({ "source": source, "shown": [], "refusal": null }),
    );
    assert_eq!(hint["ok"]["blocks"][0]["content"][0]["text"], "Im Pool sind ");
    assert_eq!(
        send("lesson_evaluate", json!({ "source": source }))["ok"]["outcome"],
        "in_progress"
    );

    let mut recording = send("recording", json!({}))["ok"].take();
    for key in ["actions", "until_s"] {
        recording[key] = report["solution"][key].clone();
    }
    let verified = send(
        "lesson_verify",
        json!({ "source": source, "recording": recording }),
    );
    assert_eq!(verified["ok"]["outcome"], "passed");
    let broken = json!({ "source": { "lesson": "", "translation": null } });
    assert_eq!(
        send("lesson_parse", broken.clone())["ok"]["mistakes"][0]["kind"]["code"],
        "no_front_matter"
    );
    assert_eq!(
        send("lesson_evaluate", broken)["error"]["error"]["code"],
        "invalid"
    );
}

/// Covers the commands and measures that no built-in lesson uses.
#[test]
fn commands_change_what_measures_report() {
    let script = [
        "add host cygnus like atlas",
        "expect powered hosts is 3",
        "remove host cygnus",
        "set load of small-1 to 100%",
        "expect cpu utilization on atlas is 26.25%",
        "resize small-1 to 2 vCPUs and 2 GiB",
        "expect free memory on atlas is 1024 MiB",
        "at 09:01 expect vcpus small-1 is 2",
        "expect hosts running small is 2",
        "fill disk of atlas",
        "expect free disk on atlas is 0",
        "free disk of atlas",
        "isolate borea",
        "expect running is 2",
        "heal network",
        "expect running is 4",
        "set traffic of web to 1.5 threads",
        "at 09:02 expect dropped web is 100%",
        "delete small-1",
        "create big",
    ];
    let text = edit(
        LESSON,
        "migrate small from atlas to borea",
        &script.join("\n  - "),
    );
    let text = edit(&text, "  - create big on atlas\n", "");
    let text = edit(&text, "3 GiB}", "3 GiB, group: web}");
    let text = edit(
        &text,
        "[create,",
        "[hosts, load, resize, fill disk, partition, delete, create,",
    );
    assert_eq!(check(&source(&text, None)).mistakes, []);
}
