//! The current agent together with the real programs of earlier releases.

mod long;

use std::path::PathBuf;

/// The first release with a cluster network.
pub const RELEASE_0_1: &str = "23fcec83";
const RELEASE_0_2: &str = "f8c491d9";
const RELEASE_0_3: &str = "e3a0e90c";

/// Returns the agent and CLI of a release, which `tests/build-released-agent.sh` has built for `make test-long`.
pub fn released_agent(commit: &str) -> PathBuf {
    let current = support::host_runner().expect("agent binary is built");
    let dir = current.with_file_name("released-agent");

    let path = dir.join(commit).join("host-runner");
    assert!(
        path.exists(),
        "run tests/build-released-agent.sh {}",
        dir.display()
    );
    path
}
