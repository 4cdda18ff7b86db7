//! Decides whether an edit is worth a restart, before the guest is asked to shut down.

use api::{CreateInstance, InstanceSpec, RunState};
use uuid::Uuid;

use crate::compute::manager::{InstanceError, InstanceManager};
use crate::compute::start_checks::Measurement;

impl InstanceManager {
    /// Returns the normalized spec of `body` if the running instance must be restarted for it. Changes nothing.
    ///
    /// # Errors
    /// Fails as the update and the start would after a shutdown, because it runs their checks.
    pub async fn check_edit_with_restart(
        &self,
        id: Uuid,
        mut body: CreateInstance,
    ) -> Result<Option<InstanceSpec>, InstanceError> {
        let current = self.registry.get(id).await;
        let Some(current) = current.filter(|current| current.intent.wanted_running) else {
            return Ok(None);
        };

        let inputs = self
            .validate(id, &mut body, Some(&current), None, Measurement::Complete)
            .await?;
        if !current.to_api().needs_restart_for(&body.spec) {
            return Ok(None);
        }

        // The host as the shutdown will leave it, with the pending hardware changes applied.
        let mut stopped = current.clone();
        stopped.intent.wanted_running = false;
        stopped.status.state = RunState::Stopped;
        if let Some(launch) = &mut stopped.launch {
            launch.ended = true;
        }
        if let Some(pending) = current.pending_spec() {
            stopped.spec = pending;
            stopped.intent.pending_hardware = None;
        }
        let mut records = self.registry.read(Clone::clone).await;
        records.insert(id, stopped.clone());

        let spec = stopped.spec.with_edit(&current.spec, &body.spec);
        let update = CreateInstance {
            generation: body.generation,
            spec: inputs.with_storages(&spec, &stopped.spec.disks, &records),
            start: true,
        };
        self.decide_update(&stopped, &update, &records, &inputs)?;
        Ok(Some(body.spec))
    }
}
