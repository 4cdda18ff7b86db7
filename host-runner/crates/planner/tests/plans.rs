//! Tests of migration plans: a plan reports in advance whether it is feasible, violates no rule at any point
//! of its execution, and explains both what it does and what it leaves out.

#![expect(
    clippy::expect_used,
    clippy::float_cmp,
    clippy::unwrap_used,
    reason = "a test should panic on unexpected input; options are compared with the exact values they were set to"
)]

#[path = "plans/support.rs"]
mod support;

#[path = "plans/balancing.rs"]
mod balancing;
#[path = "plans/budgets.rs"]
mod budgets;
#[path = "plans/consolidating.rs"]
mod consolidating;
#[path = "plans/convergence.rs"]
mod convergence;
#[path = "plans/devices.rs"]
mod devices;
#[path = "plans/draining.rs"]
mod draining;
#[path = "plans/duplicate_names.rs"]
mod duplicate_names;
#[cfg(feature = "optimal")]
#[path = "plans/optimum.rs"]
mod optimum;
#[path = "plans/properties.rs"]
mod properties;
#[path = "plans/reasons.rs"]
mod reasons;
#[path = "plans/recovering.rs"]
mod recovering;
#[path = "plans/validity.rs"]
mod validity;
#[path = "plans/what_if.rs"]
mod what_if;
