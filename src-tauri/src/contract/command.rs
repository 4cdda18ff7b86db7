//! The commands that the UI can send, with their arguments and results.
//!
//! The UI depends on the serialized names, some of which differ from the Rust names.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use api::{
    ApiError, AuditPage, Autostart, BackupInfo, BackupLocation, ConsoleLogin, CreateToken, CreatedToken,
    DeletedInstance, DownloadImage, FirewallStatus, GroupFirewall, HardwareConfig, HypervisorRequest,
    ImageDownload, IngressPort, Instance, InstanceSpec, LogLine, MetricsRange, Mib, NetworkSpec, PoolToken,
    PortForwardSpec, PowerAction, Role, SavedGroupFirewall, SavedUser, ScalingSchedule, ServiceBudget,
    ServiceScale, ServiceSpec, SetFirewall, SetPoolAutomation, SetUsers, SnapshotPolicy, StackPlan,
    StackTemplate,
};
use planner::placement::PlacementPreview;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::backups::{BackupAction, BackupActionResult, BackupSessionRef};
use super::batch::{BatchOutcome, BatchPreview, InstanceBatch};
use super::metrics::{ChartStyle, MetricsChart};
use super::plan::{
    GeneratedPlan, HostFailureReport, ManualMigration, PlanRequest, PlanValidity, ReserveViolation,
};
use super::pool_view::{
    ActivityEntry, FileUpload, HostAddress, PoolHost, PoolSnapshot, ReleaseInfo, Settings, Template,
};
use super::pools::{PoolMoveTarget, PoolPlacement, PoolSummary};
use super::prometheus::MetricsListeners;
use super::provisioning::{HostSuggestion, InstallConfirmation, InstallProposal};
use super::recovery::HostRecovery;
use super::tasks::{TaskAction, TaskList};
use super::users::{ClassPreview, ClassSettings, Enrollment, QrSymbol, RosterFile, Student, UserDirectory};
use super::vm_import::{ImportPlacementRequest, ImportUpload, LocalVmFiles};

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
    /// Presses the power button, then forces the instance off after a minute.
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
        /// If set, first takes a snapshot with this name. Otherwise all writes since the target snapshot are
        /// discarded.
        #[ts(optional = nullable)]
        #[serde(rename = "keep")]
        save_current_as: Option<String>,
    },
    /// Creates a new instance from a snapshot and starts it.
    Clone {
        snapshot: Uuid,
        /// Name of the new instance.
        name: String,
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
    /// The server sent a challenge. Respond with [`LoginAnswer`](Command::LoginAnswer).
    #[serde(rename = "questions_asked")]
    ChallengeReceived {
        #[serde(rename = "questions")]
        challenge: LoginChallenge,
    },
    /// No agent responds on the host, and nothing has been changed yet. Confirm the installation with
    /// [`AgentInstall`](Command::AgentInstall).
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

/// A command from the UI.
///
/// A host argument is the host's id in this desktop's pool, unless stated otherwise. A command on an instance
/// names the host that has the instance. A command on a service or stack can name any host that knows the
/// service or stack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(
    tag = "name",
    content = "args",
    rename_all = "snake_case",
    deny_unknown_fields
)]
pub enum Command {
    /// Returns everything that the UI needs for its first render.
    WindowOpen {},
    /// Returns a snapshot of the pool view.
    PoolGet {},
    /// Lists the templates.
    TemplatesList {},
    /// Saves a custom template, replacing any with the same title. Login settings are not saved with it.
    TemplateSave {
        title: String,
        request: InstanceRequest,
    },
    /// Deletes a custom template.
    TemplateRemove {
        id: String,
    },
    /// Exports a custom template to a file.
    TemplateExport {
        id: String,
    },
    /// Reads a template from a file. The result has no id and is not added to the template list.
    TemplateRead {
        /// Path on this computer.
        path: String,
    },
    /// Returns the placement result for each host, and the best host.
    PlacementPreview {
        request: InstanceRequest,
        /// Whether the instance already exists and would be migrated, in which case its image is transferred
        /// with it.
        #[serde(rename = "moves", default)]
        #[ts(as = "Option<bool>", optional)]
        is_migration: bool,
    },
    /// Lists the hosts on which the instance would use capacity reserved for failover. Slower than
    /// [`PlacementPreview`](Self::PlacementPreview).
    PlacementReserve {
        request: InstanceRequest,
    },
    /// Creates and starts an instance. Idempotent for a given id.
    InstanceCreate {
        /// UUIDv7, generated by the UI.
        id: Uuid,
        /// If absent, the best host is chosen.
        #[serde(rename = "machine")]
        host: Option<Uuid>,
        request: InstanceRequest,
    },
    /// Previews the placement of several instances as a group.
    BatchPreview {
        batch: InstanceBatch,
    },
    /// Creates and starts several instances, all or none. Idempotent for the given ids.
    BatchCreate {
        batch: InstanceBatch,
    },
    /// Performs a lifecycle operation on an instance.
    InstanceAct {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        action: InstanceAction,
    },
    /// Takes, rolls back to, clones or deletes a disk snapshot. Returns the instance, or the new one for a
    /// clone.
    InstanceSnapshot {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        action: SnapshotAction,
    },
    /// Returns an instance's firewall rules, its group's, and their hit counters.
    FirewallGet {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
    },
    /// Replaces an instance's firewall rules.
    FirewallSet {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        request: SetFirewall,
    },
    /// Lists the groups that have firewall rules.
    GroupFirewallsList {},
    /// Replaces a group's firewall rules on all connected hosts.
    GroupFirewallSet {
        group: String,
        request: SetFirewall,
    },
    /// Sets an instance's snapshot schedule, or disables it if `policy` is `null`. Returns the instance.
    SnapshotScheduleSet {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        policy: Option<SnapshotPolicy>,
    },
    /// Adds or removes a storage pool on a host. Returns the storage pool's name if one was added.
    #[serde(rename = "machine_storage")]
    HostStorage {
        #[serde(rename = "machine")]
        host: Uuid,
        action: StorageAction,
    },
    /// Performs a backup operation on a host and returns the resulting status.
    #[serde(rename = "machine_backups")]
    HostBackups {
        #[serde(rename = "machine")]
        host: Uuid,
        action: BackupAction,
    },
    /// Lists the backups that a host can read, newest first.
    BackupsFind {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Where to search, if not in the host's own backup target.
        #[serde(rename = "place")]
        location: BackupLocation,
    },
    /// Connects to a host and adds it to the pool.
    #[serde(rename = "machine_add")]
    HostAdd {
        request: AddHostRequest,
    },
    /// Removes a host from this desktop's pool. Nothing changes on the host.
    #[serde(rename = "machine_remove")]
    HostRemove {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Sets whether a host is draining, and returns the host. A draining host gets no new instances but keeps
    /// its existing ones.
    #[serde(rename = "machine_drain_set")]
    HostDrainSet {
        #[serde(rename = "machine")]
        host: Uuid,
        draining: bool,
    },
    /// Puts a host in maintenance mode: closes it to new instances, then executes its drain plan. If the plan
    /// cannot start, the host is left as it was.
    MaintenanceEnter {
        host: Uuid,
        /// A recently generated drain plan for the host that strands no instance.
        plan: Uuid,
    },
    /// Takes a host out of maintenance mode: cancels its drain, if that is still in progress, and opens it to
    /// new instances.
    MaintenanceExit {
        host: Uuid,
    },
    /// Connects to a host now instead of waiting for the next retry. Returns the SSH server's challenge if it
    /// sends one. Otherwise returns `null` after the attempt, and the host's connection state shows the
    /// result.
    #[serde(rename = "machine_reconnect")]
    HostReconnect {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Credentials that the user has just provided.
        #[serde(rename = "answers")]
        credentials: LoginCredentials,
        /// Id of the agent to accept in place of the known one, if the connection was refused because the
        /// agent changed.
        #[serde(default)]
        #[ts(optional)]
        accepted_agent: Option<Uuid>,
    },
    /// Answers a challenge and continues the login. Returns the outcome, or `null` for a host that is already
    /// in the pool, whose connection state shows the result.
    LoginAnswer {
        #[serde(rename = "questions")]
        challenge: Uuid,
        /// One answer per prompt.
        answers: Vec<String>,
    },
    /// Confirms one of the plans in an [`InstallProposal`]. Returns the outcome of adding the host, or the
    /// next prompt.
    #[serde(rename = "machine_install")]
    AgentInstall {
        #[serde(rename = "answer")]
        confirmation: InstallConfirmation,
    },
    /// Declines an installation or stops waiting for it. The host completes an installation that it has
    /// already started. Returns whether there was anything to cancel.
    #[serde(rename = "machine_install_cancel")]
    AgentInstallCancel {
        #[serde(rename = "question")]
        proposal: Uuid,
    },
    /// Upgrades a host's agent to the version bundled with this app. First returns an [`InstallProposal`] to
    /// confirm.
    #[serde(rename = "machine_upgrade")]
    AgentUpgrade {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Uninstalls the agent and everything installed for it, and removes the host from the pool.
    #[serde(rename = "machine_leave")]
    AgentUninstall {
        request: UninstallRequest,
    },
    /// Lists hosts that could be added.
    #[serde(rename = "machine_suggest")]
    HostSuggest {},
    /// Powers off, suspends or restarts a host.
    #[serde(rename = "machine_switch")]
    HostPowerSet {
        #[serde(rename = "machine")]
        host: Uuid,
        action: PowerAction,
    },
    /// Returns what a rolling update that `host` coordinates would do. The options name hosts by their agents' IDs.
    RollingUpdatePreview {
        #[serde(rename = "machine")]
        host: Uuid,
        options: api::RollingUpdateOptions,
    },
    /// Starts a rolling update that `host` coordinates. [`TaskControl`](Self::TaskControl) cancels and retries it.
    RollingUpdateStart {
        #[serde(rename = "machine")]
        host: Uuid,
        id: Uuid,
        options: api::RollingUpdateOptions,
    },
    /// Returns the latest rolling update that `host` has coordinated.
    RollingUpdateGet {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Lists the current and former members of the pool of `host`, including those that this app has never reached.
    PoolMembersList {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Returns what it would do if `host` replaced the host whose agent's ID is in `request`.
    HostReplacementPreview {
        #[serde(rename = "machine")]
        host: Uuid,
        request: api::ReplaceHost,
    },
    /// Makes `host` replace another. [`TaskControl`](Self::TaskControl) cancels and retries that.
    HostReplacementStart {
        #[serde(rename = "machine")]
        host: Uuid,
        request: api::ReplaceHost,
    },
    /// Makes `host` recover the quorum without the hosts whose agents have the IDs in `failed`.
    QuorumRecover {
        #[serde(rename = "machine")]
        host: Uuid,
        failed: Vec<Uuid>,
    },
    /// Returns the settings and the latest reading of a host's UPS.
    UpsGet {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Makes a host monitor a UPS, or none.
    UpsSet {
        #[serde(rename = "machine")]
        host: Uuid,
        ups: Option<api::SetUps>,
    },
    /// Wakes a suspended or powered-off host with Wake-on-LAN. The host must be on this computer's network.
    #[serde(rename = "machine_wake")]
    HostWake {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Joins hosts to the cluster network, so that their instances can reach each other. Returns the outcome
    /// for each host.
    #[serde(rename = "machines_link")]
    ClusterNetworkJoin {
        #[serde(rename = "machines")]
        hosts: Vec<Uuid>,
    },
    /// Creates a service: a group of instances (members) that share a workload.
    ServiceSet {
        /// Host that receives the request.
        #[serde(rename = "machine")]
        host: Uuid,
        /// Id of the service, generated by the caller.
        service: Uuid,
        spec: Box<ServiceSpec>,
    },
    /// Changes the number of members of a service.
    ServiceScale {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        scale: ServiceScale,
    },
    /// Enables or disables TLS on a service's port.
    ServiceCertificateSet {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        /// Certificate chain and private key in PEM format; `null` disables TLS.
        certificate: Option<String>,
    },
    /// Configures scheduled scaling for a service.
    #[serde(rename = "service_hours_set")]
    ServiceScheduleSet {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        /// Replaces the existing schedule.
        #[serde(rename = "hours")]
        schedule: Vec<ScalingSchedule>,
    },
    /// Sets the cost of a service's members on rented hosts, and the spending limit.
    #[serde(rename = "service_rent_set")]
    ServiceBudgetSet {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        /// `null` if no host incurs a cost.
        #[serde(rename = "rent")]
        budget: Option<ServiceBudget>,
    },
    /// Starts a rolling update, which replaces a service's members one at a time.
    ServiceRollOut {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        member: MemberUpdate,
    },
    /// Rolls a service's members back to their configuration before the last rolling update.
    ServiceRollBack {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
    },
    /// Deletes a service and its members.
    #[serde(rename = "service_end")]
    ServiceDelete {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
    },
    /// Lists the supported stack templates.
    StackTemplates {},
    /// Previews the placement of a new stack's members. Fails if the stack cannot be created.
    StackPlan {
        /// Host that receives the request. Members are placed on it and on its cluster network peers.
        #[serde(rename = "machine")]
        host: Uuid,
        template: StackTemplate,
    },
    /// Starts a new stack under an unused name.
    StackStart {
        /// Host that receives the request. Members are placed on it and on its cluster network peers.
        #[serde(rename = "machine")]
        host: Uuid,
        template: StackTemplate,
    },
    /// Returns a kubeconfig with a new administrator certificate for a Kubernetes stack.
    StackKubeconfig {
        #[serde(rename = "machine")]
        host: Uuid,
        stack: String,
        /// Address at which the user's computer reaches the pool's load balancer.
        server: String,
    },
    /// Returns the roles of a stack, including their passwords.
    StackSecrets {
        #[serde(rename = "machine")]
        host: Uuid,
        stack: String,
    },
    /// Deletes all roles of a stack.
    #[serde(rename = "stack_end")]
    StackDelete {
        #[serde(rename = "machine")]
        host: Uuid,
        stack: String,
    },
    /// Turns a host with a public IP address into an ingress gateway. The host forwards ports to the pool and
    /// stops being a member of it.
    #[serde(rename = "door_open")]
    IngressEnable {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Sets the ports that an ingress gateway forwards.
    #[serde(rename = "door_ports_set")]
    IngressPortsSet {
        /// Agent id of the gateway.
        #[serde(rename = "door")]
        gateway: Uuid,
        /// Replaces the existing ports.
        ports: Vec<IngressPort>,
    },
    /// Disables an ingress gateway.
    #[serde(rename = "door_close")]
    IngressDisable {
        /// Agent id of the gateway.
        #[serde(rename = "door")]
        gateway: Uuid,
    },
    /// Enables high availability (HA), which restarts the instances of a failed host on other hosts. The
    /// cluster store runs on at least three hosts of the cluster network.
    #[serde(rename = "failover_begin")]
    HaEnable {},
    /// Disables HA.
    #[serde(rename = "failover_end")]
    HaDisable {},
    /// Configures what the pool does automatically, whether or not the app is running.
    #[serde(rename = "upkeep_set")]
    AutomationSet {
        #[serde(rename = "change")]
        update: SetPoolAutomation,
    },
    /// Lists the pool's API tokens.
    TokensList {},
    /// Creates an API token.
    TokenCreate {
        token: CreateToken,
    },
    /// Revokes an API token.
    TokenRevoke {
        id: Uuid,
    },
    /// Lists the pool's users.
    UsersList {},
    /// Creates or updates users, all or none.
    UsersSave {
        request: SetUsers,
    },
    /// Replaces a user's personal secret.
    UserSecretIssue {
        id: Uuid,
    },
    /// Removes a user. Their instances either stay as they are or move to the recycle bin.
    UserRemove {
        id: Uuid,
        delete_instances: bool,
    },
    /// Decodes the contents of a roster file. `language` is the UI's, as a hint for legacy encodings.
    RosterDecode {
        base64: String,
        language: String,
    },
    /// Reads a roster and places its students' instances, without creating anything.
    ClassPreview {
        class: ClassSettings,
        roster: String,
    },
    /// Creates the user and the instance of one student of a preview. Idempotent.
    StudentEnroll {
        class: ClassSettings,
        student: Student,
    },
    /// Encodes each text as a QR code.
    QrEncode {
        texts: Vec<String>,
    },
    /// Migrates an instance to another host, or configures its replication.
    #[serde(rename = "instance_travel")]
    InstanceMigrate {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        action: MigrationAction,
    },
    /// Starts an instance of a failed host from its replica.
    #[serde(rename = "copy_start")]
    ReplicaPromote {
        instance: Uuid,
    },
    /// Executes a recently generated plan. Returns the host that executes it.
    PlanApply {
        plan: Uuid,
    },
    /// Executes migrations chosen by the user as a single plan. Returns the host that executes it.
    #[serde(rename = "moves_apply")]
    MigrationsApply {
        /// Migrations grouped into steps. Each step starts when the previous one has finished.
        steps: Vec<Vec<ManualMigration>>,
    },
    /// Pauses, resumes, cancels or undoes a plan that a host is executing.
    #[serde(rename = "plan_steer")]
    PlanControl {
        #[serde(rename = "machine")]
        host: Uuid,
        plan: Uuid,
        action: PlanAction,
    },
    /// Removes a host from the cluster network.
    #[serde(rename = "machine_unlink")]
    ClusterNetworkLeave {
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Returns the most recent lines of a host's agent log.
    #[serde(rename = "machine_log")]
    HostLog {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Returns only lines with a higher number; 0 returns all lines.
        after: u32,
    },
    /// Sets where all hosts send alerts, which works without the app running. Returns the outcome for each
    /// host.
    NotificationsSet {
        /// A webhook URL or an email address; absent disables notifications.
        target: Option<String>,
    },
    /// Sends a test notification from each host.
    NotificationsTest {},
    /// Lists the tasks of all connected hosts. Changes arrive as [`UiEvent::Task`](super::UiEvent).
    TasksList {},
    /// Lists the pool's incidents, newest first.
    IncidentsList {
        /// Whether to leave out the resolved ones.
        open: bool,
    },
    /// Returns an instance's events and finished tasks, from all hosts that have run it.
    InstanceHistoryGet {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
    },
    /// Cancels, retries or dismisses a task.
    TaskControl {
        #[serde(rename = "machine")]
        host: Uuid,
        task: Uuid,
        action: TaskAction,
    },
    /// Starts opening a backup for browsing.
    BackupSessionOpen {
        session: BackupSessionRef,
        request: api::OpenBackup,
    },
    /// Returns a session's task and, once that has succeeded, the backup's volumes.
    BackupSessionGet {
        session: BackupSessionRef,
    },
    /// Closes a session once its downloads have ended.
    BackupSessionClose {
        session: BackupSessionRef,
    },
    /// Returns a page of a directory in a backup.
    BackupSessionList {
        session: BackupSessionRef,
        query: api::BackupListingQuery,
    },
    /// Starts the download of a file, or of a directory as an archive.
    BackupDownloadStart {
        session: BackupSessionRef,
        request: api::StartBackupDownload,
    },
    /// Saves to the Downloads folder for about a second. Repeat it until the result has a path.
    BackupDownloadStep {
        session: BackupSessionRef,
        download: api::BackupDownload,
    },
    /// Deletes an unfinished download.
    BackupDownloadDiscard {
        session: BackupSessionRef,
        download: api::BackupDownload,
    },
    /// Starts exporting an instance to a folder on this computer.
    ExportStart {
        host: Uuid,
        target: ExportTarget,
        request: api::StartExport,
    },
    /// Advances an export for about a second. Repeat it until the files are saved.
    ExportStep {
        host: Uuid,
        target: ExportTarget,
    },
    /// Deletes an unfinished export from the host and from the folder.
    ExportDiscard {
        host: Uuid,
        target: ExportTarget,
    },
    /// Lists the VMs of an import source, which `host` reads.
    ImportScan {
        host: Uuid,
        source: api::ImportSource,
    },
    /// Returns the key with which a host logs in to import sources.
    ImportKeyGet {
        host: Uuid,
    },
    /// Lists the VM files in a folder, or beside a file, on this computer.
    ImportFilesList {
        path: String,
    },
    /// Uploads the next part of some files to a host, for about a second. Repeat it until the upload is complete.
    ImportUpload {
        host: Uuid,
        folder: String,
        files: Vec<String>,
    },
    /// Deletes uploaded files. Running imports keep theirs until they end.
    ImportUploadDiscard {
        host: Uuid,
        upload: Uuid,
    },
    /// Evaluates the hosts for VMs that are about to be imported.
    ImportPlace {
        request: ImportPlacementRequest,
    },
    /// Starts or resumes importing a VM as the instance `id`.
    ImportStart {
        host: Uuid,
        id: Uuid,
        request: Box<api::StartImport>,
    },
    /// Returns the request that started an import from this app, without its password.
    ImportRequestGet {
        id: Uuid,
    },
    /// Returns a page of a host's audit log, which covers requests from all desktops.
    #[serde(rename = "machine_audit")]
    HostAudit {
        #[serde(rename = "machine")]
        host: Uuid,
        /// The `earlier` cursor of the next newer page; absent for the newest page.
        before: Option<String>,
    },
    /// Sets a host's site for all desktops of the pool. An empty string clears it.
    #[serde(rename = "machine_site_set")]
    HostSiteSet {
        #[serde(rename = "machine")]
        host: Uuid,
        /// For example `office` or `cellar`.
        site: String,
    },
    /// Adds the user's SSH key to a host's `authorized_keys`, so that no password is needed the next time the
    /// app starts. Generates a key if the user has none.
    #[serde(rename = "machine_key_authorize")]
    UserKeyAuthorize {
        /// A host that the user is logged in to.
        #[serde(rename = "machine")]
        host: Uuid,
    },
    /// Makes a forwarded port of an instance reachable from this computer.
    #[serde(rename = "port_open")]
    PortTunnelOpen {
        instance: Uuid,
        #[serde(rename = "guest")]
        guest_port: u16,
    },
    /// Starts uploading a file to the login user's home directory in an instance. Progress is reported by
    /// [`UiEvent::FileUpload`](super::UiEvent).
    #[serde(rename = "file_send")]
    FileUpload {
        instance: Uuid,
        /// Path on this computer.
        path: String,
    },
    /// Cancels a file upload. Returns whether it was still in progress.
    #[serde(rename = "file_send_cancel")]
    FileUploadCancel {
        id: Uuid,
    },
    /// Lists the restorable deleted instances of all reachable hosts.
    #[serde(rename = "deleted_list")]
    RecycleBinList {},
    /// Updates an instance. A running instance is restarted if the change requires it.
    #[serde(rename = "instance_change")]
    InstanceUpdate {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        #[serde(rename = "change")]
        update: InstanceUpdate,
    },
    /// Replaces an instance's hardware, including any pending changes. CD media and NIC links change at once;
    /// on a running instance the rest stays pending until it restarts. Returns the instance.
    HardwareSet {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        config: Box<HardwareConfig>,
    },
    /// Discards an instance's pending hardware changes. Returns the instance.
    HardwareDiscard {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
    },
    /// Starts moving a disk to another storage pool of its host. Returns the instance.
    DiskMove {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        request: api::MoveDisk,
    },
    /// Downloads an image to a host: the latest build of a catalogue image, or a file at a URL.
    ImageDownload {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Name of the image on the host.
        image: String,
        #[serde(rename = "order")]
        download: DownloadImage,
    },
    /// Uploads a disk file from this computer to a host as an image. Returns once the upload has started.
    #[serde(rename = "image_send")]
    ImageUpload {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Name of the image on the host.
        image: String,
        path: String,
    },
    /// Cancels a download, or clears the error of a failed one.
    ImageDownloadCancel {
        #[serde(rename = "machine")]
        host: Uuid,
        image: String,
    },
    /// Removes an image that no instance uses.
    ImageRemove {
        #[serde(rename = "machine")]
        host: Uuid,
        image: String,
    },
    /// Returns the default login for new instances: the local user and their SSH keys. Generates a key if the
    /// user has none.
    #[serde(rename = "own_login_get")]
    DefaultLoginGet {},
    /// Returns the user name and password for an instance's console, unless its image defines its own users.
    ConsoleLoginGet {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
    },
    /// Restores a deleted instance, in the stopped state.
    #[serde(rename = "deleted_restore")]
    RecycleBinRestore {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        /// If absent, the instance keeps its old name.
        #[serde(default)]
        #[ts(optional)]
        new_name: Option<String>,
    },
    /// Permanently removes a deleted instance and its disks.
    #[serde(rename = "deleted_remove")]
    RecycleBinPurge {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
    },
    /// Returns a page of the activity log, newest first.
    ActivityList {
        /// Returns only entries older than the entry with this id.
        before: Option<u32>,
        /// Page size, 1..=200.
        limit: u32,
    },
    /// Generates a plan for the current state of the pool, without executing it.
    #[serde(rename = "plan_make")]
    PlanGenerate {
        #[serde(rename = "ask")]
        request: PlanRequest,
    },
    /// Checks whether a plan is still valid.
    PlanCheck {
        plan: Uuid,
    },
    /// Checks whether the pool could recover from the failure of any single host.
    RecoveryCheck {},
    /// Predicts, for each connected host, what would happen to its instances if it failed now.
    RecoveryReport {},
    /// Lists all pools of this app, with their capacity.
    PoolsList {},
    /// Evaluates the hosts of every other pool for a new instance, or for one that moves there.
    PoolsPlace {
        request: InstanceRequest,
        is_move: bool,
    },
    /// Creates a pool without hosts, and returns its id.
    PoolCreate {
        name: String,
    },
    PoolRename {
        pool: Uuid,
        name: String,
    },
    /// Removes a pool from this app. Nothing changes on its hosts.
    PoolForget {
        pool: Uuid,
    },
    /// Starts moving an instance to another pool.
    PoolMoveStart {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        target: PoolMoveTarget,
    },
    /// Writes the pool's inventory to a file that `host-runner plan` can read.
    InventorySave {},
    /// Replaces the UI settings, which [`WindowOpen`](Self::WindowOpen) returns.
    SettingsSet {
        settings: Settings,
    },
    /// Looks up the latest release of this app. Installs nothing.
    #[serde(rename = "versions_look")]
    ReleaseCheck {
        /// URL of the app's git repository.
        source: String,
    },
    /// Returns the status of every host's metrics listener, and the configuration for Prometheus.
    MetricsListenersList {},
    /// Makes every host serve its metrics on an address.
    MetricsListenersSet {
        /// `None` disables the listeners.
        address: Option<SocketAddr>,
    },
    /// Returns charts of the recorded usage of an instance or a host. Whatever was not measured has no chart.
    /// Fails with `no_such_endpoint` if the host's agent is too old to record metrics.
    MetricsCharts {
        #[serde(rename = "machine")]
        host: Uuid,
        /// `None` selects the host itself.
        instance: Option<Uuid>,
        range: MetricsRange,
        style: ChartStyle,
    },
}

/// Result type of each command, keyed by the command's wire name. Used only to generate TypeScript.
#[derive(Debug, TS)]
#[expect(dead_code, reason = "only used to generate a TypeScript type")]
pub struct CommandResults {
    window_open: InitialState,
    pool_get: PoolSnapshot,
    templates_list: Vec<Template>,
    template_save: Template,
    template_remove: (),
    template_export: SavedFile,
    template_read: Template,
    placement_preview: PlacementPreview,
    placement_reserve: Vec<ReserveViolation>,
    instance_create: Instance,
    batch_preview: BatchPreview,
    batch_create: BatchOutcome,
    /// `null` after a delete.
    instance_act: Option<Instance>,
    instance_change: Instance,
    hardware_set: Instance,
    hardware_discard: Instance,
    disk_move: Instance,
    image_download: ImageDownload,
    image_send: (),
    image_download_cancel: (),
    image_remove: (),
    own_login_get: DefaultLogin,
    /// `null` if the image defines its own users, or before the instance's first start.
    console_login_get: Option<ConsoleLogin>,
    machine_add: AddHostOutcome,
    machine_remove: (),
    machine_storage: Option<String>,
    machine_backups: BackupActionResult,
    backups_find: Vec<BackupInfo>,
    machine_drain_set: PoolHost,
    maintenance_enter: (),
    maintenance_exit: (),
    machine_reconnect: Option<LoginChallenge>,
    login_answer: Option<AddHostOutcome>,
    machine_install: Option<AddHostOutcome>,
    machine_install_cancel: bool,
    machine_upgrade: Option<AddHostOutcome>,
    machine_leave: UninstallOutcome,
    machine_site_set: (),
    machine_key_authorize: (),
    machine_audit: AuditPage,
    tasks_list: TaskList,
    incidents_list: Vec<api::Incident>,
    instance_history_get: api::InstanceHistory,
    task_control: (),
    backup_session_open: api::BackupSession,
    backup_session_get: api::BackupSession,
    backup_session_close: (),
    backup_session_list: api::BackupListing,
    backup_download_start: api::BackupDownload,
    backup_download_step: api::BackupSaveProgress,
    backup_download_discard: (),
    export_start: (),
    export_step: api::ExportProgress,
    export_discard: (),
    import_scan: Vec<api::SourceVm>,
    import_key_get: api::ImportKey,
    import_files_list: LocalVmFiles,
    import_upload: ImportUpload,
    import_upload_discard: (),
    import_place: Vec<PlacementPreview>,
    import_start: api::Task,
    import_request_get: Option<api::StartImport>,
    machine_switch: (),
    machine_wake: (),
    rolling_update_preview: api::UpdatePreview,
    rolling_update_start: api::RollingUpdate,
    rolling_update_get: Option<api::RollingUpdate>,
    pool_members_list: Vec<api::PoolMember>,
    host_replacement_preview: api::ReplacementPreview,
    host_replacement_start: api::Task,
    quorum_recover: api::Task,
    ups_get: api::UpsStatus,
    ups_set: (),
    machines_link: Vec<HostOutcome>,
    machine_unlink: (),
    service_set: (),
    service_scale: (),
    service_hours_set: (),
    service_rent_set: (),
    service_certificate_set: (),
    service_roll_out: (),
    service_roll_back: (),
    service_end: (),
    stack_templates: Vec<StackTemplate>,
    stack_plan: StackPlan,
    stack_start: StackPlan,
    stack_secrets: Vec<Role>,
    stack_kubeconfig: String,
    stack_end: (),
    door_open: (),
    door_ports_set: (),
    door_close: (),
    failover_begin: (),
    failover_end: (),
    upkeep_set: (),
    tokens_list: Vec<PoolToken>,
    token_create: CreatedToken,
    token_revoke: (),
    users_list: UserDirectory,
    users_save: Vec<SavedUser>,
    user_secret_issue: SavedUser,
    user_remove: (),
    roster_decode: RosterFile,
    class_preview: ClassPreview,
    student_enroll: Enrollment,
    qr_encode: Vec<QrSymbol>,
    plan_apply: Uuid,
    moves_apply: Uuid,
    plan_steer: (),
    instance_travel: Instance,
    copy_start: (),
    machine_log: Vec<LogLine>,
    notifications_set: Vec<HostOutcome>,
    notifications_test: Vec<HostOutcome>,
    machine_suggest: Vec<HostSuggestion>,
    port_open: PortTunnel,
    deleted_list: Vec<RecycleBinItem>,
    instance_snapshot: Instance,
    snapshot_schedule_set: Instance,
    firewall_get: FirewallStatus,
    firewall_set: FirewallStatus,
    group_firewalls_list: Vec<GroupFirewall>,
    group_firewall_set: SavedGroupFirewall,
    file_send: FileUpload,
    file_send_cancel: bool,
    deleted_restore: Instance,
    deleted_remove: (),
    activity_list: ActivityPage,
    plan_make: GeneratedPlan,
    plan_check: PlanValidity,
    recovery_check: HostFailureReport,
    recovery_report: Vec<HostRecovery>,
    pools_list: Vec<PoolSummary>,
    pools_place: Vec<PoolPlacement>,
    pool_create: Uuid,
    pool_rename: (),
    pool_forget: (),
    pool_move_start: api::Task,
    inventory_save: SavedFile,
    settings_set: Settings,
    versions_look: ReleaseInfo,
    metrics_listeners_list: MetricsListeners,
    metrics_listeners_set: Vec<HostOutcome>,
    metrics_charts: Vec<MetricsChart>,
}

/// Outcome on one host of an operation applied to several hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostOutcome {
    #[serde(rename = "machine")]
    pub host: Uuid,
    /// Absent on success.
    pub error: Option<ApiError>,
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
    /// Storage pool for added disks. If absent, they are stored with the host's own files.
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
    /// Name of the instance's group; an empty string clears it.
    pub group: Option<String>,
    /// Restarts a running instance even if the change does not require it. Older agents apply port forwards
    /// only on a restart.
    pub restart: Option<bool>,
}

/// New configuration for a service's members. Their other settings are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct MemberUpdate {
    pub image: String,
    pub vcpus: u32,
    pub memory_mib: Mib,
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

/// A command and its request id, which also appears in the agent's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct CommandRequest {
    /// Generated by the UI: 1 to 64 characters from `A-Z a-z 0-9 -`.
    pub request_id: String,
    pub command: Command,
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
