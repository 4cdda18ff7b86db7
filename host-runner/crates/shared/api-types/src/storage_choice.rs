//! Applies [the rule for choosing a storage](planner::storage_choice) to what a host reports.
//!
//! A storage is `Some(name)`, and the local disk is `None`, as in a [`DiskSpec`](crate::DiskSpec).

use std::cmp::Reverse;

use planner::storage_choice::{LOCAL_DISK, StorageOption, choose};

use crate::{HostUsage, Mib, Storage, StorageKind, StorageState};

/// Converts a name that a user gave to the form in a spec.
pub fn parse_name(name: &str) -> Option<&str> {
    (name != LOCAL_DISK).then_some(name)
}

/// Returns the name by which users know a storage.
pub fn display_name(storage: Option<&str>) -> &str {
    storage.unwrap_or(LOCAL_DISK)
}

/// Returns whether the local disk takes disks that do not ask for it. It must not fill up in place of a missing
/// default storage.
pub fn is_local_disk_eligible(storages: &[Storage]) -> bool {
    !(storages.iter())
        .any(|storage| storage.is_default && storage.state != StorageState::Ready && !storage.is_evacuated)
}

/// What is known about where a disk belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageWish<'a> {
    /// It goes to this storage, whether or not that has room.
    Required(Option<&'a str>),
    /// It comes from this storage on another host, or is new.
    Preferred(Option<&'a str>),
}

/// The storage chosen for a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageChoice {
    /// The storage.
    pub storage: Option<String>,
    /// Its free space before the disk.
    pub free: Mib,
    /// Whether that is enough. If not, no eligible storage has more.
    pub has_room: bool,
}

#[derive(Debug, Clone)]
struct Candidate {
    storage: Option<String>,
    free: Mib,
    is_default: bool,
    is_local: bool,
}

/// A host's storages for files, and the space that is left on them while disks are placed one after another.
#[derive(Debug, Clone)]
pub struct StorageChooser {
    candidates: Vec<Candidate>,
}

impl StorageChooser {
    /// Describes a host by the space that it can still allocate.
    pub fn new(local_disk_free: Mib, storages: &[Storage]) -> Self {
        Self::with_space(local_disk_free, storages, |storage| storage.free_mib)
    }

    /// Describes a host by another measure of its free space.
    pub fn with_space(local_disk_free: Mib, storages: &[Storage], free: impl Fn(&Storage) -> Mib) -> Self {
        let local_disk = Candidate {
            storage: None,
            free: local_disk_free,
            is_default: !storages.iter().any(|storage| storage.is_default),
            is_local: is_local_disk_eligible(storages),
        };

        let for_files = storages
            .iter()
            .filter(|storage| storage.kind != StorageKind::Ceph && !storage.is_evacuated);
        let others = for_files.map(|storage| Candidate {
            storage: Some(storage.name.clone()),
            free: if storage.state == StorageState::Ready {
                free(storage)
            } else {
                Mib::ZERO
            },
            is_default: storage.is_default,
            is_local: storage.is_local,
        });

        Self {
            candidates: std::iter::once(local_disk).chain(others).collect(),
        }
    }

    /// Predicts the choices of a host from its report.
    pub fn of_host(usage: &HostUsage) -> Self {
        Self::new(usage.disk_free_mib, &usage.storages)
    }

    /// Leaves out a default that is a file server.
    #[must_use]
    pub fn without_remote_default(mut self) -> Self {
        for candidate in &mut self.candidates {
            candidate.is_default &= candidate.is_local;
        }
        self
    }

    /// Makes every storage eligible, for data that has nowhere else to go.
    #[must_use]
    pub fn with_all_storages(mut self) -> Self {
        for candidate in &mut self.candidates {
            candidate.is_local |= candidate.storage.is_some();
        }
        self
    }

    /// Returns the space left on a storage, which is zero for an unknown one.
    pub fn free(&self, storage: Option<&str>) -> Mib {
        let mut candidates = self.candidates.iter();
        let found = candidates.find(|candidate| candidate.storage.as_deref() == storage);
        found.map_or(Mib::ZERO, |candidate| candidate.free)
    }

    /// Returns the size of the largest disk that fits without naming a storage.
    pub fn largest_fit(&self) -> Mib {
        let eligible = self
            .candidates
            .iter()
            .filter(|candidate| candidate.is_default || candidate.is_local);
        eligible.map(|candidate| candidate.free).max().unwrap_or_default()
    }

    /// Takes space on a storage.
    pub fn reserve(&mut self, storage: Option<&str>, size: Mib) {
        self.change_free(storage, |free| free.saturating_sub(size));
    }

