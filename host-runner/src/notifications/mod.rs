//! Tells somebody of the machine's problems, whether a window is open or not: by a webhook or by mail.
//!
//! The address is kept in a file of the state folder, which is the agent's alone, with what was told already: a restart tells nothing twice.

mod deliver;
mod message;
mod news;
mod target;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{ApiError, ErrorCode, NotificationTarget, Notifications, Problem, Timestamp};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::deliver::{DeliveryError, deliver};
use self::message::Message;
use self::news::{News, Told};
use self::target::{NoTarget, Target};
use crate::files::FileError;
use crate::ledger::now;
use crate::state_file::{OnCorruption, StateFile};

/// The file's name in the state folder.
const FILE: &str = "notifications.json";
const VERSION: u32 = 1;
/// The first wait after a message that did not arrive, and the longest.
const WAITS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));

/// Who is told, and what was.
#[derive(Debug)]
pub struct Notifier {
    file: StateFile<Kept>,
    /// Somebody else is told from now on, and is to hear soon.
    changed: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    kept: Kept,
    /// Why the last message did not arrive.
    failure: Option<DeliveryError>,
    /// When the next one may be tried, and how long it waits after another failure.
    pause: Option<(Instant, Duration)>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Kept {
    version: u32,
    #[serde(flatten)]
    asked: NotificationTarget,
    #[serde(default, deserialize_with = "readable")]
    told: Vec<Told>,
}

/// Reads what was told, without what another version has called otherwise: it is told once more, and the address stays.
fn readable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Told>, D::Error> {
    let all = Vec::<serde_json::Value>::deserialize(deserializer)?;
    Ok(all
        .into_iter()
        .filter_map(|told| serde_json::from_value(told).ok())
        .collect())
}

/// Why an address is not taken.
#[derive(Debug, thiserror::Error)]
pub enum SetTargetError {
    /// It is none.
    #[error("notifications cannot go there: {0}")]
    Unfit(#[from] UnfitTarget),
    /// Somebody else has changed it meanwhile.
    #[error("the address was changed meanwhile: this machine holds generation {held}, and {given} was given")]
    Stale {
        /// The generation that is held.
        held: u32,
        /// The one that was given.
        given: u32,
    },
    /// It cannot be written down.
    #[error(transparent)]
    File(#[from] FileError),
}

/// An address that notifications cannot go to.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct UnfitTarget(NoTarget);

/// A test did not arrive.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TestError(String);

impl SetTargetError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let error = |code| ApiError::new(code, self.to_string());
        match self {
            Self::Unfit(_) => error(ErrorCode::OutOfRange).with("field", "target"),
            Self::Stale { held, given } => error(ErrorCode::StaleGeneration)
                .with("held", *held)
                .with("given", *given),
            Self::File(error) => error.to_api(),
        }
    }
}

impl TestError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::NotificationFailed, self.to_string())
    }
}

impl Notifier {
    /// With what the state folder has of it.
    ///
    /// A file that is damaged is put aside: the agent has more to do than this.
    pub fn open(state_dir: &Path) -> Self {
        let file = StateFile::new(state_dir.join(FILE), VERSION, OnCorruption::SetAside);
        let mut kept: Kept = file.load_or_log().unwrap_or_default();
        // While there was no agent nobody has looked.
        for told in &mut kept.told {
            told.seen_at = now();
        }
        let state = State {
            kept,
            ..State::default()
        };
        Self {
            file,
            changed: Notify::new(),
            state: Mutex::new(state),
        }
    }

    /// The whole address.
    pub fn target(&self) -> NotificationTarget {
        self.lock().kept.asked.clone()
    }

    /// What everybody may see.
    pub fn shown(&self) -> Notifications {
        let state = self.lock();
        let asked = &state.kept.asked;
        Notifications {
            target: asked.target.as_deref().map(|target| match Target::parse(target) {
                Ok(target) => target.shown(),
                Err(_) => "…".to_owned(),
            }),
            generation: asked.generation,
            failure: state.failure.as_ref().map(ToString::to_string),
        }
    }

