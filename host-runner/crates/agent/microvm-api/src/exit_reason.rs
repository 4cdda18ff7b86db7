//! VMM exit reasons and their exit codes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Reason the VM stopped. Written to the exit file (`ending_file`) and returned by `POST /v1/kill`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "ending", content = "reason")]
pub enum ExitReason {
    /// The guest powered off.
    PoweredOff,
    /// The guest reset itself. The caller is expected to start the VM again.
    Reset,
    /// The guest kernel panicked. Holds the last lines of console output.
    Panicked(Vec<String>),
    /// A client killed the VM through the control API.
    Killed,
    /// The VM hit a fatal error.
    Failed(String),
    /// The VM started from a saved state and failed before the guest acknowledged its identity. The caller is
    /// expected to boot it instead.
    UnfitState(String),
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PoweredOff => f.write_str("the guest powered off"),
            Self::Reset => f.write_str("the guest reset itself"),
            Self::Panicked(_) => f.write_str("the guest kernel panicked"),
            Self::Killed => f.write_str("killed on request"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
            Self::UnfitState(reason) => write!(f, "the saved state is unusable: {reason}"),
        }
    }
}

impl ExitReason {
    /// Returns the exit code of the VMM process.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::PoweredOff | Self::Killed => 0,
            Self::Failed(_) => 1,
            Self::Reset => 10,
            Self::Panicked(_) => 11,
            Self::UnfitState(_) => 12,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_reasons_keep_released_json_and_codes() {
        let cases = [
            (ExitReason::PoweredOff, r#"{"ending":"powered_off"}"#, 0),
            (ExitReason::Killed, r#"{"ending":"killed"}"#, 0),
            (ExitReason::Reset, r#"{"ending":"reset"}"#, 10),
            (
                ExitReason::Panicked(vec!["Kernel panic".into()]),
                r#"{"ending":"panicked","reason":["Kernel panic"]}"#,
                11,
            ),
            (
                ExitReason::Failed("vCPU 0: KVM stopped".into()),
                r#"{"ending":"failed","reason":"vCPU 0: KVM stopped"}"#,
                1,
            ),
        ];
        for (reason, json, code) in cases {
            assert_eq!(serde_json::to_string(&reason).unwrap(), json);
            assert_eq!(serde_json::from_str::<ExitReason>(json).unwrap(), reason);
            assert_eq!(reason.exit_code(), code);
        }
    }
}
