//! Tests of the ownership epoch and lineage rules.

use api::{Ancestor, InstanceReport, ReplicaReport, Timestamp};

use super::*;

const A: Uuid = Uuid::from_u128(1);
const B: Uuid = Uuid::from_u128(2);
const C: Uuid = Uuid::from_u128(3);

fn second(second: i64) -> Timestamp {
    Timestamp::from_unix_ms(second * 1000).unwrap()
}

fn claim(epoch: u32, host: Uuid) -> OwnershipClaim {
    OwnershipClaim {
        instance: Uuid::from_u128(9),
        created_at: second(0),
        epoch,
        host,
    }
}

/// Returns the first checkpoint of an instance created on host A.
fn created() -> DataVersion {
    DataVersion {
        claim: claim(0, A),
        lineage: Lineage {
            sequence: 1,
            ..Lineage::default()
        },
        checkpoint: Checkpoint {
            term: Uuid::nil(),
            sequence: 1,
            taken_at: second(100),
        },
    }
}

/// Returns the owner's next checkpoint. Its clock runs backwards, which must not matter.
fn later(version: &DataVersion) -> DataVersion {
    let mut next = version.clone();
    next.lineage.sequence += 1;
    next.checkpoint = Checkpoint {
        term: next.lineage.term,
        sequence: next.lineage.sequence,
        taken_at: second(version.checkpoint.taken_at.unix_ms() / 1000 - 1),
    };
    next
}

fn taken_over(base: &DataVersion, claim: OwnershipClaim, is_complete: bool) -> DataVersion {
    let mut next = DataVersion {
        claim,
        ..base.clone()
    };
    let ancestor = Ancestor {
        checkpoint: base.checkpoint,
        is_complete,
    };
    next.lineage.start_term(ancestor, Uuid::now_v7());
    later(&next)
}

fn owner_report(version: &DataVersion) -> OwnershipReport {
    OwnershipReport {
        latest: Some(version.claim),
        instance: Some(InstanceReport {
            claim: version.claim,
            lineage: version.lineage.clone(),
            is_running: true,
            is_retiring: false,
            replica_hosts: Vec::new(),
            awaits_replica: false,
        }),
        ..OwnershipReport::default()
    }
}

fn survey<const N: usize>(reports: [(Uuid, OwnershipReport); N], unreachable: &[Uuid]) -> OwnershipSurvey {
    OwnershipSurvey {
        reports: reports.into(),
        unreachable: unreachable.iter().copied().collect(),
    }
}

#[test]
fn higher_epoch_supersedes_and_host_id_breaks_ties() {
    assert!(supersedes(&claim(1, A), &claim(0, B)));
    assert!(supersedes(&claim(1, B), &claim(1, A)) && !supersedes(&claim(1, A), &claim(1, B)));
    assert!(
        !supersedes(&claim(2, A), &claim(1, A)),
        "a host does not supersede itself"
    );
    let recreated = OwnershipClaim {
        created_at: second(50),
        ..claim(0, A)
    };
    assert!(
        !supersedes(&claim(3, B), &recreated),
        "a reused ID starts a new history"
    );
}

#[test]
fn returning_owner_cannot_overwrite_newer_epoch_replica() {
    let stored = taken_over(&created(), claim(1, C), false);
    let stale = later(&later(&created()));
    let refused = OfferVerdict::StaleOwner(stored.claim);
    assert_eq!(evaluate_offer(&stale, Some(&stored), None), refused);
    assert_eq!(evaluate_offer(&stale, None, Some(stored.claim)), refused);
}

