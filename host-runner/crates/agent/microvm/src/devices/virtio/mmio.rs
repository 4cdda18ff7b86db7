//! Virtio over MMIO transport (4.2), register layout version 2.
//!
//! ```text
//! status:  0 --ACKNOWLEDGE--> 1 --DRIVER--> 3 --FEATURES_OK--> 11 --DRIVER_OK--> 15
//!          ^                                                                    |
//!          +------------------------------- 0 (reset) -------------------------+
//! ```
//!
//! Threat: the guest can access any register with any value, in any order, from several vCPUs concurrently.
//! An access that is invalid in the current state is ignored. An access blocks only while the device drains
//! its in-flight requests.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use virtio_bindings::virtio_config::VIRTIO_CONFIG_S_NEEDS_RESET;
use virtio_bindings::virtio_config::{
    VIRTIO_CONFIG_S_ACKNOWLEDGE, VIRTIO_CONFIG_S_DRIVER, VIRTIO_CONFIG_S_FAILED,
};
use virtio_bindings::virtio_config::{
    VIRTIO_CONFIG_S_DRIVER_OK, VIRTIO_CONFIG_S_FEATURES_OK, VIRTIO_F_VERSION_1,
};
use virtio_bindings::virtio_mmio as register;
use virtio_queue::{Queue, QueueT};
use vm_device::DeviceMmio;
use vm_device::bus::{MmioAddress, MmioAddressOffset};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::subscriber::{DeviceSubscriber, SharedDevice};
use super::{Activation, DeviceStateError, Interrupt};
use crate::devices::event_loop::lock;
use crate::memory::GuestMemory;

/// Size of a device's MMIO window, in bytes.
pub const WINDOW_SIZE: u32 = 0x1000;
/// Offset of the `QueueNotify` register from the device's base address.
pub const QUEUE_NOTIFY_OFFSET: u64 = register::VIRTIO_MMIO_QUEUE_NOTIFY as u64;
/// "virt" in little-endian.
const MAGIC: u32 = 0x7472_6976;
/// Vendor ID, "mill" in little-endian. Informational only.
const VENDOR_ID: u32 = 0x6c6c_696d;

/// Register values written by the driver.
struct MmioRegisters {
    status: u32,
    device_features_select: u32,
    driver_features_select: u32,
    driver_features: u64,
    queue_select: u32,
    queues: Vec<Queue>,
}

/// Saved state of a transport and its device.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TransportState {
    status: u32,
    device_features_select: u32,
    driver_features_select: u32,
    driver_features: u64,
    queue_select: u32,
    interrupt_status: u32,
    config_generation: u32,
    queues: Vec<QueueState>,
    device: Vec<u8>,
}

impl TransportState {
    /// Returns whether a driver has started to initialize the device.
    pub fn has_driver(&self) -> bool {
        self.status != 0
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct QueueState {
    size: u16,
    ready: bool,
    event_index: bool,
    descriptors: u64,
    available: u64,
    used: u64,
    next_available: u16,
    next_used: u16,
}

/// Exposes a virtio device to the guest through MMIO registers.
pub struct MmioTransport {
    device: SharedDevice,
    device_id: u32,
    device_features: u64,
    memory: GuestMemory,
    interrupt: Arc<Interrupt>,
    queue_events: Vec<Arc<EventFd>>,
    registers: Mutex<MmioRegisters>,
    /// Signals the device thread that the set of offloaded queues may have changed.
    rearm_event: Arc<EventFd>,
    /// Incremented on each change to the configuration space (4.2.2.1).
    config_generation: std::sync::atomic::AtomicU32,
    /// Whether the guest has ever read or written a register. Not cleared by a reset.
    accessed: std::sync::atomic::AtomicBool,
}

impl MmioTransport {
    /// Creates a transport for `device` that raises interrupts through `irqfd`.
    pub fn new(device: SharedDevice, memory: GuestMemory, irqfd: EventFd) -> io::Result<Self> {
        let (device_id, device_features, sizes) = {
            let device = lock(&*device);
            (
                device.device_type() as u32,
                device.features(),
                device.queue_sizes(),
            )
        };
        let queues = sizes
            .iter()
            .map(|size| Queue::new(*size).map_err(io::Error::other))
            .collect::<Result<_, _>>()?;
        let queue_events = sizes
            .iter()
            .map(|_| EventFd::new(EFD_NONBLOCK).map(Arc::new))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            device,
            device_id,
            device_features: device_features | 1 << VIRTIO_F_VERSION_1,
            memory,
            interrupt: Arc::new(Interrupt::new(irqfd)),
            queue_events,
            rearm_event: Arc::new(EventFd::new(EFD_NONBLOCK)?),
            registers: Mutex::new(MmioRegisters {
                status: 0,
                device_features_select: 0,
                driver_features_select: 0,
                driver_features: 0,
                queue_select: 0,
                queues,
            }),
            config_generation: std::sync::atomic::AtomicU32::new(0),
            accessed: std::sync::atomic::AtomicBool::new(false),
        })
    }

