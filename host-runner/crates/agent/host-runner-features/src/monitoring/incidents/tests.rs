//! Tests of how incidents progress, are notified and are kept.

use std::time::Duration;

use api::{
    AffectedState, FailedHostState, INCIDENTS_MAX, Incident, IncidentEventKind, IncidentNotification,
    Instance, RemainingStepKind, Timestamp,
};
use planner::ha::{ClusterState, FAILOVER_DELAY, HaInstance, HaOwner, Versioned};
use serde_json::{Value, json};
use uuid::Uuid;

use super::IncidentLog;
use super::rules::{self, HostReport, NotificationAction, Observation, Outage, notification_action};
use crate::notifications::incident_text::{headline, summary_lines};

const ATLAS: Uuid = Uuid::from_u128(1);
const BOREA: Uuid = Uuid::from_u128(2);
const CYGNUS: Uuid = Uuid::from_u128(3);
const DB: Uuid = Uuid::from_u128(10);

fn at(second: u64) -> Timestamp {
    Timestamp::from_unix_ms(i64::try_from(second).unwrap() * 1000).unwrap()
}

fn instance(id: Uuid, name: &str, more: Value) -> Instance {
    let mut instance = json!({
        "id": id, "generation": 1, "state": "running", "wanted_running": true, "created_at": at(0), "ports": [],
        "spec": {"name": name, "image": "tiny-linux", "vcpus": 1, "memory_mib": 128},
    });
    let Value::Object(more) = more else { panic!() };
    instance.as_object_mut().unwrap().extend(more);
    serde_json::from_value(instance).unwrap()
}

fn replica_on(host: Uuid) -> Value {
    json!({"machine": host, "every_minutes": 5, "taken_at": at(0), "failover": true, "is_guarded": true})
}

/// A pool of three in which atlas, which runs `db` with a replica on borea, failed at second 0.
struct Scenario {
    seen: Observation,
    incidents: Vec<Incident>,
}

impl Scenario {
    fn new() -> Self {
        let value = HaInstance {
            name: "db".to_owned(),
            owner: HaOwner {
                host: ATLAS,
                epoch: 1,
            },
            replica_host: BOREA,
            replicated_at: at(0),
            every_minutes: 5,
            in_sync: None,
            ownership_epoch: 0,
            failed_host: None,
            has_storage_failed: false,
            shared_hosts: Vec::new(),
        };
        let outage = Outage {
            id: Uuid::from_u128(100),
            duration: Duration::ZERO,
            failover_delay: FAILOVER_DELAY,
        };
        let names = [(ATLAS, "atlas"), (BOREA, "borea"), (CYGNUS, "cygnus")];
        let seen = Observation {
            members: names.map(|(id, name)| (id, name.to_owned())).into(),
            voters: vec![ATLAS, BOREA, CYGNUS],
            store: Some(ClusterState {
                heartbeats: names.map(|(id, _)| (id, 1)).into(),
                instances: [(DB, Versioned { value, revision: 1 })].into(),
                ..ClusterState::default()
            }),
            outages: [(ATLAS, outage)].into(),
            reports: [BOREA, CYGNUS].map(|id| (id, HostReport::default())).into(),
            ..Observation::default()
        };
        let incidents = Vec::new();
        Self { seen, incidents }
    }

    fn entry(&mut self) -> &mut HaInstance<Timestamp> {
        &mut self
            .seen
            .store
            .as_mut()
            .unwrap()
            .instances
            .get_mut(&DB)
            .unwrap()
            .value
    }

    fn register(&mut self, id: Uuid, name: &str, presence: &str) {
        let entry = json!({
            "id": id, "name": name, "presence": presence, "host": ATLAS, "epoch": 0, "revision": 1,
            "is_disposable": false, "created_at": at(0),
        });
        self.seen
            .register
            .insert(id, serde_json::from_value(entry).unwrap());
    }

    fn report(&mut self, host: Uuid, instances: Vec<Instance>) {
        self.seen.reports.entry(host).or_default().instances = instances;
    }

    fn pass(&mut self, second: u64) -> Incident {
        self.seen.now = at(second);
        for outage in self.seen.outages.values_mut() {
            outage.duration = Duration::from_secs(second);
        }
        let changed = rules::advance_all(&self.incidents, &self.seen);
        self.incidents = Incident::merge(self.incidents.drain(..).chain(changed));
        self.incidents[0].clone()
    }

    fn action(&self) -> NotificationAction {
        notification_action(&self.incidents[0], &self.incidents, self.seen.now)
    }

    fn bring_back(&mut self) {
        self.seen.outages.clear();
        self.report(
            ATLAS,
            vec![instance(DB, "db", json!({"copy": replica_on(BOREA)}))],
        );
    }
}

fn steps(incident: &Incident) -> Vec<RemainingStepKind> {
    incident.remaining.iter().map(|step| step.kind).collect()
}

