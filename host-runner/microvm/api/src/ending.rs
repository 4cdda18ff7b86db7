//! How a machine ended.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How a machine ended: what the monitor writes into the ending file, and answers when it is told to end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "ending", content = "reason")]
pub enum Ending {
    /// The guest turned itself off.
    PoweredOff,
    /// The guest reset itself: whoever started the machine starts it again.
    Reset,
    /// Its kernel panicked: the end of what the console said.
    Panicked(Vec<String>),
    /// It was told to end.
    Killed,
    /// It could not go on.
    Failed(String),
    /// It began with a saved state, and failed before its guest knew who it is: whoever started the machine lets it boot.
    UnfitState(String),
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PoweredOff => f.write_str("the guest turned itself off"),
            Self::Reset => f.write_str("the guest reset itself"),
            Self::Panicked(_) => f.write_str("the guest's kernel panicked"),
            Self::Killed => f.write_str("told to end"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
            Self::UnfitState(reason) => write!(f, "the saved state is of no use: {reason}"),
        }
    }
}

impl Ending {
    /// The monitor's exit code.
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
    fn each_end_is_written_as_it_was_released() {
        let endings = [
            (Ending::PoweredOff, r#"{"ending":"powered_off"}"#, 0),
            (Ending::Killed, r#"{"ending":"killed"}"#, 0),
            (Ending::Reset, r#"{"ending":"reset"}"#, 10),
            (
                Ending::Panicked(vec!["Kernel panic".into()]),
                r#"{"ending":"panicked","reason":["Kernel panic"]}"#,
                11,
            ),
            (
                Ending::Failed("vCPU 0: KVM stopped".into()),
                r#"{"ending":"failed","reason":"vCPU 0: KVM stopped"}"#,
                1,
            ),
        ];
        for (ending, text, code) in endings {
            assert_eq!(serde_json::to_string(&ending).unwrap(), text);
            assert_eq!(serde_json::from_str::<Ending>(text).unwrap(), ending);
            assert_eq!(ending.exit_code(), code);
        }
    }
}
