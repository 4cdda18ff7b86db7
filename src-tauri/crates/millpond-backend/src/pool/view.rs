//! State of the pool view. Host sessions apply snapshots and events to it, and it tracks which changes have
//! yet to be pushed to the UI or persisted.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use api::{
    CatalogueImage, Event, EventBody, HostInfo, HostSnapshot, HostUsage, Image, ImageDownload, Instance,
    InstanceUsage, PowerAction, RunState, Timestamp,
};
use catalogue::Catalogue;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::activity_feed::{
    ActivityEvent, host_change_event, instance_events, reboot_event, removal_event, scaling_events,
};
use super::locations::{InstanceLocation, LocationTracker};
use super::names::NameCounters;
use super::usage::LoadHistories;
use crate::contract::{ConnectionState, PlacedInstance, PoolDelta, PoolHost, PoolSnapshot};

/// Maximum number of metrics-only host and instance updates in one delta. This is about 400 KiB of JSON,
/// which the UI can process between two frames.
pub const METRIC_UPDATES_PER_PUSH: usize = 500;

/// How long after a power request a disconnect is attributed to it. The host first shuts down its instances,
/// which takes up to three minutes.
const POWER_OFF_TIMEOUT_MS: i64 = 5 * 60 * 1000;
/// How long a restart may take before the host counts as unreachable. Allows for shutting down instances and
/// for slow server firmware.
const RESTART_TIMEOUT_MS: i64 = 10 * 60 * 1000;

/// Two addresses in the pool refer to the same host.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this host is already in the pool as {name}")]
pub struct DuplicateHostError {
    /// Name of the existing entry.
    pub name: String,
}

/// Last known state of all hosts and instances, and the changes since the last published version.
///
/// Reads no clock and performs no I/O. Deltas contain complete objects and are idempotent, so a client whose
/// snapshot is newer than a delta's base version loses nothing.
#[derive(Debug, Default)]
pub struct LivePoolView {
    version: u32,
    hosts: Vec<TrackedHost>,
    instances: HashMap<Uuid, PlacedInstance>,
    /// Load history of the pool's current hosts, as a fraction of all their threads.
    pub(super) host_loads: LoadHistories,
    /// Load history of the view's current instances, in threads.
    pub(super) instance_loads: LoadHistories,
    locations: LocationTracker,
    name_counters: NameCounters,
    /// Hosts whose state has changed since it was last cached.
    unsaved: BTreeSet<Uuid>,
    /// Catalogue images that hosts offer in addition to the built-in ones, by name.
    extra_catalogue_images: BTreeMap<String, CatalogueImage>,
    /// Whether those images have changed since the UI was last notified.
    catalogue_changed: bool,
    pending: PendingChanges,
}

/// A host's state as cached for the next start of the app, when the host may be unreachable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CachedHost {
    #[serde(rename = "host")]
    pub info: HostInfo,
    /// Latest usage sample.
    pub usage: Option<HostUsage>,
    pub images: Vec<Image>,
    /// Names of the images that the host obtains on demand.
    #[serde(rename = "fetches", default)]
    pub on_demand_images: Vec<String>,
    pub instances: Vec<Instance>,
    /// Whether the host was powered off or suspended.
    #[serde(default)]
    pub asleep: bool,
}

/// A host in the view, with bookkeeping that the UI does not see.
#[derive(Debug)]
struct TrackedHost {
    host: PoolHost,
    /// Whether a snapshot has been applied in this run. Until then, differences are not reported as activity.
    has_snapshot: bool,
    /// The last requested power action and its time, until the host disconnects.
    power_request: Option<(PowerAction, Timestamp)>,
}

/// Ids of the objects that changed since the last published version.
#[derive(Debug, Default)]
struct PendingChanges {
    hosts: BTreeSet<Uuid>,
    removed_hosts: BTreeSet<Uuid>,
    instances: BTreeSet<Uuid>,
    removed_instances: BTreeSet<Uuid>,
    /// Objects for which only metrics changed.
    host_metrics: IdQueue,
    instance_metrics: IdQueue,
}

impl PendingChanges {
    fn has_no_state_changes(&self) -> bool {
        self.hosts.is_empty()
            && self.removed_hosts.is_empty()
            && self.instances.is_empty()
            && self.removed_instances.is_empty()
    }

