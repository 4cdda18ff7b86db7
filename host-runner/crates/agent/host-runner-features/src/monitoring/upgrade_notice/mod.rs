//! Tells an upgraded host's administrator which of its objects a changed default affects, until they dismiss it.
//!
//! Only the time of the upgrade is stored, and the objects are looked up on each pass. A rolling update drains a host
//! before it upgrades it, so the first start often finds no instances. An object also leaves the notice by itself
//! once it has been given what it needs.

mod affected;
mod open_ports;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{ApiRevision, Problem, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::affected::AffectedObjects;
pub use self::open_ports::OpenPorts;
use crate::state::db::InstanceDb;
use crate::sys::fs::FileError;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "upgrade.json";
const FORMAT_VERSION: u32 = 1;
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize, Deserialize)]
struct StoredUpgrade {
    /// The revision of the agent that wrote the file, by which a later release finds the changes since.
    revision: ApiRevision,
    /// When that agent took over from an older one. `None` after a new installation, and once dismissed.
    upgraded_at: Option<Timestamp>,
}

/// This host's notice of the defaults that its last upgrade has changed.
#[derive(Debug)]
pub struct UpgradeNotice {
    file: StateFile<StoredUpgrade>,
    upgraded_at: watch::Sender<Option<Timestamp>>,
}

impl UpgradeNotice {
    /// Must precede [`InstanceDb::open`]: a database without this notice's file is that of an older release.
    pub fn open(state_dir: &Path, now: Timestamp) -> Self {
        let file = StateFile::declare(
            state_dir.join(FILE_NAME),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::HostSpecific,
        );
        let stored: Option<StoredUpgrade> = file.load_or_log();
        if let Some(stored) = stored {
            let upgraded_at = watch::Sender::new(stored.upgraded_at);
            return Self { file, upgraded_at };
        }

        let upgraded_at = InstanceDb::exists(state_dir).then_some(now);
        let notice = Self {
            file,
            upgraded_at: watch::Sender::new(upgraded_at),
        };
        // A full disk must not keep the agent from starting. Its next start comes here again.
        if let Err(error) = notice.save(upgraded_at) {
            tracing::warn!(%error, "cannot record the agent's revision");
        }
        notice
    }

    /// Ends the notice for good.
    pub fn dismiss(&self) -> Result<(), FileError> {
        if self.upgraded_at().is_some() {
            self.save(None)?;
            self.upgraded_at.send_replace(None);
        }
        Ok(())
    }

    /// Keeps `problems` current until the notice is dismissed or `cancel` is triggered.
    pub async fn run(
        self: Arc<Self>,
        objects: AffectedObjects,
        problems: watch::Sender<Vec<Problem>>,
        cancel: CancellationToken,
    ) {
        let mut dismissal = self.upgraded_at.subscribe();
        let mut schedule = Periodic::fixed_rate(REFRESH_INTERVAL, &cancel);

        while schedule
            .next_pass_or(async { _ = dismissal.changed().await })
            .await
        {
            let Some(upgraded_at) = self.upgraded_at() else {
                problems.send_if_modified(|problems| !std::mem::take(problems).is_empty());
                return;
            };

            let changes = objects.find_changes(upgraded_at).await;
            let found = (!changes.is_empty()).then_some(Problem::DefaultsChanged { changes });
            let found = Vec::from_iter(found);
            if *problems.borrow() != found {
                problems.send_replace(found);
            }
        }
    }

    fn upgraded_at(&self) -> Option<Timestamp> {
        *self.upgraded_at.borrow()
    }

    fn save(&self, upgraded_at: Option<Timestamp>) -> Result<(), FileError> {
        self.file.save(&StoredUpgrade {
            revision: ApiRevision::CURRENT,
            upgraded_at,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(day: i64) -> Timestamp {
        Timestamp::from_unix_ms(1_800_000_000_000 + day * 86_400_000).unwrap()
    }

    #[tokio::test]
    async fn new_installation_never_has_a_notice() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(UpgradeNotice::open(dir.path(), day(0)).upgraded_at(), None);

        InstanceDb::open(dir.path()).await.unwrap();
        assert_eq!(UpgradeNotice::open(dir.path(), day(1)).upgraded_at(), None);
    }

    #[tokio::test]
    async fn notice_and_its_dismissal_outlive_the_agent() {
        let dir = tempfile::tempdir().unwrap();
        InstanceDb::open(dir.path()).await.unwrap();
        assert_eq!(
            UpgradeNotice::open(dir.path(), day(0)).upgraded_at(),
            Some(day(0))
        );

        let restarted = UpgradeNotice::open(dir.path(), day(1));
        assert_eq!(restarted.upgraded_at(), Some(day(0)));

        restarted.dismiss().unwrap();
        assert_eq!(UpgradeNotice::open(dir.path(), day(2)).upgraded_at(), None);
    }
}
