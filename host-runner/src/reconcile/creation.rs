//! Making an instance's files, which takes as long as its image's disk takes to copy.

use std::ops::ControlFlow;
use std::pin::pin;

use api::{ApiError, ErrorCode};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::World;
use crate::apart::apart;
use crate::deleted::make_room;
use crate::files::FileError;
use crate::images::{BootFiles, ImageError, ImageRef};
use crate::instance_error::InstanceError;
use crate::instance_files::NewDisks;
use crate::ledger::Record;
use crate::spec_rules;
use crate::starts::bind;

/// What makes the files of one instance.
#[derive(Debug)]
pub struct Creation<'a> {
    /// Where it all is.
    pub world: &'a World,
    /// The instance.
    pub record: &'a Record,
    /// Rings when something else may be meant by now.
    pub wake_up: &'a Notify,
    /// The agent ends: the next one begins anew.
    pub cancel: &'a CancellationToken,
}

impl Creation<'_> {
    /// Makes the files, and shows meanwhile how far it has come. Where the instance is deleted or the agent ends meanwhile, it breaks off;
    /// that is no error.
    ///
    /// Errors are for people: why the instance cannot be created.
    pub async fn run(&self) -> Result<(), ApiError> {
        let (files, id, spec) = (&self.world.files, self.record.id, &self.record.spec);
        // Staged files have their content. What has to be made anew begins with the image's disk, and fails without it.
        let found = tokio::select! {
            found = self.boot_files() => found,
            () = self.called_off() => return Ok(()),
        };
        let boot = match found {
            Ok(boot) => Some(boot),
            Err(error) if !spec.disks.is_empty() && !files.are_staged(id) => return Err(error),
            Err(_) => None,
        };
        if let Some(boot) = &boot
            && ImageRef::from(self.record) != ImageRef::new(&spec.image, Some(&boot.digest))
        {
            let bound = self.world.registry.change(id, |record| bind(record, boot)).await;
            bound.map_err(|error| error.to_api())?;
        }
        let disks = NewDisks::of(&spec.disks, boot.as_ref());
        if !disks.are_there_at_once() {
            make_room(&self.world.deleted, &self.world.starts, spec.disk_mib_on(None)).await;
        }
        // A storage that has fallen silent holds up what goes to storages alone.
        let copies = match disks.storage() {
            Some(_) => &self.world.copies_elsewhere,
            None => &self.world.copies,
        };
        let _turn = if disks.are_there_at_once() {
            None
        } else {
            tokio::select! {
                turn = copies.acquire() => turn.ok(),
                () = self.called_off() => return Ok(()),
            }
        };
        let broken_off = self.cancel.child_token();
        match self.make(disks, &broken_off).await? {
            Err(error) if !broken_off.is_cancelled() => Err(error.to_api()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// What the instance's image boots with. One of the catalogue is fetched first, where it is not there.
    async fn boot_files(&self) -> Result<BootFiles, ApiError> {
        let (images, downloads) = (&self.world.images, &self.world.downloads);
        let spec = &self.record.spec;
        let missing = match images.resolve(self.record).await {
            Ok(boot) => return Ok(boot),
            Err(missing) => missing,
        };
        let is_fetched = matches!(missing, ImageError::NotFound { .. } | ImageError::Corrupt { .. });
        if !is_fetched || !downloads.can_bring(&spec.image) {
            return Err(missing.to_api());
        }
        downloads.bring(&spec.image).await?;
        let boot = images
            .resolve(&spec.image)
            .await
            .map_err(|error| error.to_api())?;
        if let Some(disk) = &boot.disk {
            let fits = spec_rules::check_disk_for_image(spec, disk.size);
            fits.map_err(|broken| InstanceError::from(broken).to_api())?;
        }
        Ok(boot)
    }

    async fn make(
        &self,
        disks: NewDisks,
        broken_off: &CancellationToken,
    ) -> Result<Result<(), FileError>, ApiError> {
        let (hundredths, mut copied) = watch::channel(0);
        let (files, id, ends) = (self.world.files.clone(), self.record.id, broken_off.clone());
        let mut making = pin!(apart(move || {
            files.make(id, &disks, &mut |percent| {
                hundredths.send_if_modified(|shown| std::mem::replace(shown, percent) != percent);
                if ends.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        }));
        let mut called_off = pin!(self.called_off());
        loop {
            tokio::select! {
                made = &mut making => {
                    return made.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()));
                }
                Ok(()) = copied.changed() => {
                    let percent = *copied.borrow_and_update();
                    self.world.registry.note(id, |record| record.live.copied_percent = Some(percent)).await;
                }
                () = &mut called_off, if !broken_off.is_cancelled() => broken_off.cancel(),
            }
        }
    }

    /// Returns when the instance is not to be made any more, or not by this agent.
    async fn called_off(&self) {
        loop {
            tokio::select! {
                () = self.cancel.cancelled() => return,
                () = self.wake_up.notified() => {
                    let now = self.world.registry.get(self.record.id).await;
                    if now.is_none_or(|record| record.intent.deleting) {
                        return;
                    }
                }
            }
        }
    }
}
