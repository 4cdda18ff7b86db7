//! Finds the highest-scoring feasible hosts, by branch and bound over the host tree, by random sampling or by
//! a linear scan.

use std::collections::HashMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::filters::passes_filters;
use super::policy::Policy;
use super::scoring::Scorer;
use crate::inventory::AffinityKind;
use crate::state::{
    BoundingBox, HostFlags, HostIndex, HostTree, HostTreeNode, PlacementSet, Pool, ResolvedTarget,
};

/// Tolerance when pruning a box by CPU load, which is rounded differently than in the CPU filter.
const CPU_TOLERANCE: f64 = 1e-6;

/// Longest shortlist maintained by sorted insertion. Longer ones are collected and sorted once.
const INSERTION_SORT_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ScoredHost {
    pub host: HostIndex,
    pub score: f64,
}

impl ScoredHost {
    /// Orders by descending score, then by ascending host index.
    fn beats(&self, other: &Self) -> bool {
        self.score > other.score || (self.score >= other.score && self.host < other.host)
    }
}

/// Returns up to `limit` feasible hosts, best first. A limit of 0 is treated as 1.
///
/// With an up-to-date index (see [`Pool::refresh_index`]) and no sampling, this visits few hosts yet returns
/// exactly what scoring every host would.
pub(super) fn shortlist(scorer: &Scorer<'_>, policy: &Policy, limit: usize) -> Vec<ScoredHost> {
    let pool = scorer.request().pool;
    let mut search = HostSearch {
        scorer,
        limit: limit.max(1),
        shortlist: Vec::new(),
    };
    if limit > INSERTION_SORT_MAX && policy.candidates_max.is_none() {
        return search.rank_all_feasible();
    }
    if let Some(allowed) = restricted_hosts(scorer) {
        search.consider_all(allowed.into_iter());
    } else if let Some(sample_size) = policy.candidates_max {
        search.consider_sample(policy.seed, sample_size.get());
    } else if let Some(index) = pool.index() {
        let preferred = scorer.preferred_hosts();
        search.consider_all(preferred.iter().copied());
        search.branch_and_bound(index, &preferred);
    } else {
        search.consider_all(pool.hosts().map(|(host, _)| host));
    }
    search.shortlist
}

/// Returns the only possible hosts if a pin or a hard affinity rule restricts the choice, otherwise `None`.
fn restricted_hosts(scorer: &Scorer<'_>) -> Option<Vec<HostIndex>> {
    let request = scorer.request();
    let pool = request.pool;
    let hosts_of = |set: &PlacementSet| {
        let others = set
            .placements()
            .filter(|(_, instance)| Some(*instance) != request.instance);
        let mut hosts: Vec<HostIndex> = others.map(|(host, _)| host).collect();
        hosts.dedup();
        (!hosts.is_empty()).then_some(hosts)
    };
    if let Some(pin) = request.spec.pin {
        return Some(pin.machine.into_iter().collect());
    }
    let together = request.spec.hard_affinities();
    let required = together
        .filter(|affinity| affinity.kind == AffinityKind::Together)
        .find_map(|affinity| match affinity.target {
            ResolvedTarget::Instance(id) => pool
                .instance_by_id(id)
                .filter(|peer| Some(*peer) != request.instance)
                .and_then(|peer| pool.instance(peer).machine)
                .map(|host| vec![host]),
            ResolvedTarget::Group(group) => pool.group(group).and_then(hosts_of),
            ResolvedTarget::Tag(_) | ResolvedTarget::Site(_) => None,
        });
    required.or_else(|| {
        request
            .dependents
            .and_then(|dependents| hosts_of(&dependents.together))
    })
}

struct HostSearch<'a> {
    scorer: &'a Scorer<'a>,
    limit: usize,
    /// Best first.
    shortlist: Vec<ScoredHost>,
}

