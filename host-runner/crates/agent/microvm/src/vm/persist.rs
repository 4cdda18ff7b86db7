//! Saves and restores VM state: vCPUs, irqchips, PIT, clocks and devices. Also controls dirty page tracking.

use std::time::{SystemTime, UNIX_EPOCH};

use kvm_bindings::{
    KVM_CLOCK_REALTIME, KVM_IRQCHIP_IOAPIC, KVM_IRQCHIP_PIC_MASTER, KVM_IRQCHIP_PIC_SLAVE, kvm_clock_data,
    kvm_irqchip,
};
use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};

use super::{Vm, memory_slots};
use crate::cpu;
use crate::devices::event_loop::lock;
use crate::snapshot::{
    ClassifiedPages, VmShape, VmState, VmStateError, classify_pages, non_zero_pages, reset_dirty_bitmaps,
    take_dirty_pages,
};

const IRQCHIPS: [u32; 3] = [KVM_IRQCHIP_PIC_MASTER, KVM_IRQCHIP_PIC_SLAVE, KVM_IRQCHIP_IOAPIC];

fn kvm_error(operation: &'static str, component: &'static str) -> impl Fn(kvm_ioctls::Error) -> VmStateError {
    move |err| VmStateError::Kvm {
        operation,
        component,
        err,
    }
}

fn page_scan_error(err: std::io::Error) -> VmStateError {
    VmStateError::File {
        operation: "scan the pages of",
        path: "guest memory".into(),
        err,
    }
}

impl Vm {
    /// Returns the properties that must match when a snapshot of this VM is restored.
    pub fn shape(&self) -> VmShape {
        VmShape {
            vcpus: u8::try_from(self.vcpus.len()).unwrap_or(u8::MAX),
            memory_mib: crate::memory::size_mib(&self.memory),
            devices: self
                .transports
                .iter()
                .map(|transport| lock(&**transport.device()).name())
                .collect(),
        }
    }

    /// Saves the state of the paused VM, without the memory contents. `parent` is the snapshot that an
    /// increment builds on.
    ///
    /// The first call enables dirty page tracking in KVM and the devices.
    pub fn save(&self, id: [u8; 16], parent: Option<[u8; 16]>) -> Result<VmState, VmStateError> {
        self.collect_state(id, parent, || match parent {
            Some(_) => self.pages_for_increment(),
            None => self.pages_for_full_snapshot(),
        })
    }

    /// Saves the state for a full snapshot that no increment will build on. Does not affect dirty page
    /// tracking.
    pub fn save_standalone(&self, id: [u8; 16]) -> Result<VmState, VmStateError> {
        self.collect_state(id, None, || {
            Ok(ClassifiedPages {
                data: non_zero_pages(&self.memory, &self.page_map).map_err(page_scan_error)?,
                zeroes: Vec::new(),
            })
        })
    }

    fn collect_state(
        &self,
        id: [u8; 16],
        parent: Option<[u8; 16]>,
        select_pages: impl FnOnce() -> Result<ClassifiedPages, VmStateError>,
    ) -> Result<VmState, VmStateError> {
        // The caller keeps the disk images with the snapshot, so they must be flushed first.
        for (_, disk) in &self.devices.disks {
            lock(disk).make_durable()?;
        }
        let state_error = |component| kvm_error("read", component);
        // Clocks keep running while the VM is paused, so read them back to back: kvm-clock, the wall clock,
        // then the TSCs.
        let clock = self.fd.get_clock().map_err(state_error("clock"))?;
        let taken_at_ns = snapshot_time(&clock, wall_clock_ns());
        let mut vcpus = Vec::new();
        for (index, vcpu) in (0..).zip(&self.vcpus) {
            let state =
                cpu::save(&self.kvm, &vcpu.lock_fd()).map_err(|err| VmStateError::Vcpu { index, err })?;
            vcpus.push(state);
        }
        let transports = self
            .transports
            .iter()
            .map(|transport| transport.save())
            .collect::<Result<_, _>>()?;
        let mut irqchips = IRQCHIPS.map(|chip_id| kvm_irqchip {
            chip_id,
            ..Default::default()
        });
        for chip in &mut irqchips {
            self.fd
                .get_irqchip(chip)
                .map_err(state_error("interrupt controllers"))?;
        }
        // Select the pages last, because saving a device may still write to guest memory.
        let ClassifiedPages { data, zeroes } = select_pages()?;
        Ok(VmState {
            id,
            parent,
            shape: self.shape(),
            runs: data,
            zeroes,
            irqchips,
            timer: self.fd.get_pit2().map_err(state_error("PIT"))?,
            clock,
            taken_at_ns,
            vcpus,
            serial: self.devices.serial.save(),
            transports,
        })
    }

    /// Enables dirty page tracking in KVM and the devices, and clears all dirty bits.
    pub fn start_dirty_tracking(&self) -> Result<(), VmStateError> {
        memory_slots::register(&self.fd, &self.memory, true)
            .map_err(kvm_error("enable", "dirty page log"))?;
        for transport in &self.transports {
            lock(&**transport.device()).set_dirty_tracking(true);
        }
        self.take_dirty_logs()?;
        reset_dirty_bitmaps(&self.memory);
        Ok(())
    }

