//! Entry points of the scheduler: evaluate every host, choose the best one, and explain the choice or why
//! there is none.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::filters::{FILTERS, FilterName, collect_refusals, passes_filters};
use super::policy::Policy;
use super::request::{HostCandidate, PlacementRequest};
use super::scoring::Scorer;
use super::search::{ScoredHost, shortlist};
use super::weighers::{ScoreTerm, TermName};
use crate::Refusal;
use crate::state::HostIndex;

/// The result of filtering and scoring one host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PlacementResult {
    /// Host ID.
    pub machine: Uuid,
    /// Every reason for rejecting the host; empty if the instance fits.
    pub refusals: Vec<Refusal>,
    /// Score in 0..=1; 0 if the instance does not fit.
    pub score: f64,
    /// Breakdown of the score; empty if the instance does not fit.
    pub terms: Vec<ScoreTerm>,
    /// The storage pool that each disk would get. Absent if the host has only one, or the instance does not fit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    pub storages: Vec<String>,
}

impl PlacementResult {
    /// Returns whether the host passed all filters.
    pub fn fits(&self) -> bool {
        self.refusals.is_empty()
    }
}

/// Placement results for every host, and the best feasible host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct PlacementPreview {
    /// One result per host, in inventory order.
    pub verdicts: Vec<PlacementResult>,
    /// The feasible host with the highest score, the first in case of a tie; `null` if there is none.
    pub best: Option<Uuid>,
}

/// Returns the feasible results by descending score. Ties retain their order.
pub fn best_first(results: &[PlacementResult]) -> Vec<&PlacementResult> {
    let mut feasible: Vec<&PlacementResult> = results.iter().filter(|result| result.fits()).collect();
    feasible.sort_by(|a, b| b.score.total_cmp(&a.score));
    feasible
}

/// Filters and scores every host. The UI calls this at the start of a drag.
pub fn evaluate_hosts(request: &PlacementRequest<'_>, policy: &Policy) -> PlacementPreview {
    let request = request.allow_wake(policy.may_wake);
    let scorer = Scorer::new(&request, policy);
    let mut best: Option<(f64, Uuid)> = None;
    let hosts = request.pool.hosts();
    let results = hosts
        .map(|(host, entry)| {
            let candidate = request.on(host);
            let refusals = collect_refusals(&candidate);
            let (mut score, mut terms, mut storages) = (0.0, Vec::new(), Vec::new());
            if refusals.is_empty() {
                storages = request.pool.storage_names(host, &request.spec.disks);
                let estimate = scorer.estimate(&candidate);
                score = scorer.score(&estimate);
                terms = scorer.terms(&estimate);
                if best.is_none_or(|(best_score, _)| score > best_score) {
                    best = Some((score, entry.id));
                }
            }
            PlacementResult {
                machine: entry.id,
                refusals,
                score,
                terms,
                storages,
            }
        })
        .collect();
    PlacementPreview {
        verdicts: results,
        best: best.map(|(_, host)| host),
    }
}

/// The outcome of one filter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct FilterResult {
    /// Filter name.
    pub name: FilterName,
    /// Reason for the rejection; `null` if the filter passed.
    pub refusal: Option<Refusal>,
}

/// One term of a host's score, compared with another host.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
pub struct TermResult {
    /// Term name.
    pub name: TermName,
    /// Value from 0 (worst) to 1 (best).
    pub value: f64,
    /// Normalized weight; all weights sum to 1.
    pub weight: f64,
    /// This term's contribution to the score difference from the compared host; `null` if there is no
    /// comparison.
    pub difference: Option<f64>,
}

/// The host that an explanation compares against.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct ComparedHost {
    /// Host ID.
    pub machine: Uuid,
    /// Host name.
    pub name: String,
    /// The host's score.
    pub score: f64,
}

/// The outcome of every filter and scoring term for one host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Explanation {
    /// Host ID.
    pub machine: Uuid,
    /// Host name.
    pub name: String,
    /// Whether the host passed all filters.
    pub fits: bool,
    /// Outcome of each filter, in evaluation order.
    pub filters: Vec<FilterResult>,
    /// Every applicable term, computed even if the instance does not fit.
    pub terms: Vec<TermResult>,
    /// Score in 0..=1, computed even if the instance does not fit.
    pub score: f64,
    /// The chosen host or, when explaining the chosen host, the runner-up.
    pub compared_with: Option<ComparedHost>,
}

impl Explanation {
    /// Returns the distinct reasons for rejecting the host.
    pub fn refusals(&self) -> Vec<&Refusal> {
        let mut refusals: Vec<&Refusal> = Vec::new();
        for refusal in self.filters.iter().filter_map(|filter| filter.refusal.as_ref()) {
            if !refusals.contains(&refusal) {
                refusals.push(refusal);
            }
        }
        refusals
    }
}

