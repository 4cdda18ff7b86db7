//! Decides how to install the agent on a host, so that the desktop app and `millpondctl host install` do the same.
//!
//! 1. Run [`probe_command`] on the host with [`PROBE_SCRIPT`] as its input, and parse the output as [`ProbeFacts`].
//! 2. Read the agent's programs for the host's [`platform`], and choose one of the [`install_plans`].
//! 3. Upload [`packages::INSTALL_SCRIPT`] and the result of [`build_package`] to a new directory.
//! 4. Run `sh` with the [`script_arguments`], and with the plan's privileges.
//!
//! The caller brings the connection: the app has its own SSH client, and the CLI runs `ssh` on the user's terminal.

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

mod plan;
mod probe;
mod script;
mod types;

pub use plan::{UnsupportedHost, install_plans, platform};
pub use probe::{PROBE_SCRIPT, ProbeFacts, probe_command};
pub use script::{Upload, build_package, script_arguments};
pub use types::{HostProbe, InstallMethod, InstallPlan, InstallPrivileges, OtherRuntime};
