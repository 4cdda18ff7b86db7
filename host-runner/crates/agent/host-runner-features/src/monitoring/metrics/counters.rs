//! The recorder's latest readings as running totals, from which Prometheus computes its own rates.

use std::collections::HashMap;
use std::time::Duration;

use uuid::Uuid;

use crate::sys::io_counters::ByteCounters;

/// What a host has used since it booted, or a guest since its hypervisor process started.
#[derive(Debug, Clone, Copy)]
pub struct Counters {
    pub cpu: Duration,
    pub disk: Option<ByteCounters>,
    pub network: Option<ByteCounters>,
}

/// The counters that one pass of the recorder has read.
#[derive(Debug, Default)]
pub struct UsageCounters {
    pub host: Option<Counters>,
    /// The running guests, by instance ID.
    pub instances: HashMap<Uuid, Counters>,
}
