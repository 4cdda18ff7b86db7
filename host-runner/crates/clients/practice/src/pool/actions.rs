//! Resolves the names in an action and passes it to the code that carries it out.

use super::PracticePool;
use crate::event::Cause;
use crate::setup::{Automation, TrafficStep};
use crate::validation::check_action;
use crate::{Action, ActionError};

impl PracticePool {
    /// Applies an action at the current time.
    ///
    /// # Errors
    /// Fails if the action is invalid or impossible in the current state. Nothing changes then.
    pub fn apply(&mut self, action: &Action) -> Result<(), ActionError> {
        check_action(action)?;
        self.dispatch(action)?;
        self.mark_changed();
        self.idle_evaluation = None;
        self.continue_plan();
        self.refresh_usage();
        Ok(())
    }

    fn dispatch(&mut self, action: &Action) -> Result<(), ActionError> {
        match action {
            Action::AddHost { host } => self.add_host(host)?,
            Action::RemoveHost { host } => self.remove_host(self.find_host(host)?)?,
            Action::PowerOffHost { host } => self.power_off(self.find_host(host)?),
            Action::PowerOnHost { host } => self.power_on(self.find_host(host)?, Cause::User),
            Action::SuspendHost { host } => self.suspend(self.find_host(host)?, Cause::User)?,
            Action::SetDraining { host, draining } => {
                self.update_host(self.find_host(host)?, |host| host.is_draining = *draining);
            }
            Action::SetDiskFull { host, full } => self.set_disk_full(self.find_host(host)?, *full),
            Action::Partition { hosts } => self.partition(&self.find_hosts(hosts)?),
            Action::CreateInstance { template, name, host } => {
                let host = host.as_deref().map(|host| self.find_host(host)).transpose()?;
                self.create_instance(template, name.as_deref(), host)?;
            }
            Action::StartInstance { instance } => self.start_instance(self.find_instance(instance)?)?,
            Action::StopInstance { instance } => self.stop_instance(self.find_instance(instance)?)?,
            Action::DeleteInstance { instance } => {
                let id = self.find_instance(instance)?;
                self.check_controllable(id)?;
                self.delete_instance(id, Cause::User);
            }
            Action::ResizeInstance {
                instance,
                vcpus,
                memory_mib,
            } => self.resize_instance(self.find_instance(instance)?, *vcpus, *memory_mib)?,
            Action::MigrateInstance { instance, host } => {
                self.start_migration(self.find_instance(instance)?, self.find_host(host)?, Cause::User)?;
            }
            Action::SetLoad { instance, load } => {
                self.update_instance(self.find_instance(instance)?, |instance| {
                    instance.template.load = *load;
                });
                self.update_loads();
            }
            Action::SetReplication {
                instance,
                replication,
            } => self.set_replication(self.find_instance(instance)?, replication.as_ref())?,
            Action::PromoteReplica { instance } => self.promote_manually(self.find_instance(instance)?)?,
            Action::SetService { service } => {
                let position = self.define_service(service)?;
                self.reconcile_service(position);
            }
            Action::DeleteService { service } => self.delete_service(service)?,
            Action::SetTraffic { group, threads } => {
                let (from_s, threads) = (self.now_s, *threads);
                self.set_traffic(group, &[TrafficStep { from_s, threads }])?;
            }
            Action::SetAutomation { automation } => self.set_automation(*automation)?,
            Action::ExecutePlan { wake, steps, suspend } => self.execute_user_plan(wake, steps, suspend)?,
        }
        Ok(())
    }

    pub(super) fn set_automation(&mut self, automation: Automation) -> Result<(), ActionError> {
        match (self.automation.high_availability, automation.high_availability) {
            (false, true) => self.enable_ha()?,
            (true, false) => self.disable_ha(),
            _ => {}
        }
        self.automation = automation;
        Ok(())
    }
}
