//! Replaying, rewinding and undoing.

use super::*;
use crate::TimedAction;
use crate::limits::ACTIONS_MAX;
use crate::recording::{Recording, RecordingError, Run};

fn run_with_two_actions() -> Run {
    let mut run = Run::new(setup(3, vm(30.0), "aab")).unwrap();
    for (at_s, action) in [(4 * HOUR_S, migrate("vm-1", "c")), (5 * HOUR_S, power_off("b"))] {
        run.advance_to(at_s);
        run.apply(&action).unwrap();
    }
    run
}

#[test]
fn rewind_through_thinned_checkpoints_matches_replay() {
    let mut run = run_with_two_actions();
    run.advance_to(40 * HOUR_S);
    for (at_s, actions) in [(37 * HOUR_S + 1, 2), (4 * HOUR_S, 1), (4 * HOUR_S - 1, 0)] {
        run.rewind_to(at_s);
        assert_eq!(
            (run.pool().now_s(), run.recording().actions.len()),
            (at_s, actions)
        );
        assert_eq!(
            run.pool().snapshot(),
            Run::replay(run.recording()).unwrap().pool().snapshot()
        );
    }
}

#[test]
fn undo_returns_to_just_before_the_last_action() {
    let mut run = run_with_two_actions();
    run.advance_to(9 * HOUR_S);
    assert!(run.undo() && run.undo());
    assert_eq!(
        (run.pool().now_s(), run.pool().instance("vm-1").migration),
        (4 * HOUR_S, None)
    );
    assert!(!run.undo());
}

#[test]
fn scheduled_action_is_not_recorded_and_survives_rewind() {
    let schedule = vec![TimedAction {
        at_s: 100,
        action: power_off("a"),
    }];
    let mut run = Run::new(PoolSetup {
        schedule,
        ..setup(1, vm(0.0), "a")
    })
    .unwrap();
    run.advance_to(200);
    run.rewind_to(50);
    run.advance_to(200);
    assert_eq!(
        (
            run.pool().instance("vm-1").downtime_s,
            run.recording().actions.len()
        ),
        (100, 0)
    );
}

#[test]
fn edited_recordings_are_rejected() {
    let run = run_with_two_actions();
    let error = |edit: fn(&mut Recording)| {
        let mut recording = run.recording().clone();
        edit(&mut recording);
        Run::replay(&recording).unwrap_err()
    };
    assert!(matches!(
        error(|recording| recording.format.push('0')),
        RecordingError::UnsupportedFormat { .. }
    ));
    assert!(matches!(
        error(|recording| recording.setup.hosts.clear()),
        RecordingError::InvalidSetup { .. }
    ));
    assert_eq!(
        error(|recording| recording.actions.reverse()),
        RecordingError::InvalidTime { at_s: 4 * HOUR_S }
    );
    assert!(matches!(
        error(|recording| recording.until_s = Seconds::MAX),
        RecordingError::InvalidTime { .. }
    ));
    assert!(matches!(
        error(|recording| recording.actions[0].action = power_off("x")),
        RecordingError::Refused { .. }
    ));
}

#[test]
fn full_recording_refuses_actions() {
    let mut run = Run::new(setup(1, vm(0.0), "")).unwrap();
    (0..ACTIONS_MAX).for_each(|_| run.apply(&power_on("a")).unwrap());
    assert!(matches!(
        run.apply(&power_on("a")),
        Err(ActionError::TooMany { .. })
    ));
}
