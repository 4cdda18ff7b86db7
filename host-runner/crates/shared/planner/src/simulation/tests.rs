//! Tests the simulator on scenarios small enough to calculate by hand.

use super::engine::{RunConfig, SimulationEvent, Simulator};
use super::policies::Policy;
use super::power::PowerCurve;
use super::report::Report;
use super::time::Millis;
use super::traces::Trace;
use super::world::{HostSpec, InstanceSpec, MemoryMode, World};

const STEP: Millis = Millis::from_seconds(100);

/// Places each instance on a given host and migrates according to a fixed schedule.
#[derive(Default)]
struct ScriptedPolicy {
    initial_hosts: Vec<usize>,
    migrations: Vec<(Millis, usize, usize)>,
}

impl Policy for ScriptedPolicy {
    fn place(&mut self, world: &World, instance: usize) -> Option<usize> {
        let preferred = self.initial_hosts[instance];
        let failed = world.host(preferred).is_none_or(|(_, host)| host.failed);
        Some(if failed { preferred + 1 } else { preferred })
    }

    fn decide(&mut self, _: &World, now: Millis) -> Vec<(usize, usize)> {
        self.migrations
            .iter()
            .filter(|(at, ..)| *at == now)
            .map(|&(_, instance, to)| (instance, to))
            .collect()
    }
}

/// One core of 1000 MIPS, 1000 MB, 100 W idle and 200 W at full load; migrates at 62.5 MB/s.
fn host_spec() -> HostSpec {
    HostSpec {
        name: "machine".into(),
        cores: 1,
        core_mips: 1000.0,
        memory_mb: 1000.0,
        migration_mb_s: 62.5,
        power: PowerCurve::new(vec![100.0, 200.0]).unwrap(),
    }
}

/// One vCPU of 1000 MIPS and 625 MB, so that a migration takes 10 s.
fn instance_spec() -> InstanceSpec {
    InstanceSpec {
        name: "instance".into(),
        vcpus: 1,
        vcpu_mips: 1000.0,
        memory_mb: 625.0,
    }
}

fn constant_load(fraction: f64) -> Trace {
    Trace::uniform(Millis::ZERO, vec![fraction])
}

struct TestRun {
    host_count: usize,
    loads: Vec<Trace>,
    memory: MemoryMode,
    policy: ScriptedPolicy,
    events: Vec<(u64, SimulationEvent)>,
    seconds: u64,
}

impl TestRun {
    fn simulate(mut self) -> Report {
        let world = World::new(
            vec![host_spec(); self.host_count],
            vec![instance_spec(); self.loads.len()],
            self.memory,
        );
        let mut simulator = Simulator::new(
            world,
            &self.loads,
            &mut self.policy,
            RunConfig::with_interval(STEP),
        );
        for index in 0..self.loads.len() {
            simulator.schedule(Millis::ZERO, SimulationEvent::InstanceArrived(index));
        }
        for (at_s, event) in self.events {
            simulator.schedule(Millis::from_seconds(at_s), event);
        }
        simulator.run(Millis::from_seconds(self.seconds))
    }
}

fn test_run(
    host_count: usize,
    loads: Vec<Trace>,
    migrations: &[(u64, usize, usize)],
    seconds: u64,
) -> TestRun {
    let migrations = migrations
        .iter()
        .map(|&(at_s, instance, to)| (Millis::from_seconds(at_s), instance, to));
    let policy = ScriptedPolicy {
        initial_hosts: (0..loads.len()).collect(),
        migrations: migrations.collect(),
    };
    TestRun {
        host_count,
        loads,
        memory: MemoryMode::Cloudsim,
        policy,
        events: Vec::new(),
        seconds,
    }
}

fn approx_eq(left: f64, right: f64) -> bool {
    (left - right).abs() < 1e-9
}