    /// Returns whether the guest has ever accessed the device. All vCPUs must be paused.
    pub fn was_accessed(&self) -> bool {
        self.accessed.load(std::sync::atomic::Ordering::Acquire)
    }

    fn mark_accessed(&self) {
        self.accessed.store(true, std::sync::atomic::Ordering::Release);
    }

    pub fn device(&self) -> &SharedDevice {
        &self.device
    }

    pub fn interrupt(&self) -> &Arc<Interrupt> {
        &self.interrupt
    }

    /// Returns the eventfd of each queue, which is signalled when the guest kicks it.
    pub fn queue_events(&self) -> &[Arc<EventFd>] {
        &self.queue_events
    }

    /// Returns a subscriber that runs the device on the event loop.
    pub fn subscriber(&self) -> DeviceSubscriber {
        DeviceSubscriber::new(
            Arc::clone(&self.device),
            self.queue_events.clone(),
            Arc::clone(&self.rearm_event),
        )
    }

    /// Increments the configuration generation and interrupts the driver, if one is ready.
    pub fn notify_config_change(&self) {
        self.config_generation
            .fetch_add(1, std::sync::atomic::Ordering::AcqRel);
        if lock(&self.registers).status & VIRTIO_CONFIG_S_DRIVER_OK != 0 {
            self.interrupt.signal_config_change();
        }
    }

    /// Pauses the device and waits for its in-flight requests.
    pub fn pause(&self) {
        if self.is_active() {
            lock(&*self.device).pause();
        }
    }

    /// Resumes the device and raises any unacknowledged interrupt again.
    pub fn resume(&self) {
        if self.is_active() {
            lock(&*self.device).resume();
            self.request_rearm();
            self.interrupt.retrigger();
        }
    }

    fn request_rearm(&self) {
        // If the counter is full, an event is already pending.
        let _already_pending = self.rearm_event.write(1);
    }

    fn is_active(&self) -> bool {
        lock(&self.registers).is_active()
    }

    /// Saves the transport and its device, which must be paused.
    pub fn save(&self) -> Result<TransportState, DeviceStateError> {
        let registers = lock(&self.registers);
        let device = lock(&*self.device);
        let active = registers.status & VIRTIO_CONFIG_S_DRIVER_OK != 0;
        Ok(TransportState {
            status: registers.status,
            device_features_select: registers.device_features_select,
            driver_features_select: registers.driver_features_select,
            driver_features: registers.driver_features,
            queue_select: registers.queue_select,
            interrupt_status: self.interrupt.status(),
            config_generation: self.config_generation.load(std::sync::atomic::Ordering::Acquire),
            // An active device owns its queues and has advanced their indices.
            queues: match device.queues() {
                Some(queues) if active => queues.into_iter().map(save_queue).collect(),
                _ => registers.queues.iter().map(save_queue).collect(),
            },
            device: device.save()?,
        })
    }

