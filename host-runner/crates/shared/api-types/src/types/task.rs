//! Tasks: one record for every long-running operation of a host.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use crate::ApiError;

/// Number of days for which a host keeps a task after its last change.
pub const TASK_RETENTION_DAYS: i64 = 30;

/// Maximum number of tasks that a host keeps, unless more than that are running.
pub const TASKS_MAX: usize = 1_000;

/// Maximum number of steps that a task lists.
pub const TASK_STEPS_MAX: usize = 50;

/// The operation that a task performs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    /// Download or build an image.
    ImageDownload,
    /// Receive an image from a client and import it.
    ImageUpload,
    /// Save an instance's disk as an image.
    ImageSave,
    /// Copy an image to the disk of a new instance.
    DiskCopy,
    /// Move a disk to another storage pool.
    DiskMove,
    /// Replicate an instance. Periodic runs become a task only if they fail.
    Replication,
    /// Migrate an instance. The task is on the source host.
    Migration,
    /// Move an instance to another pool. The task is on the source host.
    PoolMove,
    /// Receive an instance from another pool.
    PoolArrival,
    /// Back up an instance.
    Backup,
    /// Restore an instance from a backup.
    Restore,
    /// Open a backup to browse its files.
    BackupBrowse,
    /// Restore a file or a folder into a running instance. The task is on the host that reads the backup.
    FileRestore,
    /// Copy the backups of a job to its off-site target.
    OffsiteCopy,
    /// Restore an instance's newest backup, boot it without a network, and discard it.
    RestoreTest,
    /// Take a scheduled snapshot of an instance.
    Snapshot,
    /// Execute a plan.
    Plan,
    /// Update hosts one at a time.
    RollingUpdate,
    /// Take over from a failed or retiring host. The task is on the new host.
    HostReplacement,
    /// Fail over the instances of the hosts with which the pool has lost its quorum.
    QuorumRecovery,
    /// Import a VM from another hypervisor or from files.
    VmImport,
    /// Export an instance to files.
    VmExport,
    /// Test the pool with throwaway instances.
    SelfTest,
    /// Deploy an app's Compose project, or newer images for it.
    AppDeployment,
    /// Copy an image from another host.
    ImageCopy,
    /// Move all data off a storage pool.
    StorageEvacuation,
    /// Shut an instance down, change its spec, and start it again.
    InstanceEdit,
    /// Create or remove a bond or bridge of the host, or set an interface's address.
    InterfaceChange,
    /// Install a waiting PC, and add it to the pool.
    HostOnboarding,
    /// Carry out a batch of changes.
    Batch,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// State of a task or of one of its steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// Not started. Only steps have this state.
    Pending,
    /// In progress.
    Running,
    /// Completed.
    Succeeded,
    /// Ended with an error.
    Failed,
    /// Stopped on request, or no longer needed.
    Cancelled,
    /// The agent exited, and the operation has not been resumed.
    Interrupted,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl TaskState {
    /// Returns whether the state is `failed` or `interrupted`.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Interrupted)
    }
}

/// The object of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct TaskTarget {
    /// Name of the instance or image, or the purpose of the plan or batch.
    pub name: String,
    /// Instance ID, if the target is an instance.
    pub instance: Option<Uuid>,
    /// ID of the host that receives a migration or a replica.
    pub destination: Option<Uuid>,
}

