//! The current agent together with the real program of the previous release.

mod long;

use std::path::PathBuf;

/// The commit of the previous release, and its version.
const RELEASE_COMMIT: &str = "d0e17f2a";
pub const RELEASE_VERSION: &str = "0.4.0";

/// Returns the release's agent and CLI, which `tests/build-released-agent.sh` has built for `make test-long`.
pub fn released_agent() -> PathBuf {
    let current = support::host_runner().expect("agent binary is built");
    let dir = current.with_file_name("released-agent");

    let path = dir.join(RELEASE_COMMIT).join("host-runner");
    assert!(
        path.exists(),
        "run tests/build-released-agent.sh {}",
        dir.display()
    );
    path
}
