//! Virtio memory balloon (5.5), with statistics and free page reporting.
//!
//! The guest releases memory either on request, by inflating the balloon to a target set through the API, or
//! voluntarily, by reporting free pages. In both cases the pages are discarded immediately and read as zeroes
//! when the guest reuses them.
//!
//! Threat: page frame numbers and addresses come from the guest. Only its own memory can be discarded, which
//! harms only itself. Buffers may overlap, so a full ring can describe a thousand times the guest's memory.
//! The work per chain is therefore bounded, as are the bytes and ranges discarded per batch.

mod discard;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod stats;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use virtio_queue::Queue;

use discard::{coalesce_pages, discard};
use stats::GuestStats;

use super::ring::{self, ChainOutcome, ParsedChain, Vring};
use super::{ActivateError, Activation, DeviceStateError, DeviceType, Interrupt, VirtioDevice};
use crate::config::BalloonConfig;
use crate::memory::GuestMemory;

const QUEUE_SIZE: u16 = 128;
const QUEUE_COUNT: usize = 4;
const INFLATE_QUEUE: usize = 0;
const DEFLATE_QUEUE: usize = 1;

/// Feature bits (5.5.3).
const FEATURE_STATS: u64 = 1 << 1;
const FEATURE_DEFLATE_ON_OOM: u64 = 1 << 2;
const FEATURE_POISON: u64 = 1 << 4;
const FEATURE_REPORTING: u64 = 1 << 5;

/// Offsets of configuration space fields (5.5.4).
const CONFIG_ACTUAL: u64 = 4;
const CONFIG_POISON: u64 = 12;
const CONFIG_BYTES: usize = 16;

const PAGES_PER_MIB: u32 = 256;
/// Maximum number of page frame numbers (PFNs) read from one chain. Drivers send 256 or 1024.
const CHAIN_PFNS_MAX: usize = 1024;
/// Bytes discarded before yielding to other devices, and also the limit for one free page report. Each
/// discard makes the host walk that much of its page tables and marks the range dirty. Linux reports 32
/// blocks of 4 MiB at a time (`PAGE_REPORTING_CAPACITY`, `MAX_PAGE_ORDER`).
const BATCH_BYTES_MAX: u64 = 1 << 30;
/// Ranges discarded before yielding to other devices. Each costs a system call and a TLB shootdown.
const BATCH_RANGES_MAX: usize = 2048;
/// Number of PFNs that are read, sorted and coalesced together.
const PFNS_PER_CHUNK: usize = 256;

/// The balloon target would leave the guest without memory.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("balloon target of {target_mib} MiB must be less than the VM's memory of {memory_mib} MiB")]
pub struct BalloonTargetError {
    pub target_mib: u32,
    pub memory_mib: u32,
}

/// Balloon status, as reported by the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BalloonStats {
    /// Requested balloon size.
    pub target_mib: u32,
    /// Current balloon size, as reported by the guest.
    pub actual_mib: u32,
    /// Total bytes discarded through inflation and free page reporting. The guest may have reused them since.
    #[serde(rename = "given_back_bytes")]
    pub discarded_bytes: u64,
    /// Number of statistics reports received. An increase means that `guest` has been refreshed.
    #[serde(rename = "told")]
    pub stats_updates: u64,
    /// The guest's latest memory statistics by name. Empty if it has reported none.
    pub guest: BTreeMap<&'static str, u64>,
}

/// The virtio balloon device.
pub struct Balloon {
    memory_mib: u32,
    config_space: BalloonConfigSpace,
    discarded_bytes: u64,
    stats_updates: u64,
    guest_stats: GuestStats,
    active: Option<ActiveBalloon>,
    paused: bool,
}

/// The configuration space, which is also the device's entire saved state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct BalloonConfigSpace {
    /// Requested balloon size in pages (`num_pages`).
    target: u32,
    /// Current balloon size in pages.
    actual: u32,
    /// Value with which the guest fills free pages (`poison_val`).
    poison: u32,
}

