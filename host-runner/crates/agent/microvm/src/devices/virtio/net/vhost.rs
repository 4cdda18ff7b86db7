//! vhost-net data path: the kernel transfers frames between the TAP interface and guest memory without waking
//! the VMM.
//!
//! # Threat model
//!
//! The kernel parses the virtqueues itself, so it is as exposed to the guest as the userspace path, and is
//! hardened accordingly. It can access only the memory table set here, which covers only guest memory.
//!
//! # Dirty page tracking
//!
//! Writes by vhost-net do not appear in KVM's dirty log. With logging enabled in [`Vhost::start`], vhost-net
//! sets a bit for each page that it writes, including the rings (`VHOST_F_LOG_ALL`), and [`Vhost::stop`]
//! merges those bits into the guest memory's dirty bitmap. Logging adds a small cost per frame, so it is
//! enabled only for incremental snapshots.

use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use vhost::net::VhostNet as _;
use vhost::vhost_kern::net::Net;
use vhost::{VhostBackend as _, VhostUserMemoryRegionInfo, VringConfigData};
use virtio_queue::{Queue, QueueT as _};
use vm_memory::bitmap::Bitmap as _;
use vm_memory::{
    Address as _, GuestAddress, GuestAddressSpace, GuestMemoryBackend as _, GuestMemoryRegion as _,
    GuestRegionMmap,
};
use vmm_sys_util::eventfd::EventFd;

use super::features::RING_FEATURES;
use crate::devices::virtio::Interrupt;
use crate::memory::{GuestMemory, PageTracker};

/// Feature bit that enables dirty page logging (`VHOST_F_LOG_ALL`).
const VHOST_F_LOG_ALL: u32 = 26;
/// Vring flag that also logs writes to the used ring (`VHOST_VRING_F_LOG`).
const VRING_FLAG_LOG: u32 = 1;
/// Bytes covered by one bit of the dirty log (`VHOST_PAGE_SIZE`).
const LOG_PAGE_BYTES: u64 = 4096;

/// Guest memory that is supplied later. `/dev/vhost-net` must be opened before the VMM is sandboxed, when
/// guest memory is not yet available.
#[derive(Clone, Default)]
struct DeferredMemory(Arc<OnceLock<GuestMemory>>);

impl GuestAddressSpace for DeferredMemory {
    type M = GuestMemory;
    type T = Arc<GuestMemory>;

    fn memory(&self) -> Arc<GuestMemory> {
        Arc::new(self.0.get().cloned().unwrap_or_default())
    }
}

/// A virtqueue to hand to vhost-net.
pub struct VhostQueue<'a> {
    pub queue: &'a mut Queue,
    /// Signalled when the guest kicks the queue.
    pub kick: &'a EventFd,
}

/// One vhost-net instance per queue pair. Each instance has its own kernel thread for its RX and TX queues,
/// so pairs run in parallel.
pub struct Vhost {
    /// Declared before `dirty_log` so that the instances are dropped first: the kernel may write to the log
    /// while one is open.
    instances: Vec<Net<DeferredMemory>>,
    memory: DeferredMemory,
    features: u64,
    /// One bit per page, from address 0 to the end of guest memory. All pairs share it, because the kernel
    /// sets each bit atomically.
    dirty_log: Option<Box<[AtomicU64]>>,
}

impl Vhost {
    /// Opens `/dev/vhost-net` once for each of `pairs` queue pairs.
    pub fn open(pairs: usize) -> Result<Self, vhost::Error> {
        let memory = DeferredMemory::default();
        let mut features = u64::MAX;
        let mut instances = Vec::new();
        for _ in 0..pairs {
            let net = Net::new(memory.clone())?;
            net.set_owner()?;
            features &= net.get_features()?;
            instances.push(net);
        }
        Ok(Self {
            instances,
            memory,
            features,
            dirty_log: None,
        })
    }

    /// Removes the ring features that vhost-net does not support from `features`.
    pub fn filter_features(&self, features: u64) -> u64 {
        features & (self.features | !RING_FEATURES)
    }