#[test]
fn failover_is_one_incident_until_the_host_is_replaced() {
    use RemainingStepKind::{MoveBackups, RestoreHost, RestoreReplicas, RestoreVoters};
    let mut pool = Scenario::new();
    pool.seen.backup_jobs = vec![(ATLAS, "nightly".to_owned()), (BOREA, "weekly".to_owned())];
    assert_eq!(
        (pool.pass(8).failover_in_s, pool.pass(20).failover_in_s),
        (Some(14), Some(2))
    );
    (pool.entry().owner.host, pool.entry().failed_host) = (BOREA, Some(ATLAS));
    assert_eq!(pool.pass(23).instances[0].state, AffectedState::Starting);
    assert_eq!(pool.action(), NotificationAction::Wait);

    let recovered = json!({"from": ATLAS, "at": at(24), "copied_at": at(0), "lost_s": 41});
    pool.report(
        BOREA,
        vec![instance(DB, "db", json!({"moves": 1, "recovered": recovered}))],
    );
    let incident = pool.pass(25);
    assert_eq!(
        steps(&incident),
        [RestoreHost, RestoreVoters, RestoreReplicas, MoveBackups]
    );
    assert_eq!(pool.action(), NotificationAction::Send);
    assert_eq!(headline(&incident), "atlas failed: 1 instance failed over");
    assert_eq!(
        summary_lines(&incident, 9)[1],
        "db failed over to borea and lost the last 41 s of writes."
    );
    pool.incidents[0].notification = IncidentNotification::Sent;

    pool.entry().failed_host = None;
    pool.report(
        BOREA,
        vec![instance(
            DB,
            "db",
            json!({"moves": 1, "copy": replica_on(CYGNUS)}),
        )],
    );
    let revision = pool.pass(40).revision;
    assert_eq!(
        (pool.pass(9_000).revision, pool.action()),
        (revision, NotificationAction::Wait)
    );
    pool.seen.members.remove(&ATLAS);
    pool.seen.outages.clear();
    assert_eq!(steps(&pool.pass(9_001)), [RestoreVoters, MoveBackups]);
    pool.seen.voters[0] = Uuid::from_u128(4);
    pool.seen.backup_jobs.remove(0);
    pool.report(Uuid::from_u128(4), Vec::new());
    let incident = pool.pass(9_002);
    assert_eq!(
        (incident.resolved_at, incident.instances[0].lost_s),
        (Some(at(9_002)), Some(41))
    );
    assert_eq!((incident.timeline.len(), pool.incidents.len()), (8, 1));
    assert_eq!(pool.action(), NotificationAction::Send);
}

#[test]
fn instance_that_ha_cannot_restart_is_down_with_the_reason() {
    let state_after = |change: fn(&mut Scenario)| {
        let mut pool = Scenario::new();
        pool.pass(8);
        change(&mut pool);
        let incident = pool.pass(30);
        assert_eq!(steps(&incident)[0], RemainingStepKind::RecoverInstances);
        assert_eq!(
            (incident.failover_in_s, pool.action()),
            (None, NotificationAction::Send)
        );
        incident.instances[0].state
    };
    assert_eq!(
        state_after(|pool| pool.entry().every_minutes = 0),
        AffectedState::ReplicaStale
    );
    assert_eq!(
        state_after(|pool| pool.seen.store = None),
        AffectedState::FailoverSuspended
    );
    assert_eq!(
        state_after(|pool| pool.entry().replica_host = Uuid::nil()),
        AffectedState::ReplicaUnreachable
    );
    let refuse = |pool: &mut Scenario| {
        (pool.entry().owner.host, pool.entry().failed_host) = (BOREA, Some(ATLAS));
        let status =
            json!({"state": "ready", "machines": [], "start_failures": {DB.to_string(): "no memory"}});
        pool.seen.reports.get_mut(&BOREA).unwrap().ha = serde_json::from_value(status).unwrap();
    };
    assert_eq!(state_after(refuse), AffectedState::StartFailed);
}

#[test]
fn start_failure_is_not_attributed_to_an_instance_with_a_similar_name() {
    let mut pool = Scenario::new();
    pool.pass(8);

    pool.entry().owner.host = BOREA;
    pool.entry().failed_host = Some(ATLAS);
    let status = json!({"state": "ready", "machines": [], "trouble": "cannot start db-2 on this host"});
    pool.seen.reports.get_mut(&BOREA).unwrap().ha = serde_json::from_value(status).unwrap();

    assert_eq!(pool.pass(30).instances[0].state, AffectedState::Starting);
}