    /// Counts space as free, because the disks that are being placed occupy it themselves.
    pub fn release(&mut self, storage: Option<&str>, size: Mib) {
        self.change_free(storage, |free| free.saturating_add(size));
    }

    fn change_free(&mut self, storage: Option<&str>, change: impl FnOnce(Mib) -> Mib) {
        let mut candidates = self.candidates.iter_mut();
        if let Some(candidate) = candidates.find(|candidate| candidate.storage.as_deref() == storage) {
            candidate.free = change(candidate.free);
        }
    }

    /// Chooses the storage for one disk, without taking its space.
    pub fn choose(&self, size: Mib, wish: StorageWish<'_>) -> StorageChoice {
        let storage = match wish {
            StorageWish::Required(storage) => storage,
            StorageWish::Preferred(name) => {
                let options = self.candidates.iter().map(|candidate| StorageOption {
                    free_mib: candidate.free.0.into(),
                    has_same_name: name.is_some() && candidate.storage.as_deref() == name,
                    is_default: candidate.is_default,
                    is_local: candidate.is_local,
                });
                let chosen =
                    choose(size.0.into(), options).and_then(|position| self.candidates.get(position));
                chosen.and_then(|candidate| candidate.storage.as_deref())
            }
        };

        let free = self.free(storage);
        StorageChoice {
            storage: storage.map(str::to_owned),
            free,
            has_room: size <= free,
        }
    }

    /// Chooses a storage for each of an instance's disks, and takes their space. As in the planner, those that name
    /// one go first, and the others follow by descending size.
    pub fn assign(&mut self, disks: &[(Mib, StorageWish<'_>)]) -> Vec<StorageChoice> {
        let mut ordered: Vec<_> = disks.iter().copied().enumerate().collect();
        ordered.sort_by_key(|(_, (size, wish))| {
            (*wish == StorageWish::Preferred(None)).then_some(Reverse(*size))
        });

        let mut choices = Vec::new();
        for (index, (size, wish)) in ordered {
            let choice = self.choose(size, wish);
            self.reserve(choice.storage.as_deref(), size);
            choices.push((index, choice));
        }

        choices.sort_by_key(|(index, _)| *index);
        choices.into_iter().map(|(_, choice)| choice).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn storage(name: &str, free: u32, more: &serde_json::Value) -> Storage {
        let mut storage = json!({
            "id": uuid::Uuid::nil(), "name": name, "path": "/mnt", "state": "ready",
            "total_mib": free, "promised_mib": 0, "free_mib": free, "available_mib": free,
        });
        let members = storage.as_object_mut().unwrap();
        members.extend(more.as_object().unwrap().clone());
        serde_json::from_value(storage).unwrap()
    }

    fn assigned(mut chooser: StorageChooser, disks: &[(u32, Option<&str>)]) -> Vec<String> {
        let disks: Vec<_> = (disks.iter())
            .map(|(size, name)| (Mib(*size), StorageWish::Preferred(*name)))
            .collect();
        let choices = chooser.assign(&disks).into_iter();
        choices
            .map(|choice| display_name(choice.storage.as_deref()).to_owned())
            .collect()
    }

    #[test]
    fn disk_that_keeps_its_storage_name_gets_the_space_first() {
        let ssd = storage("ssd", 100, &json!({ "is_local": true, "is_default": true }));
        let chooser = StorageChooser::new(Mib(100), &[ssd]);

        assert_eq!(
            assigned(chooser, &[(80, None), (30, Some("ssd"))]),
            ["default", "ssd"]
        );
    }

    #[test]
    fn file_server_and_ceph_take_no_disk_unasked() {
        let storages = [
            storage("nas", 9000, &json!({ "kind": "nfs" })),
            storage("vms", 9000, &json!({ "kind": "ceph" })),
        ];
        let chooser = StorageChooser::new(Mib(10), &storages);

        let disks = [(50, None), (50, Some("nas")), (50, Some("vms"))];
        assert_eq!(assigned(chooser, &disks), ["default", "nas", "default"]);
    }

    #[test]
    fn local_disk_does_not_replace_a_missing_default() {
        let missing = storage("ssd", 500, &json!({ "is_default": true, "state": "lost" }));
        let other = storage("hdd", 60, &json!({ "is_local": true }));

        let alone = StorageChooser::new(Mib(1000), std::slice::from_ref(&missing));
        let choice = alone.choose(Mib(50), StorageWish::Preferred(None));
        assert_eq!((choice.storage.as_deref(), choice.has_room), (Some("ssd"), false));

        let with_other = StorageChooser::new(Mib(1000), &[missing, other]);
        assert_eq!(assigned(with_other, &[(50, None)]), ["hdd"]);
    }
}