/// Explains the result for one host, optionally compared with another (usually the chosen one).
///
/// # Panics
/// Panics if an index belongs to another pool.
pub fn explain(
    request: &PlacementRequest<'_>,
    policy: &Policy,
    host: HostIndex,
    compared_with: Option<HostIndex>,
) -> Explanation {
    let request = request.allow_wake(policy.may_wake);
    explain_with_scorer(&Scorer::new(&request, policy), host, compared_with)
}

fn explain_with_scorer(
    scorer: &Scorer<'_>,
    host: HostIndex,
    compared_with: Option<HostIndex>,
) -> Explanation {
    let candidate = scorer.request().on(host);
    let estimate = scorer.estimate(&candidate);
    let filters: Vec<FilterResult> = FILTERS
        .iter()
        .map(|filter| FilterResult {
            name: filter.name,
            refusal: (filter.ask)(&candidate).err(),
        })
        .collect();
    let other = compared_with
        .filter(|other| *other != host)
        .map(|other| (other, scorer.estimate(&scorer.request().on(other))));
    let other_terms = other.as_ref().map(|(_, estimate)| scorer.terms(estimate));
    let terms = scorer
        .terms(&estimate)
        .into_iter()
        .enumerate()
        .map(|(position, term)| {
            // Both hosts have the same terms in the same order, because applicability depends only on the
            // request.
            let other = other_terms.as_ref().and_then(|terms| terms.get(position));
            TermResult {
                name: term.name,
                value: term.value,
                weight: term.weight,
                difference: other.map(|other| term.weight * (term.value - other.value)),
            }
        });
    Explanation {
        machine: candidate.entry.id,
        name: (*candidate.entry.name).to_owned(),
        fits: filters.iter().all(|filter| filter.refusal.is_none()),
        filters,
        terms: terms.collect(),
        score: scorer.score(&estimate),
        compared_with: other.map(|(other, estimate)| {
            let entry = scorer.request().pool.host(other);
            ComparedHost {
                machine: entry.id,
                name: (*entry.name).to_owned(),
                score: scorer.score(&estimate),
            }
        }),
    }
}

/// The host selected for an instance.
#[derive(Debug, Clone, PartialEq)]
pub struct HostChoice {
    /// The selected host.
    pub machine: HostIndex,
    /// Why it was selected, compared with the runner-up.
    pub explanation: Explanation,
}

/// The number of hosts that one filter rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct RefusalCount {
    /// Filter name.
    pub filter: FilterName,
    /// Number of hosts for which this was the first filter to fail.
    pub machines: u32,
}

/// No host can accept the instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS, thiserror::Error)]
#[error("no valid host ({}){}", self.describe_coverage(), describe_closest(nearest_name.as_deref(), refusals))]
pub struct NoValidHost {
    /// Number of hosts in the pool.
    pub machines: u32,
    /// Rejections per filter. Each host counts only towards the first filter that it failed.
    pub refused_by: Vec<RefusalCount>,
    /// The host that came closest to fitting; `null` if the pool has no hosts.
    pub nearest: Option<Uuid>,
    /// Name of the closest host.
    pub nearest_name: Option<String>,
    /// Why the closest host was rejected.
    pub refusals: Vec<Refusal>,
}

impl NoValidHost {
    /// Returns whether every host was rejected; false if the search stopped at its limit.
    pub fn checked_all_hosts(&self) -> bool {
        self.rejected_count() >= self.machines
    }

    fn rejected_count(&self) -> u32 {
        self.refused_by.iter().map(|count| count.machines).sum()
    }

    fn describe_coverage(&self) -> String {
        if self.checked_all_hosts() {
            let plural = if self.machines == 1 { "" } else { "s" };
            format!("{} host{plural} checked", self.machines)
        } else {
            format!("{} of {} hosts checked", self.rejected_count(), self.machines)
        }
    }
}

fn describe_closest(name: Option<&str>, refusals: &[Refusal]) -> String {
    let Some(name) = name else { return String::new() };
    let reasons: Vec<String> = refusals.iter().map(ToString::to_string).collect();
    format!("; closest match is {name}: {}", reasons.join("; "))
}

/// Chooses the best host. Call [`Pool::refresh_index`](crate::Pool::refresh_index) first to avoid a linear
/// scan.
///
/// # Errors
/// If no host is feasible, returns the rejections per filter and the closest host.
pub fn choose(request: &PlacementRequest<'_>, policy: &Policy) -> Result<HostChoice, Box<NoValidHost>> {
    let request = request.allow_wake(policy.may_wake);
    let scorer = Scorer::new(&request, policy);
    let list = shortlist(&scorer, policy, 2);
    let Some(ScoredHost { host, .. }) = list.first().copied() else {
        return Err(Box::new(diagnose_no_valid_host(&request)));
    };
    let runner_up = list.get(1).map(|candidate| candidate.host);
    Ok(HostChoice {
        machine: host,
        explanation: explain_with_scorer(&scorer, host, runner_up),
    })
}

