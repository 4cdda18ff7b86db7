//! Contiguous table of host loads, so that evaluating every destination is a single linear scan.

use crate::Pool;
use crate::inventory::Activity;
use crate::plans::rules::MigrationRules;
use crate::state::{Demand, HostIndex, Imbalance, InstanceEntry, InstanceIndex, Load};

/// How much CPU to assume for an instance without measurements. The default of half its vCPUs is only a
/// guess; it may use all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CpuEstimate {
    /// The default estimate, as in the rest of the planner.
    Expected,
    /// Halfway between the default and all of the instance's vCPUs.
    Midpoint,
    /// All of the instance's vCPUs.
    WorstCase,
}

impl CpuEstimate {
    /// Returns the threads to count in addition to the expected demand.
    pub(super) fn extra_threads(self, entry: &InstanceEntry) -> f64 {
        let share = match self {
            Self::Expected => return 0.0,
            Self::Midpoint => 0.5,
            Self::WorstCase => 1.0,
        };
        if entry.demand.measured || entry.activity == Activity::Stopped {
            return 0.0;
        }
        share * (f64::from(entry.asked.vcpus) - entry.demand.mean).max(0.0)
    }
}

/// One host's load and capacity.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostLoadRow {
    pub(super) host: HostIndex,
    pub(super) load: [f64; 3],
    /// Load added by one thread, one MiB of memory and one MiB of disk.
    per_unit: [f64; 3],
    /// Memory overhead per instance, in MiB.
    overhead_mib: f64,
    memory_free_mib: f64,
    /// Expected CPU demand, to compare with the allocatable threads.
    demand: Demand,
    allocatable_threads: f64,
}

impl HostLoadRow {
    fn new(pool: &Pool, host: HostIndex, estimate: CpuEstimate) -> Self {
        let entry = pool.host(host);
        let disk: u64 = entry.storages.iter().map(|storage| storage.capacity_mib).sum();
        let per_unit = [
            inverse(entry.offered_threads),
            inverse(to_f64(entry.memory_offered_mib)),
            inverse(to_f64(disk)),
        ];
        let mut load = entry.load().dimensions();
        if estimate != CpuEstimate::Expected {
            let instances = entry.instances.iter().map(|instance| pool.instance(*instance));
            let extra_threads: f64 = instances.map(|instance| estimate.extra_threads(instance)).sum();
            load[0] += extra_threads * per_unit[0];
        }
        Self {
            host,
            load,
            per_unit,
            overhead_mib: to_f64(entry.overhead_mib),
            memory_free_mib: to_f64(entry.memory_free_mib()),
            demand: entry.demand,
            allocatable_threads: entry.offered_threads,
        }
    }

    /// Checks only memory and CPU, as a fast filter ahead of the full placement rules.
    fn may_fit(&self, entry: &InstanceEntry, footprint: &Footprint, rules: &MigrationRules) -> bool {
        if entry.activity == Activity::Stopped {
            return true;
        }
        let mut demand = self.demand;
        demand.add(entry.demand);
        footprint.memory_mib <= self.memory_free_mib && rules.allows_cpu(demand, self.allocatable_threads)
    }

    /// Returns the load after adding (`sign` 1) or removing (`sign` -1) a footprint.
    fn load_with(&self, footprint: &Footprint, sign: f64) -> [f64; 3] {
        let share = self.added_load(footprint);
        [0, 1, 2].map(|dimension: usize| self.load[dimension] + sign * share[dimension])
    }

    /// Returns the load that a footprint would add.
    fn added_load(&self, footprint: &Footprint) -> [f64; 3] {
        [
            footprint.threads * self.per_unit[0],
            (footprint.memory_mib + footprint.running * self.overhead_mib) * self.per_unit[1],
            footprint.disk_mib * self.per_unit[2],
        ]
    }
}

/// An instance's resource use, or the difference between two instances.
#[derive(Debug, Clone, Copy)]
pub(super) struct Footprint {
    /// 1 for a running instance, 0 for a stopped one.
    running: f64,
    threads: f64,
    memory_mib: f64,
    disk_mib: f64,
}