#[test]
fn unprotected_instances_and_lost_replicas_recover_with_the_host() {
    use AffectedState::{NotProtected, ReplicaLost, Resumed, Waiting};
    let (mut pool, scratch) = (Scenario::new(), Uuid::from_u128(11));
    pool.register(scratch, "scratch", "existing");
    pool.register(DB, "db", "existing");
    pool.report(
        CYGNUS,
        vec![instance(
            Uuid::from_u128(12),
            "wiki",
            json!({"copy": replica_on(ATLAS)}),
        )],
    );
    let states = |incident: &Incident| incident.instances.iter().map(|one| one.state).collect::<Vec<_>>();
    assert_eq!(states(&pool.pass(8)), [Waiting, NotProtected, ReplicaLost]);
    pool.bring_back();
    let instances = &mut pool.seen.reports.get_mut(&ATLAS).unwrap().instances;
    instances.push(instance(scratch, "scratch", json!({})));
    let incident = pool.pass(15);
    assert_eq!(states(&incident), [Resumed, Resumed, ReplicaLost]);
    assert_eq!(
        (incident.host_state, incident.is_open()),
        (FailedHostState::Returned, false)
    );
}

#[test]
fn returning_host_does_not_take_back_an_instance_that_is_failing_over() {
    let mut pool = Scenario::new();
    pool.pass(8);
    (pool.entry().owner.host, pool.entry().failed_host) = (BOREA, Some(ATLAS));
    pool.bring_back();
    let incident = pool.pass(23);
    assert_eq!(
        (incident.instances[0].state, incident.is_open()),
        (AffectedState::Starting, true)
    );
}

#[test]
fn flapping_host_is_recorded_each_time_but_notified_once() {
    let mut pool = Scenario::new();
    let outage = pool.seen.outages[&ATLAS];
    for (number, action) in [(1, NotificationAction::Send), (2, NotificationAction::Skip)] {
        let id = Uuid::from_u128(number);
        pool.seen.outages.insert(ATLAS, Outage { id, ..outage });
        pool.seen.reports.remove(&ATLAS);
        pool.pass(8);
        pool.bring_back();
        assert_eq!(
            (u128::from(pool.pass(12).number), pool.action()),
            (number, action)
        );
        (pool.incidents[0].timeline).push(rules::event(at(12), IncidentEventKind::Notified));
    }
}

#[test]
fn full_log_keeps_open_incidents_and_agrees_on_every_host() {
    let open = Scenario::new().pass(8);
    let resolved = (2..).take(INCIDENTS_MAX + 5).map(|number: u32| Incident {
        id: Uuid::from_u128(u128::from(number) << 64),
        number,
        // Each is dated before the previous one, as after a clock was set back.
        resolved_at: Some(at(1_000 - u64::from(number))),
        ..open.clone()
    });
    let all: Vec<Incident> = resolved.chain([open.clone()]).collect();
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (first, second) = (
        IncidentLog::open(dirs[0].path()),
        IncidentLog::open(dirs[1].path()),
    );
    first.merge(all.clone());
    for incident in all.into_iter().rev() {
        second.merge(vec![incident]);
    }
    second.save();
    let reopened = IncidentLog::open(dirs[1].path());
    assert_eq!(
        (reopened.digest(), reopened.list(true)),
        (first.digest(), vec![open])
    );
    let kept = reopened.list(false);
    assert_eq!((kept.len(), kept[0].number), (INCIDENTS_MAX, 106));
}

#[test]
fn incidents_do_not_follow_a_host_into_another_pool() {
    let dir = tempfile::tempdir().unwrap();
    let log = IncidentLog::open(dir.path());
    log.follow_pool(Uuid::from_u128(1), false);
    log.merge(vec![Scenario::new().pass(8)]);
    assert_eq!(log.list(true).len(), 1);
    log.follow_pool(Uuid::from_u128(2), true);
    assert_eq!(log.list(true), []);
    log.follow_pool(Uuid::from_u128(3), false);
    assert_eq!(log.list(false), []);
}

#[test]
fn instance_that_is_lost_with_its_host_remains_to_do_until_it_is_given_up() {
    let mut pool = Scenario::new();
    pool.seen.store.as_mut().unwrap().instances.clear();
    pool.register(DB, "db", "existing");
    pool.pass(8);

    pool.seen.members.remove(&ATLAS);
    pool.register(DB, "db", "lost");
    let incident = pool.pass(60);
    assert_eq!(incident.instances[0].state, AffectedState::Lost);
    assert_eq!(incident.remaining[0].kind, RemainingStepKind::RecoverInstances);

    pool.register(DB, "db", "deleted");
    assert_eq!(pool.pass(70).instances[0].state, AffectedState::Gone);
}

#[test]
fn incident_names_a_backup_only_if_it_is_newer_than_the_replica() {
    for (backed_up_at, is_newer) in [(1, false), (3, true)] {
        let mut pool = Scenario::new();
        pool.pass(8);

        pool.entry().owner.host = BOREA;
        let failover = json!({"from": ATLAS, "at": at(20), "copied_at": at(2), "lost_s": 5});
        pool.report(BOREA, vec![instance(DB, "db", json!({"recovered": failover}))]);
        pool.seen.last_backups.insert((DB, ATLAS), at(backed_up_at));
        pool.seen.last_backups.insert((DB, BOREA), at(21));

        let summary = summary_lines(&pool.pass(22), 5).concat();
        assert_eq!(summary.contains("has newer data"), is_newer, "{summary}");
    }
}
