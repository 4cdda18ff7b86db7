//! The reasons for which the scheduler rejects a host, and their messages.

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use crate::inventory::HostFeature;
use crate::{HypervisorKind, Mib};

/// Why a host cannot accept an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Refusal {
    /// The host is unreachable.
    Unreachable,
    /// The host is draining.
    Draining,
    /// The host is suspended, and the policy does not allow waking it.
    Asleep,
    /// The host cannot connect instances to their networks.
    NetworkBlocked {
        /// The cause and the remedy, in English.
        cause: String,
    },
    /// The instance is pinned to another host.
    PinnedElsewhere {
        /// Name of the pinned host, or its ID if it is not in this pool.
        machine: String,
    },
    /// The host has a different hardware class.
    WrongHardware {
        /// Required hardware class.
        wanted: String,
        /// The host's hardware class, if known.
        has: Option<String>,
    },
    /// The host has too little unallocated memory.
    InsufficientMemory {
        /// Required memory, in MiB.
        needed_mib: Mib,
        /// Unallocated memory, in MiB.
        free_mib: Mib,
    },
    /// The host has too little unallocated disk space.
    InsufficientDisk {
        /// Required disk space, in MiB.
        needed_mib: Mib,
        /// Unallocated disk space, in MiB.
        free_mib: Mib,
    },
    /// A required storage pool has too little unallocated space.
    StorageFull {
        /// Name of the storage pool.
        storage: String,
        /// Space required in the storage pool, in MiB.
        needed_mib: Mib,
        /// Unallocated space in the storage pool, in MiB.
        free_mib: Mib,
    },
    /// The host lacks a required storage pool.
    StorageMissing {
        /// Name of the storage pool.
        storage: String,
    },
    /// The instance has more vCPUs than the host has hardware threads.
    TooManyVcpus {
        /// Required vCPUs.
        needed: u32,
        /// The host's hardware threads.
        threads: u32,
    },
    /// The instance would exceed the host's vCPU allocation limit.
    TooManyVcpusPromised {
        /// Required vCPUs.
        needed: u32,
        /// Unallocated vCPUs.
        left: u32,
        /// Total allocatable vCPUs.
        limit: u32,
    },
    /// The host's predicted CPU utilization would exceed the limit.
    TooBusy {
        /// Predicted CPU utilization with the instance, in percent, including the safety margin.
        expected_percent: u32,
        /// Utilization limit, in percent.
        limit_percent: u32,
    },
    /// The image is not on the host.
    ImageMissing {
        /// Name of the image.
        image: String,
    },
    /// The host's copy of the image is corrupt.
    ImageCorrupt {
        /// Name of the image.
        image: String,
    },
    /// The host has no working hypervisor that can run the instance.
    NoEngine {
        /// Required hypervisor, if the instance specifies one.
        needed: Option<HypervisorKind>,
    },
    /// The host lacks a required tag.
    TagMissing {
        /// The missing tag.
        tag: String,
    },
    /// The host has a tag that the instance must avoid.
    TagForbidden {
        /// The excluded tag.
        tag: String,
    },
    /// The host is not at the required site.
    SiteWrong {
        /// Required site.
        wanted: String,
        /// The host's site, if known.
        has: Option<String>,
    },
    /// The host is at a site that the instance must avoid.
    SiteForbidden {
        /// The excluded site.
        site: String,
    },
    /// Another instance on the host has the same name.
    NameTaken {
        /// The conflicting name.
        name: String,
    },
    /// An affinity rule requires a different host.
    NotTogether {
        /// Name of the instance or group to share a host with.
        with: String,
    },
    /// An anti-affinity rule conflicts with an instance on the host.
    NotApart {
        /// Name of the conflicting instance.
        from: String,
    },
    /// The placement would break N+1 redundancy: the remaining hosts could no longer absorb a host failure.
    BreaksRecovery {
        /// Name of the host whose failure would be unrecoverable.
        failure: String,
        /// Number of instances that could not be restarted.
        stranded: u32,
    },
    /// The host lacks a feature that the instance uses.
    FeatureMissing {
        /// The missing feature.
        feature: HostFeature,
    },
    /// The host has too few free devices of a model, or the device at an address is absent or in use.
    InsufficientDevices {
        /// Model or address of the device.
        device: String,
        /// Number of such devices that the instance requires.
        needed: u32,
        /// Number of such devices that no running instance uses.
        free: u32,
        /// Number of such devices that the host can pass through.
        total: u32,
    },
}

impl Refusal {
    /// Builds [`Refusal::TooBusy`] from the predicted demand, the limit and the allocatable CPU, all in
    /// threads.
    pub(crate) fn too_busy(expected: f64, limit: f64, allocatable: f64) -> Self {
        /// Absorbs floating-point error: `0.85 * 7.0 / 7.0` is slightly more than 85 %.
        const EPSILON: f64 = 1e-6;
        let allocatable = allocatable.max(f64::MIN_POSITIVE);
        let limit_percent = percent((limit / allocatable * 100.0 + EPSILON).floor());
        let expected_percent = percent((expected / allocatable * 100.0 - EPSILON).ceil());
        Self::TooBusy {
            // The reported utilization must exceed the limit even after rounding.
            expected_percent: expected_percent.max(limit_percent.saturating_add(1)),
            limit_percent,
        }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "float casts saturate, and loads are never negative"
)]
fn percent(rounded: f64) -> u32 {
    rounded as u32
}