impl Footprint {
    pub(super) fn new(entry: &InstanceEntry, estimate: CpuEstimate) -> Self {
        let disk_mib = to_f64(entry.asked.disk_mib());
        match entry.activity {
            Activity::Running => Self {
                running: 1.0,
                threads: entry.demand.mean + estimate.extra_threads(entry),
                memory_mib: to_f64(entry.asked.memory_mib),
                disk_mib,
            },
            Activity::Stopped => Self {
                running: 0.0,
                threads: 0.0,
                memory_mib: 0.0,
                disk_mib,
            },
        }
    }

    /// Returns this footprint minus `other`.
    pub(super) fn minus(&self, other: &Self) -> Self {
        Self {
            running: self.running - other.running,
            threads: self.threads - other.threads,
            memory_mib: self.memory_mib - other.memory_mib,
            disk_mib: self.disk_mib - other.disk_mib,
        }
    }
}

/// Loads of all hosts that count towards the imbalance.
#[derive(Debug, Clone)]
pub(super) struct LoadTable {
    rows: Vec<HostLoadRow>,
    /// Row index of each host in the pool.
    row_indices: Vec<Option<usize>>,
    estimate: CpuEstimate,
    imbalance: Imbalance,
    is_small: bool,
}

/// Maximum number of instance-host pairs for which gains are computed exactly and recomputed after every
/// migration. At this size a search takes a second or two.
const EXACT_PAIRS_MAX: usize = 500_000;

/// A footprint, its source host and its destination host.
pub(super) type LoadTransfer<'a> = (&'a Footprint, HostIndex, HostIndex);

/// Maximum number of rows that one set of transfers may change.
const CHANGED_ROWS_MAX: usize = 4;

/// Gradient of the imbalance with respect to each dimension's variance, together with the mean loads.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gradient {
    mean: [f64; 3],
    factor: [f64; 3],
}

impl Gradient {
    /// Floor on a dimension's standard deviation. A steeper gradient would let noise in a balanced dimension
    /// outweigh the others.
    const DEVIATION_MIN: f64 = 0.01;

    pub(super) fn new(imbalance: &Imbalance) -> Self {
        let mut factor = Imbalance::WEIGHTS;
        for (factor, deviation) in factor.iter_mut().zip(imbalance.deviations()) {
            *factor /= 2.0 * deviation.max(Self::DEVIATION_MIN);
        }
        Self {
            mean: imbalance.mean().dimensions(),
            factor,
        }
    }

    /// Returns the increase in imbalance caused by a change to one host's load, up to a constant factor.
    fn imbalance_increase(&self, load: &[f64; 3], change: &[f64; 3]) -> f64 {
        let mut increase = 0.0;
        for dimension in 0..3 {
            let offset = load[dimension] - self.mean[dimension];
            increase += self.factor[dimension] * change[dimension] * (2.0 * offset + change[dimension]);
        }
        increase
    }

    /// Returns the weighted squared distance of a load from the mean.
    pub(super) fn distance_from_mean(&self, load: &[f64; 3]) -> f64 {
        let offset = load.iter().zip(self.mean).map(|(load, mean)| load - mean);
        offset
            .zip(self.factor)
            .map(|(offset, factor)| factor * offset * offset)
            .sum()
    }
}

impl LoadTable {
    pub(super) fn new(pool: &Pool, estimate: CpuEstimate) -> Self {
        let mut rows = Vec::new();
        let mut row_indices = Vec::with_capacity(pool.hosts().len());
        let mut imbalance = Imbalance::default();
        for (host, entry) in pool.hosts() {
            if entry.counts_for_balance() {
                row_indices.push(Some(rows.len()));
                let row = HostLoadRow::new(pool, host, estimate);
                imbalance.add(to_load(row.load));
                rows.push(row);
            } else {
                row_indices.push(None);
            }
        }
        Self {
            is_small: rows.len().saturating_mul(pool.instances().len()) <= EXACT_PAIRS_MAX,
            rows,
            row_indices,
            estimate,
            imbalance,
        }
    }

    /// Returns whether the pool is small enough to evaluate every candidate exactly.
    pub(super) fn is_small(&self) -> bool {
        self.is_small
    }

    /// Returns the imbalance under the table's CPU estimate.
    pub(super) fn imbalance(&self) -> &Imbalance {
        &self.imbalance
    }

