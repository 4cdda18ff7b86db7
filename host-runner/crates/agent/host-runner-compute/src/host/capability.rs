//! Constructor for the result of a `doctor` check.

use api::{Capability, CapabilityName, CapabilityState};

pub(super) fn capability(
    name: CapabilityName,
    state: CapabilityState,
    finding: impl Into<String>,
    remedy: Option<&str>,
) -> Capability {
    Capability {
        name,
        state,
        finding: finding.into(),
        remedy: remedy.map(str::to_owned),
    }
}
