//! Chooses the disks that a restore puts on Ceph. They are unpacked to files first, and then uploaded.

use std::collections::BTreeMap;

use api::DiskSpec;

/// Returns the Ceph storage for each disk that goes to one, by disk index.
///
/// A disk goes to the storage that the user has `chosen` for its index. Otherwise it returns to the Ceph storage that it
/// was on, provided that it is among the `available` ones.
pub fn choose<'a>(
    disks: &'a [DiskSpec],
    chosen: impl Fn(usize) -> Option<&'a str>,
    available: &[String],
) -> BTreeMap<usize, String> {
    let target = |(index, disk): (usize, &'a DiskSpec)| {
        let name = chosen(index).or(disk.storage.as_deref())?;
        Some((index, available.iter().find(|storage| *storage == name)?.clone()))
    };
    disks.iter().enumerate().filter_map(target).collect()
}

#[cfg(test)]
mod tests {
    use api::Mib;

    use super::*;

    #[test]
    fn disks_return_to_ceph_unless_another_storage_is_chosen() {
        let disks = [None, Some("vms"), Some("gone")].map(|storage| DiskSpec {
            storage: storage.map(str::to_owned),
            ..DiskSpec::new(Mib(64))
        });
        let on_ceph = |chosen| {
            choose(&disks, |_| chosen, &["vms".to_owned()])
                .into_keys()
                .collect::<Vec<_>>()
        };
        assert_eq!(on_ceph(None), [1]);
        assert_eq!(on_ceph(Some("vms")), [0, 1, 2]);
        assert!(on_ceph(Some("default")).is_empty());
    }
}
