use std::collections::BTreeSet;

use api::{AgentPackageFormat, Health, HostSnapshot, Instance, Mib, Problem, RunState};
use serde_json::{Value, json};

use super::drain::{plan_drain, plan_refill};
use super::preview::preview;
use super::survey::{Availability, PoolSurvey, SurveyedHost};
use super::*;
use crate::scheduler::auto_balance::tests::{host_snapshot, running_instance};

fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// Returns a survey of healthy hosts that all trust each other. They are numbered from 1, and named `kvm-N`.
fn pool(instances: &[&[Instance]]) -> PoolSurvey {
    let snapshots: Vec<HostSnapshot> = (1..)
        .zip(instances)
        .map(|(number, instances)| host_snapshot(number, 1.0, instances))
        .collect();
    let status = HostUpdateStatus {
        can_upgrade_packages: true,
        agent_format: Some(AgentPackageFormat::Deb),
        trusted_sources: snapshots.iter().map(|snapshot| snapshot.host.id).collect(),
        ..HostUpdateStatus::default()
    };
    let host = |snapshot: &HostSnapshot| SurveyedHost {
        id: snapshot.host.id,
        name: format!("kvm-{}", snapshot.host.id.as_u128()),
        availability: Availability::Available(status.clone()),
    };
    PoolSurvey {
        hosts: snapshots.iter().map(host).collect(),
        snapshots,
        backup_targets: BTreeSet::new(),
    }
}

fn status(survey: &mut PoolSurvey, index: usize) -> &mut HostUpdateStatus {
    match &mut survey.hosts[index].availability {
        Availability::Available(status) => status,
        other => panic!("{other:?}"),
    }
}

fn reasons(survey: &PoolSurvey, options: &RollingUpdateOptions) -> Vec<DetailValue> {
    let obstacles = preview(survey, options, id(1)).unwrap().obstacles;
    obstacles
        .iter()
        .map(|obstacle| obstacle.details["why"].clone())
        .collect()
}

fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

#[test]
fn coordinator_comes_last_and_only_running_instances_migrate() {
    let mut stopped = running_instance(11, 0.0);
    (stopped.state, stopped.wanted_running) = (RunState::Stopped, false);
    let survey = pool(&[&[running_instance(10, 5.0), stopped], &[], &[]]);
    let preview = preview(&survey, &RollingUpdateOptions::default(), id(1)).unwrap();
    let order: Vec<&str> = preview.hosts.iter().map(|host| host.name.as_str()).collect();
    assert_eq!(order, ["kvm-2", "kvm-3", "kvm-1"]);
    assert_eq!(preview.obstacles, []);
    assert_eq!(preview.hosts[2].live_migrated, ["web-10"]);
    assert!(preview.hosts[2].stranded.is_empty() && preview.hosts[2].interrupted.is_empty());
}

#[test]
fn guest_with_a_vm_generation_id_migrates_live_because_older_agents_are_updated_first() {
    let guest = Instance {
        vm_generation_id: Some(id(7)),
        ..running_instance(10, 5.0)
    };
    let mut survey = pool(&[&[], &[guest], &[]]);
    survey.snapshots[0].usage.memory_free_mib = Mib::ZERO;
    survey.snapshots[1].host.agent_version = "0.5.0".to_owned();
    survey.snapshots[2].host.api_revision = Some(api::ApiRevision::V0_4);

    let preview = preview(&survey, &RollingUpdateOptions::default(), id(1)).unwrap();
    let order: Vec<&str> = preview.hosts.iter().map(|host| host.name.as_str()).collect();
    assert_eq!(order, ["kvm-3", "kvm-2", "kvm-1"]);
    assert_eq!(preview.obstacles, []);
    assert_eq!(preview.hosts[1].live_migrated, ["web-10"]);

    // Without its new agent, the only host with room cannot continue the guest.
    status(&mut survey, 2).trusted_sources.clear();
    assert_eq!(
        reasons(&survey, &RollingUpdateOptions::default()),
        ["needs_restart".into()]
    );
}

#[test]
fn drain_avoids_the_host_that_stores_the_backups_unless_nothing_else_is_left() {
    let destinations = |survey: &PoolSurvey| -> Vec<Uuid> {
        let steps = plan_drain(survey, id(1)).unwrap().steps;
        steps
            .iter()
            .flat_map(|step| &step.moves)
            .map(|migration| migration.to)
            .collect()
    };
    let mut survey = pool(&[&[running_instance(10, 5.0)], &[], &[]]);

    for (target, other) in [(2, 3), (3, 2)] {
        survey.backup_targets = BTreeSet::from([id(target)]);
        assert_eq!(destinations(&survey), [id(other)]);
    }

    survey.backup_targets = BTreeSet::from([id(2), id(3)]);
    assert_eq!(destinations(&survey).len(), 1);
}

