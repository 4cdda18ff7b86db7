//! Creates instances from directories that already contain their disks.

use std::path::Path;

use api::{CreateInstance, InstanceSpec};
use uuid::Uuid;

use crate::compute::hardware_rules::normalize_hardware;
use crate::compute::manager::{InstanceError, InstanceManager, check_id};
use crate::compute::start_checks::AdmissionInputs;
use crate::hypervisor::cloud_init;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::UnixUser;
use crate::state::registry::UpsertAction;
use crate::state::validation;
use crate::sys::blocking::spawn_blocking_thread;

impl InstanceManager {
    /// Checks that [`create_from_dir`](Self::create_from_dir) would admit the instance now. `dir` need not exist.
    pub(crate) async fn check_can_create_from_dir(
        &self,
        id: Uuid,
        spec: InstanceSpec,
        dir: &Path,
    ) -> Result<(), InstanceError> {
        let (body, inputs) = self.inputs_for_dir(id, spec, dir).await?;
        let anyone = UnixUser { uid: 0, name: None };
        let admitted = self
            .registry
            .read(|records| self.admit_new(id, &body, anyone, records, &inputs).map(drop));
        admitted.await
    }

    /// Gives each disk of an instance that is about to be imported into `dir` its storage.
    pub(crate) async fn choose_storages_for_dir(
        &self,
        id: Uuid,
        spec: InstanceSpec,
        dir: &Path,
    ) -> Result<Vec<api::DiskSpec>, InstanceError> {
        let (body, inputs) = self.inputs_for_dir(id, spec, dir).await?;
        let spec = self
            .registry
            .read(|records| inputs.with_storages(&body.spec, &[], records));
        Ok(spec.await.disks)
    }

    /// Creates a stopped instance whose directory is `dir`, which is moved. Its files must be complete and flushed.
    ///
    /// Not cancel-safe; see [`create`](Self::create).
    pub(crate) async fn create_from_dir(
        &self,
        id: Uuid,
        spec: InstanceSpec,
        dir: &Path,
        caller: UnixUser,
    ) -> Result<(), InstanceError> {
        let (body, inputs) = self.inputs_for_dir(id, spec, dir).await?;
        let (files, dir) = (self.files.clone(), dir.to_owned());
        self.registry
            .upsert(
                |records| match records.get(&id) {
                    Some(current) => Err(InstanceError::AlreadyExists {
                        name: current.spec.name.clone(),
                        generation: current.generation,
                    }),
                    None => self
                        .admit_new(id, &body, caller, records, &inputs)
                        .map(UpsertAction::Insert),
                },
                |_| async move { Ok(spawn_blocking_thread(move || files.stage_from(id, &dir)).await??) },
                |_| self.files.unstage(id),
            )
            .await?;
        tracing::info!(instance = %id, name = body.spec.name, "imported instance");
        self.reconciler.wake(id);
        Ok(())
    }

    /// Validates a spec and gathers its admission inputs, in which the data already in `dir` counts as free space.
    async fn inputs_for_dir(
        &self,
        id: Uuid,
        mut spec: InstanceSpec,
        dir: &Path,
    ) -> Result<(CreateInstance, AdmissionInputs), InstanceError> {
        check_id(id)?;
        if let Some(settings) = &mut spec.first_boot {
            cloud_init::validate(settings, None)?;
        }
        normalize_hardware(&mut spec);
        let body = CreateInstance {
            generation: 1,
            spec,
            start: false,
        };
        validation::check_create(&body)?;
        self.check_new_cds(&body.spec, None).await?;
        let (files, dir) = (self.files.clone(), dir.to_owned());
        let measure = move || (InstanceFiles::occupied_in(&dir), files.occupied_on_pools(&dir));
        let (occupied, occupied_on_pools) = spawn_blocking_thread(measure).await?;
        let mut inputs = self.admission.inputs_for_new(&body.spec).await?;
        inputs.count_replica_as_free(occupied);
        inputs.count_pool_usage_as_free(&occupied_on_pools);
        Ok((body, inputs))
    }
}
