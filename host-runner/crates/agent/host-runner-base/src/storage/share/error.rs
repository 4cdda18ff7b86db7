//! Translates the messages of `mount.nfs` and `mount.cifs` into a cause and a remedy.

use api::{ApiError, ErrorCode};

const REASON_CHARS_MAX: usize = 300;

/// Parts of the programs' messages, in lower case. The first match counts.
const KNOWN_MESSAGES: &[(&str, MountFailure)] = &[
    ("resolve", MountFailure::UnknownServer),
    ("access denied by server", MountFailure::HostDenied),
    ("error(13)", MountFailure::LoginRejected),
    ("error(127)", MountFailure::LoginRejected),
    ("error(128)", MountFailure::LoginRejected),
    ("no such file or directory", MountFailure::NoShare),
    ("error(6)", MountFailure::NoShare),
    ("no such device", MountFailure::NoKernelSupport),
    ("not supported by the system", MountFailure::NoKernelSupport),
    ("not supported", MountFailure::Version),
    ("host is down", MountFailure::Version),
    ("timed out", MountFailure::Unreachable),
    ("refused", MountFailure::Unreachable),
    ("no route to host", MountFailure::Unreachable),
    ("unreachable", MountFailure::Unreachable),
    ("could not connect", MountFailure::Unreachable),
    ("unable to find suitable address", MountFailure::Unreachable),
    ("error(115)", MountFailure::Unreachable),
];

/// Why a share cannot be mounted or unmounted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MountFailure {
    #[error("the agent does not run as root")]
    NotRoot,
    #[error("a package is missing: {0}")]
    NotInstalled(String),
    #[error("the kernel has no driver for this protocol")]
    NoKernelSupport,
    #[error("the name of the server cannot be resolved")]
    UnknownServer,
    #[error("the server does not respond")]
    Unreachable,
    #[error("the server denies this host access")]
    HostDenied,
    #[error("the server rejects the user or password")]
    LoginRejected,
    #[error("the server has no such share")]
    NoShare,
    #[error("the server does not support this protocol version")]
    Version,
    #[error("{0}")]
    Other(String),
}

impl MountFailure {
    /// Classifies the output of a failed mount program.
    pub(super) fn from_output(output: &str) -> Self {
        let lower_case = output.to_ascii_lowercase();
        let known = KNOWN_MESSAGES.iter().find(|(part, _)| lower_case.contains(part));
        known.map_or_else(|| Self::other(output), |(_, failure)| failure.clone())
    }

    /// Quotes the first line of a program's output.
    pub(super) fn other(output: &str) -> Self {
        let line = output
            .trim()
            .lines()
            .next()
            .unwrap_or("the program failed without a message");
        Self::Other(
            line.chars()
                .filter(|c| !c.is_control())
                .take(REASON_CHARS_MAX)
                .collect(),
        )
    }

    /// Returns the stable code of the cause, and the remedy.
    fn code_and_remedy(&self) -> (&'static str, &'static str) {
        match self {
            Self::NotRoot => (
                "not_root",
                "install the package millpond-agent, or mount the share yourself and add it as a folder",
            ),
            Self::NotInstalled(_) => ("not_installed", "install the package, then try again"),
            Self::NoKernelSupport => (
                "no_kernel_support",
                "install the kernel's extra modules, or reboot if the kernel was updated",
            ),
            Self::UnknownServer => ("unknown_server", "check the name, or use the IP address"),
            Self::Unreachable => (
                "unreachable",
                "check that it is running, and that this host can reach TCP port 2049 (NFS) or 445 (SMB)",
            ),
            Self::HostDenied => (
                "host_denied",
                "check the path, and allow this host's address in the server's exports",
            ),
            Self::LoginRejected => (
                "login_rejected",
                "check them, and that the user may access the share",
            ),
            Self::NoShare => ("no_share", "check its name on the server"),
            Self::Version => ("version", "choose another version"),
            Self::Other(_) => ("other", "see `dmesg` on the host"),
        }
    }
}

/// A share cannot be mounted or unmounted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation} {share}: {failure}; {}", failure.code_and_remedy().1)]
pub struct MountError {
    /// `mount` or `unmount`.
    pub operation: &'static str,
    pub share: String,
    pub failure: MountFailure,
}

impl MountError {
    /// Converts this to an API error.
    pub fn to_api(&self) -> ApiError {
        let (why, remedy) = self.failure.code_and_remedy();
        ApiError::new(ErrorCode::MountFailed, self.to_string())
            .with("source", self.share.as_str())
            .with("why", why)
            .with("remedy", remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_the_mount_programs_are_classified() {
        for (output, why) in [
            (
                "mount.nfs: Failed to resolve server nas: Name or service not known",
                "unknown_server",
            ),
            (
                "mount.nfs: access denied by server while mounting nas:/vms",
                "host_denied",
            ),
            (
                "mount.nfs: mounting nas:/x failed, reason given by server: No such file or directory",
                "no_share",
            ),
            (
                "mount.nfs: requested NFS version or transport protocol is not supported",
                "version",
            ),
            ("mount.nfs: Connection refused", "unreachable"),
            ("mount.nfs: No such device", "no_kernel_support"),
            (
                "mount error: cifs filesystem not supported by the system\nmount error(19): No such device",
                "no_kernel_support",
            ),
            (
                "mount error(13): Permission denied\nRefer to the mount.cifs(8) manual page",
                "login_rejected",
            ),
            ("mount error(6): No such device or address", "no_share"),
            ("mount error(95): Operation not supported", "version"),
            (
                "mount error(113): could not connect to 10.0.0.9Unable to find suitable address.",
                "unreachable",
            ),
            ("mount error(5): Input/output error", "other"),
        ] {
            assert_eq!(
                MountFailure::from_output(output).code_and_remedy().0,
                why,
                "{output}"
            );
        }
    }
}