struct ActiveBalloon {
    memory: GuestMemory,
    interrupt: Arc<Interrupt>,
    /// Indexed by queue number.
    rings: [Vring; QUEUE_COUNT],
    features: u64,
}

impl ActiveBalloon {
    /// Returns the index of the statistics queue. Queues of features that were not negotiated are skipped in
    /// the numbering (5.5.2).
    fn stats_queue(&self) -> Option<usize> {
        (self.features & FEATURE_STATS != 0).then_some(2)
    }

    /// Returns the index of the free page reporting queue.
    fn reporting_queue(&self) -> Option<usize> {
        let index = if self.stats_queue().is_some() { 3 } else { 2 };
        (self.features & FEATURE_REPORTING != 0).then_some(index)
    }
}

impl Balloon {
    /// Creates a balloon for a VM with `memory_mib` of memory.
    pub fn new(config: &BalloonConfig, memory_mib: u32) -> Result<Self, BalloonTargetError> {
        let mut balloon = Self {
            memory_mib,
            config_space: BalloonConfigSpace::default(),
            discarded_bytes: 0,
            stats_updates: 0,
            guest_stats: GuestStats::default(),
            active: None,
            paused: false,
        };
        balloon.set_target_mib(config.size_mib)?;
        Ok(balloon)
    }

    /// Sets the balloon's target size. The caller must release the device's lock and then call
    /// [`notify_config_change`](super::mmio::MmioTransport::notify_config_change).
    pub fn set_target_mib(&mut self, target_mib: u32) -> Result<(), BalloonTargetError> {
        if target_mib >= self.memory_mib {
            return Err(BalloonTargetError {
                target_mib,
                memory_mib: self.memory_mib,
            });
        }
        // Does not saturate in practice: a VM has at most 2^30 pages.
        self.config_space.target = target_mib.saturating_mul(PAGES_PER_MIB);
        Ok(())
    }

    /// Returns the requested balloon size.
    pub fn target_mib(&self) -> u32 {
        self.config_space.target / PAGES_PER_MIB
    }

    /// Returns the current balloon size, as reported by the guest.
    pub fn actual_mib(&self) -> u32 {
        self.config_space.actual / PAGES_PER_MIB
    }

    /// Returns the balloon's status. The guest's statistics date from the last
    /// [request](Self::request_stats).
    pub fn stats(&self) -> BalloonStats {
        BalloonStats {
            target_mib: self.target_mib(),
            actual_mib: self.actual_mib(),
            discarded_bytes: self.discarded_bytes,
            stats_updates: self.stats_updates,
            guest: self.guest_stats.by_name(),
        }
    }

    /// Requests fresh statistics, which arrive a few milliseconds later. Does nothing if no driver is active
    /// or the previous request is still outstanding.
    pub fn request_stats(&mut self) {
        let Some(active) = self.active.as_mut().filter(|_| !self.paused) else {
            return;
        };
        let Some(ring) = active.stats_queue().and_then(|stats| active.rings.get_mut(stats)) else {
            return;
        };
        // The driver's buffer was left in the ring; marking it used is the request (5.5.6.3).
        if let Some(chain) = ring.pop(&active.memory) {
            ring.add_used(&active.memory, &chain, 0);
            let _more = ring.enable_kicks(&active.memory);
            ring.notify_driver(&active.memory, &active.interrupt);
        }
    }

    /// Returns the byte limit for one batch or one chain, capped at the size of guest memory.
    fn batch_bytes_max(&self) -> u64 {
        (u64::from(self.memory_mib) << 20).min(BATCH_BYTES_MAX)
    }

    fn process_queue(
        &mut self,
        queue: usize,
        mut handle: impl FnMut(&ParsedChain, &GuestMemory) -> DiscardTotal,
    ) {
        let max_bytes = self.batch_bytes_max();
        let mut discarded = DiscardTotal::default();
        if let Some(active) = self.active.as_mut().filter(|_| !self.paused)
            && let Some(ring) = active.rings.get_mut(queue)
        {
            let memory = &active.memory;
            ring.process(memory, &active.interrupt, |chain| {
                discarded.accumulate(handle(chain, memory));
                if discarded.bytes < max_bytes && discarded.ranges < BATCH_RANGES_MAX {
                    ChainOutcome::Used(0)
                } else {
                    ChainOutcome::UsedAndYield(0)
                }
            });
        }
        self.discarded_bytes = self.discarded_bytes.saturating_add(discarded.bytes);
    }

