//! Pure rules of remote targets and off-site copies: validation, and how two hosts' copies merge.
//!
//! The settings end up in URLs and in ssh's configuration, so each is limited to characters that mean nothing there.

use std::net::IpAddr;

use api::{
    BACKUP_JOB_NAME_CHARS_MAX, BACKUP_JOBS_MAX, DeletedRemoteTarget, DeletedVersions, MergedByField,
    OffsiteCopy, REMOTE_TARGETS_MAX, RemoteTargetSet, RemoteTargetSpec, S3Bucket, SftpFolder, Timestamp,
    apply_deletions, merge_copies,
};
use http_client::ServerTrust;
use url::{Host, Url};
use uuid::Uuid;

use super::ssh;
use crate::{BackupError, validation};

const CA_BYTES_MAX: usize = 16 << 10;
const UPLOAD_MBIT_PER_S_MAX: u32 = 100_000;
/// Number of deletions that are remembered for hosts that were offline.
const DELETIONS_MAX: usize = 1_000;
/// These bound what other hosts can add. They exceed the limits for creation, so that hosts which were apart converge.
const STORED_TARGETS_MAX: usize = 2 * REMOTE_TARGETS_MAX;
const STORED_COPIES_MAX: usize = 4 * BACKUP_JOBS_MAX;

pub fn require(is_valid: bool, field: &'static str, rule: &str) -> Result<(), BackupError> {
    if is_valid {
        return Ok(());
    }
    Err(BackupError::InvalidField {
        field,
        rule: rule.to_owned(),
    })
}

/// Returns whether a text has 1 to 255 letters, digits and `punctuation`, and does not start with a hyphen.
fn is_word(text: &str, punctuation: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    (1..=255).contains(&text.len()) && !text.starts_with('-') && text.chars().all(is_allowed)
}

fn is_line(text: &str, chars_max: usize) -> bool {
    !text.trim().is_empty() && text.chars().count() <= chars_max && !text.chars().any(char::is_control)
}

/// Validates a target, whether it comes from a client or from another host. The host key may be missing.
pub fn validate(spec: &RemoteTargetSpec, secret: &str) -> Result<(), BackupError> {
    let rule = format!("must be 1 to {BACKUP_JOB_NAME_CHARS_MAX} characters on one line");
    require(is_line(&spec.name, BACKUP_JOB_NAME_CHARS_MAX), "name", &rule)?;
    match (&spec.s3, &spec.sftp) {
        (Some(bucket), None) => validate_bucket(bucket, secret),
        (None, Some(folder)) => validate_folder(folder, secret),
        _ => require(false, "spec", "must have either s3 or sftp"),
    }
}

fn validate_bucket(bucket: &S3Bucket, secret: &str) -> Result<(), BackupError> {
    let is_segment = |text: &str| is_word(text, "._-") && text != "." && text != "..";
    let is_plain = |url: &Url| {
        let mut segments = url.path().split('/').filter(|segment| !segment.is_empty());
        matches!(url.scheme(), "https" | "http")
            && url.as_str() == format!("{}{}", url.origin().ascii_serialization(), url.path())
            && segments.clone().all(is_segment)
            // A common mistake, which would otherwise be reported as a missing bucket.
            && segments.next_back() != Some(bucket.bucket.as_str())
    };
    let endpoint = Url::parse(&bucket.endpoint).ok().filter(is_plain);
    require(
        endpoint.is_some() && is_line(&bucket.endpoint, 300),
        "endpoint",
        "must be a URL without the bucket, such as https://s3.example.com",
    )?;
    let has_domain = endpoint.is_some_and(|url| matches!(url.host(), Some(Host::Domain(_))));
    require(
        has_domain || !bucket.is_dns_style,
        "is_dns_style",
        "needs an endpoint with a host name, not an IP address",
    )?;
    require(
        is_segment(&bucket.bucket),
        "bucket",
        "must be a name of letters, digits, dots, hyphens and underscores",
    )?;
    let prefix = bucket.prefix.trim_matches('/');
    require(
        bucket.prefix.len() <= 500 && (prefix.is_empty() || prefix.split('/').all(is_segment)),
        "prefix",
        "must be folder names of letters, digits, dots, hyphens and underscores, separated by slashes",
    )?;
    require(
        bucket.region.is_empty() || is_word(&bucket.region, "_-"),
        "region",
        "must be a name such as eu-central-1, or empty",
    )?;
    require(
        is_word(&bucket.access_key_id, "._-+=@:$"),
        "access_key_id",
        "must be the ID of an access key, without spaces",
    )?;
    require(
        is_line(secret, 1_000),
        "secret_access_key",
        "must be given, on one line",
    )?;
    // The certificate is not treated as a secret.
    let is_bundle = |pem: &str| {
        pem.len() <= CA_BYTES_MAX && !pem.contains("PRIVATE KEY") && ServerTrust::only(pem).is_some()
    };
    require(
        bucket.ca_certificate.as_deref().is_none_or(is_bundle),
        "ca_certificate",
        "must be at most 16 KiB of certificates in PEM format, without a private key",
    )
}

