//! Makes the hosts' images those of the pool.
//!
//! Each host publishes the list of its images as a [pool record](super::records). From all those lists, every host
//! works out by itself what it should copy, remove or list again; see [`catalog`]. The files travel only between
//! agents, by digest.

mod access;
mod catalog;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::Client;
use api::{
    ApiError, Architecture, ErrorCode, EventBody, HostSnapshot, Image, ImageState, PeerImage, PeerState,
    PoolImage, PoolRecord, Problem, Timestamp,
};
use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use self::catalog::{Chore, HostImages, ImageCatalog, alias_of};
use super::mesh::ClusterNetwork;
use crate::compute::manager::InstanceManager;
use crate::images::downloads::{DownloadManager, ImagePeers};
use crate::images::{Addition, ImageError, ImageStore};
use crate::state::events::EventLog;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::state_file::subscribe_to_saved_state;
use crate::sys::steady_clock::trusted_now;

/// The reason of an `image_not_found` that has no remedy.
const NOTHING_TO_DELETE: &str = "nothing_to_delete";
const HOSTS_PREFIX: &str = "image-hosts/";
const PASS_INTERVAL: Duration = Duration::from_secs(5);
const PASS_DEBOUNCE: Duration = Duration::from_millis(300);
/// A host's list expires, so that neither the pool nor its backups keep those of former hosts.
const LIST_LIFETIME_MS: i64 = 90 * 24 * 3600 * 1000;
/// What fits into one record.
const LISTED_IMAGES_MAX: usize = 250;
const DELETED_NAMES_MAX: usize = 100;
/// A host that is down for longer no longer counts as keeping a copy.
const LOST_AFTER: Duration = Duration::from_secs(3600);
/// How long a host waits to hear from a member before it chooses keepers without that one.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// Doubles with each failure.
const COPY_RETRY_DELAY_MIN: Duration = Duration::from_secs(30);
const COPY_RETRY_DELAY_MAX: Duration = Duration::from_secs(15 * 60);
/// Time for the second copy of a large image, before its absence is a problem.
const SINGLE_COPY_GRACE: Duration = Duration::from_secs(3600);

fn names_prefix(architecture: Architecture) -> String {
    format!("image-names/{}/", architecture.name())
}

/// Keeps this host's images in step with the pool's.
#[derive(Debug)]
pub struct PoolImages {
    mesh: Arc<ClusterNetwork>,
    instances: Arc<InstanceManager>,
    events: Arc<EventLog>,
    /// Held from reading the store until the result is stored, so that an older list never overwrites a newer one.
    publishing: Semaphore,
    memory: Mutex<Memory>,
}

/// What a restart may forget.
#[derive(Debug, Default)]
struct Memory {
    down_since: BTreeMap<Uuid, Instant>,
    /// The members that are not up or have published no list.
    unheard_since: BTreeMap<Uuid, Instant>,
    /// By digest.
    failures: BTreeMap<String, CopyFailure>,
    /// The irreplaceable images that only this host has, by name.
    single_since: BTreeMap<String, Instant>,
    offers: Vec<PeerImage>,
}

#[derive(Debug, Clone, Copy)]
struct CopyFailure {
    at: Instant,
    retry_delay: Duration,
}

