//! Tells one restic process how to reach a remote target. The options used here exist in restic 0.12 to 0.18.
//!
//! All arguments are constant. The user's settings and the secret go into the environment and into private files,
//! which the arguments name relative to the working directory.

use std::path::Path;

use api::{RemoteTargetRecord, S3Bucket};
use tempfile::TempDir;
use tokio::process::Command;
use url::Url;

use super::access_dir::private_dir;
use super::{RemoteError, s3, ssh};
use crate::sys::fs::write_private;

/// The settings of one restic process. They must outlive it.
pub struct ResticSettings {
    /// The location of the repository, in restic's syntax.
    pub url: String,
    arguments: Vec<String>,
    environment: Vec<(&'static str, String)>,
    dir: TempDir,
}

impl ResticSettings {
    /// Returns the settings for the repository at `path` within a target.
    pub(super) fn new(
        record: &RemoteTargetRecord,
        path: &str,
        access_dir: &Path,
    ) -> Result<Self, RemoteError> {
        match (&record.target.spec.s3, &record.target.spec.sftp) {
            (Some(bucket), _) => Self::for_bucket(bucket, &record.secret, path, access_dir),
            (None, Some(folder)) => Ok(Self {
                url: format!(
                    "sftp:{}:{}/{path}",
                    ssh::HOST_ALIAS,
                    folder.path.trim_end_matches('/')
                ),
                arguments: vec![format!("--option=sftp.command={}", ssh::COMMAND.join(" "))],
                environment: Vec::new(),
                dir: ssh::write_client_files(folder, &record.secret, access_dir)?,
            }),
            (None, None) => Err(RemoteError::other("its kind is unknown")),
        }
    }

    fn for_bucket(
        bucket: &S3Bucket,
        secret: &str,
        path: &str,
        access_dir: &Path,
    ) -> Result<Self, RemoteError> {
        let endpoint = Url::parse(&bucket.endpoint).map_err(|error| RemoteError::other(error.to_string()))?;
        let dir = private_dir(access_dir)?;
        let lookup = if bucket.is_dns_style { "dns" } else { "path" };
        let mut arguments = vec![format!("--option=s3.bucket-lookup={lookup}")];
        if let Some(pem) = &bucket.ca_certificate {
            write_private(&dir.path().join("ca.pem"), pem.as_bytes())?;
            arguments.push("--cacert=ca.pem".to_owned());
        }
        let mut environment = http_client::proxy_environment();
        environment.extend([
            ("AWS_ACCESS_KEY_ID", bucket.access_key_id.clone()),
            ("AWS_SECRET_ACCESS_KEY", secret.to_owned()),
            ("AWS_DEFAULT_REGION", s3::region(bucket).to_owned()),
            // One that the agent has inherited belongs to another key.
            ("AWS_SESSION_TOKEN", String::new()),
        ]);
        Ok(Self {
            url: format!(
                "s3:{endpoint}{}/{}",
                bucket.bucket,
                s3::object_key(&bucket.prefix, path)
            ),
            arguments,
            environment,
            dir,
        })
    }

    /// Adds the settings to a command that has no subcommand yet.
    pub fn apply(&self, command: &mut Command) {
        command
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .current_dir(self.dir.path());
    }
}
