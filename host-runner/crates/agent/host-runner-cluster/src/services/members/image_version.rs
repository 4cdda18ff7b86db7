//! Gives all members of one revision of a service the same version of their image.
//!
//! The members that exist say which version that is. The pool [records](service_images) it for when none is left, as
//! after a crash, scaling to zero or a rollback.

use api::client::RequestContext;
use api::{ApiError, Architecture, CreateInstance, ErrorCode, HostSnapshot, RunState, Service};
use uuid::Uuid;

use crate::cluster::service_images::{self, PinnedImage};
use crate::images::ImageRef;
use crate::services::ServiceManager;

impl ServiceManager {
    /// Returns the version for a new member on `host`, unless no host has the image yet.
    pub(super) fn image_version(
        &self,
        service: &Service,
        host: &HostSnapshot,
        snapshots: &[HostSnapshot],
    ) -> Option<String> {
        let architecture = host.host.architecture();
        self.version_of_revision(service, architecture, snapshots)
            .or_else(|| self.current_version(service, architecture))
    }

    fn version_of_revision(
        &self,
        service: &Service,
        architecture: Architecture,
        snapshots: &[HostSnapshot],
    ) -> Option<String> {
        version_of_members(service, architecture, snapshots).or_else(|| {
            let mut pinned = service_images::list(&self.mesh.records, service.id).into_iter();
            let pin =
                pinned.find(|pin| (pin.revision, pin.architecture) == (service.revision, architecture))?;
            Some(pin.digest)
        })
    }

    /// Records the versions that a service's members run, and forgets those of revisions that it cannot return to.
    pub(super) async fn pin_image_versions(&self, service: &Service, snapshots: &[HostSnapshot]) {
        let previous = service.before.as_ref().map(|previous| previous.revision);
        let mut pinned = service_images::list(&self.mesh.records, service.id);
        pinned.retain(|pin| pin.revision == service.revision || Some(pin.revision) == previous);

        for architecture in architectures(snapshots) {
            let Some(digest) = version_of_members(service, architecture, snapshots) else {
                continue;
            };

            let pin = PinnedImage {
                revision: service.revision,
                architecture,
                image: service.spec.member.image.clone(),
                digest,
            };
            if !pinned.contains(&pin) {
                pinned.retain(|known| (known.revision, known.architecture) != (pin.revision, architecture));
                pinned.push(pin);
            }
        }

        pinned.retain(|_| !service.ended);
        self.save_pins(service, &pinned).await;
    }

    /// Lets a service go on with the current version of its image, because no host that is up has the recorded one.
    pub(super) async fn unpin_image_version(&self, service: &Service) {
        let mut pinned = service_images::list(&self.mesh.records, service.id);
        pinned.retain(|pin| pin.revision != service.revision);
        self.save_pins(service, &pinned).await;
    }

    async fn save_pins(&self, service: &Service, pinned: &[PinnedImage]) {
        if service_images::list(&self.mesh.records, service.id) == pinned {
            return;
        }

        let record = service_images::edit(&self.mesh.records, service.id, pinned);
        if let Err(error) = self.mesh.publish(vec![record]).await {
            tracing::warn!(service = service.spec.name, %error, "cannot record the version of the service's image");
        }
    }

    fn current_version(&self, service: &Service, architecture: Architecture) -> Option<String> {
        let peers = self.instances.admission.downloads.peers()?;
        peers.current_digest(&service.spec.member.image, architecture)
    }

    /// Returns whether the name of a service's image stands for another version than its members run.
    pub(in crate::services) fn has_newer_image(&self, service: &Service, snapshots: &[HostSnapshot]) -> bool {
        architectures(snapshots).into_iter().any(|architecture| {
            let running = self.version_of_revision(service, architecture, snapshots);
            running
                .zip(self.current_version(service, architecture))
                .is_some_and(|(running, current)| running != current)
        })
    }

    /// Adds a member on a host. Returns `false` while that is still copying the image.
    pub(super) async fn add_member_on(
        &self,
        host: Uuid,
        id: Uuid,
        member: CreateInstance,
        digest: Option<String>,
    ) -> Result<bool, ApiError> {
        let name = member.spec.image.clone();
        let member_name = member.spec.name.clone();

        if host == self.host_info.current().id {
            let downloads = &self.instances.admission.downloads;
            if digest.is_some()
                && !downloads
                    .provide_version(ImageRef::new(&name, digest.as_deref()))
                    .await?
            {
                return Ok(false);
            }
            self.add_member(id, member, digest).await?;
        } else {
            let unreachable = || {
                ApiError::new(
                    ErrorCode::Unreachable,
                    "the host chosen for the member is unreachable",
                )
            };
            let client = self.mesh.client(host).ok_or_else(unreachable)?;
            let context = RequestContext::generate();

            match digest {
                Some(digest) if !client.obtain_image_version(&context, &name, &digest).await? => {
                    return Ok(false);
                }
                Some(digest) => client.add_pinned_member(&context, id, &digest, &member).await?,
                None => client.add_member(&context, id, &member).await?,
            };
        }

        tracing::info!(member = member_name, %host, "added a service member");
        Ok(true)
    }
}

fn architectures(snapshots: &[HostSnapshot]) -> Vec<Architecture> {
    let mut architectures: Vec<_> = snapshots
        .iter()
        .map(|snapshot| snapshot.host.architecture())
        .collect();
    architectures.sort_by_key(|architecture| architecture.name());
    architectures.dedup();
    architectures
}

/// Returns the version of the oldest member of the current revision. A member may have failed for lack of its image.
fn version_of_members(
    service: &Service,
    architecture: Architecture,
    snapshots: &[HostSnapshot],
) -> Option<String> {
    let hosts = snapshots
        .iter()
        .filter(|snapshot| snapshot.host.architecture() == architecture);
    let members = hosts.flat_map(|snapshot| &snapshot.instances).filter(|instance| {
        let placement = &instance.spec.placement;
        placement.service == Some(service.id)
            && placement.revision == service.revision
            && !matches!(instance.state, RunState::Deleting | RunState::Failed)
    });

    let versions = members.filter_map(|member| Some((member.created_at, member.image_digest.as_ref()?)));
    versions.min().map(|(_, digest)| digest.clone())
}