#[test]
fn instance_counts_as_deleted_only_if_no_host_can_have_it() {
    let mut deleting = running_instance(11, 0.0);
    deleting.state = RunState::Deleting;
    let mut survey = pool(&[&[running_instance(10, 5.0), deleting], &[]]);
    assert_eq!(
        [10, 11, 12].map(|number| survey.is_deleted(id(number))),
        [false, true, true]
    );
    survey.hosts[1].availability = Availability::Unreachable;
    assert!(!survey.is_deleted(id(12)));
}

#[test]
fn instance_that_fits_nowhere_needs_permission_for_downtime() {
    let mut large = running_instance(11, 5.0);
    large.spec.memory_mib = Mib(12_000);
    let mut survey = pool(&[&[running_instance(10, 5.0), large], &[]]);
    survey.snapshots[1].host.memory_offered_mib = Mib(4_000);
    survey.snapshots[1].usage.memory_free_mib = Mib(4_000);
    assert_eq!(
        reasons(&survey, &RollingUpdateOptions::default()),
        ["stranded".into()]
    );
    let options = RollingUpdateOptions {
        allow_downtime: true,
        ..RollingUpdateOptions::default()
    };
    let preview = preview(&survey, &options, id(1)).unwrap();
    assert_eq!(preview.obstacles, []);
    assert_eq!(preview.hosts[1].live_migrated, ["web-10"]);
    assert_eq!(preview.hosts[1].stranded, ["web-11"]);
}

#[test]
fn agent_comes_only_from_a_trusted_newer_host_of_the_same_architecture() {
    let options = RollingUpdateOptions {
        reboot: false,
        ..RollingUpdateOptions::default()
    };
    let mut survey = pool(&[&[], &[], &[]]);
    assert_eq!(reasons(&survey, &options), ["nothing_to_do".into()]);
    survey.snapshots[1].host.agent_version = "0.10.0".to_owned();
    survey.snapshots[2].host.agent_version = "0.9.0".to_owned();
    let first_host = |survey: &PoolSurvey| preview(survey, &options, id(1)).unwrap().hosts.pop().unwrap();
    let host = first_host(&survey);
    assert_eq!(host.new_agent_version.as_deref(), Some("0.10.0"));
    assert_eq!(
        host.steps,
        [
            UpdateStep::Check,
            UpdateStep::Agent,
            UpdateStep::Rejoin,
            UpdateStep::Verify
        ]
    );

    survey.snapshots[1].host.arch = "aarch64".to_owned();
    assert_eq!(first_host(&survey).new_agent_version.as_deref(), Some("0.9.0"));

    status(&mut survey, 0).trusted_sources.clear();
    let host = first_host(&survey);
    assert_eq!(host.new_agent_version, None);
    assert_eq!(host.agent_obstacle.unwrap().details["why"], "untrusted".into());
}

#[test]
fn unsupported_agents_stop_the_update_and_are_all_named() {
    let mut survey = pool(&[&[running_instance(10, 5.0)], &[], &[], &[]]);
    survey.snapshots[1].host.api_revision = Some(api::ApiRevision::OLDEST_SUPPORTED);
    assert_eq!(reasons(&survey, &RollingUpdateOptions::default()), []);

    // The oldest agents have no update status either.
    survey.snapshots[2].host.api_revision = None;
    survey.snapshots[3].host.api_revision = None;
    survey.hosts[3].availability = Availability::Unreachable;

    for hosts in [vec![], vec![id(1)]] {
        let options = RollingUpdateOptions {
            hosts,
            ..RollingUpdateOptions::default()
        };
        let preview = preview(&survey, &options, id(1)).unwrap();

        assert!(preview.hosts.is_empty());
        let [obstacle] = preview.obstacles.as_slice() else {
            panic!("{:?}", preview.obstacles);
        };
        assert!(
            obstacle.message.contains("upgrade the agent on kvm-3, kvm-4,"),
            "{obstacle}"
        );
    }

    // Every step that takes a host out of service checks again, because a suspended host may have woken.
    assert!(matches!(
        survey.check_all(None),
        Err(UpdateError::OutdatedAgents { .. })
    ));
}

#[test]
fn suspended_host_blocks_only_its_own_update() {
    let others = RollingUpdateOptions {
        hosts: vec![id(1), id(2)],
        ..RollingUpdateOptions::default()
    };
    let mut survey = pool(&[&[], &[], &[]]);
    survey.snapshots.pop();
    survey.hosts[2].availability = Availability::Suspended;
    assert_eq!(
        reasons(&survey, &RollingUpdateOptions::default()),
        ["suspended".into()]
    );
    assert_eq!(reasons(&survey, &others), []);
    survey.hosts[2].availability = Availability::Unreachable;
    assert_eq!(reasons(&survey, &others), ["unreachable".into()]);
}

