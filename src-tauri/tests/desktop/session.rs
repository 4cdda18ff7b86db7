//! Example-based and property tests of the host session state machine.

use std::time::Duration;

use api::client::Backoff;
use api::{ApiError, ErrorCode, Timestamp};
use millpond_backend::contract::ConnectionState;
use millpond_backend::sessions::state::{SessionAction, SessionInput, SessionPhase, SessionState};
use proptest::prelude::*;

fn at(ms: i64) -> Timestamp {
    Timestamp::from_unix_ms(1_000_000 + ms).expect("valid timestamp")
}

fn down(needs_user_action: bool) -> SessionInput {
    SessionInput::Down {
        error: ApiError::new(ErrorCode::Unreachable, "no route"),
        needs_user_action,
    }
}

fn new_session() -> SessionState {
    SessionState::new(Backoff::default())
}

#[test]
fn retry_delay_grows_exponentially_up_to_cap() {
    let mut session = new_session();
    let mut now = 0;
    let mut waits = Vec::new();
    for _ in 0..7 {
        let SessionAction::Wait(wait) = session.step(down(false), at(now), 1.0) else {
            panic!("expected a retry delay")
        };
        waits.push(wait.as_secs());
        now += i64::try_from(wait.as_millis()).expect("delay fits in i64");
        assert_eq!(
            session.step(SessionInput::RetryDue, at(now), 1.0),
            SessionAction::Dial
        );
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 30, 30]);
}

#[test]
fn unreachable_state_reports_start_cause_and_next_retry() {
    let mut session = new_session();
    session.step(down(false), at(0), 1.0);
    session.step(SessionInput::RetryDue, at(1000), 1.0);
    assert!(
        matches!(session.connection_state(), ConnectionState::Unreachable { since, .. } if since == at(0)),
        "the state must stay unreachable during a retry"
    );
    session.step(down(false), at(1500), 1.0);
    let ConnectionState::Unreachable {
        since,
        retry_at,
        error,
    } = session.connection_state()
    else {
        panic!("expected the unreachable state")
    };
    assert_eq!((since, retry_at), (at(0), at(3500)));
    assert_eq!(error.code, ErrorCode::Unreachable);
}

#[test]
fn backoff_resets_only_after_stable_connection() {
    let mut session = new_session();
    for _ in 0..4 {
        session.step(down(false), at(0), 1.0);
        session.step(SessionInput::RetryDue, at(0), 1.0);
    }
    session.step(SessionInput::Up, at(0), 0.0);
    assert_eq!(
        session.step(down(false), at(500), 1.0),
        SessionAction::Wait(Duration::from_secs(16))
    );
    session.step(SessionInput::RetryDue, at(0), 1.0);
    session.step(SessionInput::Up, at(0), 0.0);
    assert_eq!(
        session.step(down(false), at(10_000), 1.0),
        SessionAction::Wait(Duration::from_secs(1))
    );
}

#[test]
fn error_needing_user_waits_for_manual_reconnect() {
    let mut session = new_session();
    assert_eq!(session.step(down(true), at(0), 0.0), SessionAction::WaitForUser);
    assert!(matches!(
        session.connection_state(),
        ConnectionState::Refused { .. }
    ));
    assert_eq!(
        session.step(SessionInput::RetryDue, at(0), 0.0),
        SessionAction::WaitForUser,
        "a late timer must be ignored"
    );
    assert_eq!(
        session.step(SessionInput::Reconnect, at(0), 0.0),
        SessionAction::Dial
    );
    assert_eq!(session.connection_state(), ConnectionState::Connecting);
}

#[test]
fn reconnect_skips_backoff_and_keeps_open_connection() {
    let mut session = new_session();
    session.step(down(false), at(0), 1.0);
    assert_eq!(
        session.step(SessionInput::Reconnect, at(10), 1.0),
        SessionAction::Dial
    );
    session.step(SessionInput::Up, at(20), 1.0);
    assert_eq!(
        session.step(SessionInput::Reconnect, at(30), 1.0),
        SessionAction::FollowEvents
    );
    assert_eq!(
        session.connection_state(),
        ConnectionState::Connected { since: at(20) }
    );
}

fn inputs() -> impl Strategy<Value = Vec<(u8, bool, u32, f64)>> {
    prop::collection::vec((0..4_u8, any::<bool>(), 0..60_000_u32, 0.0..1.0), 0..80)
}

proptest! {
    #[test]
    fn any_input_sequence_respects_retry_rules(inputs in inputs()) {
        let mut session = new_session();
        let mut now = 0_i64;
        for (kind, needs_user_action, elapsed_ms, jitter) in inputs {
            now += i64::from(elapsed_ms);
            let before = session.phase().clone();
            let input = match kind {
                // Skip impossible inputs: a connection is only established by a dial, and can only fail while
                // dialling or connected.
                0 if matches!(before, SessionPhase::Connecting | SessionPhase::Retrying { .. }) => SessionInput::Up,
                1 if !matches!(before, SessionPhase::Waiting { .. } | SessionPhase::Refused { .. }) => down(needs_user_action),
                2 => SessionInput::RetryDue,
                _ => SessionInput::Reconnect,
            };
            let action = session.step(input.clone(), at(now), jitter);
            match (session.phase(), action) {
                (SessionPhase::Connecting | SessionPhase::Retrying { .. }, SessionAction::Dial)
                | (SessionPhase::Connected { .. }, SessionAction::FollowEvents)
                | (SessionPhase::Refused { .. }, SessionAction::WaitForUser) => {}
                (SessionPhase::Waiting { .. }, SessionAction::Wait(wait)) => prop_assert!(wait <= Duration::from_secs(30)),
                other => prop_assert!(false, "{:?}", other),
            }
            if matches!(before, SessionPhase::Refused { .. }) {
                prop_assert!(input == SessionInput::Reconnect || session.phase() == &before, "a refused session must not retry automatically: {input:?}");
            }
            if let ConnectionState::Unreachable { since, retry_at, .. } = session.connection_state() {
                prop_assert!(since <= at(now));
                prop_assert!(retry_at >= since);
            }
        }
    }
}
