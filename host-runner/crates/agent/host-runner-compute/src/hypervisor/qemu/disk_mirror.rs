//! Moves a running guest's disk with `blockdev-mirror` and a pivot.
//!
//! The target gets the node names of the disk's next layer, so that later snapshots find it as the active one.
//! The job runs in background mode, in which an unresponsive target does not hold up the guest's writes.

use async_trait::async_trait;
use serde_json::json;

use super::QemuGuest;
use super::block_nodes::{self, active_layer, root_node};
use super::disk_commands::require_node;
use super::disk_tuning::DiskTuning;
use super::guest_pause::PauseMarker;
use super::migration::{JobInfo, command_error, percent};
use super::qmp::{DISK_COMMAND_TIMEOUT, Qmp};
use super::rbd_nodes;
use crate::hypervisor::HypervisorError;
use crate::hypervisor::disk_mirror::{DiskMirror, DiskMirrorStatus};
use crate::state::device_name::device_name;
use crate::storage::disks::LayerFormat;
use crate::storage::volume::DiskBackend;

const OPERATION: &str = "move the guest's disk";
/// The most data that may be left to copy when the guest is paused.
const CONVERGED_BYTES_MAX: u64 = 32 << 20;

impl From<JobInfo> for DiskMirrorStatus {
    fn from(job: JobInfo) -> Self {
        if job.status == "concluded" {
            return job.error.map_or(Self::Completed, Self::Failed);
        }
        Self::Running {
            percent: percent(job.done, job.total),
            is_converged: job.status == "ready" && job.total.saturating_sub(job.done) <= CONVERGED_BYTES_MAX,
        }
    }
}

fn job_id(index: usize) -> String {
    format!("move-{}", device_name("disk", index))
}

impl Qmp {
    async fn start_disk_move(
        &mut self,
        index: usize,
        target: &DiskBackend,
        tuning: DiskTuning,
        marker: &PauseMarker,
    ) -> Result<(), HypervisorError> {
        let disk = device_name("disk", index);
        let nodes = self.nodes_in_use(OPERATION, &[&disk]).await?;
        let root = require_node(OPERATION, &disk, root_node(&nodes, &disk))?;
        let (active, name) = require_node(OPERATION, &disk, active_layer(&nodes, &disk))?;
        let add_target = async |qmp: &mut Self| qmp.add_target(&name, target, tuning).await;
        self.with_timeout(DISK_COMMAND_TIMEOUT, add_target).await?;
        // QEMU mirrors only root nodes. `replaces` keeps a throttle filter in place.
        let mirror = json!({
            "job-id": job_id(index), "device": root.name, "replaces": active.name, "target": name, "sync": "top",
            "copy-mode": "background", "on-source-error": "report", "on-target-error": "report", "auto-dismiss": false,
        });
        self.start_mirror(&disk, mirror, marker).await
    }

    async fn add_target(
        &mut self,
        name: &str,
        target: &DiskBackend,
        tuning: DiskTuning,
    ) -> Result<(), HypervisorError> {
        let mut node = match target {
            DiskBackend::Rbd(image) => {
                self.add_rbd_secret(OPERATION, image).await?;
                rbd_nodes::layer_node(image)
            }
            DiskBackend::Restoring(_) => {
                return Err(command_error(OPERATION, "the target is being restored"));
            }
            DiskBackend::Files(chain) => {
                let no_layers = || command_error(OPERATION, "the target has no layers");
                let (top, backing) = chain.split_first().ok_or_else(no_layers)?;
                let backing_name = (!backing.is_empty()).then(|| block_nodes::backing_name(name));
                if let Some(backing_name) = &backing_name {
                    self.add_backing_chain(backing_name, backing, tuning).await?;
                }
                let (fdset, mode) = self.add_fdset(OPERATION, name, top, tuning).await?;
                let mut node = json!({
                    "driver": top.format.as_str(), "discard": "unmap", "detect-zeroes": "unmap",
                    "file": block_nodes::fdset_node(fdset, mode),
                });
                if top.format == LayerFormat::Qcow2 {
                    node["backing"] = json!(backing_name);
                }
                node
            }
        };
        node["node-name"] = name.into();
        self.execute(OPERATION, "blockdev-add", node).await
    }

    async fn disk_move_status(&mut self, index: usize) -> Result<Option<DiskMirrorStatus>, HypervisorError> {
        let (jobs, id): (Vec<JobInfo>, _) = (self.query(OPERATION, "query-jobs").await?, job_id(index));
        Ok(jobs
            .into_iter()
            .find(|job| job.id == id)
            .map(DiskMirrorStatus::from))
    }

    async fn cancel_disk_move(&mut self, index: usize) -> Result<(), HypervisorError> {
        let cancel = json!({ "device": job_id(index), "force": true });
        match self.execute(OPERATION, "block-job-cancel", cancel).await {
            // QEMU refuses to cancel a job that is ending already.
            Err(HypervisorError::CommandFailed { .. }) => Ok(()),
            result => result,
        }
    }

    async fn release_disk_move(&mut self, index: usize) -> Result<bool, HypervisorError> {
        match self.disk_move_status(index).await? {
            Some(DiskMirrorStatus::Running { .. }) => {
                return self.cancel_disk_move(index).await.map(|()| false);
            }
            Some(_) => {
                self.execute(OPERATION, "job-dismiss", json!({ "id": job_id(index) }))
                    .await?;
            }
            None => {}
        }
        let disk = device_name("disk", index);
        let nodes = self.nodes_in_use(OPERATION, &[&disk]).await?;
        if let Some((active, _)) = active_layer(&nodes, &disk) {
            self.close_unused_files(&disk, &active.name).await?;
        }
        Ok(true)
    }
}

#[async_trait]
impl DiskMirror for QemuGuest {
    async fn start(&mut self, index: usize, target: &DiskBackend) -> Result<(), HypervisorError> {
        let (tuning, marker) = (self.disk_tuning, PauseMarker::new(&self.runtime_dir));
        let result = self
            .qmp()
            .await?
            .start_disk_move(index, target, tuning, &marker)
            .await;
        self.disconnect_on_timeout(result)
    }

    async fn status(&mut self, index: usize) -> Result<Option<DiskMirrorStatus>, HypervisorError> {
        let result = self.qmp().await?.disk_move_status(index).await;
        self.disconnect_on_timeout(result)
    }

    async fn complete(&mut self, index: usize) -> Result<(), HypervisorError> {
        let job = json!({ "id": job_id(index) });
        let result = self.qmp().await?.execute(OPERATION, "job-complete", job).await;
        self.disconnect_on_timeout(result)
    }

    async fn cancel(&mut self, index: usize) -> Result<(), HypervisorError> {
        let result = self.qmp().await?.cancel_disk_move(index).await;
        self.disconnect_on_timeout(result)
    }

    async fn release(&mut self, index: usize) -> Result<bool, HypervisorError> {
        let result = self.qmp().await?.release_disk_move(index).await;
        self.disconnect_on_timeout(result)
    }
}