    fn metric_update_count(&self) -> usize {
        self.host_metrics.len() + self.instance_metrics.len()
    }
}

/// How soon pending changes should be pushed to the UI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushUrgency {
    /// Nothing has changed.
    None,
    /// Only metrics have changed, and the updates fit in one push.
    Low,
    /// The user may be waiting for a change, or the updates do not fit in one push.
    High,
}

impl LivePoolView {
    /// Returns the full view, labelled with the last published version. Take the pending delta first, or the
    /// version will not match the contents.
    pub fn snapshot(&self) -> PoolSnapshot {
        let mut instances: Vec<PlacedInstance> = self.instances.values().cloned().collect();
        instances.sort_by_key(|placed| (placed.instance.created_at, placed.instance.id));
        PoolSnapshot {
            version: self.version,
            hosts: self.hosts.iter().map(|entry| entry.host.clone()).collect(),
            instances,
        }
    }

    /// Returns how soon [`take_delta`](Self::take_delta) should be called.
    pub fn urgency(&self) -> PushUrgency {
        match (
            self.pending.has_no_state_changes(),
            self.pending.metric_update_count(),
        ) {
            (false, _) => PushUrgency::High,
            (true, 0) => PushUrgency::None,
            (true, metric_updates) if metric_updates > METRIC_UPDATES_PER_PUSH => PushUrgency::High,
            (true, _) => PushUrgency::Low,
        }
    }

    /// Returns the changes since the last call as the next version, or `None` if there are none. Includes at
    /// most [`METRIC_UPDATES_PER_PUSH`] metrics-only updates, oldest first; the rest stay queued.
    pub fn take_delta(&mut self) -> Option<PoolDelta> {
        self.take_limited_delta(METRIC_UPDATES_PER_PUSH)
    }

    /// Like [`take_delta`](Self::take_delta), but without a limit on metrics-only updates.
    pub fn take_full_delta(&mut self) -> Option<PoolDelta> {
        self.take_limited_delta(usize::MAX)
    }

    fn take_limited_delta(&mut self, metric_updates_max: usize) -> Option<PoolDelta> {
        if self.urgency() == PushUrgency::None {
            return None;
        }
        let pending = &mut self.pending;
        let mut hosts = std::mem::take(&mut pending.hosts);
        hosts.extend(pending.host_metrics.take(metric_updates_max));
        let metric_updates_left = metric_updates_max.saturating_sub(hosts.len());
        let mut instances = std::mem::take(&mut pending.instances);
        instances.extend(pending.instance_metrics.take(metric_updates_left));
        let removed_hosts = std::mem::take(&mut pending.removed_hosts);
        let removed_instances = std::mem::take(&mut pending.removed_instances);
        let from = self.version;
        self.version = from.wrapping_add(1);
        Some(PoolDelta {
            from,
            to: self.version,
            hosts: self
                .hosts()
                .filter(|host| hosts.contains(&host.id))
                .cloned()
                .collect(),
            removed_hosts: removed_hosts.into_iter().collect(),
            instances: instances
                .iter()
                .filter_map(|id| self.instances.get(id).cloned())
                .collect(),
            removed_instances: removed_instances.into_iter().collect(),
        })
    }

    /// Returns the host with the given pool id.
    pub fn host(&self, id: Uuid) -> Option<&PoolHost> {
        self.hosts
            .iter()
            .map(|entry| &entry.host)
            .find(|host| host.id == id)
    }

    /// Returns the catalogue images that hosts offer in addition to the built-in ones.
    pub fn extra_catalogue_images(&self) -> impl Iterator<Item = &CatalogueImage> {
        self.extra_catalogue_images.values()
    }

    /// Sets the progress of an image that this computer is relaying to a host. `None` clears it.
    pub fn set_relay_progress(&mut self, host: Uuid, image: &str, progress: Option<ImageDownload>) {
        let Some(entry) = self.entry_mut(host) else {
            return;
        };
        let relays = &mut entry.host.relays;
        relays.retain(|relay| relay.image != image);
        relays.extend(progress);
        self.pending.hosts.insert(host);
    }

    /// Returns whether the hosts' catalogue images have changed since the last call.
    pub fn take_catalogue_changed(&mut self) -> bool {
        std::mem::take(&mut self.catalogue_changed)
    }