impl PoolImages {
    pub fn new(
        mesh: &Arc<ClusterNetwork>,
        instances: &Arc<InstanceManager>,
        events: &Arc<EventLog>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            mesh: Arc::clone(mesh),
            instances: Arc::clone(instances),
            events: Arc::clone(events),
            publishing: Semaphore::new(1),
            memory: Mutex::default(),
        });
        this.downloads().set_peers(Arc::<Self>::downgrade(&this));
        this
    }

    fn downloads(&self) -> &Arc<DownloadManager> {
        &self.instances.admission.downloads
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn architecture(&self) -> Architecture {
        self.mesh.host_info().current().architecture()
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ImageStore) -> Result<T, ImageError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let store = Arc::clone(&self.instances.admission.images);
        let finished = spawn_blocking_thread(move || work(&store)).await;
        let result = finished.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        result.map_err(|error| error.to_api())
    }

    /// Returns the lists of the pool's members.
    fn lists(&self) -> BTreeMap<Uuid, HostImages> {
        let pool = self.mesh.host_info().cluster_config().ok();
        let is_member = |host: &Uuid| {
            *host == self.host() || pool.as_ref().is_some_and(|pool| pool.member(*host).is_some())
        };

        let parse = |record: PoolRecord| {
            let host = record
                .key
                .strip_prefix(HOSTS_PREFIX)?
                .parse()
                .ok()
                .filter(is_member)?;
            Some((host, record.parse()?))
        };
        self.mesh
            .records
            .list(HOSTS_PREFIX)
            .into_iter()
            .filter_map(parse)
            .collect()
    }

    fn catalog(&self, architecture: Architecture) -> ImageCatalog {
        let mut hosts = self.lists();
        hosts.retain(|_, list| list.architecture == architecture);

        let prefix = names_prefix(architecture);
        let parse =
            |record: PoolRecord| Some((record.key.strip_prefix(&prefix)?.to_owned(), record.parse()?));
        let names = self
            .mesh
            .records
            .list(&prefix)
            .into_iter()
            .filter_map(parse)
            .collect();

        let info = self.mesh.host_info().current();
        let peers = info.links.iter().flat_map(|status| &status.machines);
        let up = peers
            .filter(|peer| peer.state == PeerState::Up)
            .map(|peer| peer.machine);
        let reachable = up.chain([info.id]).collect();

        ImageCatalog {
            hosts,
            names,
            reachable,
        }
    }

    fn catalogs(&self) -> Vec<(Architecture, ImageCatalog)> {
        let mut catalogs = Vec::<(Architecture, _)>::new();
        for list in self.lists().into_values() {
            if catalogs.iter().all(|(known, _)| *known != list.architecture) {
                catalogs.push((list.architecture, self.catalog(list.architecture)));
            }
        }
        catalogs
    }

    /// Tells the pool what this host has, and which of it users have added.
    pub async fn publish(&self) -> Result<(), ApiError> {
        let _permit = self.publishing.acquire().await;
        self.publish_with(None).await
    }

    /// Deletes this host's copy of an image. The pool learns in one step that it is gone and must not come back.
    ///
    /// Succeeds without a copy if the pool has deleted the image, because every host then removes its own by itself.
    pub async fn remove_own_copy(&self, name: &str) -> Result<(), ApiError> {
        let _permit = self.publishing.acquire().await;
        let image = name.to_owned();
        match self.with_store(move |store| store.remove(&image)).await {
            Err(error) if error.code == ErrorCode::ImageNotFound => {
                let names = self.catalog(self.architecture()).names;
                let is_deleted = names.get(name).is_some_and(|record| record.current.is_none());
                return if is_deleted {
                    Ok(())
                } else {
                    Err(error.with("why", NOTHING_TO_DELETE))
                };
            }
            removed => removed?,
        }
        self.instances.admission.images.changed.notify_one();

        if let Err(error) = self.publish_with(Some(name)).await {
            tracing::warn!(image = name, %error, "cannot tell the pool of a deleted image yet");
        }
        Ok(())
    }

    /// The caller must hold the permit.
    async fn publish_with(&self, deleted: Option<&str>) -> Result<(), ApiError> {
        // The host may have changed pools since the last merge.
        self.mesh.merge_records(Vec::new())?;

        // An addition is marked before it is listed, so this order misses no mark.
        let (images, mut additions) = self
            .with_store(|store| Ok((store.list_for_peers()?, store.additions())))
            .await?;
        additions.retain(|name, (digest, _)| {
            images
                .iter()
                .any(|copy| copy.image.name == *name && copy.image.digest == *digest)
        });

        let catalog = self.catalog(self.architecture());
        let mut records = Vec::new();
        for (name, (digest, addition)) in &additions {
            // Another host took the name at the same time, or while this one was cut off. Both versions stay.
            if *addition == Addition::New && catalog.has_rival(self.host(), name, digest) {
                continue;
            }

            let decision = catalog.decide(name, Some(digest));
            if catalog
                .names
                .get(name)
                .map_or(!decision.replaced.is_empty(), |known| *known != decision)
            {
                let key = names_prefix(self.architecture()) + name;
                records.push(self.mesh.records.note(&key, json!(decision)));
            }
        }
        for (name, record) in catalog.pardons(self.host()) {
            if !additions.contains_key(name) {
                let key = names_prefix(self.architecture()) + name;
                records.push(self.mesh.records.note(&key, json!(record)));
            }
        }
        records.extend(self.changed_list(&catalog, images, deleted));

        self.mesh.publish(records).await?;
        self.with_store(move |store| {
            additions
                .iter()
                .try_for_each(|(name, (digest, _))| store.acknowledge_addition(name, digest))
        })
        .await
    }

    /// Returns this host's record, if the stored one differs or is getting old.
    fn changed_list(
        &self,
        catalog: &ImageCatalog,
        mut images: Vec<PeerImage>,
        deleted: Option<&str>,
    ) -> Option<PoolRecord> {
        let now = trusted_now();
        let info = self.mesh.host_info().current();
        let previous = catalog.hosts.get(&info.id);

        if images.len() > LISTED_IMAGES_MAX {
            images.sort_by_cached_key(|copy| self.downloads().is_reproducible(&copy.image));
            images.truncate(LISTED_IMAGES_MAX);
            images.sort_by(|left, right| left.image.name.cmp(&right.image.name));
        }

        let mut deletions = Vec::from_iter(previous.map(|list| list.deleted.clone()).unwrap_or_default());
        deletions.retain(|(name, _)| images.iter().all(|copy| copy.image.name != *name));
        deletions.sort_by_key(|(_, at)| *at);
        deletions.extend(deleted.map(|name| (name.to_owned(), now)));
        deletions.drain(..deletions.len().saturating_sub(DELETED_NAMES_MAX));

        let mut memory = self.memory();
        memory
            .failures
            .retain(|_, failure| failure.at.elapsed() < 2 * COPY_RETRY_DELAY_MAX);
        let waiting = memory
            .failures
            .iter()
            .filter(|(_, failure)| failure.at.elapsed() < failure.retry_delay);
        let list = HostImages {
            architecture: info.architecture(),
            images,
            takes_copies: !info.witness && info.door.is_none() && info.draining != Some(true),
            deleted: deletions.into_iter().collect(),
            failed: waiting.map(|(digest, _)| digest.clone()).collect(),
        };

        let record = self
            .mesh
            .records
            .note(&format!("{HOSTS_PREFIX}{}", info.id), json!(list));
        let is_fresh = record
            .expires_at
            .is_some_and(|end| end.unix_ms() - now.unix_ms() > LIST_LIFETIME_MS * 2 / 3);
        (previous != Some(&list) || !is_fresh).then(|| PoolRecord {
            expires_at: Timestamp::from_unix_ms(now.unix_ms() + LIST_LIFETIME_MS),
            ..record
        })
    }

    /// Lists every version that a host of the pool lists.
    pub fn list(&self) -> Vec<PoolImage> {
        let mut versions = BTreeMap::new();
        for (architecture, catalog) in self.catalogs() {
            for (_, PeerImage { image, .. }) in catalog.copies() {
                let key = (image.name.clone(), architecture.name(), image.digest.clone());
                versions.entry(key).or_insert_with(|| PoolImage {
                    architecture,
                    hosts: catalog.holders(image).collect(),
                    is_current: catalog
                        .current(&image.name)
                        .is_some_and(|current| current.image.digest == image.digest),
                    is_reproducible: self.downloads().is_reproducible(image),
                    is_shared: Some(self.is_shared(&catalog, image)),
                    image: image.clone(),
                });
            }
        }
        versions.into_values().collect()
    }

    /// Deletes an image from the pool. `snapshots` are those of the hosts that are up.
    pub async fn remove(&self, name: &str, snapshots: &[HostSnapshot]) -> Result<(), ApiError> {
        let instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let users: Vec<_> = instances
            .filter(|instance| instance.spec.image == name)
            .map(|instance| instance.spec.name.clone())
            .collect();
        check_unused(name, &users)?;

        self.publish().await?;
        let mut records = Vec::new();
        for (architecture, catalog) in self.catalogs() {
            if catalog.has_name(name) {
                let key = names_prefix(architecture) + name;
                records.push(self.mesh.records.note(&key, json!(catalog.decide(name, None))));
            }
        }

        if records.is_empty() {
            let message = format!("no host of the pool has an intact image {name}");
            let error = ApiError::new(ErrorCode::ImageNotFound, message).with("image", name);
            return Err(error.with("why", NOTHING_TO_DELETE));
        }
        records.extend(self.share_deletion(name));
        self.mesh.publish(records).await?;

        self.tidy().await?;
        Ok(())
    }

    /// Returns the names of the images that the pool would lose with a host.
    pub fn last_copies_on(&self, host: Uuid, snapshots: &[HostSnapshot]) -> Vec<String> {
        let Some(own) = snapshots.iter().find(|snapshot| snapshot.host.id == host) else {
            return Vec::new();
        };
        let catalog = self.catalog(own.host.architecture());

        // An older agent publishes no list, and a host that is down sends no snapshot.
        let reported = snapshots
            .iter()
            .filter(|other| other.host.id != host)
            .flat_map(|other| &other.images);
        let listed = catalog
            .copies()
            .filter(|(other, _)| !catalog.reachable.contains(other));
        let elsewhere: Vec<&Image> = reported.chain(listed.map(|(_, copy)| &copy.image)).collect();

        let is_last = |image: &&Image| {
            let alias = alias_of(image);
            let is_copy = |other: &&Image| {
                other.state == ImageState::Ready && (other.digest == image.digest || other.name == alias)
            };
            image.state == ImageState::Ready
                && !elsewhere.iter().any(is_copy)
                && !catalog.is_replaced(&image.name, &image.digest)
                && !self.downloads().is_reproducible(image)
        };
        own.images
            .iter()
            .filter(is_last)
            .map(|image| image.name.clone())
            .collect()
    }

    /// Keeps this host's images and settings in step with the pool until cancelled.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut changes = subscribe_to_saved_state();
            let mut schedule = Periodic::fixed_delay(PASS_INTERVAL, &cancel);
            let mut copying = None::<AbortOnDropHandle<()>>;

            while schedule.next_pass_or(changes.changed()).await {
                match cancel.run_until_cancelled(Box::pin(self.pass())).await {
                    // One at a time, because instances may be waiting for others.
                    Some(Ok(Some(image))) if copying.as_ref().is_none_or(AbortOnDropHandle::is_finished) => {
                        let task = tokio::spawn(Box::pin(Arc::clone(&self).copy(image)));
                        copying = Some(AbortOnDropHandle::new(task));
                    }
                    Some(Err(error)) => {
                        tracing::warn!(%error, "cannot share this host's images with the pool");
                    }
                    _ => {}
                }
                cancel
                    .run_until_cancelled(tokio::time::sleep(PASS_DEBOUNCE))
                    .await;
            }
        })
    }

    /// Returns the next version to copy.
    async fn pass(&self) -> Result<Option<Image>, ApiError> {
        if let Err(error) = self.follow_sources().await {
            tracing::warn!(%error, "cannot apply the pool's registry settings");
        }
        self.publish().await?;
        let next = self.tidy().await?;

        let catalog = self.catalog(self.architecture());
        self.track_single_copies(&catalog);

        let own = catalog
            .hosts
            .get(&self.host())
            .map(|list| list.images.as_slice())
            .unwrap_or_default();
        let offers = offers_in(&catalog, self.host(), own.iter().map(|copy| &copy.image));

        let mut memory = self.memory();
        if memory.offers != offers {
            memory.offers.clone_from(&offers);
            self.events
                .publish(&EventBody::PeerImagesChanged { images: offers });
        }
        Ok(next)
    }

    /// Does the chores that take no time, and returns the first version to copy.
    async fn tidy(&self) -> Result<Option<Image>, ApiError> {
        let catalog = self.catalog(self.architecture());
        let is_reproducible = |image: &Image| self.downloads().is_reproducible(image);
        let chores = catalog.chores(
            self.host(),
            &self.lost_hosts(&catalog),
            trusted_now(),
            is_reproducible,
        );

        let is_settled = self.is_settled(&catalog);
        let mut next = None;
        let mut has_changed = false;
        for chore in chores {
            let done = match chore {
                Chore::Copy(_) if !is_settled => continue,
                Chore::Copy(image) => {
                    next.get_or_insert(image);
                    continue;
                }
                Chore::Remove(image) if !self.instances.names_using_image(&image.name).await.is_empty() => {
                    continue;
                }
                Chore::Remove(image) => {
                    tracing::info!(
                        image = image.name,
                        "removing an image that was deleted from the pool"
                    );
                    self.with_store(move |store| store.remove_version(&image.name, &image.digest))
                        .await
                }
                Chore::Alias(image) => {
                    self.with_store(move |store| {
                        store.add_alias(&image.name, &image.digest, &alias_of(&image))
                    })
                    .await
                }
            };

            // The store is usually just busy with an import, and the next pass tries again.
            has_changed |= done
                .inspect_err(|error| tracing::debug!(%error, "cannot tidy the image store"))
                .is_ok();
        }

        if has_changed {
            self.instances.admission.images.changed.notify_one();
            self.publish().await?;
        }
        Ok(next)
    }

    /// Returns whether the other hosts can be expected to know the same members. Just after a join or a restart they
    /// do not, and several of them would each choose itself as the keeper of an image.
    fn is_settled(&self, catalog: &ImageCatalog) -> bool {
        let Ok(pool) = self.mesh.host_info().cluster_config() else {
            return true;
        };
        let lists = self.lists();
        let unheard = pool
            .active_members()
            .map(|member| member.machine)
            .filter(|host| !(lists.contains_key(host) && catalog.reachable.contains(host)));

        let known = &mut self.memory().unheard_since;
        let since = |host| (host, known.get(&host).copied().unwrap_or_else(Instant::now));
        *known = unheard.map(since).collect();
        known.values().all(|since| since.elapsed() > SETTLE_TIME)
    }

    fn track_single_copies(&self, catalog: &ImageCatalog) {
        let lost = self.lost_hosts(catalog);
        let single: Vec<&Image> = catalog
            .single_copies(self.host(), &lost)
            .filter(|image| !self.downloads().is_reproducible(image))
            .collect();

        let known = &mut self.memory().single_since;
        let since = |image: &Image| known.get(&image.name).copied().unwrap_or_else(Instant::now);
        *known = single
            .into_iter()
            .map(|image| (image.name.clone(), since(image)))
            .collect();
    }

    /// Reports the irreplaceable images that have long been on this host alone.
    pub fn problem(&self) -> Option<Problem> {
        let memory = self.memory();
        let overdue = memory
            .single_since
            .iter()
            .filter(|(_, since)| since.elapsed() > SINGLE_COPY_GRACE);

        let images: Vec<String> = overdue.map(|(name, _)| name.clone()).collect();
        (!images.is_empty()).then_some(Problem::ImagesNotCopied { images })
    }

    fn lost_hosts(&self, catalog: &ImageCatalog) -> BTreeSet<Uuid> {
        let down_since = &mut self.memory().down_since;
        down_since.retain(|host, _| catalog.hosts.contains_key(host) && !catalog.reachable.contains(host));

        let down = catalog
            .hosts
            .keys()
            .filter(|host| !catalog.reachable.contains(host));
        down.copied()
            .filter(|host| down_since.entry(*host).or_insert_with(Instant::now).elapsed() > LOST_AFTER)
            .collect()
    }

    async fn copy(self: Arc<Self>, image: Image) {
        let result = self.downloads().copy_and_wait(&image).await;
        let listed = self.instances.admission.images.describe(&image.name).await;
        if listed.is_ok_and(|boot| boot.digest == image.digest) {
            return;
        }

        // The image was deleted or its host went down, which is no failure of this one.
        let code = result.err().map(|error| error.code);
        if code == Some(ErrorCode::ImageNotFound) {
            self.downloads().cancel_copy(&image.name);
        }

        let failures = &mut self.memory().failures;
        let retry_delay = match failures.get(&image.digest) {
            _ if code == Some(ErrorCode::Cancelled) => COPY_RETRY_DELAY_MAX,
            Some(last) => COPY_RETRY_DELAY_MAX.min(2 * last.retry_delay),
            None => COPY_RETRY_DELAY_MIN,
        };
        let at = Instant::now();
        failures.insert(image.digest, CopyFailure { at, retry_delay });
    }
}

