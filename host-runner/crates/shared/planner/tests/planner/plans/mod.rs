//! Tests of migration plans: a plan reports in advance whether it is feasible, violates no rule at any point
//! of its execution, and explains both what it does and what it leaves out.

#![expect(
    clippy::expect_used,
    clippy::float_cmp,
    clippy::unwrap_used,
    reason = "a test should panic on unexpected input; options are compared with the exact values they were set to"
)]

mod support;

mod balancing;
mod budgets;
mod consolidating;
mod convergence;
mod devices;
mod draining;
mod duplicate_names;
#[cfg(feature = "optimal")]
mod optimum;
mod properties;
mod reasons;
mod recovering;
mod validity;
mod what_if;