    /// Reads the statistics buffer but leaves it in the ring for [`request_stats`](Self::request_stats).
    fn read_stats(&mut self) {
        let Some(active) = self.active.as_mut().filter(|_| !self.paused) else {
            return;
        };
        let Some(ring) = active.stats_queue().and_then(|stats| active.rings.get_mut(stats)) else {
            return;
        };
        if let Some(chain) = ring.pop(&active.memory) {
            ring.undo_pop();
            self.guest_stats.update(&active.memory, &chain.readable);
            self.stats_updates += 1;
        } else {
            // Malformed chains may have been added to the used ring.
            let _more = ring.enable_kicks(&active.memory);
            ring.notify_driver(&active.memory, &active.interrupt);
        }
    }

    /// Returns whether free pages may be replaced with zeroes, which is the case unless the guest poisons
    /// them with a non-zero value.
    fn can_zero_free_pages(&self) -> bool {
        let features = self.active.as_ref().map_or(0, |active| active.features);
        features & FEATURE_POISON == 0 || self.config_space.poison == 0
    }
}

/// Running total of discarded memory.
#[derive(Debug, Clone, Copy, Default)]
struct DiscardTotal {
    bytes: u64,
    /// Each range costs one system call.
    ranges: usize,
}

impl DiscardTotal {
    fn accumulate(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.ranges = self.ranges.saturating_add(other.ranges);
    }

    /// Discards `range` and adds it to the total.
    fn discard_range(&mut self, memory: &GuestMemory, range: &Range<u64>) {
        self.accumulate(Self {
            bytes: discard(memory, range),
            ranges: 1,
        });
    }
}

/// Discards the pages whose PFNs are listed in `chain`.
fn inflate(chain: &ParsedChain, memory: &GuestMemory) -> DiscardTotal {
    let mut discarded = DiscardTotal::default();
    let count = usize::try_from(chain.readable.total_bytes() / 4)
        .unwrap_or(CHAIN_PFNS_MAX)
        .min(CHAIN_PFNS_MAX);
    let mut pfn_bytes = [0; PFNS_PER_CHUNK * 4];
    let mut pfns = [0; PFNS_PER_CHUNK];
    let mut processed = 0;
    while processed < count {
        let chunk_len = (count - processed).min(PFNS_PER_CHUNK);
        let (pfn_bytes, _) = pfn_bytes.split_at_mut(chunk_len * 4);
        if chain
            .readable
            .read(memory, processed as u64 * 4, pfn_bytes)
            .is_err()
        {
            break;
        }
        let (pfns, _) = pfns.split_at_mut(chunk_len);
        for (pfn, bytes) in pfns.iter_mut().zip(pfn_bytes.as_chunks::<4>().0) {
            *pfn = u32::from_le_bytes(*bytes);
        }
        coalesce_pages(pfns).for_each(|run| discarded.discard_range(memory, &run));
        processed += chunk_len;
    }
    discarded
}

/// Discards up to `max_bytes` bytes of the free pages that `chain` reports. The rest can be ignored, because
/// a report is only a hint.
fn discard_reported(chain: &ParsedChain, memory: &GuestMemory, max_bytes: u64) -> DiscardTotal {
    let mut discarded = DiscardTotal::default();
    for segment in chain.writable.iter() {
        let length = u64::from(segment.length).min(max_bytes.saturating_sub(discarded.bytes));
        if let Some(end) = segment.address.checked_add(length) {
            discarded.discard_range(memory, &(segment.address..end));
        }
    }
    discarded
}

impl VirtioDevice for Balloon {
    fn device_type(&self) -> DeviceType {
        DeviceType::Balloon
    }

    fn name(&self) -> String {
        "balloon".to_owned()
    }

