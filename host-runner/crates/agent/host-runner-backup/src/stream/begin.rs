//! Decides which files of a backup an instance has to wait for, and prepares the others to be streamed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{HypervisorKind, HypervisorRequest, ReplicaOffer};
use uuid::Uuid;

use super::copies::take_hold;
use super::plan::{BackupCopy, PlannedFile, StreamPlan};
use crate::compute::error::InstanceError;
use crate::hypervisor::sockets::supports_sockets;
use crate::images::{ImageRef, ImageStore};
use crate::reading::BackupContents;
use crate::replication::{LocalFiles, ReplicaLayout, ReplicationError, disks_with_file};
use crate::restore_queue::RestoreSource;
use crate::state::manifest::InstanceManifest;
use crate::storage::disks::{image_layer_name, is_immutable_layer, try_hard_link};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::sync_dir;
use crate::target::BackupTarget;
use crate::unpack::{Destination, Unpacking};
use crate::{BackupError, BackupManager};

/// Returns whether an instance can run while its disks are read from the agent. The microVM cannot do that, and a
/// container is small.
pub fn runs_on_qemu(manifest: &InstanceManifest) -> bool {
    let last = manifest.last_launch().map(|launch| launch.hypervisor.kind);
    !manifest.spec.is_container()
        && match manifest.spec.hypervisor_needed() {
            HypervisorRequest::Qemu => true,
            HypervisorRequest::Auto => last == Some(HypervisorKind::Qemu),
            _ => false,
        }
}

/// Returns the names of the files that must be complete before a guest starts.
pub fn files_for_start<'a>(
    contents: &'a BackupContents,
    manifest: &InstanceManifest,
    images: &ImageStore,
) -> BTreeSet<&'a String> {
    let mut names: BTreeSet<_> = contents
        .files
        .keys()
        .filter(|name| !is_immutable_layer(name))
        .collect();

    // A start needs all of an image but its disk. It finds such a part of a version only by the version's digest.
    for image in contents.offer.images() {
        let disk = images
            .disk_path(&image.manifest)
            .filter(|_| ImageRef::from(manifest).is_bound());
        let disk = disk.map(|path| image_layer_name(&path));
        names.extend(image.files.iter().filter(|name| Some(*name) != disk.as_ref()));
    }
    names
}

/// A file that has to be read from the backup.
struct NeededFile {
    destination: Destination,
    /// The first disk whose directory that is.
    disk: usize,
    can_wait: bool,
}

/// Lists the files to read. Those that this host has as an image are linked instead. Blocks.
fn needed_files(
    contents: &BackupContents,
    manifest: &InstanceManifest,
    layout: &ReplicaLayout,
    local: &LocalFiles,
    images: &ImageStore,
) -> Result<Vec<NeededFile>, BackupError> {
    let offer = &contents.offer;

    let for_start = files_for_start(contents, manifest, images);
    let lacking = offer.images().filter(|image| !local.has_image(&image.manifest));
    let lacking: BTreeSet<_> = lacking.flat_map(|image| &image.files).collect();

    let mut needed = Vec::new();
    for name in contents.files.keys() {
        if is_immutable_layer(name) && !is_layer(offer, name) && !lacking.contains(name) {
            continue;
        }

        for dir in layout.dirs_for(offer, name) {
            if local
                .files
                .get(name)
                .is_some_and(|file| try_hard_link(file, &dir.join(name)))
            {
                continue;
            }

            let mut disks = disks_with_file(offer, name).into_iter();
            needed.push(NeededFile {
                destination: Destination::new(&dir, name)?,
                disk: disks.find(|index| layout.disk_dir(*index) == dir).unwrap_or(0),
                can_wait: !for_start.contains(name),
            });
        }
    }
    Ok(needed)
}

fn is_layer(offer: &ReplicaOffer, name: &str) -> bool {
    offer.chains.iter().flatten().any(|layer| layer == name)
}

/// The backup to unpack, and where to.
pub struct UnpackRequest<'a> {
    pub source: &'a RestoreSource,
    pub backup: &'a str,
    pub contents: &'a Arc<BackupContents>,
    pub manifest: &'a InstanceManifest,
    pub layout: &'a ReplicaLayout,
    pub local: &'a LocalFiles,
    /// Whether the instance can start before its disks are complete.
    pub may_stream: bool,
}