/// The work that one step does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum TaskStepKind {
    /// Wait for other tasks or for the next attempt.
    Wait,
    /// Look up the newest build of an image.
    Locate,
    /// Receive a file.
    Receive,
    /// Verify a checksum.
    Verify,
    /// Import a disk as an image.
    Import,
    /// Start the temporary VM that reads the file systems of a backup.
    StartAppliance,
    /// Copy restored files into a guest.
    CopyFiles,
    /// Flush restored files in a guest, and give them their name.
    PlaceFiles,
    /// Take a snapshot of the disks.
    Snapshot,
    /// Copy disk data.
    CopyDisks,
    /// Switch an instance over to the copy of its disk.
    SwitchDisk,
    /// Remove the copy of a disk that is no longer needed.
    RemoveCopy,
    /// Copy the memory of a running guest.
    CopyMemory,
    /// Boot a guest and wait until it is ready.
    Boot,
    /// Update one host of a rolling update.
    UpdateHost,
    /// Shut the guest down and copy the remaining disk data.
    ShutDown,
    /// Transfer ownership to the destination host.
    HandOver,
    /// Migrate one instance of a plan.
    Migrate,
    /// Migrate the instances of a host, or fail them over.
    Evacuate,
    /// Make the new host a voting host.
    MoveVote,
    /// Replicate to other hosts instead of the replaced one.
    MoveReplicas,
    /// Copy the backups that a host stores, and change the target of the backup jobs.
    MoveBackups,
    /// Wait until replicas are complete and HA protects their instances.
    VerifyProtection,
    /// Remove a host from the pool.
    RemoveHost,
    /// Delete the instances of a self-test.
    CleanUp,
    /// Wait for an app's guest, and install Docker in it if necessary.
    PrepareDocker,
    /// Copy the large and binary files of a project into its guest.
    CopyProject,
    /// Pull container images.
    PullImages,
    /// Create and start containers.
    StartContainers,
    /// Wait until containers are healthy.
    CheckHealth,
    /// Change the spec of a stopped instance, and start it.
    ApplyEdit,
    /// Partition and format the disks of a waiting PC.
    EraseDisks,
    /// Copy the system to them.
    CopySystem,
    /// Set up the new host's login, network and boot loader.
    ConfigureSystem,
    /// Wait for it to boot from its disk.
    RestartHost,
    /// Add it to the pool.
    JoinPool,
    /// Make one change of a batch.
    Change,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A step of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct TaskStep {
    /// The work that the step does.
    pub kind: TaskStepKind,
    /// Name of the instance, host, user or image, for a step of a plan, a rolling update or a batch. For a file
    /// restore, the path in the guest.
    pub subject: Option<String>,
    /// State of the step.
    pub state: TaskState,
}

/// A running or finished operation on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Task {
    /// Task ID.
    pub id: Uuid,
    /// The operation.
    pub kind: TaskKind,
    /// The object of the operation.
    pub target: TaskTarget,
    /// The user or token that requested the operation, as in the audit log. `null` if the agent started it.
    pub started_by: Option<String>,
    /// Current state.
    pub state: TaskState,
    /// Progress of the current step, or of a whole plan, from 0 to 100. `null` if unknown or not running.
    pub percent: Option<u8>,
    /// Steps in execution order.
    pub steps: Vec<TaskStep>,
    /// Why the task failed, or why a running task is waiting.
    pub error: Option<ApiError>,
    /// When the first attempt started.
    pub started_at: Timestamp,
    /// When the task last changed. Increases with every change.
    pub updated_at: Timestamp,
    /// When the task ended. `null` while it is running.
    pub finished_at: Option<Timestamp>,
    /// Whether the task was dismissed, or replaced by a later attempt.
    pub dismissed: bool,
    /// Whether the task can be cancelled now.
    pub can_cancel: bool,
    /// Whether the task can be retried now.
    pub can_retry: bool,
}

impl Task {
    /// Returns whether the task has failed and has been neither retried nor dismissed.
    pub fn needs_attention(&self) -> bool {
        self.state.is_failure() && !self.dismissed
    }

    /// Returns whether the task is running or needs attention.
    pub fn is_open(&self) -> bool {
        self.state == TaskState::Running || self.needs_attention()
    }
}

/// A task and its host in the pool-wide API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PooledTask {
    /// ID of the host that runs the task.
    pub machine: Uuid,
    /// The task, as reported by its host.
    #[serde(flatten)]
    pub task: Task,
}
