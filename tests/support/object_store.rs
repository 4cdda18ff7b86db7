//! A real S3 server that enforces Object Lock, `weed`, with the bucket `vault`.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{Process, SshServer, TestError, TestHost, run};

/// Where `host-runner/tools/setup.sh test-long` installs it, within Cargo's target directory.
const PROGRAM: &str = "tools/seaweedfs/bin/weed";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PORT_OPTIONS: [&str; 7] = [
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
    "s3.port.grpc",
];

/// An entry in the listing of a bucket's versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredVersion {
    /// The object's key.
    pub key: String,
    /// The version's ID.
    pub id: String,
    /// Whether a request without a version reads it.
    pub is_current: bool,
    /// Whether it stands for a deletion.
    pub is_delete_marker: bool,
}

/// A running server. Its methods have every right that an access key can have.
#[derive(Debug)]
pub struct ObjectStore<'a> {
    _process: Process,
    _directory: TempDir,
    host: Option<&'a TestHost>,
    /// The URL of the service.
    pub endpoint: String,
}

impl<'a> ObjectStore<'a> {
    /// The ID of the access key.
    pub const KEY_ID: &'static str = "MILLPOND";
    /// Its secret.
    pub const SECRET: &'static str = "not-a-real-secret";

    /// Starts a server on an address of `host`, or of this computer.
    pub fn start(
        target_dir: &Path,
        host: Option<&'a TestHost>,
        address: Ipv4Addr,
    ) -> Result<Self, TestError> {
        let program = std::env::var_os("MILLPOND_TEST_SEAWEEDFS")
            .map_or_else(|| target_dir.join(PROGRAM), PathBuf::from);
        if !program.exists() {
            return Err(TestError::ProgramNotFound {
                program: program.display().to_string(),
                remedy: "run host-runner/tools/setup.sh test-long",
            });
        }

        // The product signs its requests. Those of the tests need not.
        let directory = tempfile::tempdir().map_err(TestError::io("create the S3 server's directory"))?;
        let actions = ["Admin", "Read", "Write", "List"];
        let identities = json!({"identities": [
            {"name": "pool", "actions": actions, "credentials": [{"accessKey": Self::KEY_ID, "secretKey": Self::SECRET}]},
            {"name": "anonymous", "actions": actions},
        ]});
        let path = directory.path().display();
        std::fs::write(directory.path().join("s3.json"), identities.to_string())
            .map_err(TestError::io("write s3.json"))?;

        let port = SshServer::free_port()?;
        let mut server = command(host, &program.to_string_lossy());
        server.args([
            "server",
            "-filer",
            "-s3",
            "-master.peers=none",
            "-s3.port.iceberg=0",
        ]);
        server.args([
            "-master.volumeSizeLimitMB=256",
            "-volume.max=64",
            "-volume.minFreeSpace=0",
        ]);
        server.args([
            format!("-dir={path}"),
            format!("-ip={address}"),
            format!("-s3.port={port}"),
            format!("-s3.config={path}/s3.json"),
            format!("-s3.localSocket={path}/s3.sock"),
            format!("-filer.localSocket={path}/filer.sock"),
        ]);
        for option in PORT_OPTIONS {
            server.arg(format!("-{option}={}", SshServer::free_port()?));
        }

        let endpoint = format!("http://{address}:{port}");
        let mut process = Process::start("SeaweedFS", &mut server, &directory.path().join("log"))?;
        let create = ["-X", "PUT", "-H", "x-amz-bucket-object-lock-enabled: true"];
        process.wait_ready(START_TIMEOUT, || {
            curl(host, &format!("{endpoint}/vault"), &create).is_ok()
        })?;

        Ok(Self {
            _process: process,
            _directory: directory,
            host,
            endpoint,
        })
    }

    /// Returns the body of the request that saves a bucket of this server as a target.
    pub fn target(&self, bucket: &str) -> Value {
        json!({"secret_access_key": Self::SECRET, "spec": {"name": "Vault", "s3": {
            "endpoint": self.endpoint, "bucket": bucket, "prefix": "lab", "access_key_id": Self::KEY_ID,
        }}})
    }

    /// Sends a request, and fails unless it succeeds.
    pub fn request(&self, method: &str, path: &str, options: &[&str]) -> Result<String, TestError> {
        let options = [
            &["-X", method, "-H", "content-type: application/octet-stream"],
            options,
        ]
        .concat();
        curl(self.host, &format!("{}/{path}", self.endpoint), &options)
    }

    /// Lists the first 1,000 versions whose key contains `part`.
    pub fn versions(&self, part: &str) -> Result<Vec<StoredVersion>, TestError> {
        let listing = self.request("GET", "vault?versions=", &[])?;
        let listing = listing.replace("<DeleteMarker>", "<Version><Marker/>");

        let parse = |entry: &str| {
            let field = |name: &str| {
                Some(
                    entry
                        .split_once(&format!("<{name}>"))?
                        .1
                        .split_once('<')?
                        .0
                        .to_owned(),
                )
            };
            let is_delete_marker = entry.starts_with("<Marker/>");
            Some(StoredVersion {
                key: field("Key").filter(|key| key.contains(part))?,
                id: field("VersionId")?,
                is_current: field("IsLatest")? == "true" && !is_delete_marker,
                is_delete_marker,
            })
        };
        Ok(listing.split("<Version>").skip(1).filter_map(parse).collect())
    }

    /// Does what ransomware would: overwrites every object, deletes it, and deletes every version that it can.
    /// `is_hidden` says whether the objects end up deleted or overwritten.
    pub fn wipe(&self, is_hidden: bool) -> Result<(), TestError> {
        let versions = self.versions("")?;
        for version in &versions {
            let _refused = self.request(
                "DELETE",
                &format!("vault/{}?versionId={}", version.key, version.id),
                &[],
            );
        }

        for version in versions.iter().filter(|version| version.is_current) {
            let path = format!("vault/{}", version.key);
            self.request("PUT", &path, &["--data", "encrypted"])?;
            if is_hidden {
                self.request("DELETE", &path, &[])?;
            }
        }
        Ok(())
    }
}

fn command(host: Option<&TestHost>, program: &str) -> Command {
    host.map_or_else(|| Command::new(program), |host| host.command(program))
}

fn curl(host: Option<&TestHost>, url: &str, options: &[&str]) -> Result<String, TestError> {
    run(command(host, "curl")
        .args(["-fsS", "--noproxy", "*", "-m", "30", url])
        .args(options))
}
