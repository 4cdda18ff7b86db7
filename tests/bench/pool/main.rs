//! Benchmarks the planner's speed and decision quality. Prints each result as `bench NAME VALUE UNIT`. It is
//! single-threaded and starts no other process.
//!
//! Run with `make bench SUITE=pool` (release mode). The PlanetLab traces are not shipped with the product;
//! set `PLANETLAB=DIR` to use them.

mod placement;
mod plans;
#[path = "../../../host-runner/crates/shared/planner/benches/synthetic/mod.rs"]
mod synthetic;
mod traces;

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    placement::run()?;
    plans::run()?;
    traces::run()
}
