//! The arguments and results of the commands that the UI can send.
//!
//! The UI depends on the serialized names, some of which differ from the Rust names.

use std::collections::BTreeMap;

use api::{
    ApiError, Autostart, DeletedInstance, HypervisorRequest, InstanceSpec, Mib, NetworkSpec, PortForwardSpec,
};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::pool_view::{ActivityEntry, HostAddress, PoolHost, PoolSnapshot, Settings, Template};
use super::provisioning::InstallProposal;

/// An export, and the folder on this computer that it is saved to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct ExportTarget {
    pub instance: Uuid,
    /// Chosen by the UI.
    pub export: Uuid,
    pub folder: String,
}

/// A request for a new instance, from a dropped template or the creation form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct InstanceRequest {
    /// Prefix for a generated name: `tiny` yields the next free one of `tiny-1`, `tiny-2`, …
    pub name_prefix: String,
    /// If the name in the spec is empty, the app generates one.
    pub spec: InstanceSpec,
}

impl InstanceRequest {
    /// Returns the name that the user chose, if any.
    pub fn name(&self) -> Option<&str> {
        Some(self.spec.name.as_str()).filter(|name| !name.is_empty())
    }
}

/// A lifecycle operation on an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum InstanceAction {
    /// Powers the instance on.
    Start,
    /// Presses the power button. A guest that ignores it stays on.
    Stop,
    /// Powers the instance off immediately.
    ForceStop,
    /// Stops the instance gracefully, then powers it on.
    Restart,
    /// Deletes the instance and its disks. The host retains it in the recycle bin for a while, if its agent
    /// supports that.
    Delete,
    /// Replaces the instance with one that has a fresh disk and the same name and ports.
    #[serde(rename = "reset")]
    Reinstall,
}

/// An operation on an instance's disk snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum SnapshotAction {
    /// Takes a snapshot.
    Take {
        name: String,
        /// Leaves the instance's identity, such as its keys, out of the snapshot, so that it can serve as an
        /// image for other instances. The running instance keeps its identity.
        #[serde(rename = "without_identity", default)]
        #[ts(as = "Option<bool>", optional)]
        generalize: bool,
        /// Also saves the guest's memory, if the instance is running.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        memory: bool,
    },
    /// Rolls back to a snapshot. A running instance is powered off and started again.
    Revert {
        snapshot: Uuid,
        /// Whether to discard the present state, which a safety snapshot keeps otherwise.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        discard: bool,
    },
    /// Creates a new instance from a snapshot.
    Clone {
        /// If absent, the host takes one of the present state, and deletes it afterwards.
        snapshot: Option<Uuid>,
        /// Name of the new instance.
        name: String,
        /// Whether to start it.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        start: bool,
    },
    /// Deletes a snapshot. The current disk contents are unchanged.
    Delete { snapshot: Uuid },
}

/// A migration or replication operation on an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum MigrationAction {
    /// Migrates the instance to another host.
    #[serde(rename = "move")]
    Migrate {
        /// Destination host.
        to: Uuid,
        /// Whether the guest may restart if it cannot migrate while it runs.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        allow_restart: bool,
    },
    /// Cancels a migration, or clears the error of a failed one.
    #[serde(rename = "stay")]
    CancelMigration,
    /// Enables replication of the instance's disks to another host. The first replication starts immediately.
    #[serde(rename = "copy")]
    EnableReplication {
        /// Host that stores the replica.
        to: Uuid,
        /// Replication interval, in minutes.
        every_minutes: u32,
        /// Whether the replica is started automatically if the instance's host fails.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        failover: bool,
    },
    /// Disables replication.
    #[serde(rename = "end_copy")]
    DisableReplication,
}

/// An operation on a plan execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum PlanAction {
    /// Starts no further migrations until the plan is resumed.
    Pause,
    Resume,
    /// Cancels the execution, or discards its record if it has finished.
    #[serde(rename = "end")]
    Cancel,
    /// Reverses the migrations that the plan has completed.
    Undo,
}