/// Refuses to delete an image from which these instances were created.
pub fn check_unused(name: &str, users: &[String]) -> Result<(), ApiError> {
    if users.is_empty() {
        return Ok(());
    }

    let instances = users.join(", ");
    let message = format!("cannot delete image {name}: it is needed to start {instances}; delete them first");
    Err(ApiError::new(ErrorCode::ImageInUse, message)
        .with("image", name)
        .with("instances", instances))
}

fn offers_in<'a>(catalog: &ImageCatalog, host: Uuid, own: impl Iterator<Item = &'a Image>) -> Vec<PeerImage> {
    let intact = own.filter(|image| image.state == ImageState::Ready);
    let digests: BTreeMap<&str, &str> = intact
        .map(|image| (image.name.as_str(), image.digest.as_str()))
        .collect();

    let offer = |name| catalog.offer(host, name, digests.get(name).copied()).cloned();
    catalog.names().into_iter().filter_map(offer).collect()
}

impl ImagePeers for PoolImages {
    fn host(&self) -> Uuid {
        self.mesh.host_info().current().id
    }

    fn reachable(&self) -> Vec<(Uuid, Client)> {
        let lists = self.lists();
        let architecture = self.architecture();

        // The list of a host that has just joined takes some rounds of gossip to arrive.
        let mut peers = self.mesh.reachable_peers();
        peers.retain(|(host, _)| {
            lists
                .get(host)
                .is_none_or(|list| list.architecture == architecture)
        });
        peers
    }

    fn offer(&self, name: &str, local: Option<&str>) -> Option<PeerImage> {
        self.catalog(self.architecture())
            .offer(self.host(), name, local)
            .cloned()
    }

    fn offers(&self, local: &[Image]) -> Vec<PeerImage> {
        offers_in(&self.catalog(self.architecture()), self.host(), local.iter())
    }

    fn versions_elsewhere(&self, name: &str) -> Vec<Image> {
        let (catalog, own) = (self.catalog(self.architecture()), self.host());
        let others = catalog.live_copies(name).filter(|(host, _)| *host != own);
        others.map(|(_, image)| image.clone()).collect()
    }

    fn current_digest(&self, name: &str, architecture: Architecture) -> Option<String> {
        Some(self.catalog(architecture).available(name)?.image.digest.clone())
    }

    fn announce(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Err(error) = self.publish().await {
                tracing::warn!(%error, "cannot tell the pool of a new image yet");
            }
        })
    }
}
