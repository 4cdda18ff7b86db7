//! Builds a VM from its configuration, either to boot a kernel or to restore a snapshot.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kvm_bindings::{KVM_PIT_SPEAKER_DUMMY, kvm_pit_config};
use kvm_ioctls::{IoEventAddress, Kvm, VmFd};
use vm_device::bus::{MmioAddress, MmioRange, PioAddress, PioRange};
use vm_device::device_manager::{IoManager, MmioManager as _, PioManager as _};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::persist::wall_clock_ns;
use super::{IRQ_COUNT, VIRTIO_IRQ_BASE, VIRTIO_MMIO_BASE, Vm, VmDevices, memory_slots};
use crate::acpi::{self, VirtioMmioSlot};
use crate::boot;
use crate::config::{CpuModel, SavedState, VmConfig};
use crate::cpu::{self, EntryPoint};
use crate::devices::doorbell::{self, Doorbell};
use crate::devices::power::{self, PowerRegisters};
use crate::devices::serial;
use crate::devices::virtio::mmio::{MmioTransport, QUEUE_NOTIFY_OFFSET, TransportState, WINDOW_SIZE};
use crate::devices::virtio::subscriber::SharedDevice;
use crate::guest_event::GuestEventSender;
use crate::identity_record::{IdentityError, VMGENID_ADDRESS};
use crate::memory::{self, GuestMemory, MemoryBacking};
use crate::reset_vector;
use crate::sandbox::{self, SandboxError, SandboxOptions, ThreadKind};
use crate::snapshot::{self, RestoreError};
use crate::vcpu::Vcpu;

/// Three pages in the MMIO gap that KVM needs for a TSS on Intel.
const KVM_TSS_ADDRESS: usize = 0xfffb_d000;
/// One more page, for the identity map that KVM uses while paging is off.
const KVM_IDENTITY_MAP_ADDRESS: u64 = 0xfffb_c000;