/// An operation on a host's storage pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum StorageAction {
    /// Adds a directory, typically the mount point of another disk or a network share.
    Add {
        /// Directory on the host.
        path: String,
        /// Defaults to the name of the directory.
        #[ts(optional = nullable)]
        name: Option<String>,
    },
    /// Mounts an NFS or SMB share.
    MountShare { request: api::MountShare },
    /// Attaches an RBD pool of a Ceph cluster.
    AttachCeph { request: api::AttachCeph },
    /// Replaces the cephx key of a Ceph storage pool.
    ReplaceCephKey {
        name: String,
        request: api::ReplaceCephKey,
    },
    /// Removes a storage pool. Its data is left untouched.
    Remove { name: String },
}

/// Host key confirmations and secrets that the user has provided for a connection so far.
///
/// Secrets are held in memory for the session and are never persisted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct LoginCredentials {
    /// Host key fingerprints (`SHA256:…`) that the user has verified and accepted. With jump hosts there can
    /// be several.
    pub accepted_fingerprints: Vec<String>,
    /// Passwords keyed by login (`user@host:port`), and passphrases keyed by key file.
    pub secrets: BTreeMap<String, String>,
}

impl std::fmt::Debug for LoginCredentials {
    /// Omits the secrets, so that they cannot end up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginCredentials")
            .field("accepted_fingerprints", &self.accepted_fingerprints)
            .field("secrets", &self.secrets.keys())
            .finish()
    }
}

/// A request to add a host, with the credentials that earlier attempts asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct AddHostRequest {
    pub address: HostAddress,
    /// Display name; defaults to the host's own name.
    pub name: Option<String>,
    #[serde(rename = "answers")]
    pub credentials: LoginCredentials,
}

/// A keyboard-interactive challenge from an SSH server, such as a request for a one-time code. The login
/// waits two minutes for the answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct LoginChallenge {
    /// Identifies the challenge when it is answered.
    pub id: Uuid,
    /// The login being authenticated, as `user@host:port`.
    pub login: String,
    /// Text from the server to show before the prompts; often empty.
    pub instructions: String,
    /// At least one prompt, worded by the server.
    pub prompts: Vec<LoginPrompt>,
}

/// One prompt of a [`LoginChallenge`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct LoginPrompt {
    pub text: String,
    /// Whether the input may be displayed as it is typed.
    pub echo: bool,
}

/// An SSH host key that the user has not accepted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct UnknownHostKey {
    /// Host and port that presented the key.
    pub address: String,
    /// For example `ssh-ed25519`.
    pub key_type: String,
    /// `SHA256:` and the unpadded base64 of the digest, as `ssh-keygen -lf` prints it.
    pub fingerprint: String,
}

/// Outcome of an attempt to add a host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[expect(
    clippy::large_enum_variant,
    reason = "only one value is created per user action"
)]
pub enum AddHostOutcome {
    /// The host is in the pool and connected.
    Added {
        #[serde(rename = "machine")]
        host: PoolHost,
    },
    /// The user must verify the fingerprint. Retry with it in `accepted_fingerprints`.
    ConfirmHostKey {
        #[serde(rename = "question")]
        host_key: UnknownHostKey,
    },
    /// No key was accepted. Retry with the login's password.
    PasswordNeeded {
        /// The login that needs a password, as `user@host:port`. It may belong to a jump host.
        login: String,
        /// Whether a password was provided and rejected.
        #[serde(rename = "refused")]
        rejected: bool,
        /// Keys that could not be tried, each with the reason and the remedy.
        #[serde(rename = "left")]
        skipped_keys: Vec<String>,
    },
    /// The server sent a challenge. Respond with `LoginAnswer`.
    #[serde(rename = "questions_asked")]
    ChallengeReceived {
        #[serde(rename = "questions")]
        challenge: LoginChallenge,
    },
    /// No agent responds on the host, and nothing has been changed yet. Confirm the installation with
    /// `AgentInstall`.
    InstallNeeded {
        #[serde(rename = "question")]
        proposal: InstallProposal,
    },
    /// The key file at `path` is encrypted. Retry with its passphrase.
    PassphraseNeeded {
        path: String,
        /// Whether a passphrase was provided and is wrong.
        #[serde(rename = "refused")]
        rejected: bool,
    },
}

