//! QEMU's side of synchronous replication: a write-blocking mirror job for each disk.
//!
//! ```text
//! device --> mirror job --> filter --> active layer
//!                  `--> NBD client --> the agent
//! ```
//!
//! The job runs on a filter because QEMU refuses to snapshot the mirrored node itself. A disk that has no
//! throttle filter gets one that does nothing, and keeps it until the guest exits.

use std::os::fd::BorrowedFd;

use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use super::block_nodes::{FILTER_DRIVER, active_layer, filter_name, root_node};
use super::guest_pause::PauseMarker;
use super::migration::{PhaseProgress, command_error, connect, percent};
use super::mirror_cancel::{BlockJob, ON_ERROR};
use super::qmp::{DISK_COMMAND_TIMEOUT, QemuRunState, Qmp};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::{GuestStatus, HypervisorError};
use crate::state::device_name::device_name;

const PREPARE: &str = "prepare the guest's disk for synchronous replication";
/// Prefix of the job IDs and of the descriptors' names.
const JOB_PREFIX: &str = "replica-";
/// Prefix of the NBD client nodes. Jobs and nodes have separate names so that messages are unambiguous.
const TARGET_PREFIX: &str = "nbd-";
/// The first release that can attach a device to another node, and that has the fix for CVE-2021-4145.
const VERSION_MIN: (u32, u32) = (6, 2);
/// QEMU acknowledges writes that the target has failed. With an endless `reconnect-delay`, a closed connection
/// holds them instead, so that none completes while the agent is gone.
const RECONNECT_FOREVER_S: i32 = i32::MAX;
/// Limit on the data in flight while the job catches up. The guest's writes queue behind it.
const COPY_BUFFER_BYTES: u32 = 4 << 20;

/// An entry of `query-block`.
#[derive(Debug, Deserialize)]
struct BlockDevice {
    qdev: Option<String>,
    inserted: Option<InsertedNode>,
}

#[derive(Debug, Deserialize)]
struct InsertedNode {
    #[serde(rename = "node-name")]
    name: String,
}

impl Qmp {
    /// Returns the filter between the disk's device and its active layer, after adding one if necessary. Returns
    /// `None` if the guest lacks the disk.
    pub(super) async fn ensure_filter(
        &mut self,
        disk: &str,
        marker: &PauseMarker,
    ) -> Result<Option<String>, HypervisorError> {
        let filter = filter_name(disk);
        // An interrupted attempt may have left a filter that the device does not use.
        self.delete_nodes([filter.as_str()]).await;
        let nodes = self.nodes_in_use(PREPARE, &[disk]).await?;
        let (Some(root), Some((layer, _))) = (root_node(&nodes, disk), active_layer(&nodes, disk)) else {
            return Ok(None);
        };
        if root.name != layer.name {
            return Ok(Some(root.name.clone()));
        }
        let devices: Vec<BlockDevice> = self.query(PREPARE, "query-block").await?;
        let device = devices
            .into_iter()
            .find(|device| {
                device
                    .inserted
                    .as_ref()
                    .is_some_and(|node| node.name == root.name)
            })
            .and_then(|device| device.qdev)
            .ok_or_else(|| command_error(PREPARE, format!("no device uses {disk}")))?;
        let node = json!({
            "driver": FILTER_DRIVER, "node-name": filter, "discard": "unmap", "detect-zeroes": "unmap",
            "image": layer.name,
        });
        let attach = json!({ "path": device, "property": "drive", "value": filter });
        let inserted = self.change_node_permissions(PREPARE, marker, async |qmp| {
            qmp.execute(PREPARE, "blockdev-add", node).await?;
            qmp.execute(PREPARE, "qom-set", attach).await
        });
        inserted.await.map(|()| Some(filter))
    }
}

/// A connection for controlling a guest's mirror jobs. Hold it only briefly: a live migration needs the same
/// socket.
#[derive(Debug)]
pub struct MirrorJobs {
    qmp: Qmp,
    pause_marker: PauseMarker,
    /// QEMU's PID.
    pub pid: u32,
}

impl MirrorJobs {
    /// Connects to a running guest.
    pub async fn connect(files: &InstanceFiles, id: Uuid) -> Result<Self, HypervisorError> {
        let restart = "an older agent started the guest; restart the instance";
        let (qmp, pid) =
            (connect(files, id).await?).ok_or_else(|| command_error("mirror the disks", restart))?;
        Ok(Self {
            qmp,
            pause_marker: PauseMarker::new(&files.runtime_dir(id)),
            pid,
        })
    }

    /// Prepares a disk for [`start`](Self::start), and returns the node to mirror. Returns `None` for a disk
    /// that the guest will only get at its next start.
    pub async fn prepare_disk(&mut self, index: usize) -> Result<Option<String>, HypervisorError> {
        let version = self.qmp.version().await?;
        if (version.major, version.minor) < VERSION_MIN {
            let reason = "this needs QEMU 6.2 or later; upgrade QEMU and restart the instance";
            return Err(command_error(PREPARE, reason));
        }
        let disk = device_name("disk", index);
        self.qmp.ensure_filter(&disk, &self.pause_marker).await
    }

