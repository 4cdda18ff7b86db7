//! Creating, starting, stopping, resizing and deleting instances.

use super::PracticePool;
use super::ids::{HostId, InstanceId};
use super::instance::Instance;
use crate::event::Cause;
use crate::limits::INSTANCES_MAX;
use crate::setup::InstanceTemplate;
use crate::snapshot::RunState;
use crate::validation::check_count;
use crate::{ActionError, EventKind};

impl PracticePool {
    pub(super) fn create_instance(
        &mut self,
        template: &InstanceTemplate,
        name: Option<&str>,
        host: Option<HostId>,
    ) -> Result<(), ActionError> {
        let name = name.map_or_else(|| self.unused_name(&template.name), str::to_owned);
        self.check_new_instance(&name)?;
        let host = self.place_new(&name, &template.requirements(), host)?;
        let id = self.add_instance(name, template.clone(), host, Cause::User)?;
        self.start_guest(id);
        Ok(())
    }

    /// Returns the first of `PREFIX-1`, `PREFIX-2` and so on that no instance has.
    pub(super) fn unused_name(&self, prefix: &str) -> String {
        let mut names = (1..=INSTANCES_MAX + 1).map(|number| format!("{prefix}-{number}"));
        names
            .find(|name| self.find_instance(name).is_err())
            .unwrap_or_default()
    }

    pub(super) fn check_new_instance(&self, name: &str) -> Result<(), ActionError> {
        if self.find_instance(name).is_ok() {
            return Err(ActionError::NameInUse { name: name.into() });
        }
        check_count("instances", self.instances.len() + 1, INSTANCES_MAX)
    }

    /// Adds a stopped instance to a host that has admitted it.
    pub(super) fn add_instance(
        &mut self,
        name: String,
        template: InstanceTemplate,
        host: HostId,
        cause: Cause,
    ) -> Result<InstanceId, ActionError> {
        let group = template
            .group
            .as_deref()
            .map(|group| self.ensure_group(group))
            .transpose()?;
        self.log(EventKind::InstanceCreated {
            instance: name.clone(),
            host: self.host_name(host),
            cause,
        });
        let id = InstanceId(self.next_serial());
        let mut instance = Instance {
            group,
            ..Instance::new(name, template, host, self.now_s)
        };
        instance.update_load(self.seed, id, self.now_s);
        self.instances.insert(id, instance);
        self.mark_changed();
        Ok(id)
    }

    /// Fails unless the instance's host can be reached and the instance is staying there.
    pub(super) fn check_controllable(&self, id: InstanceId) -> Result<(), ActionError> {
        let instance = &self.instances[&id];
        self.check_reachable(instance.host)?;
        if instance.migration.is_some() {
            let instance = instance.name.clone();
            return Err(ActionError::Migrating { instance });
        }
        Ok(())
    }

    pub(super) fn start_instance(&mut self, id: InstanceId) -> Result<(), ActionError> {
        self.check_controllable(id)?;
        let instance = &self.instances[&id];
        if !instance.should_run() {
            let template = &instance.template;
            self.admit_guest(id, instance.host, template.vcpus, template.memory_mib)?;
            self.start_guest(id);
        }
        Ok(())
    }

    pub(super) fn stop_instance(&mut self, id: InstanceId) -> Result<(), ActionError> {
        self.check_controllable(id)?;
        if self.instances[&id].should_run() {
            self.set_state(id, RunState::Stopped);
            self.log(EventKind::InstanceStopped {
                instance: self.instance_name(id),
                host: self.host_name(self.instances[&id].host),
            });
        }
        Ok(())
    }

    pub(super) fn resize_instance(
        &mut self,
        id: InstanceId,
        vcpus: u32,
        memory_mib: u32,
    ) -> Result<(), ActionError> {
        self.check_controllable(id)?;
        let instance = &self.instances[&id];
        if (vcpus, memory_mib) == (instance.template.vcpus, instance.template.memory_mib) {
            return Ok(());
        }
        let is_powered_on = instance.is_powered_on();
        // A stopped instance is admitted when it starts.
        if instance.should_run() {
            self.admit_guest(id, instance.host, vcpus, memory_mib)?;
        }
        self.update_instance(id, |instance| {
            (instance.template.vcpus, instance.template.memory_mib) = (vcpus, memory_mib);
        });
        self.update_loads();
        if is_powered_on {
            self.boot(id);
        }
        Ok(())
    }

    pub(super) fn delete_instance(&mut self, id: InstanceId, cause: Cause) {
        let Some(instance) = self.instances.remove(&id) else {
            return;
        };
        self.meters.deleted_downtime_s += instance.downtime.elapsed_s(self.now_s);
        if let Some(store) = &mut self.store {
            store.unregister(id);
        }
        self.log(EventKind::InstanceDeleted {
            host: self.host_name(instance.host),
            instance: instance.name,
            cause,
        });
        self.discard_orphans();
        self.mark_changed();
    }

    pub(super) fn set_state(&mut self, id: InstanceId, state: RunState) {
        let now_s = self.now_s;
        self.update_instance(id, |instance| instance.set_state(state, now_s));
    }

    /// Starts a stopped instance that its host has admitted.
    pub(super) fn start_guest(&mut self, id: InstanceId) {
        if self.may_run(&self.instances[&id]) {
            self.update_instance(id, |instance| instance.is_starting = true);
            self.boot(id);
        } else {
            self.set_state(id, RunState::Down);
        }
    }

    pub(super) fn boot(&mut self, id: InstanceId) {
        self.set_state(id, RunState::Booting);
        self.pause_or_resume(id);
    }

    /// Pauses a guest if its host's disk is full, and resumes it otherwise. An interrupted boot starts over.
    pub(super) fn pause_or_resume(&mut self, id: InstanceId) {
        let instance = &self.instances[&id];
        if self.hosts[&instance.host].is_disk_full {
            self.set_state(id, RunState::Paused);
        } else if instance.state == RunState::Paused {
            let was_booting = instance.ready_at_s.is_some();
            self.set_state(
                id,
                if was_booting {
                    RunState::Booting
                } else {
                    RunState::Running
                },
            );
        }
    }

    pub(super) fn restart_down_instances(&mut self) {
        for id in self.instance_ids(|instance| instance.state == RunState::Down && self.may_run(instance)) {
            self.boot(id);
        }
    }

    pub(super) fn finish_instance_boots(&mut self) {
        let is_ready = |instance: &Instance| {
            instance.state == RunState::Booting && instance.ready_at_s == Some(self.now_s)
        };
        for id in self.instance_ids(is_ready) {
            self.set_state(id, RunState::Running);
            self.log(EventKind::InstanceReady {
                instance: self.instance_name(id),
                host: self.host_name(self.instances[&id].host),
            });
        }
    }
}
