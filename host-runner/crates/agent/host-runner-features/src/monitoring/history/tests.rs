//! Tests of how events are derived and how histories travel.

use api::InstanceEventKind::{
    Arrived, Created, Deleted, Failed, FailedOver, Restored, RolledBack, Started, Stopped,
};
use api::{InstanceEventKind, NamedHost, Restoration, RestorationSource, RunState, Timestamp};
use uuid::Uuid;

use super::journal::{EVENTS_MAX, InstanceFacts, Journal, merge};
use super::store::HistoryStore;

fn at(second: i64) -> Timestamp {
    Timestamp::from_unix_ms(second * 1000).unwrap()
}

fn facts(epoch: u32, state: RunState, started_at: i64) -> InstanceFacts {
    InstanceFacts {
        created_at: at(0),
        epoch,
        state,
        wanted_running: state != RunState::Stopped,
        started_at: Some(at(started_at)),
        failed_over_at: None,
        restoration: None,
        error: None,
    }
}

fn observe(journal: &mut Journal, facts: &InstanceFacts, now: i64) {
    let host = NamedHost {
        id: Uuid::nil(),
        name: "atlas".to_owned(),
    };
    journal.observe(facts, true, &host, at(now));
}

/// Returns the kinds of the events, oldest first.
fn kinds(journal: &Journal) -> Vec<InstanceEventKind> {
    journal
        .history
        .events
        .iter()
        .rev()
        .map(|event| event.kind)
        .collect()
}

#[test]
fn each_change_is_one_event_and_a_migration_is_not_a_start() {
    let mut journal = Journal::default();
    let failed_over = InstanceFacts {
        failed_over_at: Some(at(8)),
        ..facts(2, RunState::Running, 9)
    };
    for facts in [
        facts(0, RunState::Starting, 0),
        facts(0, RunState::Running, 1),
        facts(0, RunState::Paused, 1),
        facts(0, RunState::Running, 3),
        facts(1, RunState::Starting, 3),
        facts(1, RunState::Running, 5),
        facts(1, RunState::Failed, 5),
        failed_over,
        facts(2, RunState::Stopped, 9),
    ] {
        observe(&mut journal, &facts, 10);
        observe(&mut journal, &facts, 10);
    }
    assert_eq!(
        kinds(&journal),
        [
            Created, Started, Started, Arrived, Failed, FailedOver, Started, Stopped
        ]
    );
}

#[test]
fn rollbacks_and_restores_are_recorded_once_with_their_source() {
    use RestorationSource::{Backup, RecycleBin, Snapshot};
    let restored = |source, second, facts| InstanceFacts {
        restoration: Some(Restoration {
            at: at(second),
            source,
            name: None,
            data_at: at(second - 1),
        }),
        ..facts
    };

    let mut journal = Journal::default();
    for facts in [
        facts(0, RunState::Running, 1),
        restored(Snapshot, 10, facts(0, RunState::Running, 11)),
        restored(RecycleBin, 20, facts(0, RunState::Stopped, 11)),
        restored(Backup, 30, facts(1, RunState::Running, 31)),
        restored(Backup, 30, facts(1, RunState::Stopped, 31)),
    ] {
        observe(&mut journal, &facts, 40);
        observe(&mut journal, &facts, 40);
    }

    let expected = [
        (Created, at(0), None),
        (Started, at(1), None),
        (RolledBack, at(10), Some(Snapshot)),
        (Started, at(11), None),
        (Deleted, at(19), None),
        (Restored, at(20), Some(RecycleBin)),
        (Restored, at(30), Some(Backup)),
        (Started, at(31), None),
        (Stopped, at(40), None),
    ];
    let events = journal.history.events.into_iter().rev();
    let events = events.map(|event| (event.kind, event.at, event.restoration.map(|new| new.source)));
    assert_eq!(events.collect::<Vec<_>>(), expected);
}

#[test]
fn events_keep_their_order_across_hosts_and_wrong_clocks() {
    let (mut former, mut present) = (Journal::default(), Journal::default());
    let year = 365 * 86_400;
    observe(&mut former, &facts(0, RunState::Running, year), year);
    observe(&mut present, &facts(1, RunState::Running, 5), 5);
    for _repeated in 0..2 {
        merge(&mut present.history, former.history.clone());
    }
    assert_eq!(kinds(&present), [Created, Started, Arrived]);
    for start in (6..).take(EVENTS_MAX) {
        observe(&mut present, &facts(1, RunState::Running, start), start);
    }
    merge(&mut present.history, former.history);
    assert_eq!(kinds(&present), [Started; EVENTS_MAX]);
}

#[test]
fn new_instance_with_a_used_id_inherits_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (store, id) = (HistoryStore::new(dir.path()), Uuid::max());
    let mut sender = Journal::default();
    observe(&mut sender, &facts(0, RunState::Running, 1), 1);
    let transfer = store.pack((id, at(0)), sender.history, None).unwrap();
    store.unpack(id, transfer, at(1)).unwrap();
    assert_eq!(kinds(&store.journal(id).unwrap()), [Created, Started]);
    store.update(id, at(50), |_| {}).unwrap();
    assert_eq!(kinds(&store.journal(id).unwrap()), []);
}
