//! The CPU architectures of hosts. A guest has that of its host.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// A CPU architecture.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "lowercase")]
pub enum Architecture {
    /// 64-bit Intel and AMD.
    #[default]
    X86_64,
    /// 64-bit ARM.
    Aarch64,
    /// An architecture added in a newer version.
    #[serde(other)]
    Unknown,
}

impl Architecture {
    /// Reads a name as `uname -m` prints it.
    pub fn from_name(name: &str) -> Self {
        [Self::X86_64, Self::Aarch64]
            .into_iter()
            .find(|known| known.name() == name)
            .unwrap_or(Self::Unknown)
    }

    /// Returns the name that the kernel and QEMU use.
    pub fn name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
            Self::Unknown => "unknown",
        }
    }

    /// Returns whether this is x86-64, which stored and transmitted data leave out.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::X86_64 => "x86-64",
            Self::Aarch64 => "ARM64",
            Self::Unknown => "unknown",
        })
    }
}