/// Returns whether every version of OpenSSH reads a user name literally, between double quotes in its configuration. Newer ones
/// expand `%` and `${`, and treat a backslash before a quote or another backslash as an escape.
fn is_ssh_user(user: &str) -> bool {
    let is_special = ["\"", "%", "${", "\\\\", "\\'"]
        .iter()
        .any(|special| user.contains(special));
    is_line(user, 255) && !is_special && !user.starts_with('-') && !user.ends_with('\\')
}

fn validate_folder(folder: &SftpFolder, key: &str) -> Result<(), BackupError> {
    require(
        is_word(&folder.host, "._-") || folder.host.parse::<IpAddr>().is_ok(),
        "host",
        "must be a host name or an IP address",
    )?;
    require(folder.port != 0, "port", "must be between 1 and 65535")?;
    require(
        is_ssh_user(&folder.user),
        "user",
        "must be a name such as backup, backup@example.org or DOMAIN\\backup, without quotation marks or %",
    )?;
    let path = &folder.path;
    require(
        is_line(path, 500) && !path.starts_with('~') && path.split('/').all(|segment| segment != ".."),
        "path",
        "must be a folder such as /srv/backups, or one relative to the user's home, without ~ or ..",
    )?;
    let is_host_key = |text: &str| is_line(text, 4_000) && ssh::parse_host_key(text).is_some();
    require(
        folder.host_key.as_deref().is_none_or(is_host_key),
        "host_key",
        "must be a public key such as `ssh-ed25519 AAAA…`",
    )?;
    require(
        ssh::public_key(key).is_some(),
        "secret",
        "must be an OpenSSH private key",
    )
}

/// Returns whether two versions of a target name the same files, provided that they name the same server.
pub fn has_same_folder(old: &RemoteTargetSpec, new: &RemoteTargetSpec) -> bool {
    let folder = |spec: &RemoteTargetSpec| {
        let s3 = spec.s3.as_ref();
        (
            s3.map(|s3| (s3.bucket.clone(), s3.prefix.trim_matches('/').to_owned())),
            (spec.sftp.as_ref()).map(|sftp| sftp.path.trim_end_matches('/').to_owned()),
        )
    };
    folder(old) == folder(new)
}

pub fn validate_offsite_copy(copy: &OffsiteCopy) -> Result<(), BackupError> {
    validation::validate_destination(&copy.target)?;
    validation::validate_retention(copy.retention)?;
    require(
        (copy.upload_mbit_per_s).is_none_or(|limit| (1..=UPLOAD_MBIT_PER_S_MAX).contains(&limit)),
        "upload_mbit_per_s",
        "must be between 1 and 100,000, or absent for no limit",
    )
}

/// Returns the record of a deletion. It is dated after all others, even if the clock is behind, because the earliest is
/// forgotten first.
pub fn deletion(set: &RemoteTargetSet, id: Uuid, now: Timestamp) -> DeletedRemoteTarget {
    let after_others = set.deleted.iter().map(|deleted| deleted.deleted_at.next());
    let record = set.targets.iter().find(|record| record.target.id == id);
    DeletedRemoteTarget {
        id,
        deleted_at: after_others.fold(now, Timestamp::max),
        field_versions: Some(DeletedVersions::of(record)),
    }
}

/// Merges the valid parts of `other` into `set`. A deletion wins over every edit.
pub fn merge(set: &mut RemoteTargetSet, mut other: RemoteTargetSet) {
    other.targets.truncate(STORED_TARGETS_MAX);
    set.targets.extend(other.targets.into_iter().filter(|record| {
        validate(&record.target.spec, &record.secret)
            .inspect_err(
                |error| tracing::warn!(id = %record.target.id, %error, "ignoring an invalid backup target"),
            )
            .is_ok()
    }));
    set.targets = merge_copies(
        set.targets.drain(..),
        |record| record.target.id,
        MergedByField::merged,
    );

    set.deleted.extend(other.deleted);
    apply_deletions(
        &mut set.deleted,
        &mut set.targets,
        |record| record.target.id,
        DELETIONS_MAX,
    );
    set.targets.truncate(STORED_TARGETS_MAX);

    let is_valid = |copy: &OffsiteCopy| validate_offsite_copy(copy).is_ok();
    other
        .offsite_copies
        .retain(|record| record.copy.as_ref().is_none_or(is_valid));
    let copies = set.offsite_copies.drain(..).chain(other.offsite_copies);
    set.offsite_copies = merge_copies(copies, |record| record.job, MergedByField::merged);
    set.offsite_copies.truncate(STORED_COPIES_MAX);
}

#[cfg(test)]
pub(super) mod tests {
    use api::{RemoteTarget, RemoteTargetRecord};

    use super::*;

    pub fn bucket() -> S3Bucket {
        S3Bucket {
            endpoint: "https://s3.example:9000".to_owned(),
            bucket: "vault".to_owned(),
            prefix: "/lab/pool-1/".to_owned(),
            region: String::new(),
            access_key_id: "AKIA".to_owned(),
            is_dns_style: false,
            ca_certificate: None,
        }
    }