    /// Takes another address, or none.
    ///
    /// # Errors
    /// It is no address, it is older than the present one, or it cannot be written down.
    pub fn set(&self, asked: &NotificationTarget) -> Result<(), SetTargetError> {
        let target = asked
            .target
            .as_deref()
            .map(str::trim)
            .filter(|target| !target.is_empty());
        if let Some(target) = target {
            Target::parse(target).map_err(UnfitTarget)?;
        }
        let asked = NotificationTarget {
            target: target.map(str::to_owned),
            generation: asked.generation,
        };
        let mut state = self.lock();
        let held = &state.kept.asked;
        if *held == asked {
            return Ok(());
        }
        if asked.generation <= held.generation {
            return Err(SetTargetError::Stale {
                held: held.generation,
                given: asked.generation,
            });
        }
        // Whoever hears from now on has heard nothing yet.
        let is_another = held.target != asked.target;
        let kept = Kept {
            version: VERSION,
            asked,
            told: if is_another {
                Vec::new()
            } else {
                state.kept.told.clone()
            },
        };
        self.file.save(&kept)?;
        *state = State {
            kept,
            ..State::default()
        };
        self.changed.notify_one();
        Ok(())
    }

    /// The machine is in another pool: any address of that one is newer than its own.
    ///
    /// # Errors
    /// It cannot be written down.
    pub fn forget_generation(&self) -> Result<(), FileError> {
        let mut state = self.lock();
        let mut kept = state.kept.clone();
        if std::mem::take(&mut kept.asked.generation) > 0 {
            self.file.save(&kept)?;
            state.kept = kept;
        }
        Ok(())
    }

    /// Waits until somebody else is told.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Sends a message that says that messages arrive.
    ///
    /// # Errors
    /// It does not.
    pub async fn test(&self, machine: &str) -> Result<(), TestError> {
        let target = self.target().target;
        let target =
            target.ok_or_else(|| TestError("nobody is to be told; give an address first".to_owned()))?;
        let target = Target::parse(&target).map_err(|err| TestError(err.to_string()))?;
        let sent = deliver(&target, &Message::test(machine)).await;
        let answer = match &sent {
            Ok(()) => Ok(()),
            Err(err) => Err(TestError(err.to_string())),
        };
        let mut state = self.lock();
        state.failure = sent.err();
        state.pause = None;
        answer
    }

    /// Tells what is new among the machine's problems. What does not arrive is tried again.
    pub async fn tell(&self, machine: &str, problems: &[Problem], now: Timestamp) {
        let Some((asked, news)) = self.due(problems, now) else {
            return;
        };
        let target = asked
            .target
            .as_deref()
            .and_then(|target| Target::parse(target).ok());
        let Some(target) = target else { return };
        let sent = deliver(&target, &Message::of(machine, &news.begun, &news.over)).await;
        let mut state = self.lock();
        // Another address was given meanwhile: it has heard nothing.
        if state.kept.asked != asked {
            return;
        }
        match sent {
            Ok(()) => {
                state.failure = None;
                state.pause = None;
                self.keep_told(&mut state, news.told);
            }
            Err(error) => {
                tracing::warn!(%error, "a notification did not arrive");
                let wait = state.pause.map_or(WAITS.0, |(_, wait)| (2 * wait).min(WAITS.1));
                state.pause = Some((Instant::now() + wait, wait));
                state.failure = Some(error);
            }
        }
    }

    /// What there is to tell now, and whom; notes what is still so.
    fn due(&self, problems: &[Problem], now: Timestamp) -> Option<(NotificationTarget, News)> {
        let mut state = self.lock();
        state.kept.asked.target.as_ref()?;
        let news = news::of(&state.kept.told, problems, now);
        if news.is_none() {
            self.keep_told(&mut state, news.told);
            return None;
        }
        let waits = state.pause.is_some_and(|(until, _)| Instant::now() < until);
        (!waits).then(|| (state.kept.asked.clone(), news))
    }

