//! The [`Scenario`] file format, its validation, and the entry point that runs a scenario.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::engine::{RunConfig, SimulationEvent, Simulator};
use super::policies::{PolicyName, Settings};
use super::power::PowerCurve;
use super::report::Report;
use super::time::Millis;
use super::traces::{Generator, SAMPLES_MAX, Trace};
use super::world::{HostSpec, InstanceSpec, MemoryMode, World};

/// Maximum number of hosts in a scenario.
pub const HOSTS_MAX: usize = 10_000;
/// Maximum number of instances in a scenario.
pub const INSTANCES_MAX: usize = 20_000;
/// Maximum size of a scenario, as events × (hosts + instances).
///
/// A scenario of this size takes seconds. The CloudSim policies check every host for every instance, and can
/// take many times longer in a large pool.
pub const WORK_MAX: u64 = 2_000_000_000;
/// Maximum total number of generated load samples. They are generated before the run and take 8 bytes each.
pub const GENERATED_SAMPLES_MAX: u64 = 100_000_000;

/// A simulated pool with its workload and host failures.
///
/// ```json
/// {
///   "seed": 1, "duration_s": 86400, "interval_s": 300, "policy": "consolidate",
///   "machines": [{
///     "name": "atlas", "count": 4, "cores": 8, "core_mips": 3000, "memory_mb": 32768, "migration_mb_s": 100,
///     "power_watts": [40, 90]
///   }],
///   "instances": [{
///     "name": "web", "count": 10, "vcpus": 2, "vcpu_mips": 3000, "memory_mb": 2048,
///     "load": {"generated": {
///       "kind": "day", "mean_percent": 30, "swing_percent": 25, "peak_hour": 14, "noise_percent": 5
///     }}
///   }],
///   "failures": [{"machine": "atlas-2", "at_s": 3600, "until_s": 7200}]
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Seed for all randomness.
    #[serde(default)]
    pub seed: u64,
    /// Duration of the run, in seconds of simulated time.
    pub duration_s: u64,
    /// Time between decisions in seconds, at least 1. Loads are sampled only at events, so any finer detail
    /// in a trace is ignored.
    pub interval_s: u64,
    /// The policy to simulate.
    #[serde(default)]
    pub policy: PolicyName,
    /// Settings of the `consolidate` policy. Defaults to the tuned values.
    #[serde(default)]
    pub settings: Settings,
    /// When memory limits are enforced.
    #[serde(default)]
    pub memory: MemoryMode,
    /// The hosts.
    pub machines: Vec<HostGroup>,
    /// The instances.
    pub instances: Vec<InstanceGroup>,
    /// Scheduled host failures.
    #[serde(default)]
    pub failures: Vec<Failure>,
}

/// A group of identical hosts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostGroup {
    /// Host name. With a count above 1, the hosts are named `name-0`, `name-1` and so on.
    pub name: String,
    /// Number of hosts.
    #[serde(default = "default_count")]
    pub count: u32,
    /// Cores per host.
    pub cores: u32,
    /// Speed of one core, in MIPS or any other unit used throughout the scenario.
    pub core_mips: f64,
    /// Memory, in MB.
    pub memory_mb: f64,
    /// Migration bandwidth, in MB/s.
    pub migration_mb_s: f64,
    /// Power draw in watts from idle to full load, as at least two evenly spaced points.
    pub power_watts: PowerCurve,
}

/// A group of identical instances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstanceGroup {
    /// Instance name. With a count above 1, the instances are named `name-0`, `name-1` and so on.
    pub name: String,
    /// Number of instances.
    #[serde(default = "default_count")]
    pub count: u32,
    /// vCPUs per instance.
    pub vcpus: u32,
    /// Maximum demand of one vCPU, in the same unit as the hosts' cores.
    pub vcpu_mips: f64,
    /// Memory, in MB.
    pub memory_mb: f64,
    /// Source of the CPU load.
    pub load: Load,
    /// Arrival time, in seconds.
    #[serde(default)]
    pub arrives_s: u64,
    /// Departure time, in seconds. If omitted, the instances never depart.
    #[serde(default)]
    pub departs_s: Option<u64>,
}

/// Source of an instance's CPU load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Load {
    /// Name of a trace supplied with the scenario.
    Trace(String),
    /// A synthetic load. Each instance gets its own random stream.
    Generated(Generator),
}

/// A host failure, optionally followed by recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// Name of the host.
    pub machine: String,
    /// Time of the failure, in seconds.
    pub at_s: u64,
    /// Time of recovery, in seconds. If omitted, the host never recovers.
    #[serde(default)]
    pub until_s: Option<u64>,
}

