//! The instances that are to come back, one after the other. They are written down: where an agent ends, the next one goes on.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, FailedRestore, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::shelf::Shelf;
use super::{BackupError, Backups, held};
use crate::description::Description;
use crate::ledger::now;

/// How many agents may end while one is brought back: it may be what ends them.
const AGENTS_MAX: u32 = 3;
/// How long one that did not come back can be asked for again. What opens another machine's backups is kept for no longer.
const ASKED_AGAIN_MS: i64 = 24 * 60 * 60 * 1000;
/// How often it is looked whether that is over.
const LOOK: Duration = Duration::from_secs(60);

/// An instance that is to come back.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Returning {
    /// The instance that the backup becomes.
    pub id: Uuid,
    /// What it is called, as far as that is known.
    pub name: String,
    /// The backup's id.
    pub backup: String,
    /// The repository; absent for this machine's own.
    pub source: Option<Source>,
    /// The name of a new instance; absent for one that comes back as itself.
    pub new_name: Option<String>,
    /// The storage that the user chose for its disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
    /// Whether it runs only if it did when the backup was made, and rests where the machine has no room for it.
    pub as_it_was: bool,
    /// When somebody asked for it last.
    pub asked_at: Timestamp,
    /// How many agents have ended over it since.
    pub agents: u32,
    /// What is in its place; absent where nothing is.
    pub before: Option<Before>,
    /// Whether that has made way: what is there from then on has come back.
    pub has_way: bool,
    /// Why it is not back. Then it waits until somebody asks again.
    pub problem: Option<ApiError>,
}

/// A repository of another machine's, or of this one's past.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Source {
    /// Where it is.
    pub shelf: Shelf,
    /// What opens it.
    pub password: String,
}

/// An instance that makes way.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Before {
    /// The instance that its disks become.
    pub beside: Uuid,
    /// What it was.
    pub was: Description,
}

impl Returning {
    /// Whether nobody has to ask again.
    pub fn is_under_way(&self) -> bool {
        self.problem.is_none()
    }
}

/// Counts the agent that has ended over the first of them: the others have not been begun.
pub fn take_up(returning: &mut [Returning]) {
    let Some(one) = returning.iter_mut().find(|one| one.is_under_way()) else {
        return;
    };
    one.agents = one.agents.saturating_add(1);
    if one.agents >= AGENTS_MAX {
        let broken_off = BackupError::BrokenOff { times: one.agents };
        one.problem = Some(broken_off.to_api());
    }
}

impl Backups {
    /// Has these come back, and forgets which did not the last time.
    ///
    /// # Errors
    /// Others are being brought back, or it cannot be written down.
    pub(super) fn begin_to_return(&self, returning: Vec<Returning>) -> Result<(), BackupError> {
        let mut is_busy = false;
        self.change(|settings| {
            is_busy = settings.returning.iter().any(Returning::is_under_way);
            if !is_busy {
                settings.returning = returning;
            }
        })?;
        if is_busy {
            return Err(BackupError::Busy);
        }
        self.returns.notify_one();
        Ok(())
    }

    /// Tries those again that did not come back.
    ///
    /// # Errors
    /// There are none, or it cannot be written down.
    pub fn restore_again(&self) -> Result<(), BackupError> {
        if held(&self.settings).returning.is_empty() {
            return Err(BackupError::Nothing);
        }
        self.change(|settings| {
            for one in &mut settings.returning {
                (one.problem, one.agents, one.asked_at) = (None, 0, now());
            }
        })?;
        self.returns.notify_one();
        Ok(())
    }

    /// Those that did not come back.
    pub(super) fn failed_restores(&self) -> Vec<FailedRestore> {
        let settings = held(&self.settings);
        let failed = |one: &Returning| {
            Some(FailedRestore {
                name: one.name.clone(),
                problem: one.problem.clone()?,
            })
        };
        settings.returning.iter().filter_map(failed).collect()
    }

    /// Brings back what is to come back.
    pub(super) async fn return_forever(self: &Arc<Self>) {
        loop {
            let next = held(&self.settings)
                .returning
                .iter()
                .find(|one| one.is_under_way())
                .cloned();
            let Some(next) = next else {
                self.forget_failed();
                tokio::select! {
                    () = self.returns.notified() => {}
                    () = tokio::time::sleep(LOOK) => {}
                }
                continue;
            };
            let (this, id) = (Arc::clone(self), next.id);
            // A task of its own: an agent that is told to end does not leave it between two steps.
            let brought = tokio::spawn(async move { this.bring_back(&next).await });
            let brought = brought.await.unwrap_or(Err(crate::apart::Unfinished.into()));
            if let Err(error) = &brought {
                tracing::warn!(instance = %id, error = error as &dyn std::error::Error, "an instance was not brought back");
            }
            self.noted(|settings| match brought {
                Ok(()) => settings.returning.retain(|one| one.id != id),
                Err(error) => {
                    for one in settings.returning.iter_mut().filter(|one| one.id == id) {
                        one.problem = Some(error.to_api());
                        (one.before, one.has_way) = (None, false);
                    }
                }
            });
        }
    }

    /// Nobody has asked for them again.
    fn forget_failed(&self) {
        let is_over = |one: &Returning| now().unix_ms() - one.asked_at.unix_ms() > ASKED_AGAIN_MS;
        if held(&self.settings).returning.iter().any(is_over) {
            self.noted(|settings| settings.returning.retain(|one| !is_over(one)));
        }
    }

    /// Changes what is written down of one before the next step is done.
    pub(super) fn note_return(
        &self,
        id: Uuid,
        change: impl FnOnce(&mut Returning),
    ) -> Result<(), BackupError> {
        self.change(|settings| {
            if let Some(one) = settings.returning.iter_mut().find(|one| one.id == id) {
                change(one);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_agents_end_over_is_not_tried_for_ever() {
        let returning = Returning {
            id: Uuid::now_v7(),
            name: "web-1".to_owned(),
            backup: "c0ffee".to_owned(),
            source: None,
            new_name: None,
            storage: None,
            as_it_was: false,
            asked_at: now(),
            agents: 0,
            before: None,
            has_way: false,
            problem: None,
        };
        let mut all = [returning.clone(), returning];
        for _ in 1..AGENTS_MAX {
            take_up(&mut all);
            assert!(all[0].is_under_way());
        }
        take_up(&mut all);
        assert!(!all[0].is_under_way());
        assert_eq!(all[1].agents, 0, "it was not begun");
    }
}