    /// Returns all hosts in the order in which they were added.
    pub fn hosts(&self) -> impl Iterator<Item = &PoolHost> {
        self.hosts.iter().map(|entry| &entry.host)
    }

    pub fn instance(&self, id: Uuid) -> Option<&PlacedInstance> {
        self.instances.get(&id)
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.instances.len()
    }

    /// Returns the version under which the current state has been published, or will be by the next delta.
    pub(super) fn current_version(&self) -> u32 {
        match self.urgency() {
            PushUrgency::None => self.version,
            PushUrgency::Low | PushUrgency::High => self.version.wrapping_add(1),
        }
    }

    /// Returns all instances sorted by id, so that decisions do not depend on hash map order.
    pub(crate) fn instances_by_id(&self) -> impl Iterator<Item = &PlacedInstance> {
        let mut placed: Vec<&PlacedInstance> = self.instances.values().collect();
        placed.sort_unstable_by_key(|placed| placed.instance.id);
        placed.into_iter()
    }

    pub fn has_instances_on(&self, host: Uuid) -> bool {
        self.instances.values().any(|placed| placed.host == host)
    }

    /// Returns the names of all instances, in arbitrary order.
    pub fn instance_names(&self) -> impl Iterator<Item = &str> {
        self.instances
            .values()
            .map(|placed| placed.instance.spec.name.as_str())
    }

    /// Appends a host, or replaces the one with the same id. Ids are never reused: a host that is removed and
    /// added again gets a new one.
    pub fn add_host(&mut self, host: PoolHost) {
        let id = host.id;
        match self.entry_mut(id) {
            Some(entry) => entry.host = host,
            None => self.hosts.push(TrackedHost {
                host,
                has_snapshot: false,
                power_request: None,
            }),
        }
        self.pending.hosts.insert(id);
    }

    /// Removes a host and its instances from the view. Reports no activity, because the instances still exist
    /// on the host.
    pub fn remove_host(&mut self, id: Uuid) {
        let before = self.hosts.len();
        self.hosts.retain(|entry| entry.host.id != id);
        if self.hosts.len() == before {
            return;
        }
        for instance_id in self.instance_ids_on(id) {
            self.remove_instance(instance_id);
        }
        self.pending.hosts.remove(&id);
        self.pending.host_metrics.remove(id);
        self.host_loads.remove(id);
        self.pending.removed_hosts.insert(id);
    }

    /// Updates a host's connection state, and whether a disconnect counts as a requested restart, power-off
    /// or suspend.
    pub fn set_connection_state(&mut self, id: Uuid, connection: ConnectionState) {
        let Some(entry) = self.entry_mut(id) else { return };
        if entry.host.connection == connection {
            return;
        }
        let expected_action = match (&entry.host.connection, &connection) {
            (ConnectionState::Connected { .. }, ConnectionState::Unreachable { since, .. }) => {
                (entry.power_request.take())
                    .filter(|(_, at)| since.unix_ms() - at.unix_ms() < POWER_OFF_TIMEOUT_MS)
                    .map(|(action, _)| action)
            }
            _ => None,
        };
        let falls_asleep = expected_action.is_some_and(|action| action != PowerAction::Restart);
        let restarting = entry.host.restarting || expected_action == Some(PowerAction::Restart);
        entry.host.restarting = match &connection {
            ConnectionState::Unreachable { since, retry_at, .. } => {
                restarting && retry_at.unix_ms() - since.unix_ms() < RESTART_TIMEOUT_MS
            }
            // After a reconnect request, the user needs to see the actual state.
            ConnectionState::Connecting
            | ConnectionState::Connected { .. }
            | ConnectionState::Refused { .. } => false,
        };
        entry.host.asleep |= falls_asleep;
        entry.host.connection = connection;
        self.pending.hosts.insert(id);
        if falls_asleep {
            self.unsaved.insert(id);
        }
        self.mark_suspended_hosts();
    }

