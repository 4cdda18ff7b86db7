//! Checks that a host can run instances from an RBD pool, before the pool is saved.

use std::path::Path;
use std::time::Duration;

use api::{ApiError, ErrorCode};
use uuid::Uuid;

use super::{CephError, CephErrorKind, CephPool, CephSettings, PoolStatus, poll};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::packages::{Package, find_program};
use crate::sys::subprocess::output_within;

const CEPH_CLIENT: Package = Package {
    debian: "ceph-common",
    rpm: "ceph-common",
};
const QEMU_RBD_DRIVER: Package = Package {
    debian: "qemu-block-extra",
    rpm: "qemu-block-rbd",
};
const DRIVER_CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a host cannot use an RBD pool.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    #[error("a package is missing: {0}")]
    NotInstalled(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("the cluster does not accept the user or key")]
    KeyRejected,
    #[error("the monitors belong to cluster {found}, not {expected}")]
    OtherCluster { expected: Uuid, found: Uuid },
    #[error("the pool has been deleted and created again")]
    OtherPool,
    #[error("the cluster reports no pool of this name")]
    NoPool,
    #[error("the user may not create images in the pool")]
    CannotWrite,
    #[error("the monitors respond, but a test image cannot be written in time")]
    WriteTimedOut,
    #[error("the user may not blocklist clients, which failover needs")]
    CannotBlocklist,
    #[error(transparent)]
    Command(CephError),
}

impl AttachError {
    /// Converts this to an API error about attaching `pool`.
    pub fn to_api(&self, pool: &str) -> ApiError {
        let grant = format!(
            "run `ceph auth caps client.USER mon 'profile rbd' osd 'profile rbd pool={pool}' mgr 'profile rbd pool={pool}'`"
        );
        let (why, remedy) = match self {
            Self::NotInstalled(_) => ("not_installed", "install the package, then try again"),
            Self::Unreachable(_) => (
                "unreachable",
                "check the addresses, and that this host can reach TCP ports 3300 and 6789 of the monitors",
            ),
            Self::KeyRejected => (
                "key_rejected",
                "compare them with `ceph auth get client.USER`; the user needs the capability mon 'profile rbd'",
            ),
            Self::OtherCluster { .. } => ("other_cluster", "check the addresses of the monitors"),
            Self::OtherPool => ("other_pool", "remove the storage pool, then attach the new pool"),
            Self::NoPool => (
                "no_pool",
                "check the name with `ceph df`, or create the pool and run `rbd pool init`",
            ),
            Self::CannotWrite => ("cannot_write", grant.as_str()),
            Self::WriteTimedOut => (
                "write_timed_out",
                "check `ceph health`, and that this host can reach TCP ports 6800 to 7568 of the OSDs",
            ),
            Self::CannotBlocklist => ("cannot_blocklist", grant.as_str()),
            Self::Command(_) => (
                "command",
                "check `ceph health`; Ceph 16 or later and a replicated pool are required",
            ),
        };
        ApiError::new(
            ErrorCode::CephFailed,
            format!("cannot use Ceph pool {pool}: {self}; {remedy}"),
        )
        .with("pool", pool)
        .with("why", why)
        .with("remedy", remedy)
    }
}

/// Installs Ceph's programs and QEMU's rbd driver if they are missing.
pub async fn install_client() -> Result<(), AttachError> {
    if find_program("ceph").is_none() || find_program("rbd").is_none() {
        CEPH_CLIENT.install().await.map_err(AttachError::NotInstalled)?;
    }
    if spawn_blocking_thread(qemu_lacks_rbd_driver).await == Ok(true) {
        QEMU_RBD_DRIVER
            .install()
            .await
            .map_err(AttachError::NotInstalled)?;
    }
    Ok(())
}

/// QEMU lists the driver even if its module is missing, so this loads it. A host without QEMU lacks nothing.
fn qemu_lacks_rbd_driver() -> bool {
    let mut command = std::process::Command::new("qemu-img");
    command
        .args(["info", "--image-opts", "driver=rbd"])
        .env("LC_ALL", "C");
    output_within(&mut command, DRIVER_CHECK_TIMEOUT)
        .is_ok_and(|output| String::from_utf8_lossy(&output.stderr).contains("Unknown driver"))
}

/// Connects with the key in `key_file`, and tries out each capability that instances need, since a user
/// usually may not read its own capabilities. Blocks.
pub fn verify(settings: &CephSettings, key_file: &Path) -> Result<(CephPool, PoolStatus), AttachError> {
    let mut pool = CephPool {
        fsid: Uuid::nil(),
        monitors: settings.monitors.clone(),
        pool: settings.pool.clone(),
        user: settings.user.clone(),
        key_file: key_file.to_owned(),
    };
    let status = poll(&pool).map_err(|error| match error.kind {
        CephErrorKind::Denied => AttachError::KeyRejected,
        CephErrorKind::NotFound => AttachError::NoPool,
        CephErrorKind::TimedOut | CephErrorKind::Other => AttachError::Unreachable(error.reason),
        _ => AttachError::Command(error),
    })?;
    if let Some(expected) = settings.fsid.filter(|expected| *expected != status.fsid) {
        return Err(AttachError::OtherCluster {
            expected,
            found: status.fsid,
        });
    }
    pool.fsid = status.fsid;
    try_writing(&pool).map_err(|error| match error.kind {
        CephErrorKind::Denied => AttachError::CannotWrite,
        CephErrorKind::TimedOut => AttachError::WriteTimedOut,
        _ => AttachError::Command(error),
    })?;
    try_blocklisting(&pool).map_err(|error| match error.kind {
        CephErrorKind::Denied => AttachError::CannotBlocklist,
        _ => AttachError::Command(error),
    })?;
    Ok((pool, status))
}

fn try_writing(pool: &CephPool) -> Result<(), CephError> {
    let image = pool.image(&format!("millpond-check-{}", Uuid::now_v7()));
    pool.rbd(["create", "--size", "1M", &image]).run()?;
    pool.rbd(["rm", "--no-progress", &image]).run().map(drop)
}

/// Blocklists a client that does not exist, for one second. Nonce 0 would match every client at the address.
fn try_blocklisting(pool: &CephPool) -> Result<(), CephError> {
    let client = format!("127.0.0.1:0/{}", rand::random::<u32>().max(1));
    pool.ceph(["osd", "blocklist", "add", &client, "1"])
        .run()
        .map(drop)
}