    /// Starts serving the queues of `pair` at their current positions, with dirty page logging if `log` is
    /// set. On error, vhost-net serves neither queue, and both positions reflect any progress that it made.
    pub fn start(
        &mut self,
        pair: usize,
        (memory, log): (&GuestMemory, bool),
        features: u64,
        queues: &mut [VhostQueue<'_>],
        tap: &File,
        interrupt: &Interrupt,
    ) -> Result<(), vhost::Error> {
        let memory = self.memory.0.get_or_init(|| memory.clone()).clone();
        self.prepare(pair, (&memory, log), features, queues, interrupt)?;
        let net = self.instances.get(pair).ok_or(vhost::Error::InvalidQueue)?;
        let started = queues.iter().enumerate().try_for_each(|(index, vhost_queue)| {
            net.set_backend(index, Some(tap))?;
            // The kick for buffers that are already available may have been consumed, so kick again.
            let _already_signalled = vhost_queue.kick.write(1);
            Ok(())
        });
        if started.is_err() {
            let _keep_start_error = self.stop(pair, &memory, queues);
        }
        started
    }

    /// Configures the instance of `pair` without starting it.
    fn prepare(
        &mut self,
        pair: usize,
        (memory, log): (&GuestMemory, bool),
        features: u64,
        queues: &[VhostQueue<'_>],
        interrupt: &Interrupt,
    ) -> Result<(), vhost::Error> {
        let net = self.instances.get(pair).ok_or(vhost::Error::InvalidQueue)?;
        net.set_mem_table(&memory_table(memory))?;
        let mut acked_features = features & self.features & RING_FEATURES;
        if log && self.features & 1 << VHOST_F_LOG_ALL != 0 {
            let log = self.dirty_log.get_or_insert_with(|| allocate_dirty_log(memory));
            net.set_log_base(log.as_ptr() as u64, None)?;
            acked_features |= 1 << VHOST_F_LOG_ALL;
        }
        net.set_features(acked_features)?;
        for (index, vhost_queue) in queues.iter().enumerate() {
            let queue = &*vhost_queue.queue;
            net.set_vring_num(index, queue.size())?;
            net.set_vring_base(index, queue.next_avail())?;
            net.set_vring_addr(
                index,
                &VringConfigData {
                    queue_max_size: queue.max_size(),
                    queue_size: queue.size(),
                    flags: if acked_features & 1 << VHOST_F_LOG_ALL == 0 {
                        0
                    } else {
                        VRING_FLAG_LOG
                    },
                    desc_table_addr: queue.desc_table(),
                    used_ring_addr: queue.used_ring(),
                    avail_ring_addr: queue.avail_ring(),
                    log_addr: Some(queue.used_ring()),
                },
            )?;
            net.set_vring_call(index, interrupt.irqfd())?;
            net.set_vring_kick(index, vhost_queue.kick)?;
        }
        Ok(())
    }

    /// Returns whether vhost-net supports dirty page logging.
    pub fn can_log(&self) -> bool {
        self.features & 1 << VHOST_F_LOG_ALL != 0
    }

    /// Stops serving `pair` and reads back the queue positions. Nothing remains in flight, because the kernel
    /// finishes its work before it releases the TAP queue.
    ///
    /// Also works if the kernel found a ring invalid.
    pub fn stop(
        &mut self,
        pair: usize,
        memory: &GuestMemory,
        queues: &mut [VhostQueue<'_>],
    ) -> Result<(), vhost::Error> {
        let net = self.instances.get(pair).ok_or(vhost::Error::InvalidQueue)?;
        let mut first_error = Ok(());
        for (index, vhost_queue) in queues.iter_mut().enumerate() {
            let stopped = net
                .set_backend(index, None)
                .and_then(|()| net.get_vring_base(index));
            match stopped {
                // A split ring's index has 16 bits. Only packed rings, which are not offered, use more.
                Ok(base) => vhost_queue.queue.set_next_avail((base & 0xffff) as u16),
                Err(error) => {
                    first_error = first_error.and(Err(error));
                    continue;
                }
            }
            if let Ok(used) = vhost_queue.queue.used_idx(memory, Ordering::Acquire) {
                vhost_queue.queue.set_next_used(used.0);
            }
        }
        self.sync_dirty_log(memory);
        first_error
    }

    /// Merges the dirty log into the guest memory's dirty bitmap and clears it.
    fn sync_dirty_log(&self, memory: &GuestMemory) {
        for (word, word_index) in self.dirty_log.iter().flatten().zip(0_u64..) {
            let mut bits = word.swap(0, Ordering::AcqRel);
            while bits != 0 {
                let page = word_index * u64::from(u64::BITS) + u64::from(bits.trailing_zeros());
                bits &= bits - 1;
                if let Ok(slice) = memory.get_slice(GuestAddress(page * LOG_PAGE_BYTES), 1) {
                    slice.bitmap().mark_dirty(0, 1);
                }
            }
        }
    }
}

/// Builds the vhost memory table. The kernel needs only the mappings, not their backing files.
fn memory_table(memory: &GuestMemory) -> Vec<VhostUserMemoryRegionInfo> {
    let region = |region: &GuestRegionMmap<PageTracker>| VhostUserMemoryRegionInfo {
        guest_phys_addr: region.start_addr().raw_value(),
        memory_size: region.len(),
        userspace_addr: region.as_ptr() as u64,
        ..Default::default()
    };
    memory.iter().map(region).collect()
}

/// Allocates a zeroed dirty log: 32 KiB per GiB of guest memory.
fn allocate_dirty_log(memory: &GuestMemory) -> Box<[AtomicU64]> {
    let pages = memory.last_addr().raw_value() / LOG_PAGE_BYTES + 1;
    let words = usize::try_from(pages.div_ceil(u64::from(u64::BITS))).unwrap_or(0);
    (0..words).map(|_| AtomicU64::new(0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{self, MemoryBacking};

    #[test]
    fn memory_table_covers_private_and_shared_memory() {
        for backing in [MemoryBacking::Private, MemoryBacking::Shared] {
            let memory = memory::create(64, backing).unwrap();
            let table = memory_table(&memory);
            assert_eq!((table[0].guest_phys_addr, table[0].memory_size), (0, 64 << 20));
            let host = memory.get_host_address(GuestAddress(0)).unwrap();
            assert_eq!(table[0].userspace_addr, host as u64);
        }
    }
}
