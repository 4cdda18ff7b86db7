//! Executes migration plans from the `planner` crate, on request and for automatic rebalancing.

pub mod auto_balance;
pub mod evacuation;
pub mod executor;