    /// Marks unreachable hosts as asleep if a connected host reports that the pool has suspended them.
    fn mark_suspended_hosts(&mut self) {
        let connected =
            |entry: &&TrackedHost| matches!(entry.host.connection, ConnectionState::Connected { .. });
        let reports = self.hosts.iter().filter(connected);
        let reports = reports.filter_map(|entry| entry.host.info.as_ref()?.pool.as_ref());
        let asleep: BTreeSet<Uuid> = reports
            .flat_map(|membership| membership.asleep.iter().copied())
            .collect();
        if asleep.is_empty() {
            return;
        }
        let is_unreachable = |entry: &TrackedHost| {
            !entry.host.asleep && matches!(entry.host.connection, ConnectionState::Unreachable { .. })
        };
        for entry in &mut self.hosts {
            let agent = entry.host.info.as_ref().map(|agent| agent.id);
            if is_unreachable(entry) && agent.is_some_and(|agent| asleep.contains(&agent)) {
                entry.host.asleep = true;
                self.pending.hosts.insert(entry.host.id);
                self.unsaved.insert(entry.host.id);
            }
        }
    }

    /// Records a power request, so that the disconnect that follows is expected. Pass `None` if the host
    /// rejected the request.
    pub fn record_power_request(&mut self, id: Uuid, power_request: Option<(PowerAction, Timestamp)>) {
        if let Some(entry) = self.entry_mut(id) {
            entry.power_request = power_request;
        }
    }

    /// Records a wake request. From now on, the host counts as unreachable rather than asleep until it
    /// responds.
    pub fn record_wake_request(&mut self, id: Uuid) {
        if let Some(entry) = self.entry_mut(id) {
            entry.host.asleep = false;
            self.pending.hosts.insert(id);
            self.unsaved.insert(id);
        }
    }

    /// Sets the measured round-trip time to a host.
    pub fn set_latency(&mut self, id: Uuid, latency_ms: u32) {
        if let Some(entry) = self.entry_mut(id) {
            entry.host.latency_ms = Some(latency_ms);
            self.pending.host_metrics.push(id);
        }
    }

    /// Sets a host's drain flag and returns the host.
    pub fn set_draining(&mut self, id: Uuid, draining: bool) -> Option<&PoolHost> {
        let entry = self.hosts.iter_mut().find(|entry| entry.host.id == id)?;
        if entry.host.draining != draining {
            entry.host.draining = draining;
            self.pending.hosts.insert(id);
        }
        Some(&entry.host)
    }

    /// Records a host's CPU load as a fraction of all its threads.
    pub fn record_host_load(&mut self, id: Uuid, at: Timestamp, load: f64) {
        self.host_loads.record(id, at, load);
    }

    /// Records the CPU load of a host and its instances. `at` is by the desktop's clock.
    pub fn record_loads(
        &mut self,
        id: Uuid,
        at: Timestamp,
        host_usage: &HostUsage,
        instances: &[(Uuid, InstanceUsage)],
    ) {
        if self.host(id).is_none() {
            return;
        }
        self.record_host_load(id, at, host_usage.cpu_percent / 100.0);
        for (instance, usage) in instances {
            if self.is_instance_on(*instance, id) {
                self.instance_loads
                    .record(*instance, at, usage.cpu_percent / 100.0);
            }
        }
    }

    /// Restores a host's state as cached by a previous run. Does nothing if the host has already reported.
    pub fn restore_host(&mut self, id: Uuid, cached: CachedHost) {
        let Some(entry) = self.entry_mut(id).filter(|entry| entry.host.info.is_none()) else {
            return;
        };
        entry.host.info = Some(cached.info);
        entry.host.usage = cached.usage;
        entry.host.images = cached.images;
        entry.host.on_demand_images = cached.on_demand_images;
        entry.host.asleep = cached.asleep;
        self.pending.hosts.insert(id);
        for instance in cached.instances {
            let instance_id = instance.id;
            if self.instances.contains_key(&instance_id) {
                continue;
            }
            self.name_counters.record(&instance.spec.name);
            self.pending.instances.insert(instance_id);
            let placed = PlacedInstance { host: id, instance };
            self.instances.insert(instance_id, placed);
        }
    }