/// A request to uninstall a host's agent and remove the host from the pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct UninstallRequest {
    #[serde(rename = "machine")]
    pub host: Uuid,
    /// Leaves the host's instances untouched; running ones keep running. If false, the request fails for a
    /// host that has instances.
    #[serde(rename = "leave_instances")]
    pub keep_instances: bool,
    /// Also deletes disks and images.
    pub delete_disks: bool,
    /// The login password, if `sudo` requires one.
    pub password: Option<String>,
}

/// Outcome of uninstalling an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum UninstallOutcome {
    /// The agent was uninstalled and the host removed from the pool.
    #[serde(rename = "left")]
    Uninstalled,
    /// `sudo` requires the login password. Retry with it.
    PasswordNeeded {
        /// Error message from `sudo`, if a password was provided and rejected.
        #[serde(rename = "refused")]
        sudo_error: Option<String>,
    },
}

/// A partial update of an instance. Absent fields are unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(default, deny_unknown_fields)]
#[ts(optional_fields)]
pub struct InstanceUpdate {
    /// The guest sees a new name at its next start.
    pub name: Option<String>,
    pub vcpus: Option<u32>,
    pub memory_mib: Option<Mib>,
    /// Disk sizes. Disks can be grown or added, but not shrunk.
    pub disks_mib: Option<Vec<Mib>>,
    /// Storage pool for added disks. If absent, the host chooses.
    pub storage: Option<String>,
    #[serde(rename = "engine")]
    pub hypervisor: Option<HypervisorRequest>,
    /// Public keys authorized for SSH login. Requires an image with cloud-init.
    pub ssh_keys: Option<Vec<String>>,
    /// TCP port forwards.
    pub ports: Option<Vec<PortForwardSpec>>,
    /// UDP port forwards.
    pub udp_ports: Option<Vec<PortForwardSpec>>,
    /// Network interfaces.
    pub networks: Option<Vec<NetworkSpec>>,
    /// Position in the start order after the host reboots.
    pub autostart: Option<Autostart>,
    /// A short note; an empty string clears it.
    pub note: Option<String>,
    /// A longer text; an empty string clears it.
    pub description: Option<String>,
    pub tags: Option<Vec<String>>,
    /// Another container image, or the same for the version that the host has now.
    pub image: Option<String>,
    pub container: Option<Box<api::ContainerSettings>>,
    /// Name of the instance's group; an empty string clears it.
    pub group: Option<String>,
}

/// New configuration for a service's members. Their other settings are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct MemberUpdate {
    pub image: String,
    pub vcpus: u32,
    pub memory_mib: Mib,
    /// Whether a member's container volumes may be deleted with it. Unchanged if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub disposable_volumes: Option<bool>,
}

/// The login that the local user gets on new instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct DefaultLogin {
    /// User name in the guest.
    pub user: String,
    /// Public keys in `authorized_keys` format.
    pub ssh_keys: Vec<String>,
}

/// The address at which this computer can reach a guest port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct PortTunnel {
    /// Host and port, such as `127.0.0.1:20080`.
    pub address: String,
}

/// A deleted instance and the host whose recycle bin contains it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct RecycleBinItem {
    #[serde(rename = "machine")]
    pub host: Uuid,
    pub deleted: DeletedInstance,
}

/// A file that the app wrote for the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct SavedFile {
    pub path: String,
}

/// A file for a browser to save.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct TextFile {
    pub name: String,
    pub text: String,
}

/// Everything that the UI needs for its first render.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct InitialState {
    /// The defaults if the stored settings cannot be read.
    pub settings: Settings,
    pub templates: Vec<Template>,
    #[serde(rename = "picture")]
    pub pool: PoolSnapshot,
    /// Version of the app and of its bundled agent.
    pub version: String,
}

/// A page of the activity log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ActivityPage {
    /// Newest first.
    pub entries: Vec<ActivityEntry>,
    /// Whether older entries exist.
    pub more: bool,
}

/// The error returned by a failed command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS, thiserror::Error)]
#[error("{error}")]
pub struct CommandError {
    pub error: ApiError,
    /// Display name of the host concerned, if any.
    #[serde(rename = "machine")]
    pub host: Option<String>,
    /// Identifies the request in the logs.
    pub request_id: String,
}