#[test]
fn every_voting_host_must_be_in_the_cluster_store() {
    let mut survey = pool(&[&[], &[], &[]]);
    let ha = |state: &str, silent: &[Uuid]| {
        parse(json!({"state": state, "machines": [id(1), id(2), id(3)], "silent": silent}))
    };
    for snapshot in &mut survey.snapshots {
        snapshot.host.failover = ha("ready", &[]);
    }
    assert_eq!(survey.check_hosts(), Ok(()));
    for broken in [
        None,
        ha("cut_off", &[]),
        ha("preparing", &[]),
        ha("ready", &[id(1)]),
    ] {
        survey.snapshots[2].host.failover = broken;
        assert_eq!(
            survey.check_hosts(),
            Err(UpdateError::NoQuorum {
                host: "kvm-3".to_owned()
            })
        );
    }
    survey.snapshots.pop();
    survey.hosts[2].availability = Availability::Suspended;
    assert!(matches!(survey.check_hosts(), Err(UpdateError::NoQuorum { .. })));
}

#[test]
fn replica_must_be_complete_and_in_sync() {
    let taken_at = "2026-01-01T00:00:00Z";
    for (replica, is_current) in [
        (
            json!({"machine": id(2), "every_minutes": 15, "taken_at": taken_at}),
            true,
        ),
        (json!({"machine": id(2), "every_minutes": 15}), false),
        (
            json!({"machine": id(2), "every_minutes": 15, "taken_at": taken_at, "problem": {"code": "unreachable", "message": ""}}),
            false,
        ),
        (
            json!({"machine": id(2), "every_minutes": 0, "taken_at": taken_at, "sync": "in_sync"}),
            true,
        ),
        (
            json!({"machine": id(2), "every_minutes": 0, "taken_at": taken_at, "sync": "resynchronizing"}),
            false,
        ),
    ] {
        let mut instance = running_instance(10, 5.0);
        instance.copy = parse(replica.clone());
        assert_eq!(
            pool(&[&[instance], &[]]).check_all(None).is_ok(),
            is_current,
            "{replica}"
        );
    }
}

#[test]
fn another_update_or_a_battery_blocks_the_next_host() {
    let mut survey = pool(&[&[], &[]]);
    status(&mut survey, 1).coordinates = Some(id(77));
    assert!(matches!(
        survey.check_all(Some(id(78))),
        Err(UpdateError::Busy { .. })
    ));
    assert_eq!(survey.check_all(Some(id(77))), Ok(()));
    let mut with_problem = |problem| {
        survey.snapshots[1].host.health = Some(Health {
            problems: vec![problem],
            ..Health::default()
        });
        survey.check_hosts()
    };
    assert_eq!(with_problem(Problem::RestartPending), Ok(()));
    assert!(
        with_problem(Problem::UpsOnBattery {
            ups: "rack".to_owned()
        })
        .is_err()
    );
}

#[test]
fn refill_finds_displaced_instances_wherever_they_are() {
    let [home, moved, stranger] = [10, 11, 12].map(|number| running_instance(number, 5.0));
    let survey = pool(&[&[home], &[stranger], &[moved]]);
    let deleted = id(13);
    let moves = plan_refill(
        &survey.snapshots,
        id(1),
        &BTreeSet::from([id(10), id(11), deleted]),
    );
    let summary: Vec<_> = moves
        .iter()
        .map(|planned| (planned.instance, planned.from, planned.to))
        .collect();
    assert_eq!(summary, [(id(11), id(3), id(1))]);
}

#[test]
fn cancellation_skips_to_the_refill_but_not_past_a_running_operation() {
    let options = RollingUpdateOptions::default();
    let preview = preview(&pool(&[&[]]), &options, id(1)).unwrap();
    let mut update = UpdateRecord::new(id(77), options, preview, api::Timestamp::default());
    update.complete_step();
    update.complete_step();
    update.update_current_host(|host| host.operation = Some(id(5)));
    assert!(!update.current_host().unwrap().can_skip_step());
    update.update_current_host(|host| host.operation = None);
    assert!(update.current_host().unwrap().can_skip_step());
    update.update_current_host(HostRecord::cut_short);
    let mut remaining = Vec::new();
    while let Some(step) = update.current_host().and_then(HostRecord::step) {
        remaining.push(step);
        update.complete_step();
    }
    assert_eq!(
        remaining,
        [UpdateStep::Rejoin, UpdateStep::Refill, UpdateStep::Verify]
    );
    assert_eq!(update.state, TaskState::Cancelled);
}

#[test]
fn host_that_never_returns_fails_the_update() {
    let rebooting = || {
        ApiError::from(UpdateError::Rebooting {
            host: "kvm-2".to_owned(),
        })
    };
    assert_eq!(
        tolerate(rebooting(), Duration::from_secs(29 * 60)),
        Ok(rebooting())
    );
    let failure = tolerate(rebooting(), Duration::from_secs(30 * 60)).unwrap_err();
    assert_eq!(failure.details["why"], "not_rebooted".into());
}
