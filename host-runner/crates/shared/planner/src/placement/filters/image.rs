//! Requires the instance's image to be available and intact.

use super::HostCandidate;
use crate::{ImageState, Refusal};

pub(super) fn check(candidate: &HostCandidate<'_>) -> Result<(), Refusal> {
    let Some(required) = candidate.request.spec.image else {
        return Ok(());
    };
    let image = || candidate.detail(candidate.request.pool.symbols().images.resolve(required));
    match candidate.entry.image(required) {
        Some(ImageState::Ready) => Ok(()),
        Some(ImageState::Corrupt) => Err(Refusal::ImageCorrupt { image: image() }),
        Some(ImageState::Unknown) | None => Err(Refusal::ImageMissing { image: image() }),
    }
}