/// Why a scenario is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ScenarioError {
    /// The scenario exceeds a size limit.
    #[error("too many {what}: {count} exceeds the limit of {most}")]
    TooMuch {
        /// The quantity that is limited.
        what: &'static str,
        /// Its value.
        count: u64,
        /// The limit.
        most: u64,
    },
    /// A numeric field is out of range.
    #[error("{name}: {field} must be {wanted}, not {found}")]
    Number {
        /// Name of the host or instance, or "the scenario".
        name: String,
        /// Name of the field.
        field: &'static str,
        /// Description of the valid range.
        wanted: &'static str,
        /// The invalid value.
        found: f64,
    },
    /// Two hosts or two instances have the same name.
    #[error("duplicate name \"{name}\"")]
    Twice {
        /// The duplicate name.
        name: String,
    },
    /// A load refers to a trace that was not supplied.
    #[error("{name}: trace \"{trace}\" not found")]
    NoTrace {
        /// Name of the instance.
        name: String,
        /// Name of the trace.
        trace: String,
    },
    /// A failure refers to an unknown host.
    #[error("a failure refers to unknown host \"{machine}\"")]
    NoMachine {
        /// The unknown name.
        machine: String,
    },
    /// A departure or recovery is not later than its arrival or failure.
    #[error("{name}: end time {end_s} s must be after start time {begin_s} s")]
    Order {
        /// Name of the host or instance.
        name: String,
        /// Start time, in seconds.
        begin_s: u64,
        /// End time, in seconds.
        end_s: u64,
    },
}

/// Validates and runs a scenario. `traces` holds the traces that its loads refer to. The result is
/// deterministic.
pub fn run(scenario: &Scenario, traces: &BTreeMap<String, Trace>) -> Result<Report, ScenarioError> {
    check_size(scenario)?;
    let duration = Millis::from_seconds(scenario.duration_s);
    let interval = Millis::from_seconds(scenario.interval_s);
    let hosts = expand_hosts(scenario)?;
    let (instances, loads) = expand_instances(scenario, traces)?;
    let failures = failure_events(scenario, &hosts)?;

    let mut policy = scenario.policy.policy(interval, scenario.settings);
    let config = RunConfig::with_interval(interval);
    let lifetimes: Vec<(u64, Option<u64>)> = scenario
        .instances
        .iter()
        .flat_map(|group| std::iter::repeat_n((group.arrives_s, group.departs_s), group.count as usize))
        .collect();
    let mut simulator = Simulator::new(
        World::new(hosts, instances, scenario.memory),
        &loads,
        policy.as_mut(),
        config,
    );
    for (instance, (arrives_s, departs_s)) in lifetimes.into_iter().enumerate() {
        simulator.schedule(
            Millis::from_seconds(arrives_s),
            SimulationEvent::InstanceArrived(instance),
        );
        if let Some(departs_s) = departs_s {
            simulator.schedule(
                Millis::from_seconds(departs_s),
                SimulationEvent::InstanceDeparted(instance),
            );
        }
    }
    for (at_s, event) in failures {
        simulator.schedule(Millis::from_seconds(at_s), event);
    }
    Ok(simulator.run(duration))
}

fn default_count() -> u32 {
    1
}

fn check_size(scenario: &Scenario) -> Result<(), ScenarioError> {
    let limit = |quantity, count: u64, max: u64| {
        if count > max {
            Err(ScenarioError::TooMuch {
                what: quantity,
                count,
                most: max,
            })
        } else {
            Ok(())
        }
    };
    let total = |counts: &mut dyn Iterator<Item = u32>| counts.map(u64::from).sum::<u64>();
    let hosts = total(&mut scenario.machines.iter().map(|group| group.count));
    let instances = total(&mut scenario.instances.iter().map(|group| group.count));
    limit("hosts", hosts, HOSTS_MAX as u64)?;
    limit("instances", instances, INSTANCES_MAX as u64)?;
    limit("failures", scenario.failures.len() as u64, HOSTS_MAX as u64)?;
    let Some(decisions) = scenario.duration_s.checked_div(scenario.interval_s) else {
        return Err(invalid_number("the scenario", "interval_s", "at least 1", 0.0));
    };
    let events = decisions
        .saturating_add(2 * instances)
        .saturating_add(2 * scenario.failures.len() as u64);
    limit(
        "events × (hosts + instances)",
        events.saturating_mul(hosts + instances),
        WORK_MAX,
    )?;
    let generated = (scenario.instances.iter()).filter(|group| matches!(group.load, Load::Generated(_)));
    let generated = total(&mut generated.map(|group| group.count));
    let samples = decisions.saturating_add(1).min(SAMPLES_MAX as u64);
    limit(
        "generated load samples",
        generated.saturating_mul(samples),
        GENERATED_SAMPLES_MAX,
    )
}

