//! Mock virtio driver for tests and fuzzing. It operates split virtqueues in real guest memory.

#![expect(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "test support code: a setup failure should fail the test"
)]

use std::fs::File;
use std::io::Write as _;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::MemfdFlags;
use virtio_queue::{Queue, QueueT as _};
use vm_memory::{Bytes as _, GuestAddress};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::{Activation, Interrupt, VirtioDevice};
use crate::memory::{self, GuestMemory, HIGH_MEMORY_START};

const DESC_F_NEXT: u16 = 1;
const DESC_F_WRITE: u16 = 2;
const DESC_F_INDIRECT: u16 = 4;
/// Address of the rings of queue 0. Later queues follow at intervals of [`RINGS_STRIDE`].
const RINGS_START: u64 = HIGH_MEMORY_START;
const RINGS_STRIDE: u64 = 0x1_0000;
const AVAILABLE_OFFSET: u64 = 0x8000;
const USED_OFFSET: u64 = 0xc000;
/// Start of the region from which buffers are allocated.
const HEAP_START: u64 = 8 << 20;

/// One buffer of a descriptor chain.
#[derive(Debug, Clone, Copy)]
pub struct GuestBuffer {
    address: u64,
    length: u32,
    flags: u16,
}

impl GuestBuffer {
    /// Creates a device-readable buffer.
    pub fn readable(address: u64, length: u32) -> Self {
        Self {
            address,
            length,
            flags: 0,
        }
    }

    /// Creates a device-writable buffer.
    pub fn writable(address: u64, length: u32) -> Self {
        Self {
            address,
            length,
            flags: DESC_F_WRITE,
        }
    }
}

#[derive(Debug, Default)]
struct DriverQueue {
    size: u16,
    next_descriptor: u16,
    available: u16,
    used: u16,
}

/// A virtio driver in a simulated guest with 32 MiB of memory.
pub struct MockDriver {
    memory: GuestMemory,
    rings: Vec<DriverQueue>,
    heap: u64,
    irqfd: EventFd,
    interrupt: Arc<Interrupt>,
    kicks: Vec<Arc<EventFd>>,
    event_index: bool,
}

impl MockDriver {
    /// Creates a driver with queues of the given sizes, each at most 1024.
    pub fn new(sizes: &[u16]) -> Self {
        let irqfd = EventFd::new(EFD_NONBLOCK).unwrap();
        Self {
            memory: memory::create(32, crate::memory::MemoryBacking::Shared).unwrap(),
            rings: sizes
                .iter()
                .map(|size| DriverQueue {
                    size: *size,
                    ..DriverQueue::default()
                })
                .collect(),
            heap: HEAP_START,
            interrupt: Arc::new(Interrupt::new(irqfd.try_clone().unwrap())),
            irqfd,
            kicks: sizes
                .iter()
                .map(|_| Arc::new(EventFd::new(EFD_NONBLOCK).unwrap()))
                .collect(),
            event_index: false,
        }
    }

    pub fn memory(&self) -> &GuestMemory {
        &self.memory
    }

    /// Sets whether later activations enable the event index feature.
    pub fn use_event_index(&mut self, enabled: bool) {
        self.event_index = enabled;
    }

    /// Builds an activation for the device. Each queue starts at the driver's current used index, which is
    /// initially 0.
    pub fn activation(&self, features: u64) -> Activation {
        let queue = |(ring, number): (&DriverQueue, usize)| {
            let [descriptors, available, used] = Self::ring_addresses(number);
            let mut queue = Queue::new(ring.size).unwrap();
            queue.set_size(ring.size);
            queue
                .try_set_desc_table_address(GuestAddress(descriptors))
                .unwrap();
            queue.try_set_avail_ring_address(GuestAddress(available)).unwrap();
            queue.try_set_used_ring_address(GuestAddress(used)).unwrap();
            queue.set_event_idx(self.event_index);
            queue.set_next_avail(ring.used);
            queue.set_next_used(ring.used);
            queue.set_ready(true);
            queue
        };
        Activation {
            memory: self.memory.clone(),
            queues: self.rings.iter().zip(0..).map(queue).collect(),
            queue_events: self.kicks.clone(),
            interrupt: Arc::clone(&self.interrupt),
            features,
        }
    }

