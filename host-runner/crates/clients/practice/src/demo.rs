//! The example pool, which a new user sees first.

use crate::limits::TIME_MAX_S;
use crate::pool::daily_level;
use crate::setup::{
    Automation, HostConfig, InitialInstance, InstanceTemplate, Load, Replication, ServiceConfig, Traffic,
    TrafficStep,
};
use crate::{PoolSetup, Seconds};

const GIB: u32 = 1_024;
const SERVICE_NAME: &str = "shop";
const INSTANCES: usize = 38;
const TRAFFIC_STEP_S: usize = 1_800;

/// Name, threads, memory in GiB, disk in GiB, and watts when idle and at full load.
type HostModel = (&'static str, u32, u32, u32, f64, f64);

const HOSTS: [HostModel; 10] = [
    ("atlas", 32, 128, 2_000, 110.0, 340.0),
    ("borea", 32, 128, 2_000, 110.0, 340.0),
    ("cygnus", 24, 96, 2_000, 90.0, 260.0),
    ("draco", 16, 64, 1_000, 60.0, 170.0),
    ("electra", 16, 64, 1_000, 60.0, 170.0),
    ("fornax", 16, 64, 1_000, 60.0, 170.0),
    ("gemini", 16, 48, 1_000, 85.0, 210.0),
    ("hydra", 12, 48, 1_000, 45.0, 120.0),
    ("indus", 8, 32, 500, 20.0, 65.0),
    ("juno", 8, 32, 500, 20.0, 65.0),
];

/// Templates, in the order in which instances are created from them. Short names fit on the map.
const INSTANCE_MIX: [&str; 11] = [
    "web", "vdi", "db", "dev", "ci", "web", "vdi", "dev", "job", "web", "dev",
];

/// Replicas are kept on the first hosts, which stay awake anyway as voters of the cluster store.
const REPLICA_HOSTS: usize = 3;

impl PoolSetup {
    /// Returns a pool of ten mixed hosts on a working morning, with 38 instances, an autoscaling service and HA.
    pub fn demo() -> Self {
        let hosts =
            HOSTS.iter().map(
                |&(name, threads, memory_gib, disk_gib, idle_watts, full_watts)| HostConfig {
                    name: name.to_owned(),
                    threads,
                    memory_mib: memory_gib * GIB,
                    disk_mib: disk_gib * GIB,
                    idle_watts,
                    full_watts,
                },
            );
        let hosts: Vec<HostConfig> = hosts.collect();
        Self {
            seed: 1,
            start_s: 8 * 3_600,
            instances: initial_instances(&hosts, INSTANCES),
            hosts,
            templates: templates(),
            services: vec![ServiceConfig {
                name: SERVICE_NAME.to_owned(),
                template: template(SERVICE_NAME, 2, 2, 10, Load::Constant { percent: 2.0 }),
                members_min: 2,
                members_max: 10,
                cpu_percent: Some(60),
            }],
            traffic: vec![daily_traffic()],
            automation: Automation {
                high_availability: true,
                ..Automation::default()
            },
            schedule: Vec::new(),
        }
    }
}

fn template(name: &str, vcpus: u32, memory_gib: u32, disk_gib: u32, load: Load) -> InstanceTemplate {
    InstanceTemplate {
        name: name.to_owned(),
        vcpus,
        memory_mib: memory_gib * GIB,
        disk_mib: disk_gib * GIB,
        boot_s: 30,
        load,
        group: None,
        spread: false,
    }
}

fn templates() -> Vec<InstanceTemplate> {
    let daily = |low_percent, high_percent, peak_hour| Load::Daily {
        low_percent,
        high_percent,
        peak_hour,
    };
    let bursts = Load::Bursts {
        low_percent: 5.0,
        high_percent: 95.0,
    };
    vec![
        template("dev", 1, 2, 10, Load::Constant { percent: 10.0 }),
        template("web", 2, 4, 20, daily(10.0, 70.0, 14.0)),
        template("vdi", 4, 8, 40, daily(2.0, 45.0, 11.0)),
        template("db", 4, 16, 100, daily(20.0, 65.0, 15.0)),
        template("ci", 4, 8, 40, bursts),
        template("job", 4, 8, 40, daily(5.0, 90.0, 2.0)),
    ]
}

/// Deals instances to the hosts in proportion to their memory. Databases and web servers are replicated.
fn initial_instances(hosts: &[HostConfig], count: usize) -> Vec<InitialInstance> {
    let templates = templates();
    let mut allocated_mib = vec![0_u32; hosts.len()];
    let mut instances: Vec<InitialInstance> = Vec::new();
    for (position, name) in INSTANCE_MIX.into_iter().cycle().take(count).enumerate() {
        let template = templates.iter().find(|template| template.name == name);
        let memory_mib = template.map_or(0, |template| template.memory_mib);
        let percent_after =
            |host: &usize| 100 * (allocated_mib[*host] + memory_mib) / hosts[*host].memory_mib;
        let host = (0..hosts.len()).min_by_key(percent_after).unwrap_or_default();
        allocated_mib[host] += memory_mib;
        let replica_host = (host + 1 + position % (REPLICA_HOSTS - 1)) % REPLICA_HOSTS;
        let every_minutes = match name {
            "db" => Some(5),
            "web" => Some(15),
            _ => None,
        };
        let number = 1 + instances
            .iter()
            .filter(|instance| instance.template == name)
            .count();
        instances.push(InitialInstance {
            name: format!("{name}-{number}"),
            template: name.to_owned(),
            host: hosts[host].name.clone(),
            running: true,
            replication: every_minutes.map(|every_minutes| Replication {
                host: hosts[replica_host].name.clone(),
                every_minutes,
            }),
        });
    }
    instances
}

/// Returns traffic that needs from 1 thread at night to 9 in the evening, in tenths of a thread.
fn daily_traffic() -> Traffic {
    let step = |from_s: Seconds| TrafficStep {
        from_s,
        threads: (10.0 + 80.0 * daily_level(f64::from(from_s) / 3_600.0, 18.0)).round() / 10.0,
    };
    Traffic {
        group: SERVICE_NAME.to_owned(),
        steps: (0..TIME_MAX_S).step_by(TRAFFIC_STEP_S).map(step).collect(),
    }
}