    /// Returns the state to cache for each host that has changed since the last call.
    pub fn take_unsaved(&mut self) -> Vec<(Uuid, CachedHost)> {
        let unsaved = std::mem::take(&mut self.unsaved);
        let to_cached = |id: Uuid| {
            let host = self.host(id)?;
            let on_host = self.instances_by_id().filter(|placed| placed.host == id);
            Some((
                id,
                CachedHost {
                    info: host.info.clone()?,
                    usage: host.usage.clone(),
                    images: host.images.clone(),
                    on_demand_images: host.on_demand_images.clone(),
                    instances: on_host
                        .map(|placed| without_passwords(&placed.instance))
                        .collect(),
                    asleep: host.asleep,
                },
            ))
        };
        unsaved.into_iter().filter_map(to_cached).collect()
    }

    /// Records an instance name that a previous run saw.
    pub fn restore_name(&mut self, name: &str) {
        self.name_counters.record(name);
    }

    /// Returns the highest suffix of any current or past instance name with this prefix, or 0 if there is
    /// none.
    pub fn highest_name_suffix(&self, prefix: &str) -> u32 {
        self.name_counters.highest(prefix)
    }

    /// Returns the id of the host's previous agent if it differs from `agent_id`.
    pub fn previous_agent_if_changed(&self, id: Uuid, agent_id: Uuid) -> Option<Uuid> {
        let previous = self.host(id)?.info.as_ref()?.id;
        Some(previous).filter(|previous| *previous != agent_id)
    }

    /// Discards the state reported by a host's previous agent. Reports no activity, because that agent's
    /// instances still exist.
    pub fn clear_agent_state(&mut self, id: Uuid) {
        for instance_id in self.instance_ids_on(id) {
            self.remove_instance(instance_id);
        }
        if let Some(entry) = self.entry_mut(id) {
            entry.host.info = None;
            entry.has_snapshot = false;
        }
    }

    /// Restores an instance location saved by a previous run.
    pub fn restore_location(&mut self, location: InstanceLocation) {
        self.locations.restore(location);
    }

    /// Returns the instance locations observed since the last call, for the caller to persist.
    pub fn take_unsaved_locations(&mut self) -> Vec<InstanceLocation> {
        self.locations.take_unsaved()
    }

    /// See [`InstanceLocation::migrated_at`].
    pub(super) fn migrated_at(&self, instance: Uuid) -> Option<Timestamp> {
        self.locations.migrated_at(instance)
    }

    /// Checks whether a host other than `id` is served by the given agent.
    pub fn find_duplicate_host(&self, id: Uuid, agent_id: Uuid) -> Option<DuplicateHostError> {
        self.hosts()
            .find(|other| other.id != id && other.info.as_ref().is_some_and(|info| info.id == agent_id))
            .map(|other| DuplicateHostError {
                name: other.name.clone(),
            })
    }

    /// Replaces a host's state with `snapshot`. `at` is by the desktop's clock. Returns the differences from
    /// the previous state as missed activity, except for the host's first snapshot in this run.
    ///
    /// # Errors
    /// Fails without changing anything if another host in the pool has the same agent.
    pub fn apply_snapshot(
        &mut self,
        id: Uuid,
        snapshot: HostSnapshot,
        connection: ConnectionState,
        at: Timestamp,
    ) -> Result<Vec<ActivityEvent>, DuplicateHostError> {
        if let Some(duplicate) = self.find_duplicate_host(id, snapshot.host.id) {
            return Err(duplicate);
        }
        let Some(entry) = self.entry_mut(id) else {
            return Ok(Vec::new());
        };
        let had_snapshot = std::mem::replace(&mut entry.has_snapshot, true);
        let agent_id = snapshot.host.id;
        (entry.host.asleep, entry.host.restarting) = (false, false);
        let sampled_at = snapshot.usage.sampled_at;
        let booted = entry.host.usage.as_ref().and_then(|before| {
            let last_sample_ms = before.sampled_at.unix_ms() - i64::from(entry.host.clock_ahead_s) * 1000;
            reboot_event(before, &snapshot.usage, at.unix_ms() - last_sample_ms)
        });
        entry.host.clock_ahead_s = clock_skew_s(entry.host.clock_ahead_s, sampled_at, at);
        entry.host.usage = Some(snapshot.usage);
        entry.host.images = snapshot.images;
        entry.host.peer_images = snapshot.peer_images;
        entry.host.duplicates.clear();
        entry.host.downloads = snapshot.downloads;
        entry.host.plans = snapshot.plans;
        entry.host.on_demand_images = snapshot
            .catalogue
            .iter()
            .map(|image| image.name.clone())
            .chain(snapshot.makes)
            .collect();
        entry.host.connection = connection;
        let built_in = Catalogue::default().to_api();
        for image in snapshot.catalogue {
            if built_in.contains(&image) {
                continue;
            }
            let before = self
                .extra_catalogue_images
                .insert(image.name.clone(), image.clone());
            self.catalogue_changed |= before.is_none_or(|before| before != image);
        }
        let mut observed = Vec::from_iter(booted);
        observed.extend(self.apply_host_info(id, snapshot.host));

        let present: BTreeSet<Uuid> = snapshot.instances.iter().map(|instance| instance.id).collect();
        let reinstalled: BTreeSet<Uuid> = snapshot
            .instances
            .iter()
            .filter_map(|instance| instance.reset_of)
            .collect();
        for old_id in self.instance_ids_on(id) {
            if !present.contains(&old_id)
                && let Some(placed) = self.remove_instance(old_id)
                && !reinstalled.contains(&old_id)
            {
                observed.extend(removal_event(&placed.instance));
            }
        }
        for instance in snapshot.instances {
            let instance_id = instance.id;
            observed.extend(self.upsert_instance(id, instance, at));
            if self.is_instance_on(instance_id, id) {
                self.locations.record(instance_id, agent_id, at);
            }
        }
        if !had_snapshot {
            observed.clear();
        }
        for missed in &mut observed {
            missed.backdate(sampled_at);
        }
        Ok(observed)
    }