    /// Returns the addresses of a queue's descriptor table, available ring and used ring.
    pub fn ring_addresses(queue: usize) -> [u64; 3] {
        let base = RINGS_START + queue as u64 * RINGS_STRIDE;
        [base, base + AVAILABLE_OFFSET, base + USED_OFFSET]
    }

    /// Copies `bytes` into newly allocated guest memory and returns its address.
    pub fn alloc_with(&mut self, bytes: &[u8]) -> u64 {
        let address = self.heap;
        self.memory.write_slice(bytes, GuestAddress(address)).unwrap();
        self.heap += (bytes.len() as u64).next_multiple_of(16);
        address
    }

    /// Allocates `length` bytes of guest memory and returns their address.
    pub fn alloc(&mut self, length: u32) -> u64 {
        let address = self.heap;
        self.heap += u64::from(length).next_multiple_of(16);
        address
    }

    /// Returns the current allocation position, for [`free_since`](Self::free_since).
    pub fn heap_mark(&self) -> u64 {
        self.heap
    }

    /// Frees everything allocated since `mark`. Those buffers must no longer be in use.
    pub fn free_since(&mut self, mark: u64) {
        self.heap = mark;
    }

    pub fn read_bytes(&self, address: u64, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).unwrap();
        bytes
    }

    /// Adds a chain to the available ring and returns its head index.
    pub fn add_chain(&mut self, queue: usize, buffers: &[GuestBuffer]) -> u16 {
        let size = self.rings[queue].size;
        let first = self.rings[queue].next_descriptor;
        let count = u16::try_from(buffers.len()).unwrap();
        for (buffer, position) in buffers.iter().zip(0..) {
            let (index, next) = ((first + position) % size, (first + position + 1) % size);
            let flags = if position + 1 < count {
                buffer.flags | DESC_F_NEXT
            } else {
                buffer.flags
            };
            self.write_descriptor(queue, index, buffer.address, buffer.length, flags, next);
        }
        self.rings[queue].next_descriptor = (first + count) % size;
        self.add_head(queue, first);
        first
    }

    /// Adds a chain that uses an indirect table and returns its head index.
    pub fn add_indirect_chain(&mut self, queue: usize, buffers: &[GuestBuffer]) -> u16 {
        let mut table = Vec::new();
        for (buffer, position) in buffers.iter().zip(1_u16..) {
            let last = usize::from(position) == buffers.len();
            let flags = if last {
                buffer.flags
            } else {
                buffer.flags | DESC_F_NEXT
            };
            table.extend(encode_descriptor(buffer.address, buffer.length, flags, position));
        }
        let address = self.alloc_with(&table);
        let length = u32::try_from(table.len()).unwrap();
        self.add_single_descriptor(queue, address, length, DESC_F_INDIRECT)
    }

    /// Adds an invalid chain with one indirect table nested in another, and returns its head index.
    pub fn add_nested_indirect_chain(&mut self, queue: usize) -> u16 {
        let inner = self.alloc_with(&encode_descriptor(HEAP_START, 4, 0, 0));
        let outer = self.alloc_with(&encode_descriptor(inner, 16, DESC_F_INDIRECT, 0));
        self.add_single_descriptor(queue, outer, 16, DESC_F_INDIRECT)
    }

    fn add_single_descriptor(&mut self, queue: usize, address: u64, length: u32, flags: u16) -> u16 {
        self.add_chain(
            queue,
            &[GuestBuffer {
                address,
                length,
                flags,
            }],
        )
    }

    /// Adds a head index to the available ring without validating it.
    pub fn add_head(&mut self, queue: usize, head: u16) {
        let ring = &mut self.rings[queue];
        let slot = u64::from(ring.available % ring.size);
        ring.available = ring.available.wrapping_add(1);
        let available = ring.available;
        let address = Self::ring_addresses(queue)[1] + 4 + 2 * slot;
        self.memory
            .write_obj(head.to_le(), GuestAddress(address))
            .unwrap();
        self.set_available_index(queue, available);
    }

    /// Overwrites the available index, regardless of the ring's contents.
    pub fn set_available_index(&mut self, queue: usize, index: u16) {
        let address = GuestAddress(Self::ring_addresses(queue)[1] + 2);
        self.memory.write_obj(index.to_le(), address).unwrap();
    }

    /// Enables or suppresses used buffer notifications through the available ring's flags.
    pub fn set_interrupts_enabled(&mut self, queue: usize, enabled: bool) {
        let address = GuestAddress(Self::ring_addresses(queue)[1]);
        self.memory
            .write_obj(u16::from(!enabled).to_le(), address)
            .unwrap();
    }

    /// Writes a raw descriptor without validating it.
    pub fn write_descriptor(
        &mut self,
        queue: usize,
        index: u16,
        address: u64,
        length: u32,
        flags: u16,
        next: u16,
    ) {
        let entry_address = Self::ring_addresses(queue)[0] + 16 * u64::from(index);
        let bytes = encode_descriptor(address, length, flags, next);
        self.memory
            .write_slice(&bytes, GuestAddress(entry_address))
            .unwrap();
    }

    /// Returns the used ring entries added since the last call, as (head index, bytes written).
    pub fn take_used(&mut self, queue: usize) -> Vec<(u16, u32)> {
        let base = Self::ring_addresses(queue)[2];
        let index: u16 = self.memory.read_obj(GuestAddress(base + 2)).unwrap();
        let ring = &mut self.rings[queue];
        let mut used = Vec::new();
        while ring.used != index {
            let entry_address = GuestAddress(base + 4 + 8 * u64::from(ring.used % ring.size));
            let entry: [u32; 2] = self.memory.read_obj(entry_address).unwrap();
            used.push((u16::try_from(entry[0]).unwrap(), entry[1]));
            ring.used = ring.used.wrapping_add(1);
        }
        used
    }

    /// Returns the number of interrupts since the last call.
    pub fn take_interrupts(&self) -> u64 {
        self.irqfd.read().unwrap_or(0)
    }

    /// Returns whether the device has rescheduled `queue` since the last call.
    pub fn take_kick(&self, queue: usize) -> bool {
        self.kicks[queue].read().is_ok()
    }

    /// Resets all ring indices to 0, as a driver does after a device reset.
    pub fn reset(&mut self) {
        for queue in 0..self.rings.len() {
            self.rings[queue] = DriverQueue {
                size: self.rings[queue].size,
                ..DriverQueue::default()
            };
            self.set_available_index(queue, 0);
            let used = Self::ring_addresses(queue)[2] + 2;
            self.memory.write_obj(0_u16, GuestAddress(used)).unwrap();
        }
    }
}

