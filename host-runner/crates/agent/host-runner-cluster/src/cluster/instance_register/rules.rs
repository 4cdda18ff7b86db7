//! When a host's report changes an entry of the register. Performs no I/O, and never reads the clock.

use api::{InstanceSpec, LanNetwork, OwnershipClaim, Presence, RegisteredInstance, Timestamp};

/// Orders the states of an entry. The epoch comes first, so nothing that a former owner reports can win.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryVersion {
    pub(super) epoch: u32,
    pub(super) revision: u32,
}

impl EntryVersion {
    pub(super) fn of(entry: &RegisteredInstance) -> Self {
        Self {
            epoch: entry.epoch,
            revision: entry.revision,
        }
    }
}

impl From<EntryVersion> for u64 {
    fn from(version: EntryVersion) -> Self {
        Self::from(version.epoch) << u32::BITS | Self::from(version.revision)
    }
}

impl From<u64> for EntryVersion {
    #[expect(clippy::cast_possible_truncation, reason = "takes the two halves")]
    fn from(packed: u64) -> Self {
        Self {
            epoch: (packed >> u32::BITS) as u32,
            revision: packed as u32,
        }
    }
}

/// A host's report that it has an instance, or has deleted it.
#[derive(Debug, Clone)]
pub struct Sighting {
    pub claim: OwnershipClaim,
    pub deleted_at: Option<Timestamp>,
    name: String,
    group: Option<String>,
    is_disposable: bool,
    lans: Vec<LanNetwork>,
}

impl Sighting {
    pub fn new(claim: OwnershipClaim, spec: &InstanceSpec) -> Self {
        Self {
            claim,
            deleted_at: None,
            name: spec.name.clone(),
            group: spec.placement.group.clone(),
            is_disposable: spec.placement.is_stateless_member() || api::is_throwaway(claim.instance),
            lans: spec.lans().filter(|lan| !lan.is_plain()).cloned().collect(),
        }
    }

    /// Returns an entry that wins over the `previous` version.
    pub(super) fn to_entry(&self, previous: EntryVersion) -> RegisteredInstance {
        RegisteredInstance {
            id: self.claim.instance,
            epoch: self.claim.epoch.max(previous.epoch),
            revision: previous.revision.saturating_add(1),
            presence: self.deleted_at.map_or(Presence::Existing, |_| Presence::Deleted),
            host: self.claim.host,
            name: self.name.clone(),
            group: self.group.clone(),
            is_disposable: self.is_disposable,
            created_at: self.claim.created_at,
            deleted_at: self.deleted_at,
            lans: self.lans.clone(),
        }
    }
}

/// Returns the entry that records a sighting, or `None` if the sighting is outdated or says nothing new.
pub(super) fn update(entry: &RegisteredInstance, sighting: &Sighting) -> Option<RegisteredInstance> {
    if !is_authoritative(sighting, entry) {
        return None;
    }

    let updated = sighting.to_entry(EntryVersion::of(entry));
    let at_same_revision = RegisteredInstance {
        revision: entry.revision,
        ..updated.clone()
    };
    (at_same_revision != *entry).then_some(updated)
}

fn is_authoritative(sighting: &Sighting, entry: &RegisteredInstance) -> bool {
    let claim = sighting.claim;

    // The order of ownership claims, in which the host breaks a tie.
    if claim.host == entry.host || (claim.epoch, claim.host) > (entry.epoch, entry.host) {
        return true;
    }

    // Any other host has an outdated copy, which speaks neither against an owner nor for a deletion.
    if entry.presence == Presence::Existing || sighting.deleted_at.is_some() {
        return false;
    }

    // That copy is all that remains of a lost instance. A deleted one stays deleted, unless its ID was used again.
    entry.presence != Presence::Deleted || claim.created_at != entry.created_at
}

/// Records a deletion.
pub fn deleted(entry: RegisteredInstance, at: Timestamp) -> RegisteredInstance {
    RegisteredInstance {
        revision: entry.revision.saturating_add(1),
        presence: Presence::Deleted,
        deleted_at: Some(at),
        ..entry
    }
}

