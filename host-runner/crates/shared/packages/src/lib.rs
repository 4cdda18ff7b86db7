//! Builds Millpond's Debian packages, and a tar archive for other distributions.
//!
//! No distribution tools are needed, so the desktop app can build the packages on any platform. What it
//! installs on a host is the same as what `make package` builds from the same binaries.

mod agent;
mod agent_package;
mod app;
mod debian;
mod html_manual;
mod libc;
mod manual;
mod platform;
mod tree;
mod version;

use std::io;
use std::path::PathBuf;

pub use agent::{
    AGENT_PACKAGE, AgentBinaries, INSTALL_DIR, INSTALL_SCRIPT, RUNTIME_DEPENDENCIES, RuntimeDependency,
    WEB_CONSOLE_PROGRAM,
};
pub use agent_package::{AgentPackage, InvalidPackage};
pub use app::app_package;
pub use libc::{LibcVersion, required_libc};
pub use platform::{Platform, is_needed_by_witness};
pub use version::{is_older, parse_version};

/// A package could not be built.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    /// A binary cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Path of the binary.
        path: PathBuf,
        /// The underlying error.
        #[source]
        err: io::Error,
    },
    /// A file is not an x86-64 or ARM64 Linux executable.
    #[error("{name} is not an x86-64 or ARM64 Linux executable: {reason}")]
    InvalidExecutable {
        /// Name of the binary.
        name: &'static str,
        /// Why the file was rejected.
        reason: String,
    },
    /// The package cannot be written.
    #[error("cannot write the package")]
    Write(#[from] io::Error),
}