fn encode_descriptor(address: u64, length: u32, flags: u16, next: u16) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&address.to_le_bytes());
    bytes[8..12].copy_from_slice(&length.to_le_bytes());
    bytes[12..14].copy_from_slice(&flags.to_le_bytes());
    bytes[14..].copy_from_slice(&next.to_le_bytes());
    bytes
}

/// Creates an in-memory file and returns it with a path that opens it.
pub fn memfd_file(contents: &[u8]) -> (File, PathBuf) {
    let fd: OwnedFd = rustix::fs::memfd_create("fuzzed", MemfdFlags::CLOEXEC).unwrap();
    let mut file = File::from(fd);
    file.write_all(contents).unwrap();
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    (file, path.into())
}

/// Drives `device` with fuzzer input. Each step is an operation byte followed by its arguments. Valid and
/// invalid values are about equally likely.
pub fn fuzz_device(data: &[u8], driver: &mut MockDriver, device: &mut dyn VirtioDevice) {
    let mut input = FuzzInput::new(data);
    if input.byte().is_multiple_of(4) {
        let length = usize::from(input.byte());
        let _may_fail = device.restore(input.bytes(length));
    }
    let features = device.features() & input.number(8);
    driver.use_event_index(input.byte().is_multiple_of(2));
    // Queue some chains first, to cover the processing that happens on activation.
    for _ in 0..input.byte() % 8 {
        fuzz_chain(&mut input, driver);
    }
    let mut active = device.activate(driver.activation(features)).is_ok();
    while !input.is_exhausted() {
        let queue = usize::from(input.byte()) % driver.rings.len();
        match input.byte() % 12 {
            0..=3 => fuzz_chain(&mut input, driver),
            4..=6 => device.queue_notify(queue),
            7 => device.source_ready(u32::from(input.byte() % 4)),
            8 => {
                let offset = u64::from(input.byte());
                let mut config = [0; 8];
                device.read_config(offset, &mut config);
                device.write_config(offset, &input.number(8).to_le_bytes());
            }
            9 => driver.set_available_index(queue, input.byte().into()),
            10 if active => {
                device.pause();
                let _state = device.save();
                device.resume();
            }
            _ => {
                if active {
                    device.reset();
                }
                driver.reset();
                active = device.activate(driver.activation(features)).is_ok();
            }
        }
    }
    if active {
        device.reset();
    }
}

