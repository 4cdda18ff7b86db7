//! Scenario and property tests of the simulator, through its public interface.

mod automation;
mod failover;
mod lifecycle;
mod properties;
mod recording;
mod services;
mod usage;

use planner::Refusal;

use super::PracticePool;
use crate::setup::{
    Automation, HostConfig, InitialInstance, InstanceTemplate, Load, Replication, ServiceConfig,
};
use crate::snapshot::{HostStatus, InstanceStatus};
use crate::{Action, ActionError, EventKind, PoolSetup, Seconds};

const GIB: u32 = 1_024;
const HOUR_S: Seconds = 3_600;

/// A host with 4 threads, 8 GiB of memory and 100 GiB of disk that draws 25 to 75 W.
fn host_config(name: &str) -> HostConfig {
    HostConfig {
        name: name.into(),
        threads: 4,
        memory_mib: 8 * GIB,
        disk_mib: 100 * GIB,
        idle_watts: 25.0,
        full_watts: 75.0,
    }
}

/// A template with 2 vCPUs, 2 GiB of memory and 20 GiB of disk that boots in 30 s.
fn vm(percent: f64) -> InstanceTemplate {
    InstanceTemplate {
        name: "vm".into(),
        vcpus: 2,
        memory_mib: 2 * GIB,
        disk_mib: 20 * GIB,
        boot_s: 30,
        load: Load::Constant { percent },
        group: None,
        spread: false,
    }
}

fn service(members_min: u32, members_max: u32) -> ServiceConfig {
    ServiceConfig {
        name: "shop".into(),
        template: vm(0.0),
        members_min,
        members_max,
        cpu_percent: Some(50),
    }
}

/// Returns a setup of hosts `a`, `b` and so on. Each letter of `placement` puts `vm-1`, `vm-2`, … on that host.
fn setup(hosts: usize, template: InstanceTemplate, placement: &str) -> PoolSetup {
    let instances = placement.chars().zip(1..).map(|(host, number)| InitialInstance {
        name: format!("vm-{number}"),
        template: template.name.clone(),
        host: host.into(),
        running: true,
        replication: None,
    });
    PoolSetup {
        seed: 0,
        start_s: 0,
        hosts: ('a'..)
            .take(hosts)
            .map(|name| host_config(&name.to_string()))
            .collect(),
        instances: instances.collect(),
        templates: vec![template],
        services: Vec::new(),
        traffic: Vec::new(),
        automation: Automation::default(),
        schedule: Vec::new(),
    }
}

fn start(hosts: usize, template: InstanceTemplate, placement: &str) -> PracticePool {
    PracticePool::new(&setup(hosts, template, placement)).unwrap()
}

fn replication(host: &str) -> Replication {
    Replication {
        host: host.into(),
        every_minutes: 5,
    }
}

fn create(template: InstanceTemplate, host: Option<&str>) -> Action {
    Action::CreateInstance {
        template,
        name: None,
        host: host.map(Into::into),
    }
}

fn migrate(instance: &str, host: &str) -> Action {
    let (instance, host) = (instance.into(), host.into());
    Action::MigrateInstance { instance, host }
}

fn power_off(host: &str) -> Action {
    Action::PowerOffHost { host: host.into() }
}

fn power_on(host: &str) -> Action {
    Action::PowerOnHost { host: host.into() }
}

/// Isolates the hosts named by the letters.
fn partition(hosts: &str) -> Action {
    let hosts = hosts.chars().map(Into::into).collect();
    Action::Partition { hosts }
}

fn set_disk_full(host: &str, full: bool) -> Action {
    let host = host.into();
    Action::SetDiskFull { host, full }
}

fn set_traffic(threads: f64) -> Action {
    let group = "shop".into();
    Action::SetTraffic { group, threads }
}

#[track_caller]
fn assert_close(actual: f64, expected: f64) {
    assert!((actual - expected).abs() < 1e-9, "{actual} is not {expected}");
}

impl PracticePool {
    #[track_caller]
    fn apply_at(&mut self, at_s: Seconds, action: &Action) {
        self.advance_to(at_s);
        self.apply(action).unwrap();
    }

    #[track_caller]
    fn refusals(&mut self, action: &Action) -> Vec<Refusal> {
        match self.apply(action) {
            Err(ActionError::DoesNotFit { refusals, .. }) => {
                refusals.into_iter().map(|refused| refused.refusal).collect()
            }
            other => panic!("expected a refusal, found {other:?}"),
        }
    }

    fn host(&self, name: &str) -> HostStatus {
        self.snapshot()
            .hosts
            .into_iter()
            .find(|host| host.config.name == name)
            .unwrap()
    }

    fn instance(&self, name: &str) -> InstanceStatus {
        self.snapshot()
            .instances
            .into_iter()
            .find(|instance| instance.name == name)
            .unwrap()
    }

    fn times_of(&self, is_wanted: impl Fn(&EventKind) -> bool) -> Vec<Seconds> {
        let wanted = self.events().iter().filter(|event| is_wanted(&event.kind));
        wanted.map(|event| event.at_s).collect()
    }
}