    /// Restores a saved state and leaves the device paused. Call at most once, before the guest runs.
    pub fn restore(&self, state: &TransportState) -> Result<(), DeviceStateError> {
        let name = lock(&*self.device).name();
        let state_error = |reason: &str| DeviceStateError {
            device: name.clone(),
            reason: reason.to_owned(),
        };
        // Restore the device first, because its errors are the most specific.
        lock(&*self.device).restore(&state.device)?;
        let mut registers = lock(&self.registers);
        // Fewer saved queues are acceptable: the driver is unaware of the extra ones and has not enabled
        // them.
        if state.queues.len() > registers.queues.len() {
            return Err(state_error("has more queues than this device supports"));
        }
        if state.driver_features & !self.device_features != 0 {
            return Err(state_error("uses features that this device does not offer"));
        }
        for (queue, saved) in registers.queues.iter_mut().zip(&state.queues) {
            restore_queue(queue, saved).map_err(|_| state_error("has an invalid queue"))?;
        }
        registers.status = state.status;
        registers.device_features_select = state.device_features_select;
        registers.driver_features_select = state.driver_features_select;
        registers.driver_features = state.driver_features;
        registers.queue_select = state.queue_select;
        self.interrupt.set_status(state.interrupt_status);
        self.config_generation
            .store(state.config_generation, std::sync::atomic::Ordering::Release);
        if registers.is_active() {
            if !self.activate(&mut registers) {
                return Err(state_error("cannot be activated"));
            }
            lock(&*self.device).pause();
        }
        Ok(())
    }

    fn read_register(&self, offset: u32) -> u32 {
        let registers = lock(&self.registers);
        match offset {
            register::VIRTIO_MMIO_MAGIC_VALUE => MAGIC,
            register::VIRTIO_MMIO_VERSION => 2,
            register::VIRTIO_MMIO_DEVICE_ID => self.device_id,
            register::VIRTIO_MMIO_VENDOR_ID => VENDOR_ID,
            register::VIRTIO_MMIO_DEVICE_FEATURES => {
                feature_word(self.device_features, registers.device_features_select)
            }
            register::VIRTIO_MMIO_QUEUE_NUM_MAX => registers
                .selected_queue()
                .map_or(0, |queue| queue.max_size().into()),
            register::VIRTIO_MMIO_QUEUE_READY => registers.selected_queue().is_some_and(QueueT::ready).into(),
            register::VIRTIO_MMIO_STATUS => registers.status,
            register::VIRTIO_MMIO_CONFIG_GENERATION => {
                self.config_generation.load(std::sync::atomic::Ordering::Acquire)
            }
            // There are no shared memory regions, which is reported as all ones (4.2.2).
            register::VIRTIO_MMIO_SHM_LEN_LOW
            | register::VIRTIO_MMIO_SHM_LEN_HIGH
            | register::VIRTIO_MMIO_SHM_BASE_LOW
            | register::VIRTIO_MMIO_SHM_BASE_HIGH => u32::MAX,
            _ => 0,
        }
    }

    fn write_register(&self, offset: u32, value: u32) {
        let mut registers = lock(&self.registers);
        match offset {
            register::VIRTIO_MMIO_DEVICE_FEATURES_SEL => registers.device_features_select = value,
            register::VIRTIO_MMIO_DRIVER_FEATURES_SEL => registers.driver_features_select = value,
            register::VIRTIO_MMIO_QUEUE_SEL => registers.queue_select = value,
            register::VIRTIO_MMIO_DRIVER_FEATURES => {
                registers.write_driver_features(value, self.device_features);
            }
            register::VIRTIO_MMIO_STATUS => self.write_status(&mut registers, value),
            _ => registers.write_queue_register(offset, value),
        }
    }

    fn write_status(&self, registers: &mut MmioRegisters, value: u32) {
        if value == 0 {
            self.reset(registers);
            return;
        }
        let driver_bits = VIRTIO_CONFIG_S_ACKNOWLEDGE
            | VIRTIO_CONFIG_S_DRIVER
            | VIRTIO_CONFIG_S_FEATURES_OK
            | VIRTIO_CONFIG_S_DRIVER_OK
            | VIRTIO_CONFIG_S_FAILED;
        let added = value & driver_bits & !registers.status;
        // Only a reset can clear status bits (2.1.1).
        registers.status |= added & !(VIRTIO_CONFIG_S_FEATURES_OK | VIRTIO_CONFIG_S_DRIVER_OK);
        if added & VIRTIO_CONFIG_S_FEATURES_OK != 0
            && registers.driver_features & 1 << VIRTIO_F_VERSION_1 != 0
        {
            registers.status |= VIRTIO_CONFIG_S_FEATURES_OK;
        }
        if added & VIRTIO_CONFIG_S_DRIVER_OK != 0 && registers.status & VIRTIO_CONFIG_S_FEATURES_OK != 0 {
            registers.status |= VIRTIO_CONFIG_S_DRIVER_OK;
            if !self.activate(registers) {
                registers.status |= VIRTIO_CONFIG_S_NEEDS_RESET;
                self.interrupt.signal_config_change();
            }
        }
    }