fn expand_hosts(scenario: &Scenario) -> Result<Vec<HostSpec>, ScenarioError> {
    let mut names = BTreeSet::new();
    let mut hosts = Vec::new();
    for group in &scenario.machines {
        check_positive(&group.name, "cores", f64::from(group.cores))?;
        check_positive(&group.name, "core_mips", group.core_mips)?;
        check_positive(&group.name, "memory_mb", group.memory_mb)?;
        check_positive(&group.name, "migration_mb_s", group.migration_mb_s)?;
        for name in numbered_names(&group.name, group.count) {
            hosts.push(HostSpec {
                name: ensure_unique(name, &mut names)?,
                cores: group.cores,
                core_mips: group.core_mips,
                memory_mb: group.memory_mb,
                migration_mb_s: group.migration_mb_s,
                power: group.power_watts.clone(),
            });
        }
    }
    Ok(hosts)
}

fn expand_instances(
    scenario: &Scenario,
    traces: &BTreeMap<String, Trace>,
) -> Result<(Vec<InstanceSpec>, Vec<Trace>), ScenarioError> {
    let mut names = BTreeSet::new();
    let (mut instances, mut loads) = (Vec::new(), Vec::new());
    for group in &scenario.instances {
        check_positive(&group.name, "vcpus", f64::from(group.vcpus))?;
        check_positive(&group.name, "vcpu_mips", group.vcpu_mips)?;
        check_positive(&group.name, "memory_mb", group.memory_mb)?;
        check_time_order(&group.name, group.arrives_s, group.departs_s)?;
        for name in numbered_names(&group.name, group.count) {
            loads.push(resolve_load(scenario, group, loads.len() as u64, traces)?);
            instances.push(InstanceSpec {
                name: ensure_unique(name, &mut names)?,
                vcpus: group.vcpus,
                vcpu_mips: group.vcpu_mips,
                memory_mb: group.memory_mb,
            });
        }
    }
    Ok((instances, loads))
}

fn resolve_load(
    scenario: &Scenario,
    group: &InstanceGroup,
    stream: u64,
    traces: &BTreeMap<String, Trace>,
) -> Result<Trace, ScenarioError> {
    match &group.load {
        Load::Generated(generator) => {
            let duration = Millis::from_seconds(scenario.duration_s);
            Ok(generator.trace(
                duration,
                Millis::from_seconds(scenario.interval_s),
                scenario.seed,
                stream,
            ))
        }
        Load::Trace(trace) => traces.get(trace).cloned().ok_or_else(|| ScenarioError::NoTrace {
            name: group.name.clone(),
            trace: trace.clone(),
        }),
    }
}

fn failure_events(
    scenario: &Scenario,
    hosts: &[HostSpec],
) -> Result<Vec<(u64, SimulationEvent)>, ScenarioError> {
    let index_by_name: BTreeMap<&str, usize> = hosts.iter().map(|spec| &*spec.name).zip(0..).collect();
    let mut events = Vec::new();
    for Failure {
        machine: host,
        at_s,
        until_s,
    } in &scenario.failures
    {
        let Some(index) = index_by_name.get(&**host).copied() else {
            return Err(ScenarioError::NoMachine {
                machine: host.clone(),
            });
        };
        check_time_order(host, *at_s, *until_s)?;
        events.push((*at_s, SimulationEvent::HostFailed(index)));
        events.extend(until_s.map(|until_s| (until_s, SimulationEvent::HostRecovered(index))));
    }
    Ok(events)
}

fn numbered_names(name: &str, count: u32) -> impl Iterator<Item = String> {
    (0..count).map(move |number| {
        if count == 1 {
            name.to_owned()
        } else {
            format!("{name}-{number}")
        }
    })
}

fn ensure_unique(name: String, names: &mut BTreeSet<String>) -> Result<String, ScenarioError> {
    if names.insert(name.clone()) {
        Ok(name)
    } else {
        Err(ScenarioError::Twice { name })
    }
}

fn check_positive(name: &str, field: &'static str, value: f64) -> Result<(), ScenarioError> {
    // The upper limit keeps all sums far from floating-point overflow.
    if value > 0.0 && value <= 1e12 {
        return Ok(());
    }
    Err(invalid_number(
        name,
        field,
        "greater than 0 and at most 10^12",
        value,
    ))
}

fn invalid_number(name: &str, field: &'static str, wanted: &'static str, found: f64) -> ScenarioError {
    ScenarioError::Number {
        name: name.into(),
        field,
        wanted,
        found,
    }
}

fn check_time_order(name: &str, begin_s: u64, end_s: Option<u64>) -> Result<(), ScenarioError> {
    match end_s {
        Some(end_s) if end_s <= begin_s => Err(ScenarioError::Order {
            name: name.into(),
            begin_s,
            end_s,
        }),
        Some(_) | None => Ok(()),
    }
}
