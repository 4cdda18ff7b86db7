//! The rule by which a host chooses the storage for a disk. The agents, the planner and the recovery report share it.

use std::cmp::Reverse;

/// Name of a host's local disk, which holds the agent's state.
pub const LOCAL_DISK: &str = "default";

/// One of a host's storages, as it appears to the disk that is being placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageOption {
    /// Unallocated space, in MiB.
    pub free_mib: u64,
    /// Whether the disk comes from a storage of this name. The local disk has no name to keep: a user who sets another
    /// default wants data off it.
    pub has_same_name: bool,
    /// Whether it is the host's default.
    pub is_default: bool,
    /// Whether it takes disks that do not ask for it. A file server does not, because it makes an instance depend on
    /// another computer.
    pub is_local: bool,
}

/// Returns the position of the option that takes a disk: the first with room among the one of the same name, the
/// default, and the emptiest local one.
///
/// If none has room, this is the emptiest of them, so that the refusal states the real limit.
pub fn choose(size_mib: u64, options: impl IntoIterator<Item = StorageOption>) -> Option<usize> {
    let eligible = (options.into_iter().enumerate())
        .filter(|(_, option)| option.has_same_name || option.is_default || option.is_local);

    let best = eligible.min_by_key(|(_, option)| {
        let has_room = size_mib <= option.free_mib;
        Reverse((
            has_room && option.has_same_name,
            has_room && option.is_default,
            option.free_mib,
        ))
    });
    best.map(|(position, _)| position)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: StorageOption = StorageOption {
        free_mib: 0,
        has_same_name: false,
        is_default: false,
        is_local: false,
    };

    #[test]
    fn prefers_same_name_then_default_then_emptiest_local() {
        let options = [
            StorageOption {
                free_mib: 9000,
                ..SHARE
            },
            StorageOption {
                free_mib: 300,
                is_local: true,
                ..SHARE
            },
            StorageOption {
                free_mib: 400,
                is_local: true,
                ..SHARE
            },
            StorageOption {
                free_mib: 200,
                is_default: true,
                ..SHARE
            },
            StorageOption {
                free_mib: 100,
                has_same_name: true,
                ..SHARE
            },
        ];

        let chosen = [100, 101, 200, 201, 400].map(|size| choose(size, options));
        assert_eq!(chosen, [4, 3, 3, 2, 2].map(Some));
    }

    #[test]
    fn disk_that_fits_nowhere_gets_the_emptiest_eligible_storage() {
        let share = StorageOption {
            free_mib: 9000,
            ..SHARE
        };
        let default = StorageOption {
            free_mib: 10,
            is_default: true,
            ..SHARE
        };
        let local = StorageOption {
            free_mib: 20,
            is_local: true,
            ..SHARE
        };

        assert_eq!(choose(100, [share, default, local]), Some(2));
        assert_eq!(choose(100, [share]), None);
    }
}
