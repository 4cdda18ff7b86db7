//! Keeps container volumes out of stateless services, whose members are replaced at any time, unless the user has
//! declared them disposable.
//!
//! Only requests are checked, so a service that an earlier release has accepted keeps running.

use api::ServiceSpec;

use crate::cluster::service_registry::ServiceError;
use crate::images::ImageStore;

/// Checks a request to create a service, or to change `current`.
pub async fn check_volumes(
    images: &ImageStore,
    current: Option<&ServiceSpec>,
    requested: &ServiceSpec,
) -> Result<(), ServiceError> {
    if !endangers_volumes(current, requested) {
        return Ok(());
    }

    let member = &requested.member;
    let added = member
        .container
        .as_ref()
        .and_then(|settings| settings.volumes.keys().next());
    if let Some(path) = added {
        return Err(ServiceError::StatelessVolume { path: path.clone() });
    }

    let declared =
        images
            .declared_volumes(&member.image)
            .await
            .map_err(|error| ServiceError::UnknownVolumes {
                image: member.image.clone(),
                reason: error.message,
            })?;
    match declared.into_iter().next() {
        Some(path) => Err(ServiceError::StatelessVolume { path }),
        None => Ok(()),
    }
}

/// Returns whether a request leads to the removal of containers whose volumes, if any, nobody has given up.
fn endangers_volumes(current: Option<&ServiceSpec>, requested: &ServiceSpec) -> bool {
    let is_exempt = |spec: &ServiceSpec| {
        !spec.member.is_container() || spec.keeps_data || spec.disposable_volumes == Some(true)
    };
    if is_exempt(requested) {
        return false;
    }
    let Some(current) = current.filter(|current| !is_exempt(current)) else {
        return true;
    };

    let shrinks = requested.scale.members_min < current.scale.members_min
        || requested.scale.members_max < current.scale.members_max;
    shrinks || requested.member != current.member
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib, ServiceScale};

    use super::*;

    fn service(image: &str, members_min: u32) -> ServiceSpec {
        let member = InstanceSpec::new("wiki", image, 1, Mib(128));
        ServiceSpec::new("wiki", member, 80, ServiceScale::of(members_min, 2))
    }

    #[test]
    fn new_service_of_containers_is_checked_unless_stateful_or_disposable() {
        let stateful = ServiceSpec {
            keeps_data: true,
            ..service("wiki:1", 2)
        };
        let disposable = ServiceSpec {
            disposable_volumes: Some(true),
            ..service("wiki:1", 2)
        };

        assert!(endangers_volumes(None, &service("wiki:1", 2)));
        for exempt in [stateful, disposable, service("tiny-linux", 2)] {
            assert!(!endangers_volumes(None, &exempt));
        }
    }

    #[test]
    fn existing_service_is_checked_only_before_members_are_removed() {
        let current = service("wiki:1", 1);

        assert!(!endangers_volumes(Some(&current), &service("wiki:1", 2)));
        assert!(endangers_volumes(Some(&current), &service("wiki:1", 0)));
        assert!(endangers_volumes(Some(&current), &service("wiki:2", 1)));
    }
}
