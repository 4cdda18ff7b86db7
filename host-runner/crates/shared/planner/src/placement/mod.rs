//! Instance placement: a filter-and-weigh scheduler, like those of Nova and Kubernetes.
//!
//! Filters reject the hosts that cannot run an instance, and weighers score the rest. A [`PlacementRequest`]
//! describes the instance to place.
//!
//! - [`choose`] finds the best host, normally without visiting every host.
//! - [`evaluate_hosts`] filters and scores every host, as the UI needs at the start of a drag.
//! - [`explain`] breaks down the result for one host.
//! - [`passes_filters`] and [`collect_refusals`] run only the filters.

mod batch;
mod display;
mod filters;
mod policy;
mod recovery;
mod recovery_status;
mod request;
mod score_inputs;
mod scoring;
mod search;
mod selection;
mod weighers;

pub use batch::{BatchFailure, RuleConflict, UnplacedInstance, place_batch};
pub use filters::{FILTERS, Filter, FilterName, collect_refusals, passes_filters};
pub use policy::{Policy, PolicyName, RecoveryRule, UnknownPolicy, Weights, WeightsError};
pub(crate) use recovery::{FailureExposure, assess_failures};
pub use recovery::{Recoverability, RecoveryAwareChoice, UnrecoverableFailure, n_plus_one};
pub use recovery_status::{RecoveryStatus, StrandedInstance, UnrecoverableHost};
pub use request::{HostCandidate, PlacementRequest};
pub(crate) use selection::refusal_shortfall;
pub use selection::{
    ComparedHost, Explanation, FilterResult, HostChoice, NoValidHost, PlacementPreview, PlacementResult,
    RefusalCount, TermResult, best_first, best_hosts, choose, choose_host, diagnose_no_valid_host,
    evaluate_hosts, explain,
};
pub use weighers::{ScoreTerm, TermName};
