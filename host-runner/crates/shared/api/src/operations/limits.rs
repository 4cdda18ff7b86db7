//! Time and size limits of operations.

use std::time::Duration;

/// Runs from waiting for a connection to the last byte of the response.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Creating an instance may involve creating a large disk.
pub const CREATE_TIMEOUT: Duration = Duration::from_secs(60);
/// Opening a console waits for a guest that is still starting.
pub const CONSOLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Allows for sending one chunk of a file over a slow connection.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// Allows for a slow backup target, and for an appliance on an emulated CPU.
pub const BACKUP_SESSION_TIMEOUT: Duration = Duration::from_secs(120);
/// Exceeds the time after which the host reports a backup server as unreachable.
pub const TARGET_TEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Allows for reading a backup directory on a slow network share.
pub const BACKUP_TARGET_TIMEOUT: Duration = Duration::from_secs(30);
/// The agent may install restic, and restic's key derivation is slow by design.
pub const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(180);
/// Covers restic's largest pack file on a slow link.
pub const BACKUP_FILE_TIMEOUT: Duration = Duration::from_secs(900);
/// The agent waits on an external service. Longer than the agent's own limit for a request.
pub const EXTERNAL_CALL_TIMEOUT: Duration = Duration::from_secs(35);
/// The agent may install WireGuard, or wait for other hosts. Longer than its own limit for a request.
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(35);
/// The agent asks every host of the pool. Longer than its own limit for a request.
pub const SURVEY_TIMEOUT: Duration = Duration::from_secs(35);
/// The source logs in to the destination before it answers. Longer than its own limit for a request.
pub const POOL_MOVE_TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than the agent holds a long poll for instance changes.
pub const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// For shutting down many hosts, in three steps that each wait for systemd.
pub const POOL_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(120);
/// Allows for scanning a replica's files and for a disk that has to spin up.
pub const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
/// The agent may install a package and then try out a storage server.
pub const VERIFY_TIMEOUT: Duration = Duration::from_secs(600);
/// Covers building the agent's package and sending it over a slow link.
pub const PACKAGE_TIMEOUT: Duration = Duration::from_secs(900);
/// A scan logs in to another server and runs its management tools.
pub const SCAN_TIMEOUT: Duration = Duration::from_secs(180);

/// For a response with a single object.
pub const ITEM_BYTES_MAX: usize = 1 << 20;
/// For a response with a list; 1,000 instances take about 1 MiB.
pub const LIST_BYTES_MAX: usize = 64 << 20;
/// For a response with a package, or with a pack file of restic.
pub const FILE_BYTES_MAX: usize = 256 << 20;
/// For a request with the specs of a hundred instances, each with the largest user data.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// For a request with a whole cluster configuration, which has up to a thousand tokens and members. The
/// largest tokens take 2.5 MiB together, and so do 254 hosts with the longest certificates.
pub const CLUSTER_CONFIG_BYTES_MAX: usize = 8 << 20;