/// Formats the reason as a clause to follow the host's name and a colon.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => f.write_str("host is unreachable"),
            Self::Draining => f.write_str("host is draining"),
            Self::Asleep => f.write_str("host is suspended"),
            Self::NetworkBlocked { cause } => f.write_str(cause),
            Self::PinnedElsewhere { machine: host } => write!(f, "instance is pinned to {host}"),
            Self::WrongHardware { wanted, has } => {
                write!(
                    f,
                    "needs hardware class {wanted}, host's class is {}",
                    has.as_deref().unwrap_or("unknown")
                )
            }
            Self::InsufficientMemory { needed_mib, free_mib } => {
                write!(f, "needs {needed_mib} of memory, {free_mib} free")
            }
            Self::InsufficientDisk { needed_mib, free_mib } => {
                write!(f, "needs {needed_mib} of disk space, {free_mib} free")
            }
            Self::StorageFull {
                storage,
                needed_mib,
                free_mib,
            } => write!(
                f,
                "needs {needed_mib} of disk space in storage {storage}, {free_mib} free"
            ),
            Self::StorageMissing { storage } => write!(f, "host has no storage named {storage}"),
            Self::TooManyVcpus { needed, threads } => {
                write!(f, "needs {needed} vCPUs, host has {threads} threads")
            }
            Self::TooManyVcpusPromised { needed, left, limit } => {
                write!(f, "needs {needed} vCPUs, {left} of {limit} free")
            }
            Self::TooBusy {
                expected_percent,
                limit_percent,
            } => write!(
                f,
                "CPU utilization would be {expected_percent} %, limit is {limit_percent} %"
            ),
            Self::ImageMissing { image } => write!(f, "image {image} is not on the host"),
            Self::ImageCorrupt { image } => write!(f, "image {image} is corrupt on the host"),
            Self::NoEngine {
                needed: None | Some(HypervisorKind::Unknown),
            } => f.write_str("no hypervisor is available on the host"),
            Self::NoEngine {
                needed: Some(HypervisorKind::Qemu),
            } => f.write_str("needs QEMU, which is unavailable on the host"),
            Self::NoEngine {
                needed: Some(HypervisorKind::Microvm),
            } => f.write_str("needs the microVM hypervisor, which is unavailable on the host"),
            Self::FeatureMissing { feature } => write!(f, "needs {feature}, {}", feature.remedy()),
            Self::InsufficientDevices { device, total: 0, .. } => {
                write!(f, "host has no device {device} that can be passed through")
            }
            Self::InsufficientDevices {
                device,
                needed,
                free,
                total,
            } => write!(f, "needs {needed} of device {device}, {free} of {total} free"),
            Self::TagMissing { tag } => write!(f, "host lacks the required tag {tag}"),
            Self::TagForbidden { tag } => write!(f, "host has the excluded tag {tag}"),
            Self::SiteWrong { wanted, has } => {
                write!(
                    f,
                    "needs site {wanted}, host's site is {}",
                    has.as_deref().unwrap_or("unknown")
                )
            }
            Self::SiteForbidden { site } => write!(f, "host is at the excluded site {site}"),
            Self::NameTaken { name } => write!(f, "host already has an instance named {name}"),
            Self::NotTogether { with } => write!(f, "violates affinity with {with}"),
            Self::NotApart { from } => write!(f, "violates anti-affinity with {from}"),
            Self::BreaksRecovery { failure, stranded: 1 } => {
                write!(
                    f,
                    "would break N+1 redundancy: if {failure} failed, 1 instance could not be restarted"
                )
            }
            Self::BreaksRecovery { failure, stranded } => {
                write!(
                    f,
                    "would break N+1 redundancy: if {failure} failed, {stranded} instances could not be restarted"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_busy_reports_exact_limit_and_higher_utilization() {
        for threads in 1..=512_u32 {
            let allocatable = f64::from(threads);
            for limit_percent in [5, 60, 80, 85, 90, 95, 100, 150] {
                let limit = f64::from(limit_percent) / 100.0 * allocatable;
                for excess in [1e-8, 1e-3, 0.004 * allocatable, allocatable] {
                    let Refusal::TooBusy {
                        expected_percent,
                        limit_percent: reported_limit,
                    } = Refusal::too_busy(limit + excess, limit, allocatable)
                    else {
                        panic!("expected TooBusy")
                    };
                    assert_eq!(reported_limit, limit_percent, "{threads} threads");
                    assert!(
                        expected_percent > reported_limit,
                        "{threads} threads, excess {excess}"
                    );
                }
            }
        }
        assert_eq!(
            Refusal::too_busy(1.0, 0.0, 0.0),
            Refusal::TooBusy {
                expected_percent: u32::MAX,
                limit_percent: 0
            }
        );
    }
}
