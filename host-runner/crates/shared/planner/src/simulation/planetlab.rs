//! CloudSim's PlanetLab benchmark: its hosts and instance types, and a lower bound on a day's energy use.

use super::engine::{RunConfig, SimulationEvent, Simulator};
use super::policies::{Consolidate, Policy, PolicyName, Settings};
use super::power::{PowerCurve, PowerCurveError};
use super::report::Report;
use super::time::Millis;
use super::traces::{PLANETLAB_STEP, Trace};
use super::world::{HostSpec, InstanceSpec, MemoryMode, World};

/// Number of hosts in the benchmark.
pub const HOST_COUNT: usize = 800;
/// Duration of one run.
pub const DAY: Millis = Millis::from_seconds(86_400);

/// CloudSim's minimum time between events, which offsets its entire schedule.
const CLOUDSIM_OFFSET: Millis = Millis(100);

const CORES: u32 = 2;
const MEMORY_MB: f64 = 4096.0;
/// Half of 1 Gbit/s; the other half is reserved for instance traffic.
const MIGRATION_MB_S: f64 = 62.5;
/// HP ProLiant ML110 G4: MIPS per core, and the power curve from SPECpower.
const SLOW_HOST: (f64, [f64; 11]) = (
    1860.0,
    [
        86.0, 89.4, 92.6, 96.0, 99.5, 102.0, 106.0, 108.0, 112.0, 114.0, 117.0,
    ],
);
/// HP ProLiant ML110 G5: MIPS per core, and the power curve from SPECpower.
const FAST_HOST: (f64, [f64; 11]) = (
    2660.0,
    [
        93.7, 97.0, 101.0, 105.0, 110.0, 116.0, 121.0, 125.0, 129.0, 133.0, 135.0,
    ],
);
/// MIPS and memory in MB of the four instance types.
const INSTANCE_TYPES: [(f64, f64); 4] = [
    (2500.0, 870.0),
    (2000.0, 1740.0),
    (1000.0, 1740.0),
    (500.0, 613.0),
];

/// One day of the benchmark: a trace for each instance, sorted by name.
#[derive(Debug, Clone, PartialEq)]
pub struct Day {
    instances: Vec<InstanceSpec>,
    loads: Vec<Trace>,
}

impl Day {
    /// Creates a day from named traces. Instances are sorted by name, and that order determines their types.
    pub fn new(mut traces: Vec<(String, Trace)>) -> Self {
        traces.sort_by(|a, b| a.0.cmp(&b.0));
        let per_type = traces.len().div_ceil(INSTANCE_TYPES.len()).max(1);
        let types = INSTANCE_TYPES
            .iter()
            .flat_map(|instance_type| std::iter::repeat_n(instance_type, per_type));
        let (instances, loads) = (traces.into_iter().zip(types))
            .map(|((name, load), &(vcpu_mips, memory_mb))| {
                (
                    InstanceSpec {
                        name,
                        vcpus: 1,
                        vcpu_mips,
                        memory_mb,
                    },
                    load,
                )
            })
            .unzip();
        Self { instances, loads }
    }

    /// Returns the number of instances.
    pub fn instances(&self) -> usize {
        self.instances.len()
    }

    /// Returns a lower bound on the day's energy in kWh: all demand served by the faster hosts at 100 %
    /// utilization.
    ///
    /// No policy can reach it, because demand is not known in advance and a saturated host violates its SLA.
    pub fn floor_kwh(&self) -> f64 {
        let (core_mips, watts) = FAST_HOST;
        let full_watts = watts.last().copied().unwrap_or_default();
        let steps = DAY.0 / PLANETLAB_STEP.0;
        let demand: f64 = (0..steps)
            .map(|step| Millis(step * PLANETLAB_STEP.0))
            .map(|at| {
                self.instances
                    .iter()
                    .zip(&self.loads)
                    .map(|(spec, load)| load.at(at) * spec.mips())
                    .sum::<f64>()
            })
            .sum();
        let host_seconds = demand * PLANETLAB_STEP.seconds() / (f64::from(CORES) * core_mips);
        host_seconds * full_watts / 3.6e6
    }

    /// Runs the day under the [`Consolidate`] policy, measuring the entire day and all demand.
    pub fn run(&self, settings: Settings, memory: MemoryMode) -> Result<Report, PowerCurveError> {
        self.run_with(
            &mut Consolidate::new(settings),
            memory,
            RunConfig::with_interval(PLANETLAB_STEP),
        )
    }

    /// Runs the day under a reference policy exactly as CloudSim 3.0.3 does.
    ///
    /// CloudSim differs from its published description in three ways:
    ///
    /// - An instance with zero demand in two consecutive samples is treated as finished and never returns.
    /// - The energy of the first 300 s, when most hosts are on, is not counted.
    /// - Each decision is made 0.1 s after the sample.
    ///
    /// All three lower the day's cost, so comparisons with this baseline are conservative.
    pub fn run_as_cloudsim(&self, policy: PolicyName) -> Result<Report, PowerCurveError> {
        let config = RunConfig {
            first_decision: PLANETLAB_STEP + CLOUDSIM_OFFSET,
            interval: PLANETLAB_STEP,
            measure_from: PLANETLAB_STEP + CLOUDSIM_OFFSET,
            remove_idle_instances: true,
        };
        let mut policy = policy.policy(PLANETLAB_STEP, Settings::default());
        self.run_with(policy.as_mut(), MemoryMode::Cloudsim, config)
    }

    fn run_with(
        &self,
        policy: &mut dyn Policy,
        memory: MemoryMode,
        config: RunConfig,
    ) -> Result<Report, PowerCurveError> {
        let world = World::new(benchmark_hosts()?, self.instances.clone(), memory);
        let mut simulator = Simulator::new(world, &self.loads, policy, config);
        for instance in 0..self.instances.len() {
            simulator.schedule(Millis::ZERO, SimulationEvent::InstanceArrived(instance));
        }
        Ok(simulator.run(DAY))
    }
}

fn benchmark_hosts() -> Result<Vec<HostSpec>, PowerCurveError> {
    let slow = host_spec("slow", SLOW_HOST)?;
    let fast = host_spec("fast", FAST_HOST)?;
    Ok((0..HOST_COUNT)
        .map(|index| {
            let template = if index % 2 == 0 { &slow } else { &fast };
            HostSpec {
                name: format!("{}-{index}", template.name),
                ..template.clone()
            }
        })
        .collect())
}

fn host_spec(name: &str, (core_mips, watts): (f64, [f64; 11])) -> Result<HostSpec, PowerCurveError> {
    Ok(HostSpec {
        name: name.into(),
        cores: CORES,
        core_mips,
        memory_mb: MEMORY_MB,
        migration_mb_s: MIGRATION_MB_S,
        power: PowerCurve::new(watts.to_vec())?,
    })
}