    /// Applies one event from a host and returns the resulting activity. `at` is by the desktop's clock.
    pub fn apply_event(&mut self, id: Uuid, event: Event, at: Timestamp) -> Vec<ActivityEvent> {
        if self.host(id).is_none() {
            return Vec::new();
        }
        let observed = self.apply_event_body(id, event, at);
        // Checking after every event covers all ways in which the original entry can disappear, because each
        // host reports its load every few seconds.
        self.promote_duplicates(at);
        observed
    }

    fn apply_event_body(&mut self, id: Uuid, event: Event, at: Timestamp) -> Vec<ActivityEvent> {
        match event.body {
            EventBody::InstanceChanged { instance } => self.upsert_instance(id, instance, at),
            EventBody::InstanceDeleted { id: deleted_id } => {
                let is_on_host = self.is_instance_on(deleted_id, id);
                let removed = if is_on_host {
                    self.remove_instance(deleted_id)
                } else {
                    None
                };
                self.update_duplicate(id, deleted_id, None);
                removed
                    .and_then(|placed| removal_event(&placed.instance))
                    .into_iter()
                    .collect()
            }
            EventBody::UsageSampled { host, instances } => {
                if let Some(entry) = self.entry_mut(id) {
                    entry.host.clock_ahead_s = clock_skew_s(entry.host.clock_ahead_s, host.sampled_at, at);
                    entry.host.usage = Some(host);
                    self.pending.host_metrics.push(id);
                }
                for (instance, usage) in instances {
                    if let Some(placed) = self.instances.get_mut(&instance)
                        && placed.host == id
                    {
                        placed.instance.usage = Some(usage);
                        self.pending.instance_metrics.push(instance);
                    }
                }
                Vec::new()
            }
            EventBody::HostChanged { host } => self.apply_host_info(id, host),
            EventBody::HostSwitching { action } => {
                self.record_power_request(id, action.map(|action| (action, at)));
                Vec::new()
            }
            EventBody::ImagesChanged { images } => {
                if let Some(entry) = self.entry_mut(id) {
                    entry.host.images = images;
                    self.pending.hosts.insert(id);
                }
                Vec::new()
            }
            EventBody::PeerImagesChanged { images } => {
                if let Some(entry) = self.entry_mut(id) {
                    entry.host.peer_images = images;
                    self.pending.hosts.insert(id);
                }
                Vec::new()
            }
            EventBody::DownloadsChanged { downloads } => {
                if let Some(entry) = self.entry_mut(id) {
                    entry.host.downloads = downloads;
                    self.pending.hosts.insert(id);
                }
                Vec::new()
            }
            EventBody::PlansChanged { plans } => {
                if let Some(entry) = self.entry_mut(id) {
                    entry.host.plans = plans;
                    self.pending.hosts.insert(id);
                }
                Vec::new()
            }
            // Tasks are not part of the view, and the client filters out unknown events.
            EventBody::TaskChanged { .. } | EventBody::Unknown => Vec::new(),
        }
    }

