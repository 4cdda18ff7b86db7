//! Host inspection: hardware and OS facts, resource usage, and the `doctor` checks.
//!
//! Kernel files are parsed by pure functions, and the `doctor` findings are a pure function of one inspection
//! of the host.

mod addresses;
mod capability;
mod checks;
mod cluster_config;
mod doctor;
mod error;
mod facts;
mod hardware_support;
mod info_cache;
mod inspection;
mod kernel_features;
mod kvm_module;
mod limits;
mod page_sharing;
mod peer_cpu_models;
mod proc;
mod sampler;
mod systemd;
mod volume_group;

pub use addresses::{LocalAddress, VIRTUAL_IP_LABEL, local_addresses, public_ipv4_address};
pub use cluster_config::{hex, revision};
pub use doctor::{render, render_json};
pub use error::HostError;
pub use error::read_text;
pub use facts::{HostProbe, usable_memory};
pub use hardware_support::with_current_passthrough;
pub use info_cache::{HostInfoCache, MergeConfigError};
pub use inspection::HostProbeSettings;
pub use kvm_module::load_kvm_module;
pub use page_sharing::{is_sharing_pages, memory_saved_by_sharing};
pub use sampler::{FsUsage, available_memory, fs_usage};
pub use sampler::{HostSample, ProcessSampler, UsageSampler};
pub use systemd::is_shutting_down;
