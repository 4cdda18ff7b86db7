//! Keeps container volumes out of stateless services, whose members are replaced at any time, unless the user has
//! declared them disposable.
//!
//! A request is refused only on evidence that it adds a volume. What passes without a declaration is not lost at once,
//! because a removed member with volumes goes to the recycle bin.

use std::collections::{BTreeMap, BTreeSet};

use api::{InstanceSpec, ServiceSpec};
use futures::future::join_all;

use crate::cluster::service_registry::ServiceError;
use crate::images::ImageStore;

/// The paths of the volumes that each image declares, by its name.
type DeclaredVolumes = BTreeMap<String, Vec<String>>;

/// Checks a request to create a service, or to change `current`.
pub async fn check_volumes(
    images: &ImageStore,
    current: Option<&ServiceSpec>,
    requested: &ServiceSpec,
) -> Result<(), ServiceError> {
    // Each lookup can wait for a registry, and all must fit into one request.
    let names = images_to_inspect(current, requested);
    let volumes = join_all(names.iter().map(|name| declared_volumes(images, name))).await;

    let declared: DeclaredVolumes = names.into_iter().zip(volumes).collect();
    match added_volume(current, requested, &declared) {
        Some(path) => Err(ServiceError::StatelessVolume { path }),
        None => Ok(()),
    }
}

/// Returns the images whose volumes [`added_volume`] needs to know.
fn images_to_inspect(current: Option<&ServiceSpec>, requested: &ServiceSpec) -> BTreeSet<String> {
    let member = &requested.member;
    let previous = undeclared_member(current);

    let is_unchanged = previous.is_some_and(|previous| {
        previous.image == member.image && own_volumes(previous) == own_volumes(member)
    });
    if is_unchanged || !needs_check(requested) {
        return BTreeSet::new();
    }

    let members = previous.into_iter().chain([member]);
    members.map(|member| member.image.clone()).collect()
}

/// Returns the path of a volume that `requested` adds to stateless members without a declaration.
fn added_volume(
    current: Option<&ServiceSpec>,
    requested: &ServiceSpec,
    declared: &DeclaredVolumes,
) -> Option<String> {
    if !needs_check(requested) {
        return None;
    }

    let all_volumes = |member: &InstanceSpec| {
        let mut paths = own_volumes(member);
        paths.extend(declared.get(&member.image).into_iter().flatten().cloned());
        paths
    };

    // A service from release 0.3.0 can have volumes without a declaration. Its clients cannot make one, and must still
    // be able to update and scale it, so those volumes may stay.
    let tolerated = undeclared_member(current).map(all_volumes).unwrap_or_default();

    // The user's own volumes come first, because the user knows of them.
    let own = own_volumes(&requested.member).into_iter();
    own.chain(all_volumes(&requested.member))
        .find(|path| !tolerated.contains(path))
}

/// Returns the member of an existing service whose volumes, if any, have no declaration.
fn undeclared_member(current: Option<&ServiceSpec>) -> Option<&InstanceSpec> {
    current.filter(|spec| needs_check(spec)).map(|spec| &spec.member)
}

/// Returns whether a service removes containers whose volumes, if any, nobody has given up.
fn needs_check(spec: &ServiceSpec) -> bool {
    spec.member.is_container() && !spec.keeps_data && spec.disposable_volumes != Some(true)
}

/// Returns the paths of the volumes that a member's settings add to those of its image.
fn own_volumes(member: &InstanceSpec) -> BTreeSet<String> {
    let settings = member.container.iter();
    settings
        .flat_map(|settings| settings.volumes.keys())
        .cloned()
        .collect()
}

/// Returns no volumes for an image that this host cannot inspect. Other hosts may have it, or it may be uploaded later.
async fn declared_volumes(images: &ImageStore, image: &str) -> Vec<String> {
    images.declared_volumes(image).await.unwrap_or_else(|error| {
        tracing::warn!(image, %error, "cannot tell whether a service's image has volumes");
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use api::{ContainerSettings, Mib, ServiceScale};

    use super::*;

    fn service(image: &str, volumes: &[&str]) -> ServiceSpec {
        let mut member = InstanceSpec::new("wiki", image, 1, Mib(128));
        let settings = ContainerSettings {
            volumes: volumes.iter().map(|path| ((*path).to_owned(), 0)).collect(),
            ..ContainerSettings::default()
        };
        member.container = Some(Box::new(settings));
        ServiceSpec::new("wiki", member, 80, ServiceScale::of(1, 2))
    }

    /// Returns the volume for which a request is refused. Only the images named `wiki` declare one.
    fn refused_volume(current: Option<&ServiceSpec>, requested: &ServiceSpec) -> Option<String> {
        let declared: DeclaredVolumes = images_to_inspect(current, requested)
            .into_iter()
            .filter(|image| image.starts_with("wiki:"))
            .map(|image| (image, vec!["/data".to_owned()]))
            .collect();
        added_volume(current, requested, &declared)
    }

    #[test]
    fn new_service_has_volumes_only_if_stateful_or_disposable() {
        let stateless = service("wiki:1", &[]);
        let with_own = service("plain:1", &["/cache"]);
        assert_eq!(refused_volume(None, &stateless).unwrap(), "/data");
        assert_eq!(refused_volume(None, &with_own).unwrap(), "/cache");

        let stateful = ServiceSpec {
            keeps_data: true,
            ..stateless.clone()
        };
        let disposable = ServiceSpec {
            disposable_volumes: Some(true),
            ..stateless
        };
        for accepted in [stateful, disposable, service("plain:1", &[])] {
            assert_eq!(refused_volume(None, &accepted), None);
        }
    }

    #[test]
    fn released_service_with_volumes_can_be_updated_and_scaled() {
        let current = service("wiki:1", &["/cache"]);
        let scaled_in = ServiceSpec {
            scale: ServiceScale::of(0, 1),
            ..current.clone()
        };

        for accepted in [
            scaled_in,
            service("wiki:2", &["/cache"]),
            service("plain:1", &["/data"]),
        ] {
            assert_eq!(refused_volume(Some(&current), &accepted), None);
        }
    }

    #[test]
    fn update_cannot_add_a_volume() {
        let current = service("plain:1", &["/cache"]);

        for requested in [
            service("wiki:1", &["/cache"]),
            service("plain:1", &["/cache", "/data"]),
        ] {
            assert_eq!(refused_volume(Some(&current), &requested).unwrap(), "/data");
        }
    }

    #[test]
    fn declaration_cannot_be_withdrawn_while_there_are_volumes() {
        let declared = |disposable| ServiceSpec {
            disposable_volumes: Some(disposable),
            ..service("wiki:1", &[])
        };

        let refused = refused_volume(Some(&declared(true)), &declared(false));
        assert_eq!(refused.unwrap(), "/data");
    }
}
