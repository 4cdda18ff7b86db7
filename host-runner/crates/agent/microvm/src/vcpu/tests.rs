//! Tests pausing a vCPU in the middle of a device access.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use kvm_bindings::{kvm_regs, kvm_segment, kvm_sregs};
use kvm_ioctls::{Kvm, VmFd};
use vm_device::bus::{MmioAddressOffset, MmioRange, PioAddressOffset, PioRange};
use vm_device::{DeviceMmio, DevicePio};
use vm_memory::{Bytes as _, GuestAddress};

use super::*;
use crate::memory::{self, GuestMemory, MemoryBacking};
use crate::vm::memory_slots;

/// Load address of the guest code.
const CODE_ADDRESS: u64 = 0x1000;
const INPUT_PORT: u16 = 0x10;
const OUTPUT_PORT: u16 = 0x11;
/// Register that the guest reads, in the MMIO gap.
const MMIO_REGISTER: u64 = 0xd000_0000;
/// Value returned by every device read.
const READ_VALUE: u8 = 0x5a;

/// Guest code that copies the input port to the output port and halts, and the address of the instruction
/// after the read.
const PIO_PROGRAM: (&[u8], u64) = (&[0xe4, 0x10, 0xe6, 0x11, 0xf4, 0xeb, 0xfd], CODE_ADDRESS + 2);
/// Like [`PIO_PROGRAM`], but reads the MMIO register.
const MMIO_PROGRAM: (&[u8], u64) = (
    &[0xa0, 0, 0, 0, 0xd0, 0xe6, 0x11, 0xf4, 0xeb, 0xfd],
    CODE_ADDRESS + 5,
);

/// A device whose reads block until the test releases them.
struct BlockingDevice {
    read_started: SyncSender<()>,
    release_read: Mutex<Receiver<()>>,
    written: SyncSender<u8>,
    reads: AtomicUsize,
}

impl BlockingDevice {
    fn read(&self, data: &mut [u8]) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.read_started.send(()).unwrap();
        lock(&self.release_read).recv().unwrap();
        data.fill(READ_VALUE);
    }
}

impl DevicePio for BlockingDevice {
    fn pio_read(&self, _: PioAddress, _: PioAddressOffset, data: &mut [u8]) {
        self.read(data);
    }

    fn pio_write(&self, _: PioAddress, _: PioAddressOffset, data: &[u8]) {
        self.written.send(data[0]).unwrap();
    }
}

impl DeviceMmio for BlockingDevice {
    fn mmio_read(&self, _: MmioAddress, _: MmioAddressOffset, data: &mut [u8]) {
        self.read(data);
    }

    fn mmio_write(&self, _: MmioAddress, _: MmioAddressOffset, _: &[u8]) {}
}

/// The test's side of the device's channels.
struct DeviceHandle {
    device: Arc<BlockingDevice>,
    read_started: Receiver<()>,
    release_read: SyncSender<()>,
    written: Receiver<u8>,
}

fn create_bus() -> (Arc<IoManager>, DeviceHandle) {
    let ((read_started, read_started_rx), (release_read, release_read_rx), (written, written_rx)) =
        (sync_channel(4), sync_channel(4), sync_channel(4));
    let device = Arc::new(BlockingDevice {
        read_started,
        release_read: Mutex::new(release_read_rx),
        written,
        reads: AtomicUsize::new(0),
    });
    let mut bus = IoManager::new();
    let ports = PioRange::new(PioAddress(INPUT_PORT), OUTPUT_PORT - INPUT_PORT + 1).unwrap();
    bus.register_pio(ports, Arc::clone(&device) as _).unwrap();
    let registers = MmioRange::new(MmioAddress(MMIO_REGISTER), 8).unwrap();
    bus.register_mmio(registers, Arc::clone(&device) as _).unwrap();
    let handle = DeviceHandle {
        device,
        read_started: read_started_rx,
        release_read,
        written: written_rx,
    };
    (Arc::new(bus), handle)
}

/// Creates a VM with `memory`. Prints a notice and returns `None` if KVM is unavailable.
fn create_vm(memory: &GuestMemory) -> Option<VmFd> {
    let kvm = match Kvm::new() {
        Ok(kvm) => kvm,
        Err(err) => {
            prerequisites::skip(format_args!("cannot open /dev/kvm: {err}"));
            return None;
        }
    };
    let vm = kvm.create_vm().unwrap();
    memory_slots::register(&vm, memory, false).unwrap();
    vm.create_irq_chip().unwrap();
    Some(vm)
}

/// Returns registers for flat 32-bit protected mode without paging.
fn flat_mode_registers(vcpu: &VcpuFd) -> (kvm_regs, kvm_sregs) {
    let segment = |selector, type_| kvm_segment {
        base: 0,
        limit: u32::MAX,
        selector,
        type_,
        present: 1,
        db: 1,
        s: 1,
        g: 1,
        ..Default::default()
    };
    let mut sregs = vcpu.get_sregs().unwrap();
    sregs.cr0 |= 1;
    sregs.cs = segment(8, 11);
    let data = segment(16, 3);
    (sregs.ds, sregs.es, sregs.ss, sregs.fs, sregs.gs) = (data, data, data, data, data);
    let regs = kvm_regs {
        rip: CODE_ADDRESS,
        rflags: 2,
        ..Default::default()
    };
    (regs, sregs)
}

fn spawn_vcpu(vm: &VmFd, bus: &Arc<IoManager>, registers: Option<&(kvm_regs, kvm_sregs)>) -> Vcpu {
    let vcpu = vm.create_vcpu(0).unwrap();
    let (regs, sregs) = registers.map_or_else(|| flat_mode_registers(&vcpu), |registers| *registers);
    vcpu.set_sregs(&sregs).unwrap();
    vcpu.set_regs(&regs).unwrap();
    let (sender, _driver) = sync_channel::<GuestEvent>(4);
    let events = GuestEventSender::new(sender);
    let vcpu = Vcpu::spawn(0, vcpu, Arc::clone(bus), events, || Ok(())).unwrap();
    vcpu.wait_until_parked();
    vcpu
}

#[test]
fn pause_completes_pending_io_so_restore_does_not_repeat_it() {
    for (code, next_rip) in [PIO_PROGRAM, MMIO_PROGRAM] {
        let memory = memory::create(32, MemoryBacking::Private).unwrap();
        memory.write_slice(code, GuestAddress(CODE_ADDRESS)).unwrap();
        let Some(source_vm) = create_vm(&memory) else {
            return;
        };
        let (bus, handle) = create_bus();
        let vcpu = spawn_vcpu(&source_vm, &bus, None);
        vcpu.resume();
        // Request the pause while the vCPU is inside the device read.
        handle.read_started.recv().unwrap();
        vcpu.pause();
        handle.release_read.send(()).unwrap();
        vcpu.wait_until_parked();
        let registers = {
            let fd = vcpu.lock_fd();
            (fd.get_regs().unwrap(), fd.get_sregs().unwrap())
        };
        assert_eq!(
            (registers.0.rip, registers.0.rax & 0xff),
            (next_rip, READ_VALUE.into())
        );
        assert!(
            handle.written.try_recv().is_err(),
            "the next instruction must not run"
        );

        let restored_vm = create_vm(&memory).unwrap();
        let restored = spawn_vcpu(&restored_vm, &bus, Some(&registers));
        restored.resume();
        assert_eq!(handle.written.recv().unwrap(), READ_VALUE);
        restored.pause();
        restored.wait_until_parked();
        assert_eq!(handle.device.reads.load(Ordering::Relaxed), 1);
    }
}
