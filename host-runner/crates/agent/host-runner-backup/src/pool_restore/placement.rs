//! Chooses a host for each instance that is restored. Performs no I/O.

use std::collections::BTreeMap;

use api::planner_input::{needs_of, require_architecture};
use api::{ApiError, Architecture, Autostart, ErrorCode, HostSnapshot, Mib};
use planner::inventory::Requirements;
use uuid::Uuid;

use crate::cluster::view::Placer;
use crate::state::manifest::InstanceManifest;

/// What the instance in a backup needs.
#[derive(Debug, Clone)]
pub struct InstanceNeeds {
    pub requirements: Requirements,
    /// `None` if the backup has not been read.
    pub architecture: Option<Architecture>,
    pub was_running: bool,
    pub autostart: Autostart,
}

impl InstanceNeeds {
    pub fn from_manifest(manifest: InstanceManifest) -> Self {
        let mut requirements = needs_of(&manifest.spec, &BTreeMap::new());
        require_architecture(&mut requirements, manifest.architecture);
        // The backup has the image.
        requirements.image = None;

        Self {
            requirements,
            architecture: Some(manifest.architecture),
            autostart: manifest.spec.autostart,
            was_running: manifest
                .into_record()
                .is_some_and(|record| record.intent.wanted_running),
        }
    }

    /// Stands in for a backup that has not been read.
    pub fn unknown() -> Self {
        Self {
            requirements: Requirements::new(1, Mib(512)),
            architecture: None,
            was_running: false,
            autostart: Autostart::default(),
        }
    }
}

/// The host for an instance.
pub struct Placement {
    pub host: Uuid,
    /// Why the host can only store it.
    pub obstacle: Option<ApiError>,
}

/// Places instances one after another.
pub struct RestorePlacer<'a> {
    placer: Placer<'a>,
    /// The eligible hosts, and how many instances each has got.
    hosts: Vec<(&'a HostSnapshot, usize)>,
}

impl<'a> RestorePlacer<'a> {
    pub fn new(snapshots: &'a [HostSnapshot], is_eligible: impl Fn(Uuid) -> bool) -> Result<Self, ApiError> {
        let is_eligible = |snapshot: &HostSnapshot| !snapshot.host.witness && is_eligible(snapshot.host.id);
        let hosts = snapshots.iter().filter(|snapshot| is_eligible(snapshot));
        Ok(Self {
            hosts: hosts.map(|snapshot| (snapshot, 0)).collect(),
            placer: Placer::new(snapshots, is_eligible)?,
        })
    }

    /// Chooses a host that can run the instance, or else one that can store it: its data matters more than its start.
    ///
    /// # Errors
    /// Fails if no eligible host has its architecture.
    pub fn place(&mut self, id: Uuid, name: &str, needs: &InstanceNeeds) -> Result<Placement, ApiError> {
        let placement = match self.place_to_run(id, name, needs.requirements.clone()) {
            Ok(host) => Placement { host, obstacle: None },
            Err(obstacle) => Placement {
                host: self.host_to_store(name, needs)?,
                obstacle: Some(obstacle),
            },
        };

        for (snapshot, count) in &mut self.hosts {
            *count += usize::from(snapshot.host.id == placement.host);
        }
        Ok(placement)
    }

    fn place_to_run(&mut self, id: Uuid, name: &str, mut needs: Requirements) -> Result<Uuid, ApiError> {
        // A host with a storage of the same name comes first.
        if let Ok(host) = self.placer.place(id, name, &needs) {
            return Ok(host);
        }

        // A restore accepts another storage, and then one on which the disks cannot grow to their full size.
        for disk in &mut needs.disks {
            disk.storage = None;
        }
        self.placer.place(id, name, &needs).or_else(|_| {
            needs.disks.clear();
            self.placer.place(id, name, &needs)
        })
    }

    fn host_to_store(&self, name: &str, needs: &InstanceNeeds) -> Result<Uuid, ApiError> {
        let suitable = self.hosts.iter().filter(|(snapshot, _)| {
            needs
                .architecture
                .is_none_or(|architecture| architecture == snapshot.host.architecture())
        });
        let best = suitable.min_by_key(|(snapshot, count)| (snapshot.host.draining == Some(true), *count));

        best.map(|(snapshot, _)| snapshot.host.id).ok_or_else(|| {
            let message = format!(
                "cannot restore {name}: each host that can read its backup is a witness or has another architecture; \
                 add a host, or make the backups available to one"
            );
            ApiError::new(ErrorCode::BackupFailed, message)
        })
    }
}
