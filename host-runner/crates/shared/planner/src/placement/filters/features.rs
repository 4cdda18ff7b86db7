//! Requires the host features that the instance uses.

use super::HostCandidate;
use crate::Refusal;

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let mut required = candidate.request.spec.features.iter();
    match required.find(|feature| !feature.is_among(&candidate.entry.features)) {
        None => Ok(()),
        Some(feature) => Err(Refusal::FeatureMissing {
            feature: feature.clone(),
        }),
    }
}
