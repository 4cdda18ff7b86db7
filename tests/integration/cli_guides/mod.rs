//! Runs the command-line tutorials and the example script, as they are in the documentation, against real
//! agents.

mod creation;
pub mod lan;
mod long;
mod tutorial;
