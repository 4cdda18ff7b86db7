//! Remote backup targets (S3-compatible storage and SFTP servers), and the off-site copies of jobs.
//!
//! Both are stored and exchanged apart from the jobs.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::backup_job::{BackupDestination, BackupRetention, retained};
use super::{ChangedObject, DeletedVersions, Deletion, Field, FieldVersions, MergedByField, Timestamp};
use crate::ApiError;

/// Maximum number of remote targets that can be created in a pool.
pub const REMOTE_TARGETS_MAX: usize = 16;
/// Starts a `folder` that names a remote target.
const REMOTE_TARGET_PREFIX: &str = "target:";

impl BackupDestination {
    /// Returns the destination that names a remote target.
    pub fn remote(id: Uuid) -> Self {
        Self {
            folder: format!("{REMOTE_TARGET_PREFIX}{id}"),
            machine: None,
        }
    }

    /// Returns the ID of the remote target that this destination names, if it names one.
    pub fn remote_target(&self) -> Option<Uuid> {
        let id = self.folder.strip_prefix(REMOTE_TARGET_PREFIX)?;
        // Destinations are compared as text, so an ID has only one spelling.
        Uuid::parse_str(id).ok().filter(|id| *self == Self::remote(*id))
    }
}

/// A bucket on S3-compatible storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct S3Bucket {
    /// URL of the service without the bucket, such as `https://s3.eu-central-1.amazonaws.com`.
    pub endpoint: String,
    /// Name of the bucket, which must exist.
    pub bucket: String,
    /// Folder in the bucket. Empty for its top level.
    #[serde(default)]
    #[schema(required = false)]
    pub prefix: String,
    /// Region for signing requests. Empty means `us-east-1`.
    #[serde(default)]
    #[schema(required = false)]
    pub region: String,
    /// ID of the access key.
    pub access_key_id: String,
    /// Whether the bucket is addressed as a subdomain of the endpoint instead of in the path.
    #[serde(default)]
    #[schema(required = false)]
    pub is_dns_style: bool,
    /// CA certificates in PEM format, which are trusted instead of the host's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ca_certificate: Option<String>,
}

/// A folder on an SFTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SftpFolder {
    /// Host name or IP address.
    pub host: String,
    /// SSH port.
    pub port: u16,
    /// User name.
    pub user: String,
    /// An existing folder: absolute, or relative to the user's home.
    pub path: String,
    /// The server's public key, such as `ssh-ed25519 AAAA…`. A test without it reports the key to confirm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub host_key: Option<String>,
}

/// The settings of a remote target, without its secret. Exactly one of `s3` and `sftp` is present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RemoteTargetSpec {
    /// Display name: 1 to 64 characters.
    pub name: String,
    /// The bucket of an S3 target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub s3: Option<S3Bucket>,
    /// The folder of an SFTP target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub sftp: Option<SftpFolder>,
}

/// Body of `PUT /v1/backup-targets/{id}` and of `POST /v1/backup-targets/{id}/test`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetRemoteTarget {
    /// The target's settings.
    pub spec: RemoteTargetSpec,
    /// The secret access key of an S3 target. If absent, the stored one is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub secret_access_key: Option<String>,
}

impl fmt::Debug for SetRemoteTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetRemoteTarget")
            .field("spec", &self.spec)
            .finish_non_exhaustive()
    }
}

/// A remote backup target of the pool. A job or a backup location names it with the `folder` `target:ID`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RemoteTarget {
    /// Target ID.
    pub id: Uuid,
    /// The target's settings.
    pub spec: RemoteTargetSpec,
    /// Time of the last change. Of two versions of a target, the later one wins.
    pub changed_at: Timestamp,
}

/// Response of `GET /v1/backup-targets`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteTargetList {
    /// The targets, ordered by ID.
    pub targets: Vec<RemoteTarget>,
    /// Equal on two hosts if they have the same targets and off-site copies.
    pub revision: String,
}

/// The key with which the pool's hosts log in to an SFTP target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RemoteTargetKey {
    /// The public key, as a line for `authorized_keys`.
    pub public_key: String,
}

/// Why a remote target cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RemoteTargetFault {
    /// The server cannot be reached, or stopped responding.
    Unreachable,
    /// The server's TLS certificate is not trusted.
    Certificate,
    /// The server rejects the access key or the SSH key.
    Credentials,
    /// The clocks of the host and the server differ too much.
    ClockSkew,
    /// The bucket is in another region.
    WrongRegion,
    /// The bucket does not exist.
    BucketMissing,
    /// The folder on the SFTP server does not exist.
    FolderMissing,
    /// The account may not read the bucket or folder.
    AccessDenied,
    /// The account may read, but may not write or delete.
    ReadOnly,
    /// The SFTP server's host key has not been confirmed.
    HostKeyUnconfirmed,
    /// The SFTP server's host key differs from the confirmed one.
    HostKeyChanged,
    /// Any other failure, or a value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The public key that an SFTP server presented.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PresentedHostKey {
    /// The key, in the form that `host_key` takes.
    pub key: String,
    /// Its fingerprint, as `ssh-keygen -l` prints it.
    pub fingerprint: String,
}

