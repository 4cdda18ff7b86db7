//! Executes migration plans from the `planner` crate, on request and for automatic rebalancing.

pub(crate) mod auto_balance;
pub(crate) mod drain;
pub(crate) mod executor;