/// Returns the same host as [`choose`], without the explanation.
pub fn choose_host(request: &PlacementRequest<'_>, policy: &Policy) -> Option<HostIndex> {
    let request = request.allow_wake(policy.may_wake);
    let scorer = Scorer::new(&request, policy);
    shortlist(&scorer, policy, 1)
        .first()
        .map(|candidate| candidate.host)
}

/// Returns up to `limit` feasible hosts, best first.
pub fn best_hosts(request: &PlacementRequest<'_>, policy: &Policy, limit: usize) -> Vec<HostIndex> {
    let request = request.allow_wake(policy.may_wake);
    let scorer = Scorer::new(&request, policy);
    let list = shortlist(&scorer, policy, limit);
    list.into_iter().map(|candidate| candidate.host).collect()
}

/// Explains why an instance is unschedulable. Scans every host.
pub fn diagnose_no_valid_host(request: &PlacementRequest<'_>) -> NoValidHost {
    let mut counts = vec![0_u32; FILTERS.len()];
    let mut nearest: Option<(f64, HostIndex)> = None;
    for (host, _) in request.pool.hosts() {
        let candidate = request.on(host);
        if passes_filters(&candidate) {
            continue;
        }
        let shortfall = host_shortfall(&candidate.without_details(), &mut counts);
        if nearest.is_none_or(|(smallest, _)| shortfall < smallest) {
            nearest = Some((shortfall, host));
        }
    }
    let refused_by = FILTERS.iter().zip(counts).filter(|(_, hosts)| *hosts > 0);
    let nearest = nearest.map(|(_, host)| request.on(host));
    NoValidHost {
        machines: u32::try_from(request.pool.hosts().len()).unwrap_or(u32::MAX),
        refused_by: refused_by
            .map(|(filter, hosts)| RefusalCount {
                filter: filter.name,
                machines: hosts,
            })
            .collect(),
        nearest: nearest.map(|candidate| candidate.entry.id),
        nearest_name: nearest.map(|candidate| (*candidate.entry.name).to_owned()),
        refusals: nearest
            .map(|candidate| collect_refusals(&candidate))
            .unwrap_or_default(),
    }
}

/// Sums the [`refusal_shortfall`] over all failed filters, and increments `counts` for the first of them.
fn host_shortfall(candidate: &HostCandidate<'_>, counts: &mut [u32]) -> f64 {
    let mut total = 0.0;
    for (filter, count) in FILTERS.iter().zip(counts) {
        if let Err(refusal) = (filter.ask)(candidate) {
            if total <= 0.0 {
                *count += 1;
            }
            total += refusal_shortfall(&refusal);
        }
    }
    total
}

/// Measures how far a host is from fitting: the missing fraction of a resource, 1 for a violated rule, and
/// more for an unavailable host.
pub(crate) fn refusal_shortfall(refusal: &Refusal) -> f64 {
    let missing_fraction =
        |needed: u32, available: u32| 1.0 - f64::from(available) / f64::from(needed.max(1));
    match refusal {
        Refusal::InsufficientMemory { needed_mib, free_mib }
        | Refusal::InsufficientDisk { needed_mib, free_mib }
        | Refusal::StorageFull {
            needed_mib, free_mib, ..
        } => missing_fraction(needed_mib.0, free_mib.0),
        Refusal::TooManyVcpus { needed, threads } => missing_fraction(*needed, *threads),
        Refusal::InsufficientDevices { needed, free, .. } => missing_fraction(*needed, *free),
        Refusal::TooManyVcpusPromised { needed, left, .. } => missing_fraction(*needed, *left),
        Refusal::TooBusy {
            expected_percent,
            limit_percent,
        } => missing_fraction(*expected_percent, *limit_percent),
        // An unreachable or draining host should be the closest match only as a last resort.
        Refusal::Unreachable => 8.0,
        Refusal::Draining => 4.0,
        Refusal::Asleep
        | Refusal::NetworkBlocked { .. }
        | Refusal::PinnedElsewhere { .. }
        | Refusal::WrongHardware { .. }
        | Refusal::StorageMissing { .. }
        | Refusal::ImageMissing { .. }
        | Refusal::ImageCorrupt { .. }
        | Refusal::NoEngine { .. }
        | Refusal::FeatureMissing { .. }
        | Refusal::TagMissing { .. }
        | Refusal::TagForbidden { .. }
        | Refusal::SiteWrong { .. }
        | Refusal::SiteForbidden { .. }
        | Refusal::NameTaken { .. }
        | Refusal::NotTogether { .. }
        | Refusal::NotApart { .. }
        | Refusal::BreaksRecovery { .. } => 1.0,
    }
}