/// Why a connection test failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RemoteTargetFailure {
    /// The kind of failure.
    pub fault: RemoteTargetFault,
    /// What the server or the connection reported.
    pub cause: String,
    /// What to do about it.
    pub remedy: String,
    /// The key to confirm, if the host key is unconfirmed or has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub host_key: Option<PresentedHostKey>,
}

/// Response of `POST /v1/backup-targets/{id}/test`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RemoteTargetTest {
    /// Absent if the host could list, write, read and delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failure: Option<RemoteTargetFailure>,
}

/// A second target to which a job's backups are copied. Body of `PUT /v1/backup-jobs/{id}/offsite-copy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct OffsiteCopy {
    /// Where the backups are copied to. It differs from the job's target.
    pub target: BackupDestination,
    /// How long the copies of scheduled backups are retained.
    pub retention: BackupRetention,
    /// Upload limit of each host, in Mbit/s. Absent means unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub upload_mbit_per_s: Option<u32>,
}

/// The off-site copy of a job as one host sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct OffsiteCopyStatus {
    /// The copy's settings.
    pub copy: OffsiteCopy,
    /// When this host last finished copying. Absent if it has not yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub copied_at: Option<Timestamp>,
    /// Since when backups have been waiting to be copied. Absent if none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pending_since: Option<Timestamp>,
    /// Whether backups have been waiting for more than a day.
    pub is_late: bool,
    /// Why the last attempt failed. It is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// A remote target with its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteTargetRecord {
    /// The target.
    pub target: RemoteTarget,
    /// The secret access key of an S3 target, or the private key of an SFTP target.
    pub secret: String,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

/// What people edit of a [`RemoteTargetRecord`].
#[doc(hidden)]
#[derive(Serialize, Deserialize)]
#[allow(missing_debug_implementations, reason = "it has the secret")]
pub struct RemoteTargetSettings {
    #[serde(flatten)]
    spec: RemoteTargetSpec,
    secret: String,
}

impl MergedByField for RemoteTargetRecord {
    type Settings = RemoteTargetSettings;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[Field::REST, Field::at("/name")];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        RemoteTargetSettings {
            spec: self.target.spec.clone(),
            secret: self.secret.clone(),
        }
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        (self.target.spec, self.secret) = (settings.spec, settings.secret);
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::BackupTarget, self.target.spec.name.clone())
    }

    fn whole_version(&self) -> i64 {
        self.target.changed_at.unix_ms()
    }

    fn raise_version(&mut self) {
        self.target.changed_at = self.target.changed_at.next();
    }

    fn rank(&self) -> impl Ord {
        (
            self.target.changed_at,
            serde_json::to_string(&(&self.target, &self.secret)).ok(),
        )
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }
}

impl fmt::Debug for RemoteTargetRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteTargetRecord")
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

/// The record of a deleted remote target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedRemoteTarget {
    /// Target ID.
    pub id: Uuid,
    /// Time of the deletion.
    pub deleted_at: Timestamp,
    /// What hosts need to report simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<DeletedVersions>,
}

impl Deletion for DeletedRemoteTarget {
    fn id(&self) -> Uuid {
        self.id
    }

    fn deleted_at(&self) -> Timestamp {
        self.deleted_at
    }

    fn versions(&self) -> Option<&DeletedVersions> {
        self.field_versions.as_ref()
    }

    fn versions_mut(&mut self) -> &mut Option<DeletedVersions> {
        &mut self.field_versions
    }
}

/// The latest change of a job's off-site copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsiteCopyRecord {
    /// Job ID.
    pub job: Uuid,
    /// Absent if the copy was disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<OffsiteCopy>,
    /// Time of the last change.
    pub changed_at: Timestamp,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for OffsiteCopyRecord {
    type Settings = Option<OffsiteCopy>;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[
            Field::REST,
            Field::at("/retention/last").ranked_by(retained),
            Field::at("/retention/hourly").ranked_by(retained),
            Field::at("/retention/daily").ranked_by(retained),
            Field::at("/retention/weekly").ranked_by(retained),
            Field::at("/retention/monthly").ranked_by(retained),
            Field::at("/upload_mbit_per_s"),
        ];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        self.copy.clone()
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.copy = settings;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::OffsiteCopy, self.job.to_string())
    }

    fn whole_version(&self) -> i64 {
        self.changed_at.unix_ms()
    }

    fn raise_version(&mut self) {
        self.changed_at = self.changed_at.next();
    }

    fn rank(&self) -> impl Ord {
        (
            self.changed_at,
            self.copy.is_some(),
            serde_json::to_string(&self.copy).ok(),
        )
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }
}

/// One host's copy of the remote targets, with their secrets, and of the off-site copies. Body and response of
/// `POST /v1/backup-targets/exchange`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteTargetSet {
    /// The targets, ordered by ID.
    pub targets: Vec<RemoteTargetRecord>,
    /// The latest deletions of targets.
    pub deleted: Vec<DeletedRemoteTarget>,
    /// The off-site copies, ordered by job ID.
    pub offsite_copies: Vec<OffsiteCopyRecord>,
}