/// Records a takeover that the new owner has not reported, as when it failed right afterwards.
pub fn taken_over(entry: RegisteredInstance, claim: OwnershipClaim) -> RegisteredInstance {
    RegisteredInstance {
        epoch: claim.epoch,
        // Below whatever that owner has written or will write.
        revision: 0,
        host: claim.host,
        ..entry
    }
}

/// Records that an instance is gone from its host without a known cause.
pub fn vanished(entry: RegisteredInstance) -> RegisteredInstance {
    RegisteredInstance {
        revision: entry.revision.saturating_add(1),
        presence: presence_without_host(&entry),
        ..entry
    }
}

pub(super) fn presence_without_host(entry: &RegisteredInstance) -> Presence {
    if entry.is_disposable {
        Presence::Deleted
    } else {
        Presence::Lost
    }
}

#[cfg(test)]
pub(super) mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::cluster::replicated::testing::time_of;

    pub const ATLAS: Uuid = Uuid::from_u128(1);
    pub const BOREA: Uuid = Uuid::from_u128(2);
    pub const DB: Uuid = Uuid::from_u128(10);

    pub fn sighting(host: Uuid, epoch: u32) -> Sighting {
        Sighting {
            claim: OwnershipClaim {
                instance: DB,
                created_at: time_of(0),
                epoch,
                host,
            },
            deleted_at: None,
            name: "db".to_owned(),
            group: None,
            is_disposable: false,
            lans: Vec::new(),
        }
    }

    pub fn entry(host: Uuid, epoch: u32) -> RegisteredInstance {
        sighting(host, epoch).to_entry(EntryVersion::default())
    }

    fn deletion(host: Uuid, epoch: u32) -> Sighting {
        Sighting {
            deleted_at: Some(time_of(9)),
            ..sighting(host, epoch)
        }
    }

    #[test]
    fn unchanged_instance_is_not_written_again() {
        assert_eq!(update(&entry(ATLAS, 1), &sighting(ATLAS, 1)), None);
    }

    #[test]
    fn former_owner_neither_deletes_nor_revives_an_instance() {
        let current = entry(ATLAS, 2);
        assert_eq!(update(&current, &deletion(BOREA, 1)), None);
        assert_eq!(update(&vanished(current.clone()), &deletion(BOREA, 1)), None);

        let written_while_cut_off = update(&entry(BOREA, 1), &deletion(BOREA, 1)).unwrap();
        assert!(written_while_cut_off < current);

        assert_eq!(update(&deleted(current, time_of(9)), &sighting(BOREA, 1)), None);
    }

    #[test]
    fn deleted_instance_exists_again_once_it_is_restored_or_its_id_is_reused() {
        let gone = deleted(entry(ATLAS, 3), time_of(9));
        let mut reused = sighting(BOREA, 0);
        reused.claim.created_at = time_of(10);

        for sighting in [sighting(ATLAS, 3), sighting(BOREA, 4), reused] {
            let revived = update(&gone, &sighting).unwrap();
            assert!(revived > gone);
            assert_eq!(revived.presence, Presence::Existing);
            assert_eq!(update(&revived, &sighting), None);
        }
    }

    #[test]
    fn two_hosts_in_one_epoch_do_not_overwrite_each_other_in_turn() {
        let winner = update(&entry(ATLAS, 1), &sighting(BOREA, 1)).unwrap();
        assert_eq!(update(&winner, &sighting(ATLAS, 1)), None);
    }

    #[test]
    fn takeover_that_the_former_owner_reports_does_not_undo_a_later_deletion() {
        let reported = taken_over(entry(ATLAS, 0), sighting(BOREA, 1).claim);
        assert!(reported > entry(ATLAS, 0));
        assert!(reported < deletion(BOREA, 1).to_entry(EntryVersion::default()));
    }
}