    fn keep_told(&self, state: &mut State, told: Vec<Told>) {
        let differs = !state
            .kept
            .told
            .iter()
            .map(|told| &told.problem)
            .eq(told.iter().map(|told| &told.problem));
        state.kept.told = told;
        if differs && let Err(error) = self.file.save(&state.kept) {
            tracing::warn!(%error, "what was told is not noted, and may be told again");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(target: &str, generation: u32) -> NotificationTarget {
        NotificationTarget {
            target: Some(target.to_owned()).filter(|target| !target.is_empty()),
            generation,
        }
    }

    #[test]
    fn the_newest_address_counts_whoever_brings_it_and_is_kept_for_root_alone() {
        use std::os::unix::fs::PermissionsExt as _;
        let state = tempfile::tempdir().unwrap();
        let notifier = Notifier::open(state.path());
        let first = asked("https://example.org/services/secret-abcd-1234", 2);
        notifier.set(&first).unwrap();
        notifier.set(&first).unwrap();
        let older = notifier.set(&asked("ada@example.org", 2)).unwrap_err();
        assert_eq!(older.to_api().code, ErrorCode::StaleGeneration);
        let unfit = notifier.set(&asked("nowhere", 3)).unwrap_err();
        assert_eq!(unfit.to_api().code, ErrorCode::OutOfRange);
        let reopened = Notifier::open(state.path());
        assert_eq!(reopened.target(), first);
        assert_eq!(
            reopened.shown().target.as_deref(),
            Some("https://example.org/…1234")
        );
        let mode = std::fs::metadata(state.path().join(FILE))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        reopened.set(&asked("", 3)).unwrap();
        assert_eq!(reopened.shown().target, None);
    }

    #[test]
    fn a_damaged_file_is_put_aside_and_the_agent_goes_on() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join(FILE), "{\"version\": 1,}").unwrap();
        assert_eq!(
            Notifier::open(state.path()).target(),
            NotificationTarget::default()
        );
        assert!(state.path().join("notifications.json.damaged").exists());
    }

    #[test]
    fn what_another_version_has_told_does_not_silence_this_one() {
        let state = tempfile::tempdir().unwrap();
        let text = r#"{"version": 1, "target": "ada@example.org", "generation": 3, "told": [
            {"problem": {"kind": "array_degraded", "array": "md0"}, "seen_at": "2026-12-20T08:00:00Z"},
            {"problem": {"kind": "restart_pending"}, "seen_at": "2026-12-20T08:00:00Z"}]}"#;
        std::fs::write(state.path().join(FILE), text).unwrap();
        let notifier = Notifier::open(state.path());
        assert_eq!(notifier.target().target.as_deref(), Some("ada@example.org"));
        assert_eq!(notifier.lock().kept.told.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn what_did_not_arrive_is_tried_again_after_a_while_and_told_once() {
        let state = tempfile::tempdir().unwrap();
        let notifier = Notifier::open(state.path());
        // Nobody listens there: the listener is gone at once.
        let port = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        notifier
            .set(&asked(&format!("http://127.0.0.1:{port}/"), 1))
            .unwrap();
        let now = Timestamp::from_unix_ms(1_800_000_000_000).unwrap();
        notifier.tell("atlas", &[Problem::RestartPending], now).await;
        assert!(notifier.shown().failure.unwrap().contains("127.0.0.1"));
        assert!(
            notifier.due(&[Problem::RestartPending], now).is_none(),
            "it waits"
        );
        tokio::time::advance(WAITS.0).await;
        let (_, news) = notifier.due(&[Problem::RestartPending], now).unwrap();
        notifier.keep_told(&mut notifier.lock(), news.told);
        assert!(notifier.due(&[Problem::RestartPending], now).is_none());
        let reopened = Notifier::open(state.path());
        assert!(
            reopened.due(&[Problem::RestartPending], now).is_none(),
            "a restart tells nothing twice"
        );
    }
}