    fn features(&self) -> u64 {
        ring::FEATURES | FEATURE_STATS | FEATURE_DEFLATE_ON_OOM | FEATURE_POISON | FEATURE_REPORTING
    }

    fn queue_sizes(&self) -> Vec<u16> {
        vec![QUEUE_SIZE; QUEUE_COUNT]
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let BalloonConfigSpace {
            target,
            actual,
            poison,
        } = self.config_space;
        let mut config = [0; CONFIG_BYTES];
        // The zero is `free_page_hint_cmd_id`; free page hinting is not offered.
        for (field, value) in config
            .as_chunks_mut::<4>()
            .0
            .iter_mut()
            .zip([target, actual, 0, poison])
        {
            *field = value.to_le_bytes();
        }
        let start = usize::try_from(offset).unwrap_or(CONFIG_BYTES).min(CONFIG_BYTES);
        for (byte, value) in data.iter_mut().zip(config.iter().skip(start)) {
            *byte = *value;
        }
    }

    fn write_config(&mut self, offset: u64, data: &[u8]) {
        let Ok(value) = <[u8; 4]>::try_from(data).map(u32::from_le_bytes) else {
            return;
        };
        match offset {
            CONFIG_ACTUAL => self.config_space.actual = value,
            CONFIG_POISON => self.config_space.poison = value,
            _ => {}
        }
    }

    fn activate(&mut self, mut activation: Activation) -> Result<(), ActivateError> {
        let rings = Vring::take_all(&mut activation, &self.name())?;
        self.active = Some(ActiveBalloon {
            memory: activation.memory,
            interrupt: activation.interrupt,
            rings,
            features: activation.features,
        });
        self.resume();
        Ok(())
    }

    fn reset(&mut self) {
        self.active = None;
        self.paused = false;
        // A reset releases all pages that the driver held in the balloon.
        self.config_space.actual = 0;
        self.config_space.poison = 0;
        self.guest_stats = GuestStats::default();
    }

    fn queue_notify(&mut self, queue: usize) {
        let optional_queues = self
            .active
            .as_ref()
            .map(|active| (active.stats_queue(), active.reporting_queue()));
        let (stats, reporting) = optional_queues.unwrap_or_default();
        if queue == INFLATE_QUEUE {
            self.process_queue(queue, inflate);
        } else if queue == DEFLATE_QUEUE {
            // Nothing to do: the page is faulted in on its next access.
            self.process_queue(queue, |_, _| DiscardTotal::default());
        } else if stats == Some(queue) {
            self.read_stats();
        } else if reporting == Some(queue) {
            let max_bytes = if self.can_zero_free_pages() {
                self.batch_bytes_max()
            } else {
                0
            };
            self.process_queue(queue, |chain, memory| discard_reported(chain, memory, max_bytes));
        }
    }

    fn pause(&mut self) {
        self.paused = true;
    }

    fn resume(&mut self) {
        self.paused = false;
        for queue in 0..QUEUE_COUNT {
            self.queue_notify(queue);
        }
    }

    fn queues(&self) -> Option<Vec<&Queue>> {
        let active = self.active.as_ref()?;
        Some(active.rings.iter().map(Vring::queue).collect())
    }

    fn save(&self) -> Result<Vec<u8>, DeviceStateError> {
        postcard::to_stdvec(&self.config_space).map_err(|_| DeviceStateError {
            device: self.name(),
            reason: "cannot be serialized".to_owned(),
        })
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), DeviceStateError> {
        let state_error = |reason: &str| DeviceStateError {
            device: "balloon".to_owned(),
            reason: reason.to_owned(),
        };
        let (config_space, rest): (BalloonConfigSpace, _) =
            postcard::take_from_bytes(state).map_err(|_| state_error("has an invalid format"))?;
        if !rest.is_empty() {
            return Err(state_error("has trailing data"));
        }
        if config_space.target / PAGES_PER_MIB >= self.memory_mib {
            return Err(state_error(
                "has a target size that is not below the VM's memory size",
            ));
        }
        self.config_space = config_space;
        Ok(())
    }
}
