//! Support library for the lab, shared by the lab tests, the lab's own binaries and the benchmarks.
//!
//! The lab is a nested-KVM host: `run-in-lab` boots Linux on an emulated CPU with SVM, which provides a
//! working `/dev/kvm` on any build host. This crate builds the guest images and runs VMM processes.

mod binaries;
mod debian;
mod error;
mod initramfs;
mod lab_guest;
mod process;
mod vmm;
mod wait;

pub use binaries::{cache_dir, host_runner, lock_exclusive, tiny_image_state, workspace_binary};
pub use debian::{
    DEBIAN_COMMAND_LINE, DEBIAN_PASSWORD, DebianRecipe, build_debian_guest, debian_image_state,
    debian_mirror, debian_release_of,
};
pub use error::TestError;
pub use initramfs::{Initramfs, cpio_archive, extract_vmlinux};
pub use lab_guest::{build_lab_guest, kernel_package};
pub use process::{Process, run};
pub use vmm::{Mapping, QUIET_COMMAND_LINE, VmDir, VmmProcess, vmm_request};
pub use wait::{POLL_INTERVAL, wait_until};