impl BackupManager {
    /// Unpacks what the instance needs before it can be created. Returns the ID of the stream that has to follow, if
    /// that is not everything.
    pub(crate) async fn unpack_for_start(
        &self,
        request: UnpackRequest<'_>,
    ) -> Result<Option<Uuid>, BackupError> {
        let (contents, manifest) = (Arc::clone(request.contents), request.manifest.clone());
        let (layout, local) = (request.layout.clone(), request.local.clone());
        let images = Arc::clone(&self.instances.admission.images);
        let list = move || {
            let needed = needed_files(&contents, &manifest, &layout, &local, &images)?;
            Ok::<_, BackupError>((needed, supports_sockets(&layout.dir)))
        };
        let (needed, can_serve) = spawn_blocking_thread(list).await??;

        let is_wanted = request.may_stream && can_serve && needed.iter().any(|file| file.can_wait);
        let plan = if is_wanted {
            secure_backup(&request).await
        } else {
            None
        };
        let (later, first): (Vec<_>, Vec<_>) = needed
            .into_iter()
            .partition(|file| file.can_wait && plan.is_some());

        let unpacking = self.create_files(request.contents, &first).await?;
        unpacking.complete(&self.restore_progress).await?;

        match plan {
            Some(plan) => self.prepare_stream(&request, plan, &later).await.map(Some),
            None => Ok(None),
        }
    }

    async fn create_files(
        &self,
        contents: &BackupContents,
        files: &[NeededFile],
    ) -> Result<Arc<Unpacking>, BackupError> {
        let with_source = |file: &NeededFile| {
            let source = contents.files.get(&file.destination.name)?;
            Some((file.destination.clone(), source.clone()))
        };
        Unpacking::create(
            files.iter().filter_map(with_source).collect(),
            &self.streams.demand,
        )
        .await
    }

    /// Reserves the space of the `files`, and stores their headers, the images for a start, and the plan.
    async fn prepare_stream(
        &self,
        request: &UnpackRequest<'_>,
        mut plan: StreamPlan,
        files: &[NeededFile],
    ) -> Result<Uuid, BackupError> {
        let offer = &request.contents.offer;
        let planned = files.iter().map(|file| PlannedFile {
            name: file.destination.name.clone(),
            disk: file.disk,
            is_layer: is_layer(offer, &file.destination.name),
            durable: Vec::new(),
        });
        plan.files = planned.collect();

        let unpacking = self.create_files(request.contents, files).await?;
        unpacking.fetch_headers().await?;

        let (contents, layout) = (Arc::clone(request.contents), request.layout.clone());
        let images = Arc::clone(&self.instances.admission.images);
        let prepare = move || {
            for (file, planned) in unpacking.files.iter().zip(&mut plan.files) {
                let offered = contents
                    .offer
                    .files
                    .iter()
                    .find(|offered| offered.name == planned.name);
                file.reserve(offered.map_or(0, |offered| offered.size_mib.bytes()))?;
                planned.durable = file.sync()?;
                sync_dir(layout.disk_dir(planned.disk))?;
            }

            for manifest in &plan.images {
                let imported = images.import_for_start(manifest, received_in(layout.disk_dir(0)));
                imported.map_err(|error| ReplicationError::from(InstanceError::from(error)))?;
            }

            plan.save(&layout.dir)?;
            Ok(plan.id)
        };
        spawn_blocking_thread(prepare).await?
    }
}

/// Maps the path of an image's file in the store to that of its copy from the backup.
pub fn received_in(dir: &Path) -> impl Fn(&Path) -> PathBuf {
    |stored| dir.join(image_layer_name(stored))
}

/// Makes sure that nothing prunes the backup, and returns a plan without files. If that is impossible, as on a read-only
/// share, a guest's writes could end up on a disk that is never completed. So it has to wait for its data.
async fn secure_backup(request: &UnpackRequest<'_>) -> Option<StreamPlan> {
    let hold = if matches!(request.source.target, BackupTarget::Locked { .. }) {
        None
    } else {
        let held = take_hold(request.contents, request.backup).await;
        let held = held
            .inspect_err(|error| tracing::info!(%error, "cannot hold the backup; restoring all of it first"));
        Some(held.ok()?)
    };

    let offer = &request.contents.offer;
    Some(StreamPlan {
        id: Uuid::now_v7(),
        tree: request.contents.tree,
        copy: BackupCopy {
            source: request.source.clone(),
            backup: request.backup.to_owned(),
            hold,
        },
        sealed: offer.sealed.clone(),
        files: Vec::new(),
        images: offer.images().map(|image| image.manifest.clone()).collect(),
    })
}
