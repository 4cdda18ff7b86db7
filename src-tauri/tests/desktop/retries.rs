//! Tests of how often an unreachable host is dialled. The clock is paused, so a simulated hour takes no real
//! time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use millpond_backend::contract::{ConnectionState, HostAddress};
use millpond_backend::dial::local::LocalAgentError;
use millpond_backend::dial::{AgentConnection, ConnectionError, DialCredentials, Dialer};
use millpond_backend::history::recorder::Recorder;
use millpond_backend::history::{History, SavedHost};
use millpond_backend::pool::Pool;
use millpond_backend::sessions::HostSessions;
use ssh_client::SshError;
use uuid::Uuid;

use crate::harness::ssh_address;

/// A dialer that always fails and counts the attempts.
struct FailingDialer {
    attempts: AtomicU32,
    error: fn() -> ConnectionError,
}

#[async_trait]
impl Dialer for FailingDialer {
    async fn dial(&self, _: &HostAddress, _: &DialCredentials) -> Result<AgentConnection, ConnectionError> {
        self.attempts.fetch_add(1, Ordering::Relaxed);
        Err((self.error)())
    }
}

/// Runs a session whose every attempt fails with `error` for one hour. Returns the number of attempts and the
/// final connection state.
async fn dial_for_an_hour(error: fn() -> ConnectionError) -> (u32, ConnectionState) {
    let dir = tempfile::tempdir().expect("create temp dir");
    let history = History::open(dir.path()).await.expect("open database");
    let pool = Arc::new(Pool::new());
    // The recorder's task is not started; its queue is large enough for an hour's entries.
    let (recorder, _task) = Recorder::new(history, Arc::clone(&pool));
    let dialer = Arc::new(FailingDialer {
        attempts: AtomicU32::new(0),
        error,
    });
    let sessions = HostSessions::new(Arc::clone(&pool), recorder, dialer.clone(), Arc::default());
    tokio::time::pause();
    let id = Uuid::from_u128(1);
    let host = SavedHost {
        id,
        name: "boreas".into(),
        address: ssh_address("boreas"),
        draining: false,
    };
    sessions.start_session(host, DialCredentials::default(), None);
    tokio::time::sleep(Duration::from_secs(60 * 60)).await;
    let attempts = dialer.attempts.load(Ordering::Relaxed);
    let state = pool.read(|view| view.host(id).expect("host is in the view").connection.clone());
    sessions.shut_down().await;
    (attempts, state)
}

#[tokio::test]
async fn offline_host_is_retried_indefinitely_with_backoff() {
    let (attempts, state) =
        dial_for_an_hour(|| LocalAgentError::NotRunning { tried: Vec::new() }.into()).await;
    // Delays are uniform over 0..30 s, which gives about four attempts a minute.
    assert!((120..600).contains(&attempts), "{attempts} attempts in an hour");
    assert!(matches!(state, ConnectionState::Unreachable { .. }), "{state:?}");
}

/// Retrying could lock the account.
#[tokio::test]
async fn wrong_password_is_not_retried() {
    let (attempts, state) = dial_for_an_hour(|| {
        SshError::AuthenticationFailed {
            address: "boreas:22".into(),
            user: "root".into(),
            tried: vec!["password".into()],
            left: Vec::new(),
            person_needed: false,
            password_possible: true,
            password_refused: true,
        }
        .into()
    })
    .await;
    assert_eq!(attempts, 1);
    assert!(matches!(state, ConnectionState::Refused { .. }), "{state:?}");
}

#[tokio::test]
async fn changed_host_key_is_not_retried() {
    let (attempts, state) = dial_for_an_hour(|| {
        SshError::HostKeyChanged {
            address: "boreas:22".into(),
            key_type: "ssh-ed25519".into(),
            fingerprint: "SHA256:x".into(),
            known_hosts: "/home/a/.ssh/known_hosts".into(),
            line: 3,
        }
        .into()
    })
    .await;
    assert_eq!(attempts, 1);
    let ConnectionState::Refused { error } = state else {
        panic!("expected a refused connection, got {state:?}")
    };
    assert_eq!(error.code, api::ErrorCode::HostKeyChanged);
    assert_eq!(
        error.details["known_hosts_line"],
        "/home/a/.ssh/known_hosts:3".into()
    );
}