#[test]
fn power_follows_utilization_and_unused_host_is_suspended() {
    let report = test_run(2, vec![constant_load(0.6)], &[], 3600).simulate();
    assert!(approx_eq(report.totals.energy_kwh, 0.160), "{:?}", report.totals);
    assert_eq!(report.totals.host_shutdowns, 1);
    assert!(approx_eq(report.totals.active_machines, 1.0));
    assert!(approx_eq(report.totals.slav, 0.0));
    assert_eq!(
        report.series.len(),
        36,
        "expected one point at the start and one every 100 s before the end"
    );
}

#[test]
fn energy_is_integrated_by_trapezoidal_rule() {
    // From idle to full load in 100 s: 150 W on average, so 15 kJ.
    let report = test_run(1, vec![Trace::uniform(STEP, vec![0.0, 1.0])], &[], 100).simulate();
    assert!(
        approx_eq(report.totals.energy_kwh * 3.6e6, 15_000.0),
        "{:?}",
        report.totals
    );
}

#[test]
fn migration_withholds_a_tenth_of_cpu_while_copying_memory() {
    let totals = test_run(2, vec![constant_load(0.6)], &[(100, 0, 1)], 200)
        .simulate()
        .totals;
    assert_eq!(totals.migrations, 1);
    // 60 MIPS withheld for 10 s, out of 600 MIPS for 200 s.
    assert!(approx_eq(totals.pdm, 600.0 / 120_000.0), "{totals:?}");
    // The source is active for 110 s and meets its demand. The destination is active for 100 s, and for 10 s
    // of those it supplies only a tenth.
    assert!(approx_eq(totals.slatah, 10.0 / 210.0), "{totals:?}");
    assert!(approx_eq(totals.slav, totals.slatah * totals.pdm));
    let joules = 160.0 * 110.0 + 106.0 * 10.0 + 160.0 * 90.0;
    assert!(approx_eq(totals.energy_kwh * 3.6e6, joules), "{totals:?}");
    assert_eq!(
        totals.host_shutdowns, 2,
        "expected the second host at the start and the first once it is empty"
    );
}

#[test]
fn overloaded_host_shares_cpu_proportionally() {
    // From 110 s, demands of 800 and 400 MIPS on a 1000 MIPS host each get five sixths. During the migration,
    // the second instance loses 40 MIPS.
    let totals = test_run(
        2,
        vec![constant_load(0.8), constant_load(0.4)],
        &[(100, 1, 0)],
        210,
    )
    .simulate()
    .totals;
    let demand = 1200.0 * 210.0;
    let during_migration = 40.0 * 10.0;
    let afterwards = 200.0 * 100.0;
    assert!(
        approx_eq(totals.withheld, (during_migration + afterwards) / demand),
        "{totals:?}"
    );
    assert!(approx_eq(totals.pdm, during_migration / demand), "{totals:?}");
    // Host 0 is overloaded from 100 s. Host 1 never is, and stays active until 110 s.
    assert!(approx_eq(totals.slatah, 110.0 / 320.0), "{totals:?}");
}

#[test]
fn vcpu_is_limited_to_one_core() {
    let loads = vec![constant_load(1.0)];
    let mut spec = host_spec();
    (spec.cores, spec.core_mips) = (4, 500.0);
    let mut policy = ScriptedPolicy {
        initial_hosts: vec![1],
        migrations: vec![(STEP, 0, 0)],
    };
    let world = World::new(
        vec![spec, host_spec()],
        vec![instance_spec()],
        MemoryMode::Cloudsim,
    );
    let mut simulator = Simulator::new(world, &loads, &mut policy, RunConfig::with_interval(STEP));
    simulator.schedule(Millis::ZERO, SimulationEvent::InstanceArrived(0));
    let totals = simulator.run(Millis::from_seconds(200)).totals;
    // After the migration, half of the 1000 MIPS demand is unmet although three cores are idle.
    let during_migration = 100.0 * 10.0;
    assert!(
        approx_eq(totals.withheld, (during_migration + 500.0 * 90.0) / 200_000.0),
        "{totals:?}"
    );
}

