//! Chooses the storage pool that a restore writes an instance's disks to.

use std::cmp::Reverse;

use api::{InstanceSpec, Mib};

use super::BackupError;

/// Upper bound on the space that a restore leaves free for running instances.
const RESERVE_MAX: Mib = Mib(1024);
/// On a small file system, the reserve is its size divided by this.
const RESERVE_DIVISOR: u32 = 20;

/// A storage pool that is currently available.
#[derive(Debug, Clone)]
pub struct StorageCandidate {
    /// Name of the storage pool; `None` for the host's own disk.
    pub storage: Option<String>,
    /// The space that a restore may use.
    pub usable: Mib,
}

impl StorageCandidate {
    pub fn new(storage: Option<String>, total: Mib, available: Mib) -> Self {
        let reserve = RESERVE_MAX.min(Mib(total.0 / RESERVE_DIVISOR));
        Self {
            storage,
            usable: available.saturating_sub(reserve),
        }
    }
}

/// Picks a candidate with enough free space for `data`.
///
/// The order of preference is: the storage pool that held most of the instance's disks, the host's own disk,
/// the storage pool with the most free space. A candidate on which the disks can grow to their full size
/// ranks above one that fits only their data.
pub fn choose(
    mut candidates: Vec<StorageCandidate>,
    spec: &InstanceSpec,
    data: Mib,
) -> Result<Option<String>, BackupError> {
    let full_size: Mib = spec.disks.iter().map(|disk| disk.size_mib).sum();
    candidates.sort_by_key(|candidate| {
        let storage = candidate.storage.as_deref();
        let previous_usage = spec.disk_mib_on(storage);
        // The host's own disk also holds the agent's state, so it is preferred only if the full size fits.
        let is_preferred = previous_usage > Mib::ZERO && (storage.is_some() || candidate.usable >= full_size);
        let rank = (
            is_preferred,
            candidate.usable >= full_size,
            previous_usage,
            storage.is_none(),
        );
        Reverse((rank, candidate.usable))
    });
    if let Some(chosen) = candidates.iter().find(|candidate| candidate.usable >= data) {
        return Ok(chosen.storage.clone());
    }
    let largest = candidates.into_iter().max_by_key(|candidate| candidate.usable);
    let (storage, free) = largest.map_or((None, Mib::ZERO), |best| (best.storage, best.usable));
    Err(BackupError::InsufficientSpace {
        storage: storage.unwrap_or_else(|| api::planner_input::DEFAULT_STORAGE.to_owned()),
        needed: data,
        free,
    })
}

#[cfg(test)]
mod tests {
    use api::DiskSpec;

    use super::*;

    /// Takes candidates as `(storage, usable MiB)` and disks as `(storage, MiB)`; `""` is the host's own
    /// disk.
    fn chosen(pools: &[(&str, u32)], disks: &[(&str, u32)], data: u32) -> Result<String, BackupError> {
        let storage = |name: &str| Some(name.to_owned()).filter(|name| !name.is_empty());
        let candidates = pools.iter().map(|(name, usable)| StorageCandidate {
            storage: storage(name),
            usable: Mib(*usable),
        });
        let mut spec = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        let disks = disks.iter().map(|(name, size)| DiskSpec {
            storage: storage(name),
            ..DiskSpec::new(Mib(*size))
        });
        spec.disks = disks.collect();
        choose(candidates.collect(), &spec, Mib(data)).map(Option::unwrap_or_default)
    }

    #[test]
    fn prefers_the_original_storage() {
        let pools = [("", 9000), ("nas", 50_000), ("ssd", 500)];
        assert_eq!(chosen(&pools, &[("", 4096)], 20).unwrap(), "");
        assert_eq!(chosen(&pools, &[("ssd", 4096)], 20).unwrap(), "ssd");
        assert_eq!(chosen(&pools, &[("", 100), ("nas", 4096)], 20).unwrap(), "nas");
    }

    #[test]
    fn falls_back_if_storage_is_missing_or_full() {
        let pools = [("", 9000), ("nas", 50_000), ("ssd", 500)];
        assert_eq!(chosen(&pools, &[("gone", 4096)], 20).unwrap(), "");
        assert_eq!(chosen(&pools, &[("ssd", 4096)], 600).unwrap(), "");
        assert_eq!(chosen(&pools, &[("gone", 20_000)], 20).unwrap(), "nas");
        assert_eq!(chosen(&pools, &[("", 20_000)], 20).unwrap(), "nas");
    }

    #[test]
    fn error_names_the_storage_and_sizes() {
        let error = chosen(&[("", 100), ("ssd", 500)], &[("", 4096)], 600).unwrap_err();
        assert_eq!(error.to_api().code, api::ErrorCode::InsufficientDisk);
        let message = error.to_string();
        assert!(
            ["ssd", "600 MiB", "500 MiB"]
                .iter()
                .all(|part| message.contains(part)),
            "{message}"
        );
    }

    #[test]
    fn reserve_scales_down_on_small_file_systems() {
        assert_eq!(StorageCandidate::new(None, Mib(1000), Mib(900)).usable, Mib(850));
        assert_eq!(
            StorageCandidate::new(None, Mib(1_000_000), Mib(2024)).usable,
            Mib(1000)
        );
    }
}
