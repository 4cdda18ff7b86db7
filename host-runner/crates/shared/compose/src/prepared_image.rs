//! The pool's copy of the default image with Docker installed, which saves new apps that step.

use api::{Image, ImageState, InstanceSpec};

use crate::instance::DEFAULT_IMAGE;

/// The agents build and replace the image of this name.
pub const PREPARED_IMAGE: &str = "millpond-apps";

/// Returns the prepared image that a host would use, unless the user has replaced its base since.
pub fn find_prepared_image<'a>(find_image: impl Fn(&str) -> Option<&'a Image>) -> Option<&'a Image> {
    let prepared = find_image(PREPARED_IMAGE).filter(|image| image.state == ImageState::Ready)?;
    let is_outdated = find_image(DEFAULT_IMAGE).is_some_and(|base| base.created_at > prepared.created_at);

    (!is_outdated).then_some(prepared)
}

/// Bases a new app on the prepared image, given whether each host that may run it has that. The image must not decide
/// the placement, so one host without it is enough to keep the default.
pub fn prefer_prepared_image(spec: &mut InstanceSpec, is_on_hosts: &[bool]) {
    if spec.image == DEFAULT_IMAGE && !is_on_hosts.is_empty() && !is_on_hosts.contains(&false) {
        PREPARED_IMAGE.clone_into(&mut spec.image);
    }
}