/// Adds a fuzzer-generated chain, which may be invalid, to the available ring.
pub fn fuzz_chain(input: &mut FuzzInput<'_>, driver: &mut MockDriver) {
    let queue = usize::from(input.byte()) % driver.rings.len();
    let size = driver.rings[queue].size;
    let buffers: Vec<GuestBuffer> = (0..input.byte() % 5)
        .map(|_| fuzz_buffer(input, driver))
        .collect();
    match input.byte() % 8 {
        0 => {
            let (index, next) = (u16::from(input.byte()), u16::from(input.byte()));
            let (address, flags) = (input.number(8), u16::from(input.byte() % 8));
            let length = u32::from(input.byte()) * 16;
            driver.write_descriptor(queue, index % size, address, length, flags, next);
            driver.add_head(queue, index);
        }
        1 if !buffers.is_empty() => {
            driver.add_indirect_chain(queue, &buffers);
        }
        _ if !buffers.is_empty() => {
            driver.add_chain(queue, &buffers);
        }
        _ => {}
    }
}

fn fuzz_buffer(input: &mut FuzzInput<'_>, driver: &mut MockDriver) -> GuestBuffer {
    let selector = input.byte();
    let length = match selector % 4 {
        0 => u32::from(input.byte()),
        1 => 44,
        2 => 4096,
        _ => u32::try_from(input.number(4)).unwrap(),
    };
    let address = match selector / 4 % 4 {
        0 if selector & 32 == 0 => input.number(8),
        0 => u64::MAX - u64::from(input.byte()),
        1 => (32 << 20) - u64::from(input.byte()),
        _ => {
            let bytes: Vec<u8> = input.0.iter().copied().take(length.min(64) as usize).collect();
            driver.heap = HEAP_START;
            driver.alloc_with(&bytes)
        }
    };
    let flags = if selector & 16 == 0 { 0 } else { DESC_F_WRITE };
    GuestBuffer {
        address,
        length,
        flags,
    }
}

/// Cursor over fuzzer input. Yields zeroes once the input is exhausted.
pub struct FuzzInput<'a>(&'a [u8]);

impl<'a> FuzzInput<'a> {
    pub fn new(data: &'a [u8]) -> Self {
        Self(data)
    }

    pub fn is_exhausted(&self) -> bool {
        self.0.is_empty()
    }

    /// Consumes one byte.
    pub fn byte(&mut self) -> u8 {
        self.bytes(1).first().copied().unwrap_or(0)
    }

    /// Consumes up to `count` bytes.
    pub fn bytes(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Consumes a little-endian integer that is `bytes` bytes wide.
    pub fn number(&mut self, bytes: u32) -> u64 {
        (0..bytes).fold(0, |number, position| {
            number | u64::from(self.byte()) << (8 * position)
        })
    }
}
