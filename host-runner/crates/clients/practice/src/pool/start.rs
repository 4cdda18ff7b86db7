//! Builds the pool that a setup describes.

use super::PracticePool;
use super::timeline::EventLog;
use crate::event::Cause;
use crate::setup::InitialInstance;
use crate::snapshot::RunState;
use crate::validation::check_setup;
use crate::{ActionError, PoolSetup};

impl PracticePool {
    /// Creates a pool that has been running for a while: instances have booted, replicas are current and HA
    /// protects them.
    ///
    /// # Errors
    /// Fails if the setup exceeds a [limit](crate::limits), refers to something that it does not define, or
    /// puts more on a host than fits.
    pub fn new(setup: &PoolSetup) -> Result<Self, ActionError> {
        check_setup(setup)?;
        let mut schedule = setup.schedule.clone();
        schedule.sort_by_key(|scheduled| scheduled.at_s);
        let mut pool = Self {
            seed: setup.seed,
            start_s: setup.start_s,
            now_s: setup.start_s,
            templates: setup.templates.clone(),
            schedule: schedule.into(),
            ..Self::default()
        };
        for host in &setup.hosts {
            pool.add_host(host)?;
        }
        for instance in &setup.instances {
            pool.add_initial_instance(instance)?;
        }
        for service in &setup.services {
            let position = pool.define_service(service)?;
            for _ in 0..service.members_min {
                pool.add_member(position)?;
            }
        }
        for traffic in &setup.traffic {
            pool.set_traffic(&traffic.group, &traffic.steps)?;
        }
        pool.set_automation(setup.automation)?;
        pool.skip_startup();
        pool.run_schedule();
        pool.record_history();
        pool.record_sample();
        Ok(pool)
    }

    /// Only the host's capacity is checked, so that a lesson can start from a placement that breaks a rule.
    fn add_initial_instance(&mut self, initial: &InitialInstance) -> Result<(), ActionError> {
        let unknown = || ActionError::NoSuchTemplate {
            name: initial.template.clone(),
        };
        let template = self.template(&initial.template).ok_or_else(unknown)?.clone();
        let host = self.find_host(&initial.host)?;
        self.check_new_instance(&initial.name)?;
        self.admit_disk(&initial.name, host, template.disk_mib)?;
        let id = self.add_instance(initial.name.clone(), template, host, Cause::User)?;
        if initial.running {
            self.start_instance(id)?;
        }
        self.set_replication(id, initial.replication.as_ref())
    }

    fn skip_startup(&mut self) {
        for instance in self.instances.values_mut() {
            if instance.should_run() {
                instance.set_state(RunState::Running, self.now_s);
            }
            if let Some(replica) = &mut instance.replica {
                replica.complete(self.now_s);
            }
        }
        self.settle_ha();
        for position in 0..self.services.len() {
            self.reconcile_service(position);
        }
        self.refresh_usage();
        self.events = EventLog::default();
    }
}