/// Errors from building a VM.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// `/dev/kvm` could not be opened.
    #[error("cannot open /dev/kvm")]
    OpenKvm(#[source] kvm_ioctls::Error),
    /// A KVM ioctl failed.
    #[error("KVM cannot {operation}")]
    Kvm {
        /// The operation that failed.
        operation: &'static str,
        /// Underlying KVM error.
        #[source]
        err: kvm_ioctls::Error,
    },
    /// There are more devices than IRQs.
    #[error("a VM supports at most {max} virtio devices, got {0}", max = IRQ_COUNT - VIRTIO_IRQ_BASE)]
    TooManyDevices(usize),
    /// A file, eventfd or thread could not be opened or created.
    #[error("cannot {operation}")]
    System {
        /// The operation that failed.
        operation: &'static str,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// Two devices have overlapping addresses, which is a bug in the VMM.
    #[error("cannot register {0} on the bus")]
    Bus(&'static str),
    /// Guest memory could not be created.
    #[error(transparent)]
    Memory(#[from] memory::MemoryError),
    /// The CPUID table could not be built.
    #[error(transparent)]
    Cpuid(#[from] cpu::CpuidError),
    /// The boot registers could not be set.
    #[error(transparent)]
    Registers(#[from] cpu::RegisterError),
    /// The kernel or initrd could not be loaded.
    #[error(transparent)]
    Boot(#[from] boot::BootError),
    /// The ACPI tables could not be written.
    #[error(transparent)]
    Acpi(#[from] acpi::AcpiError),
    /// The reset vector stub could not be written.
    #[error("cannot write the reset vector")]
    ResetVector(#[source] vm_memory::GuestMemoryError),
    /// The process could not be sandboxed.
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    /// The snapshot could not be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The guest's identity could not be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

fn kvm_error(operation: &'static str) -> impl Fn(kvm_ioctls::Error) -> BuildError {
    move |err| BuildError::Kvm { operation, err }
}

fn system_error(operation: &'static str) -> impl Fn(io::Error) -> BuildError {
    move |err| BuildError::System { operation, err }
}

/// Builds a VM: guest memory, kernel, ACPI tables, devices, and vCPUs parked at the kernel's entry point or
/// the restored state.
///
/// Drops the process's privileges after all files are open and before the first thread starts.
pub fn build(
    config: &VmConfig,
    devices: VmDevices,
    events: &GuestEventSender,
    sandbox_options: &SandboxOptions,
) -> Result<Vm, BuildError> {
    let kvm = Kvm::new().map_err(BuildError::OpenKvm)?;
    let memory = memory::create(config.memory.size_mib, MemoryBacking::from_config(&config.memory))?;
    let page_map = File::open("/proc/self/pagemap").map_err(system_error("open /proc/self/pagemap"))?;
    let vm_fd = create_vm(&kvm, &memory)?;
    let mut bus = IoManager::new();
    let transports = attach_virtio_devices(&vm_fd, &memory, devices.virtio_devices(), &mut bus)?;
    let power_button = attach_legacy_devices(&vm_fd, &mut bus, &devices, events)?;
    let vmgenid_irq = config
        .introduction
        .as_ref()
        .map(|_| attach_doorbell(&vm_fd, &mut bus, events))
        .transpose()?;
    let saved_state = open_saved_state(config)?;
    // A restored VM gets its tables, kernel and registers from the snapshot.
    let entry = match config.restore.as_slice() {
        [] if saved_state.is_none() => Some(load_boot_image(config, &memory, transports.len())?),
        _ => None,
    };
    // A guest that may migrate must not depend on this host's microcode revision.
    let microcode = match config.cpus.model {
        CpuModel::Host => cpu::microcode_revision(&kvm),
        CpuModel::Pool(_) => None,
    };
    let vcpu_fds = create_vcpus(&kvm, &vm_fd, config, |index, vcpu| match entry {
        Some(entry) => {
            cpu::setup_boot_registers(vcpu, index, entry, &memory, microcode).map_err(BuildError::from)
        }
        None => Ok(()),
    })?;
    // Open a single-file snapshot now, before the sandbox prevents it.
    let snapshot_file = match config.restore.as_slice() {
        [path] if path.is_file() => {
            Some((File::open(path).map_err(system_error("open the snapshot"))?, path))
        }
        _ => None,
    };
    let mut sandbox_config = config.clone();
    if snapshot_file.is_some() {
        sandbox_config.restore.clear();
    }
    sandbox::confine_process(&sandbox_config, sandbox_options)?;
    let bus = Arc::new(bus);
    let mut vcpus = Vec::new();
    for (index, vcpu_fd) in (0..).zip(vcpu_fds) {
        let vcpu = Vcpu::spawn(index, vcpu_fd, Arc::clone(&bus), events.clone(), || {
            sandbox::confine_thread(ThreadKind::Vcpu)
        });
        vcpus.push(vcpu.map_err(system_error("start a vCPU thread"))?);
    }
    let mut vm = Vm {
        kvm,
        fd: vm_fd,
        memory,
        page_map,
        vcpus,
        transports,
        devices,
        power_button,
        vmgenid_irq,
        restored_from: None,
    };
    if !config.restore.is_empty() {
        let (shape, memory) = (vm.shape(), &vm.memory);
        let state = match snapshot_file {
            Some((file, path)) => snapshot::single_file::read(&file, path, &shape, memory)?,
            None => snapshot::read(&config.restore, &shape, memory)?,
        };
        if config.log_writes {
            // Start tracking first, because restoring the state makes KVM write to guest memory.
            vm.start_dirty_tracking().map_err(RestoreError::from)?;
            vm.restored_from = Some(state.id);
        }
        vm.restore(&state, wall_clock_ns()).map_err(RestoreError::from)?;
    }
    if let Some(saved_state) = saved_state {
        saved_state.restore_into(&vm)?;
    }
    Ok(vm)
}

/// An opened saved state, from which the guest starts instead of booting.
struct SavedStateSource<'a> {
    file: File,
    path: &'a Path,
    /// Name to give the restored guest.
    name: &'a str,
}

fn open_saved_state(config: &VmConfig) -> Result<Option<SavedStateSource<'_>>, BuildError> {
    let Some(handshake) = &config.introduction else {
        return Ok(None);
    };
    let Some(SavedState::Restore { path }) = &handshake.state else {
        return Ok(None);
    };
    Ok(Some(SavedStateSource {
        file: File::open(path).map_err(system_error("open the saved state"))?,
        path,
        name: &handshake.name,
    }))
}

impl SavedStateSource<'_> {
    fn restore_into(self, vm: &Vm) -> Result<(), BuildError> {
        let mut state = snapshot::single_file::read(&self.file, self.path, &vm.shape(), &vm.memory)?;
        if state.transports.iter().any(TransportState::has_driver) {
            let path = self.path.to_owned();
            return Err(RestoreError::DevicesInUse { path }.into());
        }
        // The guest has not probed any device yet, so it will find this VM's devices in their initial state.
        state.transports.clear();
        vm.restore(&state, wall_clock_ns()).map_err(RestoreError::from)?;
        Ok(vm.send_identity(self.name)?)
    }
}

/// Attaches the identity handshake's doorbell and returns the irqfd that signals a new generation ID.
fn attach_doorbell(
    vm_fd: &VmFd,
    bus: &mut IoManager,
    events: &GuestEventSender,
) -> Result<EventFd, BuildError> {
    let range = MmioRange::new(MmioAddress(doorbell::ADDRESS), doorbell::LENGTH)
        .map_err(|_| BuildError::Bus("the identity doorbell"))?;
    bus.register_mmio(range, Arc::new(Doorbell::new(events.clone())))
        .map_err(|_| BuildError::Bus("the identity doorbell"))?;
    let irq = EventFd::new(EFD_NONBLOCK).map_err(system_error("create an interrupt eventfd"))?;
    vm_fd
        .register_irqfd(&irq, acpi::VMGENID_IRQ)
        .map_err(kvm_error("register the generation ID interrupt"))?;
    Ok(irq)
}

/// Writes the ACPI tables and the reset vector stub, and loads the kernel.
fn load_boot_image(
    config: &VmConfig,
    memory: &GuestMemory,
    device_count: usize,
) -> Result<EntryPoint, BuildError> {
    let slots: Vec<VirtioMmioSlot> = (0..device_count).map(virtio_slot).collect();
    let generation_id = config.introduction.as_ref().map(|_| VMGENID_ADDRESS);
    let rsdp = acpi::write_tables(memory, config.cpus.count, &slots, generation_id)?;
    reset_vector::write_stub(memory).map_err(BuildError::ResetVector)?;
    Ok(boot::load(&config.boot, memory, rsdp)?)
}

/// Creates the KVM VM with its memory slots, in-kernel irqchip and PIT.
fn create_vm(kvm: &Kvm, memory: &GuestMemory) -> Result<VmFd, BuildError> {
    let vm_fd = kvm.create_vm().map_err(kvm_error("create a VM"))?;
    memory_slots::register(&vm_fd, memory, false).map_err(kvm_error("register guest memory"))?;
    vm_fd
        .set_tss_address(KVM_TSS_ADDRESS)
        .map_err(kvm_error("set the TSS address"))?;
    vm_fd
        .set_identity_map_address(KVM_IDENTITY_MAP_ADDRESS)
        .map_err(kvm_error("set the identity map address"))?;
    vm_fd
        .create_irq_chip()
        .map_err(kvm_error("create the interrupt controllers"))?;
    let pit_config = kvm_pit_config {
        flags: KVM_PIT_SPEAKER_DUMMY,
        ..Default::default()
    };
    vm_fd
        .create_pit2(pit_config)
        .map_err(kvm_error("create the PIT"))?;
    Ok(vm_fd)
}

/// Returns the MMIO range and IRQ of the virtio device at `index`, which must be less than the number of
/// IRQs.
fn virtio_slot(index: usize) -> VirtioMmioSlot {
    let index = u32::try_from(index).unwrap_or(u32::MAX);
    VirtioMmioSlot {
        base: VIRTIO_MMIO_BASE + index * WINDOW_SIZE,
        length: WINDOW_SIZE,
        irq: VIRTIO_IRQ_BASE + index,
    }
}

/// Attaches each virtio device: an MMIO range, an irqfd, and an ioeventfd for each queue.
fn attach_virtio_devices(
    vm_fd: &VmFd,
    memory: &GuestMemory,
    devices: Vec<SharedDevice>,
    bus: &mut IoManager,
) -> Result<Vec<Arc<MmioTransport>>, BuildError> {
    let mut transports = Vec::new();
    for (index, device) in devices.into_iter().enumerate() {
        let slot = virtio_slot(index);
        if slot.irq >= IRQ_COUNT {
            return Err(BuildError::TooManyDevices(index + 1));
        }
        let irq = EventFd::new(EFD_NONBLOCK).map_err(system_error("create an interrupt eventfd"))?;
        vm_fd
            .register_irqfd(&irq, slot.irq)
            .map_err(kvm_error("register a device interrupt"))?;
        let transport = MmioTransport::new(device, memory.clone(), irq)
            .map_err(system_error("create a device's virtqueues"))?;
        for (queue, event) in (0_u32..).zip(transport.queue_events()) {
            let notify = IoEventAddress::Mmio(u64::from(slot.base) + QUEUE_NOTIFY_OFFSET);
            vm_fd
                .register_ioevent(event, &notify, queue)
                .map_err(kvm_error("register a virtqueue ioeventfd"))?;
        }
        let transport = Arc::new(transport);
        let range = MmioRange::new(MmioAddress(slot.base.into()), WINDOW_SIZE.into())
            .map_err(|_| BuildError::Bus("a virtio device"))?;
        bus.register_mmio(range, Arc::clone(&transport) as _)
            .map_err(|_| BuildError::Bus("a virtio device"))?;
        transports.push(transport);
    }
    Ok(transports)
}

/// Attaches the serial port and the ACPI power registers, and returns the power button's irqfd.
fn attach_legacy_devices(
    vm_fd: &VmFd,
    bus: &mut IoManager,
    devices: &VmDevices,
    events: &GuestEventSender,
) -> Result<EventFd, BuildError> {
    vm_fd
        .register_irqfd(&devices.serial_irq, serial::IRQ)
        .map_err(kvm_error("register the serial port interrupt"))?;
    let ports = |base: u16, length: u16| PioRange::new(PioAddress(base), length);
    let range =
        ports(serial::BASE_PORT, serial::PORT_COUNT).map_err(|_| BuildError::Bus("the serial port"))?;
    bus.register_pio(range, Arc::clone(&devices.serial) as _)
        .map_err(|_| BuildError::Bus("the serial port"))?;
    let registers = Arc::new(PowerRegisters::new(events.clone()));
    let range =
        ports(power::BASE_PORT, power::PORT_COUNT).map_err(|_| BuildError::Bus("the power registers"))?;
    bus.register_pio(range, registers)
        .map_err(|_| BuildError::Bus("the power registers"))?;
    let button = EventFd::new(EFD_NONBLOCK).map_err(system_error("create the power button eventfd"))?;
    vm_fd
        .register_irqfd(&button, acpi::POWER_BUTTON_IRQ)
        .map_err(kvm_error("register the power button interrupt"))?;
    Ok(button)
}

/// Creates the vCPUs and sets their CPUID tables. `init_registers` sets each one's initial registers.
fn create_vcpus(
    kvm: &Kvm,
    vm_fd: &VmFd,
    config: &VmConfig,
    init_registers: impl Fn(u8, &kvm_ioctls::VcpuFd) -> Result<(), BuildError>,
) -> Result<Vec<kvm_ioctls::VcpuFd>, BuildError> {
    let mut vcpus = Vec::new();
    for index in 0..config.cpus.count {
        let vcpu = vm_fd
            .create_vcpu(index.into())
            .map_err(kvm_error("create a vCPU"))?;
        let cpuid = cpu::vcpu_cpuid(kvm, &config.cpus, index)?;
        vcpu.set_cpuid2(&cpuid).map_err(kvm_error("set CPUID"))?;
        init_registers(index, &vcpu)?;
        vcpus.push(vcpu);
    }
    Ok(vcpus)
}