    fn rejected_field(result: Result<(), BackupError>) -> &'static str {
        match result.err() {
            Some(BackupError::InvalidField { field, .. }) => field,
            _ => "",
        }
    }

    #[test]
    fn bucket_settings_cannot_change_the_meaning_of_a_url() {
        let rejected = |change: fn(&mut S3Bucket)| {
            let mut bucket = bucket();
            change(&mut bucket);
            rejected_field(validate_bucket(&bucket, "secret"))
        };
        assert_eq!(rejected(|_| {}), "");
        assert_eq!(
            rejected(|s3| s3.endpoint = "https://key:secret@s3.example".into()),
            "endpoint"
        );
        assert_eq!(
            rejected(|s3| s3.endpoint = "https://s3.example/vault".into()),
            "endpoint"
        );
        assert_eq!(rejected(|s3| s3.endpoint = "s3.example:9000".into()), "endpoint");
        assert_eq!(rejected(|s3| s3.bucket = "a/b".into()), "bucket");
        assert_eq!(rejected(|s3| s3.prefix = "a/../b".into()), "prefix");
        assert_eq!(rejected(|s3| s3.prefix = "a?b".into()), "prefix");
        assert_eq!(rejected(|s3| s3.region = "a/b".into()), "region");
        assert_eq!(
            rejected(|s3| s3.ca_certificate = Some("text".into())),
            "ca_certificate"
        );
    }

    #[test]
    fn sftp_settings_cannot_become_options_of_ssh() {
        let key = ssh::private_key(&[7; 32]).unwrap();
        let rejected = |change: fn(&mut SftpFolder)| {
            let mut folder = SftpFolder {
                host: "2001:db8::1".to_owned(),
                port: 22,
                user: "backup".to_owned(),
                path: "my backups".to_owned(),
                host_key: ssh::public_key(&key),
            };
            change(&mut folder);
            rejected_field(validate_folder(&folder, &key))
        };
        assert_eq!(rejected(|_| {}), "");
        assert_eq!(rejected(|sftp| sftp.host = "-v".into()), "host");
        assert_eq!(rejected(|sftp| sftp.host = "nas\nPort 1".into()), "host");
        assert_eq!(rejected(|sftp| sftp.user = "%u".into()), "user");
        assert_eq!(rejected(|sftp| sftp.user = "a\" b".into()), "user");
        assert!(
            ["OFFICE\\saver", "Jörg O'Neil", "nas$"]
                .into_iter()
                .all(is_ssh_user)
        );
        assert_eq!(rejected(|sftp| sftp.path = "~/backups".into()), "path");
        assert_eq!(
            rejected(|sftp| sftp.host_key = Some("* ssh-rsa".into())),
            "host_key"
        );
    }

    fn version(secret: &str, changed_ms: i64) -> RemoteTargetSet {
        let target = RemoteTarget {
            id: Uuid::nil(),
            spec: RemoteTargetSpec {
                name: "Vault".to_owned(),
                s3: Some(bucket()),
                sftp: None,
            },
            changed_at: Timestamp::from_unix_ms(changed_ms).unwrap(),
        };
        let secret = secret.to_owned();
        RemoteTargetSet {
            targets: vec![RemoteTargetRecord {
                target,
                secret,
                field_versions: None,
            }],
            ..RemoteTargetSet::default()
        }
    }

    fn assert_merges_to(copies: &[RemoteTargetSet], expected: &RemoteTargetSet) {
        let (mut forward, mut backward) = (RemoteTargetSet::default(), RemoteTargetSet::default());
        for (first, last) in copies.iter().zip(copies.iter().rev()) {
            merge(&mut forward, first.clone());
            merge(&mut backward, last.clone());
        }
        assert_eq!((&forward, &backward), (expected, expected));
    }

    #[test]
    fn latest_valid_edit_wins_in_any_order_and_a_deletion_over_all() {
        let edits = [
            version("old", 1),
            version("a", 2),
            version("b", 2),
            version("", 3),
        ];
        assert_merges_to(&edits, &version("b", 2));
        let deletion = RemoteTargetSet {
            deleted: vec![DeletedRemoteTarget {
                id: Uuid::nil(),
                deleted_at: Timestamp::default(),
                field_versions: None,
            }],
            ..RemoteTargetSet::default()
        };
        assert_merges_to(&[deletion.clone(), version("later", 9)], &deletion);
    }

    #[test]
    fn deletion_under_a_slow_clock_is_remembered_at_the_limit() {
        let mut set = RemoteTargetSet::default();
        let at = |ms| Timestamp::from_unix_ms(ms).unwrap();
        let others = (1..)
            .take(DELETIONS_MAX)
            .map(|id| deletion(&set, Uuid::from_u128(id), at(5_000)));
        set.deleted = others.collect();
        let last = RemoteTargetSet {
            deleted: vec![deletion(&set, Uuid::nil(), at(1))],
            ..RemoteTargetSet::default()
        };
        merge(&mut set, last);
        merge(&mut set, version("stale copy", 2));
        assert_eq!((set.targets.len(), set.deleted.len()), (0, DELETIONS_MAX));
    }
}
