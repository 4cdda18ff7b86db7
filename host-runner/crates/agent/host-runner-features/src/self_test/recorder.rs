//! Times the checks of a self-test and collects their results.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use api::client::ClientError;
use api::{ApiError, CheckKind, CheckOutcome, ErrorCode, SelfTest, SelfTestCheck, SkipReason};
use uuid::Uuid;

/// Why a check has not passed.
#[derive(Debug)]
pub enum Finding {
    Failed(String),
    Warning(String),
    Skipped(SkipReason),
}

impl From<ApiError> for Finding {
    fn from(error: ApiError) -> Self {
        match error.code {
            ErrorCode::NoSuchEndpoint | ErrorCode::VersionMismatch => Self::Skipped(SkipReason::AgentTooOld),
            _ => Self::Failed(error.message),
        }
    }
}

impl From<ClientError> for Finding {
    fn from(error: ClientError) -> Self {
        error.to_api().into()
    }
}

/// Fails with `problem` unless `is_right`.
pub fn ensure(is_right: bool, problem: &str) -> Result<(), Finding> {
    is_right
        .then_some(())
        .ok_or_else(|| Finding::Failed(problem.to_owned()))
}

/// The work of a check. It is boxed so that the recorder is compiled once for each result type.
pub type Work<'a, T> = Pin<Box<dyn Future<Output = Result<T, Finding>> + Send + 'a>>;

/// The latest test.
#[derive(Debug)]
pub struct Recorder(Mutex<Option<SelfTest>>);

impl Recorder {
    pub fn new(latest: Option<SelfTest>) -> Self {
        Self(Mutex::new(latest))
    }

    pub fn test(&self) -> Option<SelfTest> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn begin(&self, test: SelfTest) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(test);
    }

    pub fn update<T>(&self, change: impl FnOnce(&mut SelfTest) -> T) -> Option<T> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_mut()
            .map(change)
    }

    /// Lists a check as running.
    pub fn check(&self, host: Uuid, kind: CheckKind, subject: Option<&str>) -> Check<'_> {
        let index = self.update(|test| {
            test.checks.push(SelfTestCheck {
                host,
                kind,
                subject: subject.map(str::to_owned),
                outcome: CheckOutcome::Running,
                duration_ms: 0,
                value: None,
                problem: None,
                skip_reason: None,
            });
            test.checks.len() - 1
        });
        Check {
            recorder: self,
            index: index.unwrap_or_default(),
            started_at: Instant::now(),
        }
    }
}

/// A check that is running.
pub struct Check<'a> {
    recorder: &'a Recorder,
    index: usize,
    started_at: Instant,
}

impl Check<'_> {
    /// Records the result of `work`, and returns its value if the check has passed.
    pub async fn run<T>(self, work: Work<'_, T>) -> Option<T> {
        let (value, finding) = match work.await {
            Ok(value) => (Some(value), None),
            Err(finding) => (None, Some(finding)),
        };
        self.finish(None, finding);
        value
    }

    pub fn skip(self, reason: SkipReason) {
        self.finish(None, Some(Finding::Skipped(reason)));
    }

    pub fn finish(self, measurement: Option<u32>, finding: Option<Finding>) {
        self.recorder.update(|test| {
            let check = test.checks.get_mut(self.index)?;
            check.value = measurement;
            check.duration_ms = u32::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u32::MAX);
            (check.outcome, check.problem, check.skip_reason) = match finding {
                None => (CheckOutcome::Passed, None, None),
                Some(Finding::Warning(problem)) => (CheckOutcome::Warning, Some(problem), None),
                Some(Finding::Failed(problem)) => (CheckOutcome::Failed, Some(problem), None),
                Some(Finding::Skipped(reason)) => (CheckOutcome::Skipped, None, Some(reason)),
            };
            Some(())
        });
    }
}
