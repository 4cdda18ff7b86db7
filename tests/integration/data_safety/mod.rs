//! Replication and HA never lose the newest data or run an instance twice: single scenarios, and random sequences checked against a model.

mod cluster;
mod journal;
mod scenarios;
mod sequences;