impl HostSearch<'_> {
    /// Returns whether the host ranks high enough to enter the shortlist.
    fn qualifies(&self, scored: &ScoredHost) -> bool {
        match self.shortlist.last() {
            Some(last) if self.shortlist.len() >= self.limit => scored.beats(last),
            Some(_) | None => true,
        }
    }

    fn insert(&mut self, scored: ScoredHost) {
        let position = self.shortlist.partition_point(|existing| existing.beats(&scored));
        self.shortlist.insert(position, scored);
        self.shortlist.truncate(self.limit);
    }

    /// Adds the host to the shortlist if it ranks high enough and passes the filters.
    fn consider(&mut self, host: HostIndex) {
        let candidate = self.scorer.request().on(host);
        let score = self.scorer.score(&self.scorer.estimate(&candidate));
        let scored = ScoredHost { host, score };
        if self.qualifies(&scored) && passes_filters(&candidate) {
            self.insert(scored);
        }
    }

    fn rank_all_feasible(self) -> Vec<ScoredHost> {
        let Self { scorer, limit, .. } = self;
        let candidates = scorer
            .request()
            .pool
            .hosts()
            .map(|(host, _)| scorer.request().on(host));
        let mut list: Vec<ScoredHost> = candidates
            .filter(passes_filters)
            .map(|candidate| ScoredHost {
                host: candidate.host,
                score: scorer.score(&scorer.estimate(&candidate)),
            })
            .collect();
        list.sort_unstable_by(|a, b| b.score.total_cmp(&a.score).then(a.host.cmp(&b.host)));
        list.truncate(limit);
        list
    }

    fn consider_all(&mut self, hosts: impl Iterator<Item = HostIndex>) {
        for host in hosts {
            self.consider(host);
        }
    }

    /// Samples hosts uniformly without replacement until `sample_size` of them have passed the filters.
    fn consider_sample(&mut self, seed: u32, sample_size: u32) {
        let pool = self.scorer.request().pool;
        let mut remaining = sample_size;
        for host in ShuffledHosts::new(pool, self.scorer, seed) {
            if remaining == 0 {
                return;
            }
            let candidate = self.scorer.request().on(host);
            if passes_filters(&candidate) {
                let score = self.scorer.score(&self.scorer.estimate(&candidate));
                self.insert(ScoredHost { host, score });
                remaining -= 1;
            }
        }
    }

    /// Searches the tree depth first, best child first, pruning subtrees that cannot fit the instance or
    /// improve the shortlist.
    fn branch_and_bound(&mut self, index: &HostTree, preferred: &[HostIndex]) {
        let needed = HostFlags::needed_by(self.scorer.request().spec);
        let Some(root) = index.root() else { return };
        let mut stack: Vec<(ScoredHost, &HostTreeNode)> = Vec::with_capacity(64);
        stack.extend(self.bound_node(root, needed));
        while let Some((upper_bound, node)) = stack.pop() {
            if !self.qualifies(&upper_bound) {
                continue;
            }
            match node.halves {
                Some(children) => {
                    let child = |position: usize| {
                        index
                            .node(position)
                            .and_then(|child| self.bound_node(child, needed))
                    };
                    let [left, right] = children.map(child);
                    match (left, right) {
                        (Some(left), Some(right)) if left.0.beats(&right.0) => stack.extend([right, left]),
                        (left, right) => stack.extend(left.into_iter().chain(right)),
                    }
                }
                None => {
                    for (host, point) in index.hosts(node) {
                        let estimate = self.scorer.estimate_new_host(*host, point);
                        let scored = ScoredHost {
                            host: *host,
                            score: self.scorer.score(&estimate),
                        };
                        if self.qualifies(&scored)
                            && preferred.binary_search(host).is_err()
                            && passes_filters(&self.scorer.request().on(*host))
                        {
                            self.insert(scored);
                        }
                    }
                }
            }
        }
    }

    /// Returns the node with the best result it could yield, or `None` if it can be pruned.
    fn bound_node<'n>(
        &self,
        node: &'n HostTreeNode,
        needed: HostFlags,
    ) -> Option<(ScoredHost, &'n HostTreeNode)> {
        if !self.may_fit(&node.reach, needed) {
            return None;
        }
        let upper_bound = ScoredHost {
            host: node.reach.first,
            score: self.scorer.score_upper_bound(&node.reach),
        };
        self.qualifies(&upper_bound).then_some((upper_bound, node))
    }

    /// Returns false if the bounding box proves that none of its hosts passes the filters.
    fn may_fit(&self, bounds: &BoundingBox, needed: HostFlags) -> bool {
        let request = self.scorer.request();
        let spec = request.spec;
        let best_case = &bounds.low;
        let is_schedulable = best_case.marks.has(HostFlags::READY)
            || (request.may_wake && best_case.marks.has(HostFlags::ASLEEP));
        let vcpus = u64::from(spec.vcpus);
        let has_capacity = !request.is_running()
            || (spec.memory_mib <= best_case.memory_free_mib && vcpus <= best_case.vcpus_left);
        let has_cpu = !request.needs_idle_cpu()
            || best_case.load[0] + request.demand.mean * best_case.per_unit[0] <= 1.0 + CPU_TOLERANCE;
        is_schedulable
            && has_capacity
            && has_cpu
            && best_case.marks.has(needed)
            && spec.vcpus <= best_case.threads
            && spec.disk_mib() <= best_case.disk_free_mib
    }
}

/// Yields all hosts in a pseudo-random order. The order is deterministic, but varies by instance and as the
/// pool fills.
///
/// This is a lazy Fisher-Yates shuffle: it stores only the swapped positions, so drawing a few hosts is
/// cheap.
struct ShuffledHosts {
    rng: ChaCha8Rng,
    /// Host at each position that a swap has changed.
    swapped: HashMap<u32, u32>,
    next: u32,
    count: u32,
}

impl ShuffledHosts {
    fn new(pool: &Pool, scorer: &Scorer<'_>, seed: u32) -> Self {
        let mut rng_seed = [0_u8; 32];
        let instance = scorer.request().instance.map_or(u32::MAX, |instance| instance.0);
        let placed: u64 = u64::from(pool.placed());
        let inputs = [
            u64::from(seed),
            u64::from(instance),
            placed,
            u64::from(pool.version()),
        ];
        for (bytes, input) in rng_seed.chunks_exact_mut(8).zip(inputs) {
            bytes.copy_from_slice(&input.to_le_bytes());
        }
        Self {
            rng: ChaCha8Rng::from_seed(rng_seed),
            swapped: HashMap::new(),
            next: 0,
            count: u32::try_from(pool.hosts().len()).unwrap_or(u32::MAX),
        }
    }
}

impl Iterator for ShuffledHosts {
    type Item = HostIndex;

    fn next(&mut self) -> Option<HostIndex> {
        if self.next >= self.count {
            return None;
        }
        let position = self.rng.random_range(self.next..self.count);
        let drawn = self.swapped.get(&position).copied().unwrap_or(position);
        let first = self.swapped.remove(&self.next).unwrap_or(self.next);
        if position > self.next {
            self.swapped.insert(position, first);
        }
        self.next += 1;
        Some(HostIndex(drawn))
    }
}