    /// Returns the number of hosts, at least 1.
    pub(super) fn host_count(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "at most HOSTS_MAX")]
        let count = self.rows.len().max(1) as f64;
        count
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &HostLoadRow> {
        self.rows.iter()
    }

    pub(super) fn row(&self, host: HostIndex) -> Option<&HostLoadRow> {
        self.rows.get(self.row_index(host)?)
    }

    fn row_index(&self, host: HostIndex) -> Option<usize> {
        self.row_indices.get(host.0 as usize).copied().flatten()
    }

    pub(super) fn refresh(&mut self, pool: &Pool, host: HostIndex) {
        let position = self.row_index(host);
        if let Some(row) = position.and_then(|position| self.rows.get_mut(position)) {
            let before = to_load(row.load);
            *row = HostLoadRow::new(pool, host, self.estimate);
            self.imbalance.change(before, to_load(row.load));
        }
    }

    /// Returns the instance's footprint under the table's CPU estimate.
    pub(super) fn footprint(&self, pool: &Pool, instance: InstanceIndex) -> Footprint {
        Footprint::new(pool.instance(instance), self.estimate)
    }

    /// Returns the gain and destination of the instance's best migration. In a large pool, hosts are ranked
    /// by the gradient, which is several times faster and almost always selects the same host.
    pub(super) fn best_destination(
        &self,
        pool: &Pool,
        instance: InstanceIndex,
        rules: &MigrationRules,
        is_rejected: &dyn Fn(HostIndex) -> bool,
    ) -> Option<(f64, HostIndex)> {
        let entry = pool.instance(instance);
        let footprint = self.footprint(pool, instance);
        let from = self.row(entry.machine?)?;
        let gradient = Gradient::new(&self.imbalance);
        let mut without_instance = self.imbalance;
        without_instance.change(to_load(from.load), to_load(from.load_with(&footprint, -1.0)));
        let mut best_score = f64::INFINITY;
        let mut best = None;
        for row in &self.rows {
            let score = if self.is_small {
                let mut after = without_instance;
                after.change(to_load(row.load), to_load(row.load_with(&footprint, 1.0)));
                after.value()
            } else {
                gradient.imbalance_increase(&row.load, &row.added_load(&footprint))
            };
            if score < best_score
                && row.host != from.host
                && row.may_fit(entry, &footprint, rules)
                && rules.fits(pool, instance, row.host)
                && !is_rejected(row.host)
            {
                best_score = score;
                best = Some(row.host);
            }
        }
        let to = best?;
        Some((self.transfer_gain(&[(&footprint, from.host, to)])?, to))
    }

    /// Returns the gain of migrating the instance to `to`.
    pub(super) fn gain(&self, pool: &Pool, instance: InstanceIndex, to: HostIndex) -> Option<f64> {
        let footprint = self.footprint(pool, instance);
        let from = pool.instance(instance).machine?;
        self.transfer_gain(&[(&footprint, from, to)])
    }

    /// Returns the reduction in imbalance from applying all transfers, or `None` if a host is not in the
    /// table.
    pub(super) fn transfer_gain(&self, transfers: &[LoadTransfer<'_>]) -> Option<f64> {
        let mut changed: [Option<(&HostLoadRow, [f64; 3])>; CHANGED_ROWS_MAX] = [None; CHANGED_ROWS_MAX];
        for (footprint, from, to) in transfers {
            for (host, sign) in [(*from, -1.0), (*to, 1.0)] {
                let row = self.row(host)?;
                let is_matching_or_empty = |slot: &&mut Option<(&HostLoadRow, [f64; 3])>| {
                    slot.is_none_or(|(other, _)| other.host == host)
                };
                let slot = changed.iter_mut().find(is_matching_or_empty)?;
                let (_, load) = slot.get_or_insert((row, row.load));
                for (load, share) in load.iter_mut().zip(row.added_load(footprint)) {
                    *load += sign * share;
                }
            }
        }
        let mut after = self.imbalance;
        for (row, new_load) in changed.iter().flatten() {
            after.change(to_load(row.load), to_load(*new_load));
        }
        Some(self.imbalance.value() - after.value())
    }
}

fn to_load([cpu, memory, disk]: [f64; 3]) -> Load {
    Load { cpu, memory, disk }
}

fn inverse(capacity: f64) -> f64 {
    if capacity > 0.0 { 1.0 / capacity } else { 0.0 }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a host's capacity in MiB is far below 2^52"
)]
fn to_f64(mib: u64) -> f64 {
    mib as f64
}