    /// Starts mirroring `node`, the prepared disk `index`, to the NBD server that accepts on `listener`, whose
    /// abstract address is `socket`.
    pub async fn start(
        &mut self,
        index: usize,
        node: &str,
        (socket, listener): (&str, BorrowedFd<'_>),
    ) -> Result<(), HypervisorError> {
        const OPERATION: &str = "start synchronous replication";
        let disk = device_name("disk", index);
        let (job, target) = (format!("{JOB_PREFIX}{disk}"), format!("{TARGET_PREFIX}{disk}"));
        // Any process may bind an abstract address once it is free. QEMU keeps it bound, so that it cannot
        // reconnect to an impostor if the agent exits.
        self.qmp.pass_socket(&job, listener).await?;
        // QEMU makes every socket that it receives blocking, which also affects the agent's descriptor.
        rustix::io::ioctl_fionbio(listener, true)
            .map_err(|error| command_error(OPERATION, error.to_string()))?;
        let client = json!({
            "driver": "nbd", "node-name": target, "discard": "unmap", "reconnect-delay": RECONNECT_FOREVER_S,
            "server": { "type": "unix", "path": socket, "abstract": true },
        });
        let mirror = json!({
            "job-id": job, "device": node, "target": target, "sync": "top", "copy-mode": "write-blocking",
            "buf-size": COPY_BUFFER_BYTES, "on-source-error": ON_ERROR, "on-target-error": ON_ERROR,
            "auto-dismiss": false,
        });
        let marker = &self.pause_marker;
        let started = self.qmp.with_timeout(DISK_COMMAND_TIMEOUT, async |qmp| {
            qmp.execute(OPERATION, "blockdev-add", client).await?;
            qmp.start_mirror(&disk, mirror, marker).await
        });
        started.await
    }

    async fn jobs(&mut self) -> Result<Vec<BlockJob>, HypervisorError> {
        let mut jobs: Vec<BlockJob> = self
            .qmp
            .query("query the mirror jobs", "query-block-jobs")
            .await?;
        jobs.retain(|job| job.id.starts_with(JOB_PREFIX));
        Ok(jobs)
    }

    /// Returns the combined progress of the jobs. They have converged once every write reaches the replica.
    ///
    /// # Errors
    /// `CommandFailed` unless all of the `expected` jobs are running.
    pub async fn progress(&mut self, expected: usize) -> Result<PhaseProgress, HypervisorError> {
        let mut jobs = self.jobs().await?;
        let error = jobs.iter().find_map(|job| {
            let stopped = || format!("job {} has stopped on an I/O error; check the disk", job.id);
            (job.error.clone()).or_else(|| job.has_stopped_on_error().then(stopped))
        });
        jobs.retain(|job| !matches!(job.status.as_str(), "aborting" | "concluded"));
        if error.is_some() || jobs.len() != expected {
            let reason = error.unwrap_or_else(|| "a mirror job has ended".to_owned());
            return Err(command_error("mirror the guest's disks", reason));
        }
        let sum = |field: fn(&BlockJob) -> u64| jobs.iter().map(field).fold(0, u64::saturating_add);
        Ok(PhaseProgress {
            bytes: sum(|job| job.offset),
            percent: percent(sum(|job| job.offset), sum(|job| job.len)),
            is_converged: (jobs.iter()).all(|job| job.ready && job.is_synchronous != Some(false)),
        })
    }

    /// Cancels the jobs, and removes what [`start`](Self::start) added. The NBD servers must be completing
    /// writes. Idempotent, so call it again after an error.
    pub async fn remove(&mut self, disk_count: usize) -> Result<(), HypervisorError> {
        const OPERATION: &str = "stop synchronous replication";
        let is_migrating = self.qmp.status().await? == QemuRunState::Healthy(GuestStatus::Migrating);
        if is_migrating {
            // QEMU has deactivated the disks, and must not change their graph until the guest resumes.
            return Err(command_error(OPERATION, "the guest is migrating"));
        }
        for job in self.jobs().await? {
            (self.qmp.remove_write_blocking_mirror(&job, &self.pause_marker)).await?;
        }
        for index in 0..disk_count {
            let disk = device_name("disk", index);
            // QEMU refuses to delete a filter that the device uses. One that it does not use would be mistaken
            // for the disk's root node.
            let (target, filter) = (format!("{TARGET_PREFIX}{disk}"), filter_name(&disk));
            self.qmp.delete_nodes([target.as_str(), filter.as_str()]).await;
            self.close_listener(index).await?;
        }
        Ok(())
    }

    /// Makes QEMU close its descriptor of a disk's listener, if it has one, which frees the address.
    pub async fn close_listener(&mut self, index: usize) -> Result<(), HypervisorError> {
        let listener = json!({ "fdname": format!("{JOB_PREFIX}{}", device_name("disk", index)) });
        match self
            .qmp
            .execute("close a mirror's socket", "closefd", listener)
            .await
        {
            Err(HypervisorError::CommandFailed { .. }) => Ok(()),
            result => result,
        }
    }
}