    /// Calls [`set_host_info`](Self::set_host_info) and returns the activity for the host's services.
    fn apply_host_info(&mut self, id: Uuid, info: HostInfo) -> Vec<ActivityEvent> {
        let before = self.host(id).and_then(|host| host.info.as_ref());
        let observed = before.map(|before| scaling_events(&before.services, &info.services));
        self.set_host_info(id, info);
        observed.unwrap_or_default()
    }

    /// Sets a host's reported info, including its drain flag if the agent supports one.
    pub fn set_host_info(&mut self, id: Uuid, info: HostInfo) {
        let Some(entry) = self.entry_mut(id) else { return };
        entry.host.draining = info.draining.unwrap_or(entry.host.draining);
        entry.host.info = Some(info);
        self.pending.hosts.insert(id);
        self.unsaved.insert(id);
        self.mark_suspended_hosts();
    }

    /// Returns whether the drain flag is set only on this desktop: an earlier release stored it for an agent
    /// that could not, and that agent has been upgraded since.
    pub fn needs_draining_sync(&self, id: Uuid, reported: &HostInfo) -> bool {
        self.host(id).is_some_and(|host| {
            let was_supported = host.info.as_ref().is_some_and(|info| info.draining.is_some());
            host.draining && !was_supported && reported.draining == Some(false)
        })
    }

    /// Adds an instance from a create response, unless the view already has it: its events may have arrived
    /// first and may be newer. `at` is by the desktop's clock.
    pub fn insert_created_instance(
        &mut self,
        host: Uuid,
        instance: &Instance,
        at: Timestamp,
    ) -> Vec<ActivityEvent> {
        let is_known =
            (self.instances.get(&instance.id)).is_some_and(|known| known.instance.moves >= instance.moves);
        if is_known || self.host(host).is_none() {
            return Vec::new();
        }
        self.upsert_instance(host, instance.clone(), at)
    }

    /// Inserts or updates an instance and returns the resulting activity.
    ///
    /// Instance ids are globally unique. If two hosts claim one anyway, the claim with the higher migration
    /// count wins. On a tie the existing entry wins, so that a cloned host cannot take over another host's
    /// instance in the view.
    fn upsert_instance(&mut self, host: Uuid, instance: Instance, at: Timestamp) -> Vec<ActivityEvent> {
        let id = instance.id;
        let before = self.instances.get(&id);
        let host_changed = before.is_some_and(|placed| placed.host != host);
        if let Some(placed) = before
            && host_changed
            && placed.instance.moves >= instance.moves
        {
            tracing::debug!(%host, owner = %placed.host, instance = %id, "two hosts claim the same instance");
            self.update_duplicate(host, id, Some(instance));
            return Vec::new();
        }
        if before.is_some_and(|placed| placed.instance == instance) {
            return Vec::new();
        }
        let is_new = before.is_none();
        let migrated = host_changed.then(|| host_change_event(&instance)).flatten();

        let agent_id = self.host(host).and_then(|host| Some(host.info.as_ref()?.id));
        let mut observed = instance_events(before.map(|placed| &placed.instance), &instance);
        observed.splice(0..0, migrated);
        if let Some(placed) = before {
            self.unsaved.insert(placed.host);
        }
        self.name_counters.record(&instance.spec.name);
        let previous = self.instances.insert(id, PlacedInstance { host, instance });
        if let Some(previous) = previous.filter(|_| host_changed) {
            self.update_duplicate(previous.host, id, Some(previous.instance));
        }
        self.update_duplicate(host, id, None);
        self.pending.removed_instances.remove(&id);
        self.pending.instances.insert(id);
        self.unsaved.insert(host);
        if let Some(agent_id) = agent_id.filter(|_| is_new || host_changed) {
            self.locations.record(id, agent_id, at);
        }
        observed
    }

