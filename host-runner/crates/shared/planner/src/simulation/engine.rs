//! The simulator's event loop: processes events in time order and accumulates metrics between them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::metrics::MetricsAccumulator;
use super::policies::Policy;
use super::report::{Point, Report};
use super::time::Millis;
use super::traces::Trace;
use super::world::World;

/// A simulation event. Simultaneous events are processed in variant order, so that capacity is released
/// before it is claimed and the policy sees every change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SimulationEvent {
    MigrationCompleted(usize),
    HostRecovered(usize),
    HostFailed(usize),
    /// An instance is deleted.
    InstanceDeparted(usize),
    /// An instance is requested and needs a host.
    InstanceArrived(usize),
    /// Records the first load sample. The policy is not run, because only nominal sizes were known until now.
    InitialSample,
    /// Samples the load and runs the policy.
    PolicyTick,
}

/// Timing and accounting rules of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RunConfig {
    /// Time of the policy's first decision.
    pub(super) first_decision: Millis,
    /// Time between decisions.
    pub(super) interval: Millis,
    /// Start of the measured period.
    pub(super) measure_from: Millis,
    /// Whether an instance with zero demand is treated as finished and removed.
    pub(super) remove_idle_instances: bool,
}

impl RunConfig {
    /// Returns the standard rules: a decision every `interval`, and none of CloudSim's quirks.
    pub(super) fn with_interval(interval: Millis) -> Self {
        Self {
            first_decision: interval,
            interval,
            measure_from: Millis::ZERO,
            remove_idle_instances: false,
        }
    }
}

/// A simulation in progress.
pub(super) struct Simulator<'a> {
    world: World,
    loads: &'a [Trace],
    policy: &'a mut dyn Policy,
    events: BinaryHeap<Reverse<(Millis, SimulationEvent)>>,
    metrics: MetricsAccumulator,
    now: Millis,
    config: RunConfig,
    series: Vec<Point>,
}

impl<'a> Simulator<'a> {
    /// Creates a simulation of `world` under `policy`. `loads` has one trace per instance.
    pub(super) fn new(
        world: World,
        loads: &'a [Trace],
        policy: &'a mut dyn Policy,
        config: RunConfig,
    ) -> Self {
        let metrics = MetricsAccumulator::new(world.hosts().len());
        Self {
            world,
            loads,
            policy,
            events: BinaryHeap::new(),
            metrics,
            now: Millis::ZERO,
            config,
            series: Vec::new(),
        }
    }

    pub(super) fn schedule(&mut self, at: Millis, event: SimulationEvent) {
        self.events.push(Reverse((at, event)));
    }

    /// Runs until `end`, exclusive.
    pub(super) fn run(mut self, end: Millis) -> Report {
        self.schedule(Millis::ZERO, SimulationEvent::InitialSample);
        self.schedule(self.config.first_decision, SimulationEvent::PolicyTick);
        while let Some(Reverse((at, _))) = self.events.peek() {
            if *at >= end {
                break;
            }
            self.advance(*at);
            self.process_due_events();
        }
        self.advance(end);
        Report {
            machines: self.world.hosts().len(),
            instances: self.world.instances().len(),
            totals: self.metrics.totals(),
            series: self.series,
        }
    }

    /// Advances the clock to `to` and accounts for the elapsed time.
    fn advance(&mut self, to: Millis) {
        let elapsed = to - self.now.max(self.config.measure_from);
        self.metrics.accumulate_usage(&self.world, elapsed);
        self.now = to;
        self.world.sample(self.loads, to);
        self.metrics.accumulate_energy(&self.world, elapsed);
    }

    /// Processes all events due at the current time.
    fn process_due_events(&mut self) {
        if self.config.remove_idle_instances && self.now > Millis::ZERO {
            self.remove_finished();
        }
        while let Some(Reverse((_, event))) = self
            .events
            .peek()
            .copied()
            .filter(|Reverse((at, _))| *at == self.now)
        {
            self.events.pop();
            match event {
                SimulationEvent::MigrationCompleted(instance) => {
                    self.world.complete_migration(instance, self.now);
                }
                SimulationEvent::HostRecovered(host) => self.world.recover_host(host),
                SimulationEvent::HostFailed(host) => self.world.fail_host(host),
                SimulationEvent::InstanceDeparted(instance) => self.world.depart(instance),
                SimulationEvent::InstanceArrived(instance) => {
                    self.world.arrive(instance);
                    let _ = self.place(instance);
                }
                SimulationEvent::InitialSample => self.take_initial_sample(),
                SimulationEvent::PolicyTick => self.run_policy(),
            }
        }
        self.world.sample(self.loads, self.now);
        self.metrics.record_power_state(&self.world);
    }

    /// Asks the policy to place an instance. Returns false, leaving the instance pending, if the policy
    /// offers no host.
    fn place(&mut self, instance: usize) -> bool {
        let host = self.policy.place(&self.world, instance);
        if let Some(host) = host
            && self.world.admits_by_nominal_size(host, instance)
        {
            self.world.place(instance, host);
        }
        host.is_some()
    }

    /// Retries the pending instances.
    ///
    /// No capacity is released during the loop, so an instance at least as large as one that failed is
    /// skipped. Thousands of pending instances in a full pool therefore cost no more than a few.
    fn place_pending(&mut self) {
        let mut too_large: Vec<[f64; 3]> = Vec::new();
        for instance in self.pending_instances() {
            let Some((spec, _)) = self.world.instance(instance) else {
                continue;
            };
            let size = [spec.mips(), spec.vcpu_mips, spec.memory_mb];
            let is_at_least = |other: &[f64; 3]| size.iter().zip(other).all(|(own, other)| own >= other);
            if !too_large.iter().any(is_at_least) && !self.place(instance) {
                too_large.push(size);
            }
        }
    }

    fn take_initial_sample(&mut self) {
        self.world.sample(self.loads, self.now);
        self.world.record_demand();
        self.record_point();
    }

    fn run_policy(&mut self) {
        self.world.sample(self.loads, self.now);
        self.world.record_demand();
        self.place_pending();
        self.world.sample(self.loads, self.now);
        for (instance, host) in self.policy.decide(&self.world, self.now) {
            if let Some(migration) = self.world.start_migration(instance, host, self.now) {
                self.metrics.count_migration();
                self.schedule(migration.until, SimulationEvent::MigrationCompleted(instance));
            }
        }
        self.world.sample(self.loads, self.now);
        self.record_point();
        self.schedule(self.now + self.config.interval, SimulationEvent::PolicyTick);
    }

    fn record_point(&mut self) {
        self.metrics.record_power_state(&self.world);
        self.series
            .push(Point::capture(&self.world, &self.metrics, self.now));
    }

    fn pending_instances(&self) -> Vec<usize> {
        let guests = self.world.instances().enumerate();
        guests
            .filter(|(_, (_, guest))| guest.alive && guest.machine.is_none())
            .map(|(index, _)| index)
            .collect()
    }

    fn remove_finished(&mut self) {
        let guests = self.world.instances().enumerate();
        let finished: Vec<usize> = guests
            .filter(|(_, (_, guest))| {
                guest.machine.is_some() && guest.migration.is_none() && guest.asked == 0.0
            })
            .map(|(index, _)| index)
            .collect();
        for instance in finished {
            self.world.depart(instance);
        }
    }
}