    fn pages_for_full_snapshot(&self) -> Result<ClassifiedPages, VmStateError> {
        // This snapshot includes every page dirtied so far.
        self.start_dirty_tracking()?;
        Ok(ClassifiedPages {
            data: non_zero_pages(&self.memory, &self.page_map).map_err(page_scan_error)?,
            // A full snapshot is restored into zeroed memory.
            zeroes: Vec::new(),
        })
    }

    fn pages_for_increment(&self) -> Result<ClassifiedPages, VmStateError> {
        let dirty_runs = take_dirty_pages(&self.memory, &self.take_dirty_logs()?);
        classify_pages(&self.memory, &dirty_runs, &self.page_map).map_err(page_scan_error)
    }

    fn take_dirty_logs(&self) -> Result<Vec<Vec<u64>>, VmStateError> {
        let log = |(slot, length): (u32, u64)| {
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            self.fd
                .get_dirty_log(slot, length)
                .map_err(kvm_error("read", "dirty page log"))
        };
        (0..)
            .zip(self.memory.iter().map(GuestMemoryRegion::len))
            .map(log)
            .collect()
    }

    /// Restores `state` into this VM. Guest memory must already be loaded, and no vCPU may have run.
    /// kvm-clock and the TSCs are advanced by the time elapsed until `now_ns`, the current wall clock.
    pub fn restore(&self, state: &VmState, now_ns: u64) -> Result<(), VmStateError> {
        let host_cpuid = cpu::supported_cpuid(&self.kvm)?;
        for (index, saved) in (0..).zip(&state.vcpus) {
            cpu::check_compatibility(saved, &host_cpuid).map_err(|err| VmStateError::Vcpu { index, err })?;
        }
        let elapsed_ns = elapsed_since(state.taken_at_ns, now_ns);
        let tsc_advance = cpu::tsc_advance(&state.vcpus, elapsed_ns);
        for ((index, vcpu), saved) in (0..).zip(&self.vcpus).zip(&state.vcpus) {
            cpu::restore(&vcpu.lock_fd(), saved, tsc_advance)
                .map_err(|err| VmStateError::Vcpu { index, err })?;
        }
        let state_error = |component| kvm_error("set", component);
        self.fd.set_pit2(&state.timer).map_err(state_error("PIT"))?;
        self.fd
            .set_clock(&advance_clock(&state.clock, elapsed_ns))
            .map_err(state_error("clock"))?;
        for chip in &state.irqchips {
            self.fd
                .set_irqchip(chip)
                .map_err(state_error("interrupt controllers"))?;
        }
        self.devices.serial.restore(&state.serial)?;
        for (transport, saved) in self.transports.iter().zip(&state.transports) {
            transport.restore(saved)?;
        }
        // Keep the guest's watchdogs from reporting the long pause as a lockup.
        self.notify_clock_paused();
        Ok(())
    }
}

/// Returns when `clock` was read, in ns since the Unix epoch. Uses KVM's timestamp, sampled together with the
/// clock, or else `now_ns`, sampled just after.
fn snapshot_time(clock: &kvm_clock_data, now_ns: u64) -> u64 {
    if clock.flags & KVM_CLOCK_REALTIME == 0 {
        now_ns
    } else {
        clock.realtime
    }
}

/// Returns the elapsed wall time in ns. Returns 0 if the wall clock ran backwards, because guest time never
/// may.
fn elapsed_since(taken_at_ns: u64, now_ns: u64) -> u64 {
    now_ns.saturating_sub(taken_at_ns)
}

/// Advances the saved kvm-clock by the elapsed wall time.
///
/// KVM does this itself if the saved clock includes a wall clock timestamp, which it does when the host's TSC
/// is stable.
///
/// Source: the kernel's `Documentation/virt/kvm/api.rst`, 4.30 `KVM_SET_CLOCK`.
fn advance_clock(saved: &kvm_clock_data, elapsed_ns: u64) -> kvm_clock_data {
    let flags = saved.flags & KVM_CLOCK_REALTIME;
    let elapsed_ns = if flags == 0 { elapsed_ns } else { 0 };
    kvm_clock_data {
        clock: saved.clock.saturating_add(elapsed_ns),
        realtime: saved.realtime,
        flags,
        ..Default::default()
    }
}

/// Returns the wall clock in ns since the Unix epoch.
pub fn wall_clock_ns() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_advances_exactly_once_and_never_backwards() {
        let saved = |flags| kvm_clock_data {
            clock: 100,
            realtime: 7,
            flags,
            ..Default::default()
        };
        assert_eq!(advance_clock(&saved(0), elapsed_since(1000, 1500)).clock, 600);
        assert_eq!(advance_clock(&saved(0), elapsed_since(1000, 900)).clock, 100);
        assert_eq!(
            advance_clock(&saved(0), elapsed_since(0, u64::MAX)).clock,
            u64::MAX
        );
        let by_kvm = advance_clock(&saved(KVM_CLOCK_REALTIME | 2), elapsed_since(1000, 1500));
        assert_eq!(
            (by_kvm.clock, by_kvm.realtime, by_kvm.flags),
            (100, 7, KVM_CLOCK_REALTIME)
        );
    }

    #[test]
    fn snapshot_time_prefers_kvm_timestamp() {
        let clock = |flags| kvm_clock_data {
            realtime: 70,
            flags,
            ..Default::default()
        };
        assert_eq!(snapshot_time(&clock(KVM_CLOCK_REALTIME), 75), 70);
        assert_eq!(snapshot_time(&clock(0), 75), 75);
    }
}
