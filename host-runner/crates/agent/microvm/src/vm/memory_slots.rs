#![expect(unsafe_code, reason = "KVM memory slots are registered by host address")]
//! Registers guest memory with KVM.

use kvm_bindings::{KVM_MEM_LOG_DIRTY_PAGES, kvm_userspace_memory_region};
use kvm_ioctls::VmFd;
use vm_memory::{Address, GuestMemoryBackend, GuestMemoryRegion, MemoryRegionAddress};

use crate::memory::GuestMemory;

/// Registers each memory region as a KVM slot. `log_dirty` enables dirty page logging.
///
/// Calling this again with a different `log_dirty` updates the slots in place.
pub(crate) fn register(vm_fd: &VmFd, memory: &GuestMemory, log_dirty: bool) -> Result<(), kvm_ioctls::Error> {
    for (slot, region) in (0..).zip(memory.iter()) {
        let address = region
            .get_host_address(MemoryRegionAddress(0))
            .map_err(|_| kvm_ioctls::Error::new(libc::EFAULT))?;
        let slot = kvm_userspace_memory_region {
            slot,
            guest_phys_addr: region.start_addr().raw_value(),
            memory_size: region.len(),
            userspace_addr: address as u64,
            flags: if log_dirty { KVM_MEM_LOG_DIRTY_PAGES } else { 0 },
        };
        // SAFETY: the range is a single mapping of `memory_size` bytes owned by `memory`. `Vm` owns both
        // `memory` and the VM descriptor and drops neither before the process exits, so the mapping outlives
        // every use by KVM. Regions do not overlap.
        unsafe { vm_fd.set_user_memory_region(slot) }?;
    }
    Ok(())
}
