//! The ioctl request numbers that each thread needs while the guest runs. `kvm-ioctls` does not export KVM's.
//!
//! Source: `asm-generic/ioctl.h`, `linux/kvm.h`, `linux/vhost.h`, `linux/if_tun.h`.

use std::ffi::c_ulong;

use kvm_bindings::{
    KVMIO, kvm_clock_data, kvm_cpuid2, kvm_debugregs, kvm_dirty_log, kvm_irqchip, kvm_lapic_state,
    kvm_mp_state, kvm_msr_list, kvm_msrs, kvm_pit_state2, kvm_regs, kvm_sregs, kvm_userspace_memory_region,
    kvm_vcpu_events, kvm_xcrs, kvm_xsave,
};
use vhost::vhost_kern::vhost_binding as vhost;
use vmm_sys_util::ioctl::{_IOC_NONE, _IOC_READ, _IOC_WRITE, ioctl_expr};

fn kvm_io(number: u32) -> c_ulong {
    ioctl_expr(_IOC_NONE, KVMIO, number, 0)
}

fn kvm_ioc<T>(direction: u32, number: u32) -> c_ulong {
    // KVM's structures are at most 4 KiB, so they fit the 14-bit size field.
    let size = u32::try_from(size_of::<T>()).unwrap_or(u32::MAX);
    ioctl_expr(direction, KVMIO, number, size)
}

/// Returns the ioctls for non-blocking sockets, tap offloads and queues, and vhost-net, which the guest
/// driver starts and stops.
pub fn device_ioctls() -> Vec<c_ulong> {
    vec![
        libc::FIONBIO,
        libc::TUNSETOFFLOAD,
        libc::TUNSETQUEUE,
        vhost::VHOST_SET_FEATURES(),
        vhost::VHOST_SET_MEM_TABLE(),
        vhost::VHOST_SET_LOG_BASE(),
        vhost::VHOST_SET_VRING_NUM(),
        vhost::VHOST_SET_VRING_ADDR(),
        vhost::VHOST_SET_VRING_BASE(),
        vhost::VHOST_GET_VRING_BASE(),
        vhost::VHOST_SET_VRING_KICK(),
        vhost::VHOST_SET_VRING_CALL(),
        vhost::VHOST_NET_SET_BACKEND(),
    ]
}

/// Returns the ioctl that runs the guest.
pub fn vcpu_ioctls() -> Vec<c_ulong> {
    const KVM_RUN: u32 = 0x80;
    vec![kvm_io(KVM_RUN)]
}

/// Returns the ioctls for reading VM state, logging dirty pages, notifying kvm-clock of a pause, and querying
/// the block size of an `O_DIRECT` overlay. Setting state is not allowed, because restore finishes before the
/// driver is sandboxed.
pub fn driver_ioctls() -> Vec<c_ulong> {
    const READ_WRITE: u32 = _IOC_READ | _IOC_WRITE;
    vec![
        libc::BLKSSZGET,
        kvm_ioc::<kvm_msr_list>(READ_WRITE, 0x02),
        // KVM_CHECK_EXTENSION
        kvm_io(0x03),
        kvm_ioc::<kvm_dirty_log>(_IOC_WRITE, 0x42),
        kvm_ioc::<kvm_userspace_memory_region>(_IOC_WRITE, 0x46),
        kvm_ioc::<kvm_irqchip>(READ_WRITE, 0x62),
        kvm_ioc::<kvm_clock_data>(_IOC_READ, 0x7c),
        kvm_ioc::<kvm_regs>(_IOC_READ, 0x81),
        kvm_ioc::<kvm_sregs>(_IOC_READ, 0x83),
        kvm_ioc::<kvm_msrs>(READ_WRITE, 0x88),
        kvm_ioc::<kvm_lapic_state>(_IOC_READ, 0x8e),
        kvm_ioc::<kvm_cpuid2>(READ_WRITE, 0x91),
        kvm_ioc::<kvm_mp_state>(_IOC_READ, 0x98),
        kvm_ioc::<kvm_pit_state2>(_IOC_READ, 0x9f),
        kvm_ioc::<kvm_vcpu_events>(_IOC_READ, 0x9f),
        kvm_ioc::<kvm_debugregs>(_IOC_READ, 0xa1),
        // KVM_GET_TSC_KHZ
        kvm_io(0xa3),
        kvm_ioc::<kvm_xsave>(_IOC_READ, 0xa4),
        kvm_ioc::<kvm_xcrs>(_IOC_READ, 0xa6),
        // KVM_KVMCLOCK_CTRL
        kvm_io(0xad),
        kvm_ioc::<kvm_xsave>(_IOC_READ, 0xcf),
    ]
}