    fn reset(&self, registers: &mut MmioRegisters) {
        if registers.status & VIRTIO_CONFIG_S_DRIVER_OK != 0 {
            lock(&*self.device).reset();
            self.request_rearm();
        }
        registers.status = 0;
        registers.driver_features = 0;
        registers.device_features_select = 0;
        registers.driver_features_select = 0;
        registers.queue_select = 0;
        for queue in &mut registers.queues {
            queue.reset();
        }
        self.interrupt.set_status(0);
        self.interrupt.set_always_used(false);
    }

    /// Passes the queues to the device. Returns `false` if a queue is invalid or activation fails.
    fn activate(&self, registers: &mut MmioRegisters) -> bool {
        let is_ready_but_invalid = |queue: &Queue| queue.ready() && !queue.is_valid(&self.memory);
        if registers.queues.iter().any(is_ready_but_invalid) {
            return false;
        }
        let mut queues = Vec::new();
        for queue in &registers.queues {
            match clone_queue(queue) {
                Ok(queue) => queues.push(queue),
                Err(_) => return false,
            }
        }
        let activation = Activation {
            memory: self.memory.clone(),
            queues,
            queue_events: self.queue_events.clone(),
            interrupt: Arc::clone(&self.interrupt),
            features: registers.driver_features,
        };
        let activated = lock(&*self.device).activate(activation);
        self.request_rearm();
        match activated {
            Ok(()) => true,
            Err(error) => {
                crate::log::log_once(&error.device, &error);
                false
            }
        }
    }
}

impl MmioRegisters {
    /// Returns whether the device was activated successfully. After a failed activation it needs a reset.
    fn is_active(&self) -> bool {
        self.status & VIRTIO_CONFIG_S_DRIVER_OK != 0 && self.status & VIRTIO_CONFIG_S_NEEDS_RESET == 0
    }

    fn selected_queue(&self) -> Option<&Queue> {
        self.queues.get(self.queue_select as usize)
    }

    fn write_driver_features(&mut self, value: u32, device_features: u64) {
        let negotiating =
            self.status & VIRTIO_CONFIG_S_DRIVER != 0 && self.status & VIRTIO_CONFIG_S_FEATURES_OK == 0;
        if !negotiating || self.driver_features_select > 1 {
            return;
        }
        let shift = 32 * self.driver_features_select;
        self.driver_features &= !(u64::from(u32::MAX) << shift);
        self.driver_features |= (u64::from(value) << shift) & device_features;
    }

    /// Writes a register of the selected queue. Allowed only between `FEATURES_OK` and `DRIVER_OK` (3.1.1).
    fn write_queue_register(&mut self, offset: u32, value: u32) {
        use virtio_bindings::virtio_ring::VIRTIO_RING_F_EVENT_IDX;
        let event_index = self.driver_features & 1 << VIRTIO_RING_F_EVENT_IDX != 0;
        let setting_up =
            self.status & VIRTIO_CONFIG_S_FEATURES_OK != 0 && self.status & VIRTIO_CONFIG_S_DRIVER_OK == 0;
        if !setting_up {
            return;
        }
        let Some(queue) = self.queues.get_mut(self.queue_select as usize) else {
            return;
        };
        match offset {
            // `set_size` ignores 0 and sizes that are not a power of two, so a value above 16 bits is ignored
            // as well.
            register::VIRTIO_MMIO_QUEUE_NUM => queue.set_size(u16::try_from(value).unwrap_or(0)),
            register::VIRTIO_MMIO_QUEUE_READY => {
                queue.set_event_idx(event_index);
                queue.set_ready(value == 1);
            }
            register::VIRTIO_MMIO_QUEUE_DESC_LOW => queue.set_desc_table_address(Some(value), None),
            register::VIRTIO_MMIO_QUEUE_DESC_HIGH => queue.set_desc_table_address(None, Some(value)),
            register::VIRTIO_MMIO_QUEUE_AVAIL_LOW => queue.set_avail_ring_address(Some(value), None),
            register::VIRTIO_MMIO_QUEUE_AVAIL_HIGH => queue.set_avail_ring_address(None, Some(value)),
            register::VIRTIO_MMIO_QUEUE_USED_LOW => queue.set_used_ring_address(Some(value), None),
            register::VIRTIO_MMIO_QUEUE_USED_HIGH => queue.set_used_ring_address(None, Some(value)),
            _ => {}
        }
    }
}