#[test]
fn migration_needs_free_memory_when_memory_is_enforced() {
    let mut rejected = test_run(
        2,
        vec![constant_load(0.1), constant_load(0.1)],
        &[(100, 1, 0)],
        200,
    );
    rejected.memory = MemoryMode::Memory;
    assert_eq!(
        rejected.simulate().totals.migrations,
        0,
        "625 MB are allocated, so another 625 MB do not fit in 1000 MB"
    );
    let allowed = test_run(
        2,
        vec![constant_load(0.1), constant_load(0.1)],
        &[(100, 1, 0)],
        200,
    );
    assert_eq!(allowed.simulate().totals.migrations, 1);
}

#[test]
fn instances_of_failed_host_wait_for_next_decision() {
    let mut failing = test_run(2, vec![constant_load(0.5)], &[], 200);
    failing.events = vec![
        (40, SimulationEvent::HostFailed(0)),
        (150, SimulationEvent::HostRecovered(0)),
    ];
    let report = failing.simulate();
    assert!(approx_eq(report.totals.waiting_s, 60.0), "{:?}", report.totals);
    assert!(
        approx_eq(report.totals.withheld, 60.0 / 200.0),
        "{:?}",
        report.totals
    );
    let last = report.series.last().unwrap();
    assert_eq!((last.active_machines, last.waiting), (1, 0));
}

#[test]
fn destination_failure_leaves_instance_on_source() {
    let mut failing = test_run(2, vec![constant_load(0.5)], &[(100, 0, 1)], 300);
    failing.events = vec![(105, SimulationEvent::HostFailed(1))];
    let totals = failing.simulate().totals;
    assert!(approx_eq(totals.waiting_s, 0.0));
    assert!(approx_eq(totals.pdm, 50.0 * 5.0 / (500.0 * 300.0)), "{totals:?}");
}

#[test]
fn departure_during_migration_frees_both_hosts() {
    let mut departing = test_run(2, vec![constant_load(0.5)], &[(100, 0, 1)], 400);
    departing.events = vec![(105, SimulationEvent::InstanceDeparted(0))];
    let report = departing.simulate();
    let last = report.series.last().unwrap();
    assert_eq!((last.active_machines, last.waiting), (0, 0));
    assert!(approx_eq(last.watts, 0.0));
}

#[test]
fn last_of_two_simultaneous_migrations_wins() {
    let report = test_run(3, vec![constant_load(0.5)], &[(100, 0, 1), (100, 0, 2)], 200).simulate();
    assert_eq!(report.totals.migrations, 2);
    // The instance goes to the third host, not the second, so only two hosts are active.
    assert_eq!(
        report.series.last().unwrap().active_machines,
        2,
        "expected the source and the destination just after the decision"
    );
    assert_eq!(
        report.totals.host_shutdowns, 3,
        "expected two hosts at the start and the source later"
    );
}

/// Rejects every instance and counts the placement attempts.
struct RejectAllPolicy(u32);

impl Policy for RejectAllPolicy {
    fn place(&mut self, _: &World, _: usize) -> Option<usize> {
        self.0 += 1;
        None
    }

    fn decide(&mut self, _: &World, _: Millis) -> Vec<(usize, usize)> {
        Vec::new()
    }
}

#[test]
fn failed_retry_skips_equal_and_larger_pending_instances() {
    let mut larger = instance_spec();
    larger.memory_mb *= 2.0;
    let mut instances = vec![instance_spec(); 50];
    instances.extend(vec![larger; 50]);
    let loads = vec![constant_load(0.5); instances.len()];
    let mut policy = RejectAllPolicy(0);
    let world = World::new(vec![host_spec()], instances, MemoryMode::Memory);
    let mut simulator = Simulator::new(world, &loads, &mut policy, RunConfig::with_interval(STEP));
    for index in 0..loads.len() {
        simulator.schedule(Millis::ZERO, SimulationEvent::InstanceArrived(index));
    }
    let report = simulator.run(Millis::from_seconds(1_001));
    assert!(
        approx_eq(report.totals.waiting_s, 100.0 * 1_001.0),
        "{:?}",
        report.totals
    );
    // One attempt per arrival, and one at each of the ten decisions.
    assert_eq!(policy.0, 100 + 10);
}