    /// Records or clears a host's duplicate of an instance that the view places on another host. A migrating
    /// instance is not a duplicate: it briefly exists on both hosts but runs on only one.
    fn update_duplicate(&mut self, host: Uuid, id: Uuid, reported: Option<Instance>) {
        let Some(entry) = self.entry_mut(host) else {
            return;
        };
        let (duplicates, running) = (
            &mut entry.host.duplicates,
            reported.filter(|reported| reported.state == RunState::Running && reported.moving.is_none()),
        );
        let changed = running.is_some() || duplicates.iter().any(|duplicate| duplicate.id == id);
        duplicates.retain(|duplicate| duplicate.id != id);
        duplicates.extend(running);
        if changed {
            self.pending.hosts.insert(host);
        }
    }

    /// Promotes running duplicates to regular entries once the original entry is gone.
    fn promote_duplicates(&mut self, at: Timestamp) {
        let promotable: Vec<(Uuid, Instance)> = self
            .hosts()
            .filter(|host| matches!(host.connection, ConnectionState::Connected { .. }))
            .flat_map(|host| host.duplicates.iter().map(|duplicate| (host.id, duplicate)))
            .filter(|(_, duplicate)| !self.instances.contains_key(&duplicate.id))
            .map(|(host, duplicate)| (host, duplicate.clone()))
            .collect();
        for (host, duplicate) in promotable {
            self.upsert_instance(host, duplicate, at);
        }
    }

    fn remove_instance(&mut self, id: Uuid) -> Option<PlacedInstance> {
        let placed = self.instances.remove(&id)?;
        self.unsaved.insert(placed.host);
        self.pending.instances.remove(&id);
        self.pending.instance_metrics.remove(id);
        self.instance_loads.remove(id);
        self.locations.mark_vanished(id);
        self.pending.removed_instances.insert(id);
        Some(placed)
    }

    fn is_instance_on(&self, instance: Uuid, host: Uuid) -> bool {
        self.instances
            .get(&instance)
            .is_some_and(|placed| placed.host == host)
    }

    fn instance_ids_on(&self, host: Uuid) -> Vec<Uuid> {
        self.instances
            .iter()
            .filter(|(_, placed)| placed.host == host)
            .map(|(id, _)| *id)
            .collect()
    }

    fn entry_mut(&mut self, id: Uuid) -> Option<&mut TrackedHost> {
        self.hosts.iter_mut().find(|entry| entry.host.id == id)
    }
}

/// Returns a copy of the instance that is safe to persist. A service member's user data can contain its
/// stack's passwords, as can a container's settings, and only the hosts need them.
fn without_passwords(instance: &Instance) -> Instance {
    let mut instance = instance.clone();
    let is_member = instance.spec.placement.service.is_some();
    if let Some(first_boot) = instance.spec.first_boot.as_mut().filter(|_| is_member) {
        first_boot.user_data = None;
    }
    instance.spec.container = None;
    instance
}

/// Returns how far a host's clock is ahead, in seconds, truncated to whole minutes. Uses hysteresis so that
/// network delay cannot make the result flicker: skew is reported from 90 seconds and cleared below 30
/// seconds.
fn clock_skew_s(previous_s: i32, sampled_at: Timestamp, at: Timestamp) -> i32 {
    let ahead_ms = sampled_at.unix_ms() - at.unix_ms();
    let threshold_ms = if previous_s == 0 { 90_000 } else { 30_000 };
    if ahead_ms.abs() < threshold_ms {
        return 0;
    }
    let minutes = (ahead_ms.abs() / 60_000).max(1) * ahead_ms.signum();
    i32::try_from(minutes * 60).unwrap_or(if ahead_ms > 0 { i32::MAX } else { i32::MIN })
}

/// A FIFO queue of ids without duplicates.
#[derive(Debug, Default)]
struct IdQueue {
    order: VecDeque<Uuid>,
    members: HashSet<Uuid>,
}

impl IdQueue {
    fn len(&self) -> usize {
        self.members.len()
    }

    fn push(&mut self, id: Uuid) {
        if self.members.insert(id) {
            self.order.push_back(id);
        }
    }

    fn remove(&mut self, id: Uuid) {
        if self.members.remove(&id) {
            self.order.retain(|queued| *queued != id);
        }
    }

    /// Removes and returns up to `max` ids from the front.
    fn take(&mut self, max: usize) -> Vec<Uuid> {
        let count = self.order.len().min(max);
        let taken: Vec<Uuid> = self.order.drain(..count).collect();
        for id in &taken {
            self.members.remove(id);
        }
        taken
    }
}
