//! Adding and removing hosts, their power states, and the faults that can be injected into them.

use planner::ha::HeartbeatTracker;

use super::PracticePool;
use super::host::Host;
use super::ids::HostId;
use crate::event::Cause;
use crate::limits::HOSTS_MAX;
use crate::setup::HostConfig;
use crate::snapshot::{PowerState, RunState};
use crate::validation::check_count;
use crate::{ActionError, EventKind, Seconds};

const BOOT_S: Seconds = 60;
const RESUME_S: Seconds = 10;

impl PracticePool {
    pub(super) fn find_hosts(&self, names: &[String]) -> Result<Vec<HostId>, ActionError> {
        names.iter().map(|name| self.find_host(name)).collect()
    }

    pub(super) fn check_reachable(&self, id: HostId) -> Result<(), ActionError> {
        if self.hosts[&id].is_reachable() {
            return Ok(());
        }
        let host = self.host_name(id);
        Err(ActionError::HostUnreachable { host })
    }

    pub(super) fn add_host(&mut self, config: &HostConfig) -> Result<(), ActionError> {
        let name = config.name.clone();
        if self.find_host(&name).is_ok() {
            return Err(ActionError::NameInUse { name });
        }
        check_count("hosts", self.hosts.len() + 1, HOSTS_MAX)?;
        let id = HostId(self.next_serial());
        self.hosts.insert(id, Host::new(config.clone(), self.now_s));
        self.log(EventKind::HostAdded { host: name });
        self.handle_connectivity_change();
        Ok(())
    }

    pub(super) fn remove_host(&mut self, id: HostId) -> Result<(), ActionError> {
        let host = self.host_name(id);
        let mut instances = self.instances.values();
        if instances.any(|instance| instance.host == id || instance.is_migrating_to(id)) {
            return Err(ActionError::HostNotEmpty { host });
        }
        if let Some(store) = &mut self.store {
            super::quorum::check_host_count(self.hosts.len() - 1)?;
            store.forget_host(id);
        }
        self.evict_replicas(id);
        self.hosts.remove(&id);
        self.log(EventKind::HostRemoved { host });
        self.handle_connectivity_change();
        Ok(())
    }

    pub(super) fn power_off(&mut self, id: HostId) {
        if self.hosts[&id].power == PowerState::Off {
            return;
        }
        let host = self.host_name(id);
        self.log(EventKind::HostPoweredOff { host });
        for instance in self.instance_ids(|instance| instance.host == id && instance.should_run()) {
            self.set_state(instance, RunState::Down);
        }
        self.set_power(id, PowerState::Off, None);
    }

    pub(super) fn power_on(&mut self, id: HostId, cause: Cause) {
        match self.hosts[&id].power {
            PowerState::Off => self.set_power(id, PowerState::Booting, Some(self.now_s + BOOT_S)),
            PowerState::Suspended => {
                let host = self.host_name(id);
                self.log(EventKind::HostWoken { host, cause });
                self.set_power(id, PowerState::Booting, Some(self.now_s + RESUME_S));
            }
            PowerState::On | PowerState::Booting => {}
        }
    }

    pub(super) fn suspend(&mut self, id: HostId, cause: Cause) -> Result<(), ActionError> {
        self.check_reachable(id)?;
        let host = self.host_name(id);
        let mut instances = self.instances.values();
        if instances
            .any(|instance| (instance.host == id && instance.should_run()) || instance.is_migrating_to(id))
        {
            return Err(ActionError::HostNotEmpty { host });
        }
        if let Some(store) = self.store.as_mut().filter(|_| self.hosts[&id].has_quorum()) {
            store.release_host(id);
        }
        self.log(EventKind::HostSuspended { host, cause });
        self.set_power(id, PowerState::Suspended, None);
        Ok(())
    }

    pub(super) fn finish_host_boots(&mut self) {
        let ready = self
            .hosts
            .iter()
            .filter(|(_, host)| host.ready_at_s == Some(self.now_s));
        for id in ready.map(|(id, _)| *id).collect::<Vec<_>>() {
            let host = self.host_name(id);
            self.log(EventKind::HostReady { host });
            self.set_power(id, PowerState::On, None);
        }
    }

    pub(super) fn partition(&mut self, isolated: &[HostId]) {
        for (id, host) in &mut self.hosts {
            let is_isolated = isolated.contains(id);
            if host.is_on() && host.is_isolated != is_isolated {
                host.changed_at_s = self.now_s;
            }
            host.is_isolated = is_isolated;
        }
        let isolated = self.hosts.values().filter(|host| host.is_isolated);
        let hosts = isolated.map(|host| host.config.name.clone()).collect();
        self.log(EventKind::NetworkChanged { hosts });
        self.handle_connectivity_change();
    }

    /// Pauses the host's guests while its disk is full, as QEMU does on a write error, and resumes them after.
    pub(super) fn set_disk_full(&mut self, id: HostId, full: bool) {
        if self.hosts[&id].is_disk_full == full {
            return;
        }
        self.update_host(id, |host| host.is_disk_full = full);
        let host = self.host_name(id);
        self.log(EventKind::DiskFullChanged { host, full });
        for instance in self.instance_ids(|instance| instance.host == id && instance.is_powered_on()) {
            self.pause_or_resume(instance);
        }
        self.abort_broken_migrations();
    }

    fn set_power(&mut self, id: HostId, power: PowerState, ready_at_s: Option<Seconds>) {
        let now_s = self.now_s;
        self.update_host(id, |host| {
            let was_reachable = host.is_reachable();
            (host.power, host.ready_at_s) = (power, ready_at_s);
            host.heartbeats = HeartbeatTracker::default();
            if host.is_reachable() != was_reachable {
                host.changed_at_s = now_s;
            }
        });
        self.handle_connectivity_change();
    }

    /// Applies the consequences of a change in which hosts can reach each other.
    pub(super) fn handle_connectivity_change(&mut self) {
        self.update_quorum();
        self.abort_broken_migrations();
        self.discard_orphans();
        self.restart_down_instances();
        self.mark_changed();
    }
}
