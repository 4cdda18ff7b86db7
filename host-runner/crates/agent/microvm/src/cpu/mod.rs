//! x86 vCPU setup: CPUID, boot registers, and saving and restoring vCPU state.
//!
//! # CPU models
//!
//! `cpus.model` in the VM configuration selects the features exposed to the guest:
//!
//! - `"host"` (default): the features that this host's CPU and KVM support. A snapshot can be restored on any
//!   host that has all of them; other hosts reject it and list the missing features.
//! - `{"pool": [...]}`: the features common to several hosts, so that the guest can migrate between them.
//!   CPUID leaves that describe neither these features nor the CPU itself are empty. Features whose state is
//!   not in a snapshot, such as nested virtualization and performance counters, are never exposed.
//!
//! To create the list for the `pool` model:
//!
//! ```text
//! microvm cpu-features >NAME.json            on each host
//! microvm cpu-pool NAME.json... >pool.json   anywhere, with all of these files
//! ```
//!
//! Two features are opt-in:
//!
//! - `cpus.nested`: VMX or SVM. Since Linux 6.12 a guest enables it as soon as its KVM module loads, and
//!   snapshots fail from then on.
//! - `cpus.invariant_tsc`: a TSC that never stops or changes rate. Linux then uses it as its clock source
//!   and, unlike with kvm-clock, lags by however long the host was suspended. Such a guest also cannot be
//!   restored on a host whose TSC cannot run at the same frequency.
//!
//! A guest cannot migrate between CPU vendors, regardless of its model.

mod compatibility;
mod cpuid;
mod features;
mod hidden_features;
mod msr;
mod pool_model;
#[cfg(test)]
mod real_cpu_tests;
mod registers;
mod state;
mod state_error;
mod tsc;
mod xsave;

pub use compatibility::IncompatibleCpu;
pub use cpuid::{CpuidError, host_feature_words, supported_cpuid, vcpu_cpuid};
pub use features::{MissingFeatures, common_features};
pub use msr::microcode_revision;
pub use registers::{EntryPoint, RegisterError, setup_boot_registers};
pub use state::{VcpuState, check_compatibility, restore, save, tsc_advance};
pub use state_error::VcpuStateError;

/// Builds a CPUID entry for tests from its leaf, subleaf and output registers.
#[cfg(test)]
fn cpuid_entry(function: u32, index: u32, [eax, ebx, ecx, edx]: [u32; 4]) -> kvm_bindings::kvm_cpuid_entry2 {
    kvm_bindings::kvm_cpuid_entry2 {
        function,
        index,
        eax,
        ebx,
        ecx,
        edx,
        ..Default::default()
    }
}