#[test]
fn replica_is_replaced_only_by_superset() {
    let (backup, replica) = (created(), later(&created()));
    let verdict = |offered: &DataVersion| evaluate_offer(offered, Some(&replica), None);
    assert_eq!(verdict(&later(&replica)), OfferVerdict::Accept);
    let failed_over = taken_over(&replica, claim(1, C), false);
    assert_eq!(verdict(&failed_over), OfferVerdict::Accept);
    assert_eq!(
        verdict(&taken_over(&failed_over, claim(2, A), true)),
        OfferVerdict::Accept
    );
    assert_eq!(
        verdict(&taken_over(&backup, claim(1, C), true)),
        OfferVerdict::Accept
    );

    assert_eq!(
        verdict(&taken_over(&backup, claim(1, C), false)),
        OfferVerdict::Diverged
    );
    assert_eq!(
        verdict(&backup),
        OfferVerdict::Diverged,
        "the owner's state was rolled back"
    );
    let mut recreated = later(&replica);
    recreated.claim.created_at = second(50);
    assert_eq!(verdict(&recreated), OfferVerdict::Diverged);
}

#[test]
fn versions_without_lineage_are_ordered_by_epoch_and_time() {
    let legacy = |taken_at| DataVersion {
        claim: claim(0, A),
        lineage: Lineage::default(),
        checkpoint: Checkpoint {
            term: Uuid::nil(),
            sequence: 0,
            taken_at: second(taken_at),
        },
    };
    assert_eq!(
        evaluate_offer(&created(), Some(&legacy(10)), None),
        OfferVerdict::Accept
    );
    assert_eq!(
        evaluate_offer(&legacy(10), Some(&created()), None),
        OfferVerdict::Accept
    );
    let restored = taken_over(&legacy(10), claim(1, C), false);
    assert_eq!(
        evaluate_offer(&restored, Some(&legacy(20)), None),
        OfferVerdict::Diverged
    );
}

#[test]
fn replica_older_than_bounded_lineage_counts_as_diverged() {
    let mut version = created();
    for epoch in 1..200 {
        version = taken_over(&version, claim(epoch, B), true);
    }
    assert_eq!(version.lineage.ancestors.len(), Lineage::ANCESTORS_MAX);
    assert_eq!(
        evaluate_offer(&version, Some(&created()), None),
        OfferVerdict::Diverged
    );
}

#[test]
fn start_without_quorum_waits_for_replica_host() {
    let context = |has_quorum, is_discovering_peers| StartContext {
        own: claim(0, A),
        replica_hosts: vec![B],
        has_quorum,
        is_discovering_peers,
    };
    let without_b = survey([(C, OwnershipReport::default())], &[B]);
    let blocked = StartVerdict::ReplicaHostUnreachable(B);
    assert_eq!(
        evaluate_start(&context(false, true), &without_b),
        StartVerdict::AwaitPeers
    );
    assert_eq!(evaluate_start(&context(false, false), &without_b), blocked);
    assert_eq!(
        evaluate_start(&context(true, true), &without_b),
        StartVerdict::Start
    );
    assert_eq!(
        evaluate_start(&context(true, false), &survey([], &[B, C])),
        blocked
    );
    let without_c = survey([(B, OwnershipReport::default())], &[C]);
    assert_eq!(
        evaluate_start(&context(false, false), &without_c),
        StartVerdict::Start
    );
}

#[test]
fn start_yields_to_relayed_claim_and_awaits_former_owner() {
    let context = |own| StartContext {
        own,
        replica_hosts: Vec::new(),
        has_quorum: true,
        is_discovering_peers: false,
    };
    let relayed = OwnershipReport {
        latest: Some(claim(1, B)),
        ..OwnershipReport::default()
    };
    let verdict = evaluate_start(&context(claim(0, A)), &survey([(C, relayed)], &[B]));
    assert_eq!(verdict, StartVerdict::Superseded(B));
    let verdict = evaluate_start(
        &context(claim(1, B)),
        &survey([(A, owner_report(&created()))], &[]),
    );
    assert_eq!(verdict, StartVerdict::StillRunning(A));
}

