//! Keeps a guest's hardware in step with its spec: CDs, link states and size while it runs, and pending changes
//! once it has exited.

use std::path::PathBuf;

use api::{ApiError, CdDrive};

use super::ReconcilerContext;
use super::elastic::LiveSize;
use crate::compute::error::InstanceError;
use crate::compute::hardware_rules::replace_spec;
use crate::hypervisor::Guest;
use crate::images::ImageRef;
use crate::state::db::{CdBindings, InstanceDbError, InstanceRecord};
use crate::state::mac_assignment::generate_mac;
use crate::state::registry::InstanceRecords;

/// The media of a guest's CD drives.
#[derive(Debug, Default)]
pub struct CdMedia {
    /// The file in each drive, or `None` for an empty one.
    pub files: Vec<Option<PathBuf>>,
    /// Why a drive is empty although the spec names an image.
    pub problem: Option<ApiError>,
}

impl CdMedia {
    /// Looks up the CDs of an instance. A drive whose image is missing stays empty, so that a forgotten CD never
    /// keeps an instance from starting on another host.
    pub async fn resolve(context: &ReconcilerContext, record: &InstanceRecord) -> Self {
        let Some(drives) = &record.spec.hardware().cd_drives else {
            let own = context
                .images
                .describe(record)
                .await
                .ok()
                .and_then(|image| image.cd);
            return Self {
                files: own.into_iter().map(Some).collect(),
                problem: None,
            };
        };
        let mut media = Self::default();
        for (index, drive) in drives.iter().enumerate() {
            let found = find_cd(context, record, drive).await;
            media.files.push(found.unwrap_or_else(|error| {
                let remedy = match error {
                    InstanceError::CdReplaced { .. } => "eject the CD, and insert it again",
                    _ => "add the image to this host, or eject the CD",
                };
                let error = error.to_api();
                let message = format!("CD drive {index} is empty: {}; {remedy}", error.message);
                media.problem = Some(ApiError { message, ..error });
                None
            }));
        }
        media
    }
}

async fn find_cd(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    drive: &CdDrive,
) -> Result<Option<PathBuf>, InstanceError> {
    let Some(name) = &drive.image else {
        return Ok(None);
    };
    let inserted = record.cd_bindings().remove(name);
    let image = if *name == record.spec.image {
        ImageRef::from(record)
    } else {
        ImageRef::new(name, inserted.as_deref())
    };

    // For a version that it lacks, the store substitutes the current one.
    let found = context.images.describe(image).await?;
    if inserted.is_some_and(|digest| digest != found.digest) {
        return Err(InstanceError::CdReplaced { image: name.clone() });
    }

    (found.cd.map(Some)).ok_or_else(|| InstanceError::NotACd { image: name.clone() })
}

/// Binds each new CD to the version that this host has now, and releases those of ejected CDs. Returns whether that
/// has changed the record.
pub async fn bind_cds(context: &ReconcilerContext, record: &InstanceRecord) -> Result<bool, InstanceDbError> {
    let stored = record.cd_bindings();

    let mut bindings = CdBindings::new();
    for name in record.inserted_cds() {
        let digest = match stored.get(name) {
            Some(digest) => Some(digest.clone()),
            None => context.images.describe(name).await.ok().map(|image| image.digest),
        };
        bindings.extend(digest.map(|digest| (name.to_owned(), digest)));
    }
    if bindings == stored {
        return Ok(false);
    }

    let bind = |record: &mut InstanceRecord| record.bind_cds(bindings);
    context.registry.update(record.id, bind).await?;
    Ok(true)
}

/// The settings that one running guest has been given.
#[derive(Debug, Default)]
pub struct LiveHardware {
    links: Option<Vec<bool>>,
    /// Whether the guest has all CDs of `cd_drives`.
    has_cds: bool,
    cd_drives: Option<Vec<CdDrive>>,
    size: LiveSize,
    problem: Option<ApiError>,
}

impl LiveHardware {
    /// Returns why the guest's hardware differs from the spec.
    pub fn problem(&self) -> Option<&ApiError> {
        self.problem.as_ref()
    }

    /// Applies the spec's link states, CDs, USB devices and size. What fails is reported as a problem and retried.
    pub async fn sync(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) {
        let previous_links = self.links.clone();
        let links = self.sync_links(record, guest).await;
        if self.links != previous_links {
            // The host's end of a NIC outside the pool network follows its link state.
            context.network.request_reconcile();
        }
        let cds = self.sync_cds(context, record, guest).await;
        let usb = super::passthrough::sync_usb(context, record, guest).await;
        let size = Box::pin(self.size.sync(context, record, guest)).await;
        self.problem = links.and(cds).and(usb).and(size).err();
    }

    /// Unplugs the disconnected NICs of a guest whose vCPUs are about to run.
    ///
    /// # Errors
    /// The guest must not run after an error, because it could disturb the original that it was copied from.
    pub async fn before_run(
        &mut self,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) -> Result<(), ApiError> {
        if record.spec.hardware().nics.iter().any(|nic| nic.disconnected) {
            self.sync_links(record, guest).await?;
        }
        Ok(())
    }

    async fn sync_links(&mut self, record: &InstanceRecord, guest: &mut dyn Guest) -> Result<(), ApiError> {
        let hardware = record.spec.hardware();
        let links: Vec<bool> = (0..record.spec.networks.len())
            .map(|index| !hardware.nic(index).disconnected)
            .collect();
        if self.links.as_ref() != Some(&links) {
            self.links = None;
            guest.set_links(&links).await.map_err(|error| error.to_api())?;
            self.links = Some(links);
        }
        Ok(())
    }

    async fn sync_cds(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) -> Result<(), ApiError> {
        let drives = &record.spec.hardware().cd_drives;
        if self.has_cds && self.cd_drives == *drives {
            return Ok(());
        }
        self.has_cds = false;
        let media = CdMedia::resolve(context, record).await;
        if !media.files.is_empty() {
            guest
                .set_cd_media(&media.files)
                .await
                .map_err(|error| error.to_api())?;
        }
        media.problem.map_or(Ok(()), Err)?;
        (self.has_cds, self.cd_drives) = (true, drives.clone());
        Ok(())
    }
}

/// Returns whether the pending hardware of an instance without a guest should be applied now. A guest that
/// continues from memory needs its old hardware.
pub fn is_pending_due(record: &InstanceRecord) -> bool {
    let intent = &record.intent;
    let continues = intent.resume_from.is_some()
        || intent.suspended_to.is_some()
        || intent.incoming_migration.is_some()
        || record.active_migration().is_some();
    let is_deferred = intent.wanted_running && intent.defers_hardware;
    intent.pending_hardware.is_some()
        && !record.may_be_running()
        && !intent.deleting
        && !continues
        && !is_deferred
}

/// Moves the pending hardware into the spec, if that is still due.
pub async fn apply_pending(
    context: &ReconcilerContext,
    record: &InstanceRecord,
) -> Result<(), InstanceDbError> {
    let apply = |records: &InstanceRecords| {
        let mut record = records
            .get(&record.id)
            .filter(|record| is_pending_due(record))?
            .clone();
        let spec = record.pending_spec()?;
        let new_mac = || generate_mac(|mac| records.values().any(|other| other.macs.contains(mac)));
        replace_spec(&mut record, spec, new_mac);
        record.intent.pending_hardware = None;
        record.generation = record.generation.saturating_add(1);
        // The new memory size has not been admitted yet.
        record.runtime.awaits_admission = record.intent.wanted_running;
        Some(record)
    };
    context
        .registry
        .transact(record.id, |records| Ok(apply(records)))
        .await
        .map(drop)
}
