//! Integration and property tests for instance placement.

mod accounting;
mod bad_input;
mod batches;
mod devices;
mod filters;
mod fixtures;
mod n_plus_one;
mod scenarios;
mod selection;
