//! Finds another copy of a backup whose own repository has failed: the off-site copy, or the same repository after it was
//! moved, or after its target was deleted and added again.

use std::sync::Arc;

use api::BackupDestination;

use super::plan::{BackupCopy, Hold, StreamPlan};
use crate::reading::{BackupContents, unless_stalled};
use crate::restore_queue::RestoreSource;
use crate::sys::clock::now;
use crate::target::BackupTarget;
use crate::{BackupError, BackupManager, configured_target};

/// Keeps the data of `backup` from being pruned.
pub async fn take_hold(contents: &BackupContents, backup: &str) -> Result<Hold, BackupError> {
    let (reader, backup) = (Arc::clone(&contents.reader), backup.to_owned());
    Ok(Hold {
        snapshot: unless_stalled(move || reader.hold(&backup)).await?,
        taken_at: now(),
    })
}

impl BackupManager {
    /// Opens the first other repository that has all of the plan's backup.
    pub(super) async fn find_other_copy(&self, plan: &StreamPlan) -> Option<(BackupCopy, BackupContents)> {
        let RestoreSource { target, password } = &plan.copy.source;

        for target in self.other_places_of(target) {
            // A host has one password for all of its repositories.
            let repository = self.repository(&target, password.clone());
            let find = async {
                self.ensure_repository_exists(&target).await?;
                BackupContents::find(&repository, plan.tree).await
            };
            let Ok((contents, backup)) = Box::pin(find).await else {
                continue;
            };

            // The instance depends on a backup already, so a copy that cannot be held is better than none.
            let hold = take_hold(&contents, &backup).await.ok();
            let source = RestoreSource {
                target,
                password: repository.password,
            };
            return Some((BackupCopy { source, backup, hold }, contents));
        }
        None
    }

    /// Returns where else the pool may keep backups of the host that owns the repository at `failed`.
    fn other_places_of(&self, failed: &BackupTarget) -> Vec<BackupTarget> {
        let Some(owner) = failed.owner() else {
            return Vec::new();
        };

        let mut destinations = Vec::new();
        for job in self.jobs().jobs {
            destinations.extend(self.targets.offsite_copy(job.id).map(|copy| copy.target));
            destinations.push(job.spec.target);
        }
        let remote = self.targets.list().targets.into_iter();
        destinations.extend(remote.map(|target| BackupDestination::remote(target.id)));

        let mut places = Vec::new();
        for destination in &destinations {
            let place = self.local_form(configured_target(destination, owner));
            if place != *failed && !places.contains(&place) {
                places.push(place);
            }
        }
        places
    }
}
