//! Errors from saving and restoring vCPU state.

use super::compatibility::IncompatibleCpu;

/// Errors from saving or restoring a vCPU.
#[derive(Debug, thiserror::Error)]
pub enum VcpuStateError {
    /// A KVM ioctl failed.
    #[error("cannot {operation}")]
    Kvm {
        /// The operation that failed.
        operation: &'static str,
        /// Underlying KVM error.
        #[source]
        err: kvm_ioctls::Error,
    },
    /// KVM rejected a saved MSR.
    #[error("this host rejects the saved value of MSR {register:#x}")]
    MsrRejected {
        /// MSR index.
        register: u32,
    },
    /// This host's CPU is incompatible with the saved one.
    #[error(transparent)]
    Incompatible(#[from] IncompatibleCpu),
    /// The TSC cannot run at the saved frequency.
    #[error(
        "the guest's clock requires a {saved_khz} kHz TSC, which this host's TSC ({}) cannot match; restore it on a host with the same \
         frequency (a guest using the `pool` CPU model without leaf 0x80000007 would use another clock)",
        host_khz.map_or("unknown frequency".to_owned(), |khz| format!("{khz} kHz"))
    )]
    TscFrequency {
        /// TSC frequency in the snapshot, in kHz.
        saved_khz: u32,
        /// TSC frequency of this host in kHz, if KVM reports it.
        host_khz: Option<u32>,
        /// Underlying KVM error.
        #[source]
        err: kvm_ioctls::Error,
    },
    /// The guest has enabled nested virtualization.
    #[error(
        "the guest has enabled nested virtualization, whose state a snapshot cannot hold: unload KVM in the guest first (`modprobe -r \
         kvm_intel` or `kvm_amd`), or start the VM without `cpus.nested`"
    )]
    NestedEnabled,
    /// The state has more CPUID or MSR entries than KVM accepts.
    #[error("the saved state has too many CPUID or MSR entries")]
    TooManyEntries,
}

pub(super) fn kvm_error(operation: &'static str) -> impl Fn(kvm_ioctls::Error) -> VcpuStateError {
    move |err| VcpuStateError::Kvm { operation, err }
}
