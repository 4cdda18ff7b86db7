//! QEMU's arguments for the guest's vCPUs and clock.

use api::{ClockBase, CpuTopology, Hotplug};

use super::accelerator::Accelerator;
use super::arguments::CommandLine;
use super::guest_os;
use crate::hypervisor::LaunchConfig;
use crate::sys::architecture::is_arm;

/// Flags of a named model under KVM. QEMU must fail rather than drop a feature, which would break a migrated
/// guest. Paravirtual spinlocks are on by default only for `host`.
const NAMED_MODEL_FLAGS: &str = "enforce,kvm-pv-unhalt";
/// Paravirtual interfaces that spare Windows many VM exits. QEMU rejects some of them under TCG.
const HYPER_V_ENLIGHTENMENTS: &str = "hv-relaxed,hv-vapic,hv-spinlocks=0x1fff,hv-time,hv-vpindex,hv-runtime,\
                                      hv-synic,hv-stimer,hv-ipi,hv-reset";

/// Adds the CPU model and topology.
pub fn add_cpus(line: &mut CommandLine, config: &LaunchConfig, accelerator: Accelerator) {
    let (hardware, is_x86_kvm) = (line.hardware, accelerator == Accelerator::Kvm && !is_arm());
    let model = hardware.cpu_argument();
    let cpu = [
        Some(model.as_str()),
        (is_x86_kvm && hardware.cpu_model.is_some()).then_some(NAMED_MODEL_FLAGS),
        // OVMF distrusts the 40 address bits of a named Intel model, and then cannot map a large GPU's memory.
        (is_x86_kvm && !config.passthrough.pci.is_empty()).then_some("host-phys-bits=on"),
        (is_x86_kvm && guest_os::is_windows(config)).then_some(HYPER_V_ENLIGHTENMENTS),
    ];
    line.option("-cpu", cpu.into_iter().flatten().collect::<Vec<_>>().join(","));
    // Machine types before 6.2 default to a socket per vCPU, and desktop editions of Windows use only two.
    let one_socket = guest_os::is_windows(config).then_some(CpuTopology {
        sockets: 1,
        threads_per_core: 1,
    });
    let vcpus = match config.requested.hotplug {
        Some(Hotplug { vcpus_max, .. }) => {
            // The default is one queue per vCPU at launch, which may differ on the destination of a migration.
            for property in ["virtio-blk-device.num-queues", "virtio-scsi-device.num_queues"] {
                line.option("-global", format!("{property}={vcpus_max}"));
            }
            format!("{},maxcpus={vcpus_max}", config.vcpus)
        }
        None => config.vcpus.to_string(),
    };
    let smp = match config.requested.cpu_topology.or(one_socket) {
        Some(CpuTopology {
            sockets,
            threads_per_core: threads,
        }) => {
            let cores = config.vcpus_max() / sockets.saturating_mul(threads).max(1);
            format!("{vcpus},sockets={sockets},cores={cores},threads={threads}")
        }
        None => vcpus,
    };
    line.option("-smp", smp);
}

/// Adds the real-time clock.
pub fn add_clock(line: &mut CommandLine, config: &LaunchConfig, accelerator: Accelerator) {
    let base = if guest_os::clock_base(config) == ClockBase::Local {
        "localtime"
    } else {
        "utc"
    };
    if !guest_os::is_windows(config) {
        line.option("-rtc", format!("base={base}"));
        return;
    }
    // Windows keeps time by counting RTC interrupts, so missed ones must be delivered later.
    line.option("-rtc", format!("base={base},driftfix=slew"));
    if accelerator == Accelerator::Kvm {
        line.option("-global", "kvm-pit.lost_tick_policy=discard");
    }
}