impl DeviceMmio for MmioTransport {
    fn mmio_read(&self, _base: MmioAddress, offset: MmioAddressOffset, data: &mut [u8]) {
        self.mark_accessed();
        data.fill(0);
        if offset >= u64::from(register::VIRTIO_MMIO_CONFIG) {
            lock(&*self.device).read_config(offset - u64::from(register::VIRTIO_MMIO_CONFIG), data);
            return;
        }
        // Control registers allow only 32-bit accesses (4.2.2.2).
        let (Ok(offset), 4) = (u32::try_from(offset), data.len()) else {
            return;
        };
        let value = match offset {
            // Read on every interrupt, so avoid the register lock, which a slow activation may hold.
            register::VIRTIO_MMIO_INTERRUPT_STATUS => self.interrupt.status(),
            _ => self.read_register(offset),
        };
        data.copy_from_slice(&value.to_le_bytes());
    }

    fn mmio_write(&self, _base: MmioAddress, offset: MmioAddressOffset, data: &[u8]) {
        self.mark_accessed();
        if offset >= u64::from(register::VIRTIO_MMIO_CONFIG) {
            lock(&*self.device).write_config(offset - u64::from(register::VIRTIO_MMIO_CONFIG), data);
            return;
        }
        let (Ok(offset), Ok(bytes)) = (u32::try_from(offset), <[u8; 4]>::try_from(data)) else {
            return;
        };
        let value = u32::from_le_bytes(bytes);
        match offset {
            register::VIRTIO_MMIO_INTERRUPT_ACK => self.interrupt.acknowledge(value),
            // KVM normally handles these writes through ioeventfds; only those with an invalid queue index
            // exit to the VMM.
            register::VIRTIO_MMIO_QUEUE_NOTIFY => {
                if let Some(event) = self.queue_events.get(value as usize) {
                    let _already_pending = event.write(1);
                }
            }
            _ => self.write_register(offset, value),
        }
    }
}

/// Returns the 32-bit word of `features` that a feature selector register names.
fn feature_word(features: u64, select: u32) -> u32 {
    let [low, high] =
        [features, features >> 32].map(|half| u32::try_from(half & u64::from(u32::MAX)).unwrap_or(0));
    match select {
        0 => low,
        1 => high,
        _ => 0,
    }
}

fn save_queue(queue: &Queue) -> QueueState {
    QueueState {
        size: queue.size(),
        ready: queue.ready(),
        event_index: queue.event_idx_enabled(),
        descriptors: queue.desc_table(),
        available: queue.avail_ring(),
        used: queue.used_ring(),
        next_available: queue.next_avail(),
        next_used: queue.next_used(),
    }
}

fn restore_queue(queue: &mut Queue, state: &QueueState) -> Result<(), virtio_queue::Error> {
    use vm_memory::GuestAddress;
    queue.reset();
    queue.try_set_size(state.size)?;
    queue.try_set_desc_table_address(GuestAddress(state.descriptors))?;
    queue.try_set_avail_ring_address(GuestAddress(state.available))?;
    queue.try_set_used_ring_address(GuestAddress(state.used))?;
    queue.set_event_idx(state.event_index);
    queue.set_next_avail(state.next_available);
    queue.set_next_used(state.next_used);
    queue.set_ready(state.ready);
    Ok(())
}

/// Clones a queue. The transport keeps the driver's configuration, and the device advances its own copy.
fn clone_queue(queue: &Queue) -> Result<Queue, virtio_queue::Error> {
    let mut copy = Queue::new(queue.max_size())?;
    restore_queue(&mut copy, &save_queue(queue))?;
    Ok(copy)
}
