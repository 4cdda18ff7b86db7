use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};

use super::Timestamp;

/// What somebody has asked a machine for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum AuditAction {
    /// An instance was created or changed.
    InstanceSet,
    /// One was started.
    InstanceStart,
    /// One was stopped.
    InstanceStop,
    /// One was restarted.
    InstanceRestart,
    /// One was reset.
    InstanceReset,
    /// One was deleted.
    InstanceDelete,
    /// Somebody has opened a console.
    ConsoleOpen,
    /// Somebody has opened a screen.
    ScreenOpen,
    /// Somebody was shown the password of a console.
    ConsoleLogin,
    /// A snapshot was taken.
    SnapshotTake,
    /// One was deleted.
    SnapshotDelete,
    /// An instance went back to one.
    SnapshotRevert,
    /// An instance began with one.
    SnapshotClone,
    /// A second copy of one is kept on another machine.
    CopyKeep,
    /// None is kept any more.
    CopyEnd,
    /// An instance was moved to another machine.
    InstanceMove,
    /// That was called off.
    MoveCancel,
    /// A copy of another machine's instance was started.
    CopyStart,
    /// One was removed.
    CopyRemove,
    /// Backups are made from now on, or made otherwise.
    BackupsKeep,
    /// None are made any more.
    BackupsEnd,
    /// Some were made at once.
    BackupsRun,
    /// A recovery key was made.
    BackupsKey,
    /// Somebody has looked at which backups there are.
    BackupsFind,
    /// An instance was brought back from one.
    BackupsRestore,
    /// A check of the backup repository was requested.
    BackupsCheck,
    /// Damaged backups were removed.
    BackupsRemoveDamaged,
    /// A plan is carried out.
    PlanBegin,
    /// It was paused, or goes on.
    PlanSteer,
    /// It was called off.
    PlanEnd,
    /// A deleted instance was brought back.
    DeletedRestore,
    /// One was removed for good.
    DeletedRemove,
    /// An image was asked for.
    ImageFetch,
    /// It was called off.
    ImageCancel,
    /// An image was removed.
    ImageRemove,
    /// A storage was added.
    StorageAdd,
    /// One was given up.
    StorageRemove,
    /// The machine takes new instances, or none.
    HostChange,
    /// A machine became a door of a pool, or its ports have changed.
    DoorOpen,
    /// It is none any more.
    DoorClose,
    /// The machine was told to sleep, to restart or to switch itself off.
    HostPower,
    /// The machine was linked with the others of its pool.
    HostLink,
    /// It was linked no more.
    HostUnlink,
    /// Somebody else is told of its problems, or nobody.
    NotificationsSet,
    /// A notification was sent to see whether it arrives.
    NotificationsTest,
    /// Somebody has read the whole address that they go to.
    NotificationsRead,
    /// The pool starts instances elsewhere by itself from then on.
    FailoverBegin,
    /// It does not any more.
    FailoverEnd,
    /// It was said what the pool does by itself.
    UpkeepSet,
    /// A token was made.
    TokenCreate,
    /// A token was revoked.
    TokenRevoke,
    /// A service was made or changed.
    ServiceSet,
    /// A service is to have more members, or fewer.
    ServiceScale,
    /// A service was ended.
    ServiceEnd,
    /// A stack was made or changed.
    StackSet,
    /// A stack was ended.
    StackEnd,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// One line of a machine's audit log: who has asked for what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AuditEntry {
    /// When, by the machine's clock.
    pub at: Timestamp,
    /// The login on the machine, as it was called then.
    pub login: String,
    /// What.
    pub action: AuditAction,
    /// Of what: the name of an instance, service, stack, token, image or storage.
    pub subject: Option<String>,
    /// Whether it was done, or at least taken on.
    pub accepted: bool,
    /// The id that finds the request in the agent's log.
    pub request_id: String,
}

/// The parameters of `GET /v1/audit`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// What `earlier` of a page says; without it the newest are answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
}

/// A page of a machine's audit log, the newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AuditPage {
    /// The entries.
    pub entries: Vec<AuditEntry>,
    /// Finds the page before; absent where there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub earlier: Option<String>,
}
