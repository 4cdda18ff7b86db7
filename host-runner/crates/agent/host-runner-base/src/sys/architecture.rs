//! The CPU architecture of this host's guests.

use std::sync::LazyLock;

use api::Architecture;

/// Makes an agent act as a host of another architecture, with emulated guests. Tests use it to cover ARM hosts.
const OVERRIDE_VAR: &str = "HOST_RUNNER_TEST_ARCHITECTURE";

pub fn host_architecture() -> Architecture {
    static ARCHITECTURE: LazyLock<Architecture> = LazyLock::new(|| {
        Architecture::from_name(
            std::env::var(OVERRIDE_VAR)
                .as_deref()
                .unwrap_or(std::env::consts::ARCH),
        )
    });
    *ARCHITECTURE
}

pub fn is_arm() -> bool {
    host_architecture() == Architecture::Aarch64
}

/// Replaces the name of a PC's serial port in a guest's configuration with the one that guests have on this host.
pub fn with_serial_port(text: &str) -> String {
    text.replace("ttyS0", if is_arm() { "ttyAMA0" } else { "ttyS0" })
}
