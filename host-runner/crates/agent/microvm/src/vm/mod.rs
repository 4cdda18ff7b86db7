//! The VM: its KVM handles, guest memory, vCPUs and devices, and the operations that span them.

mod build;
mod devices;
pub(crate) mod memory_slots;
mod persist;

use std::fs::File;
use std::sync::{Arc, Mutex};

use kvm_ioctls::{Kvm, VmFd};
use vmm_sys_util::eventfd::EventFd;

pub use build::{BuildError, build};
pub use devices::{DeviceStats, OpenDeviceError, VmDevices};

use crate::devices::virtio::mmio::MmioTransport;
use crate::identity_record::{self, IdentityError};
use crate::memory::GuestMemory;
use crate::vcpu::Vcpu;

/// Base address of the first virtio-mmio device, in the MMIO gap.
const VIRTIO_MMIO_BASE: u32 = 0xd000_0000;
/// IRQ of the first virtio device. The others are numbered consecutively.
const VIRTIO_IRQ_BASE: u32 = 6;
/// Number of I/O APIC pins.
const IRQ_COUNT: u32 = 24;

/// A fully built VM. Its vCPUs start out parked.
pub struct Vm {
    /// Handle to `/dev/kvm`.
    pub kvm: Kvm,
    /// KVM's VM file descriptor.
    pub fd: VmFd,
    /// Guest memory.
    pub memory: GuestMemory,
    /// `/proc/self/pagemap`, used to find populated pages. Opened early because the sandbox prevents that
    /// later.
    pub page_map: File,
    /// The vCPUs, by index.
    pub vcpus: Vec<Vcpu>,
    /// virtio-mmio transports, in address order.
    pub transports: Vec<Arc<MmioTransport>>,
    /// The devices, by type.
    pub devices: VmDevices,
    /// irqfd of the power button.
    pub power_button: EventFd,
    /// irqfd that signals a new VM generation ID. Present if the identity handshake is configured.
    pub vmgenid_irq: Option<EventFd>,
    /// ID of the snapshot the VM was restored from, if dirty pages have been tracked since. An incremental
    /// snapshot can build on it.
    pub restored_from: Option<[u8; 16]>,
}

impl Vm {
    /// Parks all vCPUs, then pauses the devices. In the other order, a running vCPU could modify a device
    /// that is already quiesced.
    pub fn pause(&self) {
        for vcpu in &self.vcpus {
            vcpu.pause();
        }
        for vcpu in &self.vcpus {
            vcpu.wait_until_parked();
        }
        for transport in &self.transports {
            transport.pause();
        }
    }

    /// Resumes the devices, then the vCPUs, so that the devices are ready for the first access.
    pub fn resume(&self) {
        for transport in &self.transports {
            transport.resume();
        }
        for vcpu in &self.vcpus {
            vcpu.resume();
        }
    }

    /// Notifies the guest driver that the configuration space of `device` has changed.
    pub fn notify_config_change<D>(&self, device: &Arc<Mutex<D>>) {
        let target = Arc::as_ptr(device).cast::<()>();
        let is_match =
            |transport: &&Arc<MmioTransport>| Arc::as_ptr(transport.device()).cast::<()>() == target;
        if let Some(transport) = self.transports.iter().find(is_match) {
            transport.notify_config_change();
        }
    }

    /// Presses the ACPI power button.
    pub fn press_power_button(&self) {
        // The write fails only if the eventfd is full, in which case an interrupt is already pending.
        let _already_pending = self.power_button.write(1);
    }

    /// Returns whether the guest has had no console input and has accessed no virtio device. The vCPUs must
    /// be paused.
    pub fn is_pristine(&self) -> bool {
        let had_console_input = self.devices.serial.hub().stats().input_bytes > 0;
        !had_console_input && !self.transports.iter().any(|transport| transport.was_accessed())
    }

    /// Writes the guest's identity and signals the new generation ID. The vCPUs must be paused.
    pub fn send_identity(&self, name: &str) -> Result<(), IdentityError> {
        identity_record::write_identity(&self.memory, name)?;
        if let Some(irq) = &self.vmgenid_irq {
            // The write fails only if the eventfd is full, in which case an interrupt is already pending.
            let _already_pending = irq.write(1);
        }
        Ok(())
    }

    /// Notifies the guest through kvm-clock that it was paused, which suppresses its soft lockup warnings.
    pub fn notify_clock_paused(&self) {
        for vcpu in &self.vcpus {
            // Fails harmlessly if the guest does not use kvm-clock.
            let _without_clock = vcpu.lock_fd().kvmclock_ctrl();
        }
    }
}
