//! Chooses the hosts for students' copies. Performs no I/O.
//!
//! Copies are spread over the pool, and each stays on one host as far as it fits: its traffic then does not cross the
//! room's network, and a PC that is switched off takes few students' labs with it.

use api::planner_input::needs_of;
use api::{ApiError, ErrorCode, HostSnapshot, InstanceSpec};
use pool_ops::inventory::host_ids;
use uuid::Uuid;

use super::error::LabError;
use super::survey::{can_run_labs, images_named};
use crate::cluster::view::Placer;

pub struct CopyPlacer<'a> {
    placer: Placer<'a>,
    snapshots: &'a [HostSnapshot],
}

/// Returns the snapshots as they will be once these instances are deleted.
pub fn without_instances(snapshots: &[HostSnapshot], deleted: &[Uuid]) -> Vec<HostSnapshot> {
    let mut snapshots = snapshots.to_vec();
    for snapshot in &mut snapshots {
        snapshot
            .instances
            .retain(|instance| !deleted.contains(&instance.id));
    }
    snapshots
}

impl<'a> CopyPlacer<'a> {
    pub fn new(snapshots: &'a [HostSnapshot]) -> Result<Self, ApiError> {
        if !snapshots.iter().any(can_run_labs) {
            return Err(LabError::NoFitHost.into());
        }

        let placer = Placer::new(snapshots, can_run_labs)?;
        Ok(Self { placer, snapshots })
    }

    /// Returns a host for each instance. `home` is the host that has the rest of the copy.
    pub fn place(&mut self, specs: &[InstanceSpec], mut home: Option<Uuid>) -> Result<Vec<Uuid>, ApiError> {
        let mut hosts = Vec::new();
        for spec in specs {
            let at_home = home.and_then(|home| self.place_one(spec, Some(home)).ok());
            let host = at_home.map_or_else(|| self.place_one(spec, None), Ok)?;

            self.check_image_minimums(host, spec)?;

            home = Some(host);
            hosts.push(host);
        }
        Ok(hosts)
    }

    /// The host checks this too, but only after the copy's earlier instances have been deleted.
    fn check_image_minimums(&self, host: Uuid, spec: &InstanceSpec) -> Result<(), LabError> {
        let mut images = images_named(self.snapshots, host, &spec.image);
        let too_large = images
            .find(|image| image.memory_min_mib > spec.memory_mib || image.disk_min_mib > spec.disk_mib());

        too_large.map_or(Ok(()), |image| {
            Err(LabError::RoleTooSmall {
                image: image.name.clone(),
                memory_min: image.memory_min_mib,
                disk_min: image.disk_min_mib,
            })
        })
    }

    fn place_one(&mut self, spec: &InstanceSpec, required_host: Option<Uuid>) -> Result<Uuid, ApiError> {
        let mut spec = spec.clone();
        spec.placement.pin = required_host;

        let needs = needs_of(&spec, &host_ids(self.snapshots));
        let placed = self.placer.place(Uuid::now_v7(), &spec.name, &needs);
        placed.map_err(|refusal| match refusal.code {
            ErrorCode::ImageNotFound => LabError::MissingImage(spec.image).into(),
            _ => refusal,
        })
    }
}
