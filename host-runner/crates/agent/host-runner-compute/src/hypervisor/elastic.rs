//! Control over the size of a running guest.

use api::Mib;
use async_trait::async_trait;

use super::error::HypervisorError;

/// What a guest's balloon driver has reported. Untrusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BalloonStatus {
    /// The boot memory minus the balloon.
    pub size: Mib,
    /// Memory that is free or holds caches.
    pub available: Option<Mib>,
    /// Changes with each report of `available`.
    pub report_id: i64,
}

/// A guest with hot-plug and a balloon. All methods are idempotent.
#[async_trait]
pub trait ElasticGuest: Send {
    /// Adds vCPUs until the guest has `count`.
    async fn plug_vcpus(&mut self, count: u32) -> Result<(), HypervisorError>;

    /// Asks the guest to plug or unplug memory until it has `size` beyond its boot memory. Returns what it has now.
    async fn plug_memory(&mut self, size: Mib) -> Result<Mib, HypervisorError>;

    /// Asks the guest to leave itself `size` of its boot memory.
    async fn set_balloon(&mut self, size: Mib) -> Result<(), HypervisorError>;

    /// Returns the guest's latest report, and asks for one every `interval_s`.
    async fn balloon_status(&mut self, interval_s: u32) -> Result<BalloonStatus, HypervisorError>;

    /// Allows or forbids the host's kernel to merge the guest's pages with others.
    async fn set_page_sharing(&mut self, is_allowed: bool) -> Result<(), HypervisorError>;
}