#[test]
fn promotion_finds_a_live_owner_and_a_newer_replica() {
    let owner = |is_running, is_retiring| {
        let mut report = owner_report(&created());
        let instance = report.instance.as_mut().unwrap();
        (instance.is_running, instance.is_retiring) = (is_running, is_retiring);
        find_live_owner(&survey([(A, report)], &[]))
    };
    assert_eq!(
        [owner(true, false), owner(false, false), owner(true, true)],
        [Some(A); 3]
    );
    assert_eq!(owner(false, true), None);

    let survey_with_replica = |version: &DataVersion| {
        let replica = ReplicaReport {
            claim: version.claim,
            checkpoint: version.checkpoint,
            start_obstacle: None,
            must_move: false,
        };
        let report = OwnershipReport {
            replica: Some(replica),
            ..OwnershipReport::default()
        };
        survey([(C, report)], &[A])
    };
    let (old, new) = (created(), later(&created()));
    assert_eq!(find_newer_replica(&old, &survey_with_replica(&new)), Some(C));
    assert_eq!(find_newer_replica(&new, &survey_with_replica(&old)), None);
    assert_eq!(find_newer_replica(&new, &survey_with_replica(&new)), None);
}

#[test]
fn replica_is_deleted_only_when_included_and_released() {
    let stored = later(&created());
    let verdict = |version: &DataVersion, change: fn(&mut InstanceReport)| {
        let mut report = owner_report(version);
        change(report.instance.as_mut().unwrap());
        evaluate_replica(&stored, B, &report)
    };
    assert_eq!(verdict(&stored, |_| {}), ReplicaVerdict::Delete);
    assert_eq!(
        verdict(&stored, |owner| owner.replica_hosts = vec![B]),
        ReplicaVerdict::Keep
    );
    assert_eq!(
        verdict(&stored, |owner| owner.awaits_replica = true),
        ReplicaVerdict::Keep
    );
    assert_eq!(
        verdict(&stored, |owner| owner.is_retiring = true),
        ReplicaVerdict::Keep
    );
    assert_eq!(
        evaluate_replica(&stored, B, &OwnershipReport::default()),
        ReplicaVerdict::Keep
    );
    let restored = taken_over(&created(), claim(1, C), false);
    assert_eq!(verdict(&restored, |_| {}), ReplicaVerdict::KeepAsInstance);

    let stale_owner = owner_report(&later(&stored));
    assert_eq!(evaluate_replica(&restored, B, &stale_owner), ReplicaVerdict::Keep);
}

#[test]
fn branch_changes_exactly_when_the_data_goes_back() {
    let migrated = taken_over(&created(), claim(1, B), true);
    assert_eq!(migrated.lineage.branch(), created().lineage.branch());

    let restored = taken_over(&migrated, claim(2, C), false);
    let restored_again = taken_over(&migrated, claim(3, C), false);
    assert_ne!(restored.lineage.branch(), migrated.lineage.branch());
    assert_ne!(restored.lineage.branch(), restored_again.lineage.branch());

    let moved_on = taken_over(&restored, claim(3, A), true);
    assert_eq!(moved_on.lineage.branch(), restored.lineage.branch());
}

#[test]
fn rollback_starts_a_branch_and_still_replaces_the_replica() {
    let replica = created();
    let mut rolled_back = replica.clone();
    rolled_back.lineage.record_rollback(Uuid::now_v7(), second(0));

    assert_ne!(rolled_back.lineage.branch(), replica.lineage.branch());
    assert_eq!(
        evaluate_offer(&later(&rolled_back), Some(&replica), None),
        OfferVerdict::Accept
    );
}

#[test]
fn branch_outlasts_the_bounded_lineage() {
    let migrated = taken_over(&created(), claim(1, B), true);
    let restored = taken_over(&migrated, claim(2, C), false);

    let mut version = restored.clone();
    for epoch in 3..200 {
        version = taken_over(&version, claim(epoch, B), true);
        assert_eq!(version.lineage.branch(), restored.lineage.branch(), "{epoch}");
    }
    assert_eq!(version.lineage.ancestors.len(), Lineage::ANCESTORS_MAX);
}

#[test]
fn rollback_of_data_that_never_left_its_host_starts_a_branch_too() {
    let mut lineage = Lineage::default();
    lineage.record_rollback(Uuid::now_v7(), second(0));

    assert_ne!(lineage.branch(), Lineage::default().branch());
    assert_eq!(lineage.sequence, 0, "its start needs no ownership check");
}
