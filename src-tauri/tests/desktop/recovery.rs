//! Tests of the recovery report: the prediction for each kind of instance and gap, and the command.

use api::{
    ApiError, BackupStatus, ClusterNetworkStatus, ClusterPeer, CreateInstance, DiskSpec, ErrorCode, HaState,
    HaStatus, Instance, InstanceReplication, InstanceSpec, Mib, PeerState, PoolChange, ReplicaLocation,
    RunState, Safeguard, Storage, StorageState, StoredReplica, SyncState, Timestamp,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    BackupGap, BackupObstacle, BackupProof, DataLoss, Fallback, HostRecovery, InstanceRecovery, KeyGap,
    RecoveryFix as Fix, RecoveryGap as Gap, RecoveryOutcome as Outcome, StorageLoss,
};
use millpond_backend::recovery::{ObservedHost, PoolModel};
use planner::Refusal;
use planner::placement::RecoveryStatus;
use serde_json::json;
use uuid::Uuid;

use crate::harness::{setup, tiny_request_with};
use crate::mock_agent::{host_info, host_snapshot, host_usage, new_instance, now};

const REPLICA_AGE_S: u32 = 300;
const REPLICA_LOSS: DataLoss = DataLoss::RecentWrites {
    seconds: REPLICA_AGE_S,
};
const BACKUP_AGE_S: u32 = 7200;
const BACKUP_LOSS: DataLoss = DataLoss::RecentWrites {
    seconds: BACKUP_AGE_S,
};

fn agent_id(host: usize) -> Uuid {
    Uuid::from_u128(host as u128 + 1)
}

/// Differs from the agent id, as it does in a real pool view.
fn host_id(host: usize) -> Uuid {
    Uuid::from_u128(host as u128 + 101)
}

fn seconds_ago(seconds: u32) -> Timestamp {
    Timestamp::from_unix_ms(now().unix_ms() - i64::from(seconds) * 1000).expect("valid timestamp")
}

/// Returns hosts in one cluster network, each with 4 GiB of free memory. Host 0 is the one that fails.
fn cluster(count: usize) -> Vec<ObservedHost> {
    let host = |index: usize| {
        let mut info = host_info("host", agent_id(index).as_u128());
        info.links = Some(ClusterNetworkStatus {
            address: [10, 77, 0, 1].into(),
            port: 7765,
            machines: Vec::new(),
            trouble: None,
        });
        ObservedHost {
            id: host_id(index),
            backups: Some(BackupStatus::default()),
            ..host_snapshot(info, host_usage(4096), Vec::new()).into()
        }
    };
    (0..count).map(host).collect()
}

/// Returns a cluster with HA, in which the first three hosts vote.
fn ha_cluster(count: usize) -> Vec<ObservedHost> {
    let mut hosts = cluster(count);
    for host in &mut hosts {
        host.info.failover = Some(HaStatus {
            start_failures: [].into(),
            voting: None,
            state: HaState::Ready,
            machines: (0..3).map(agent_id).collect(),
            decides: None,
            silent: Vec::new(),
            trouble: None,
        });
    }
    hosts
}

fn take_down(hosts: &mut [ObservedHost], down: usize) {
    hosts[down].is_connected = false;
    for status in hosts.iter_mut().filter_map(|host| host.info.failover.as_mut()) {
        status.silent.push(agent_id(down));
    }
}

/// Returns a running instance with a 10 GiB disk that took 4.2 seconds to boot.
fn running(number: u128, memory_mib: u32) -> Instance {
    let mut spec = InstanceSpec::new(format!("vm-{number}"), "tiny-linux", 1, Mib(memory_mib));
    spec.disks.push(DiskSpec::new(Mib(10_240)));
    let request = CreateInstance {
        generation: 1,
        spec,
        start: true,
    };
    Instance {
        state: RunState::Running,
        boot_ms: Some(4200),
        ..new_instance(Uuid::from_u128(1000 + number), request)
    }
}

/// Returns an HA-protected instance with its replica on host 1.
fn protected(number: u128, memory_mib: u32) -> Instance {
    let replication = InstanceReplication {
        storages: Vec::new(),
        machine: agent_id(1),
        every_minutes: 15,
        sync: None,
        failover: true,
        is_guarded: true,
        taken_at: Some(seconds_ago(REPLICA_AGE_S)),
        percent: None,
        problem: None,
        previous: None,
    };
    Instance {
        copy: Some(Box::new(replication)),
        ..running(number, memory_mib)
    }
}

fn replicated(change: impl FnOnce(&mut InstanceReplication)) -> Instance {
    let mut instance = protected(1, 1024);
    change(instance.copy.as_mut().expect("instance is replicated"));
    instance
}

fn member(number: u128, memory_mib: u32) -> Instance {
    let mut instance = running(number, memory_mib);
    instance.spec.placement.service = Some(Uuid::from_u128(77));
    instance
}

/// Gives host 0 a backup of instance 1, in a directory or on another host.
fn back_up(hosts: &mut [ObservedHost], target_host: Option<usize>) {
    let status = json!({
        "keep": {"machine": target_host.map(agent_id), "every_hours": 24, "daily": 7, "weekly": 0, "monthly": 0, "recovery_key": "age1"},
        "instances": [{"instance": running(1, 1).id, "name": "vm-1", "taken_at": seconds_ago(BACKUP_AGE_S), "added_mib": 0}],
    });
    hosts[0].backups = Some(serde_json::from_value(status).expect("valid backup status"));
}

fn nas(id: u128) -> Storage {
    Storage {
        is_default: false,
        is_local: false,
        is_evacuated: false,
        id: Uuid::from_u128(id),
        name: "nas".into(),
        path: "/mnt/nas".into(),
        kind: api::StorageKind::Directory,
        source: None,
        ceph: None,
        state: StorageState::Ready,
        problem: None,
        total_mib: Mib(1_000_000),
        promised_mib: Mib::ZERO,
        free_mib: Mib(1_000_000),
        available_mib: Mib(1_000_000),
    }
}

fn forecast(hosts: &[ObservedHost]) -> Vec<HostRecovery> {
    PoolModel::observe(hosts).forecast(now())
}

type Prediction = (Outcome, DataLoss, Option<Gap>, Option<Fix>);

/// Puts the instances on host 0 and returns the predictions for its failure, in the order of recovery.
fn predict_all(hosts: &[ObservedHost], instances: Vec<Instance>) -> Vec<Prediction> {
    let mut hosts = hosts.to_vec();
    hosts[0].instances = instances;
    let predictions = forecast(&hosts).remove(0).instances.into_iter();
    predictions
        .map(|found| (found.outcome, found.data_loss, found.gap, found.fix))
        .collect()
}

fn predict(hosts: &[ObservedHost], instance: Instance) -> Prediction {
    predict_all(hosts, vec![instance]).remove(0)
}

/// 22 seconds of failover delay, one heartbeat interval and the boot time.
fn failover_to(host: usize) -> Outcome {
    Outcome::Failover {
        host: host_id(host),
        back_after_s: 29,
    }
}

fn manual(gap: Gap, fix: Option<Fix>) -> Prediction {
    (
        Outcome::ManualFailover { host: host_id(1) },
        REPLICA_LOSS,
        Some(gap),
        fix,
    )
}

#[test]
fn protected_instance_fails_over_and_loses_the_writes_since_its_replica() {
    assert_eq!(
        predict(&ha_cluster(3), protected(1, 1024)),
        (failover_to(1), REPLICA_LOSS, None, None)
    );
}

#[test]
fn synchronous_replica_fails_over_without_loss_only_while_it_is_in_sync() {
    let predict_with = |state| {
        let instance = replicated(|copy| (copy.every_minutes, copy.sync) = (0, Some(state)));
        predict(&ha_cluster(3), instance)
    };
    assert_eq!(
        predict_with(SyncState::InSync),
        (failover_to(1), DataLoss::Nothing, None, None)
    );
    assert_eq!(
        predict_with(SyncState::Resynchronizing),
        manual(Gap::ReplicaResynchronizing, None)
    );
    assert_eq!(
        predict_with(SyncState::Stale),
        manual(Gap::ReplicaStale, Some(Fix::RepairReplication))
    );
}

#[test]
fn synchronous_replication_is_proposed_only_for_local_disks_on_qemu() {
    let on = |kind: &str| Instance {
        engine: serde_json::from_value(json!({"kind": kind, "accelerated": true, "reason": ""})).unwrap(),
        ..protected(1, 1024)
    };
    let mut hosts = ha_cluster(3);
    assert_eq!(
        predict(&hosts, on("qemu")),
        (
            failover_to(1),
            REPLICA_LOSS,
            Some(Gap::IntervalReplication),
            Some(Fix::ReplicateSynchronously)
        )
    );
    assert_eq!(predict(&hosts, on("microvm")).2, None);

    let mut mixed = on("qemu");
    mixed.spec.disks.push(DiskSpec {
        storage: Some("nas".into()),
        ..DiskSpec::new(Mib(64))
    });
    for host in &mut hosts {
        host.usage.storages = vec![nas(1)];
    }
    assert_eq!(predict(&hosts, mixed), (failover_to(1), REPLICA_LOSS, None, None));
}

#[test]
fn replica_age_is_measured_on_the_owners_clock() {
    let mut hosts = ha_cluster(3);
    hosts[0].clock_ahead_s = -120;
    assert_eq!(
        predict(&hosts, protected(1, 1024)).1,
        DataLoss::RecentWrites { seconds: 180 }
    );
}

#[test]
fn previous_replica_is_used_until_the_new_one_is_complete() {
    let instance = replicated(|copy| {
        copy.taken_at = None;
        copy.previous = Some(ReplicaLocation {
            machine: agent_id(2),
            taken_at: seconds_ago(60),
        });
    });
    let loss = DataLoss::RecentWrites { seconds: 60 };
    assert_eq!(
        predict(&ha_cluster(3), instance),
        (failover_to(2), loss, None, None)
    );
}

#[test]
fn only_storage_that_both_hosts_share_loses_no_writes() {
    let mut hosts = ha_cluster(3);
    let mut instance = protected(1, 1024);
    instance.spec.disks[0].storage = Some("nas".into());
    hosts[0].usage.storages = vec![nas(1)];
    hosts[1].usage.storages = vec![nas(2)];
    assert_eq!(
        predict(&hosts, instance.clone()).1,
        REPLICA_LOSS,
        "same name only"
    );

    hosts[1].usage.storages = vec![nas(1)];
    assert_eq!(
        predict(&hosts, instance.clone()),
        (failover_to(1), DataLoss::Nothing, None, None)
    );

    let mut mixed = instance.clone();
    mixed.spec.disks.push(DiskSpec::new(Mib(64)));
    assert_eq!(predict(&hosts, mixed).1, REPLICA_LOSS, "one disk is local");

    hosts[1].usage.storages[0].state = StorageState::Lost;
    assert_eq!(predict(&hosts, instance).0, Outcome::Down);
}

#[test]
fn without_ha_the_fix_depends_on_the_number_of_hosts() {
    let instance = || replicated(|copy| copy.is_guarded = false);
    assert_eq!(
        predict(&cluster(3), instance()),
        manual(Gap::HaDisabled, Some(Fix::EnableHa))
    );
    assert_eq!(
        predict(&cluster(2), instance()),
        manual(Gap::HaDisabled, Some(Fix::AddHosts { count: 1 }))
    );
}

#[test]
fn replica_fails_over_only_once_protection_is_requested_and_recorded() {
    let hosts = ha_cluster(3);
    let unprotected = replicated(|copy| (copy.failover, copy.is_guarded) = (false, false));
    assert_eq!(
        predict(&hosts, unprotected),
        manual(Gap::NotProtected, Some(Fix::Protect))
    );
    let pending = replicated(|copy| copy.is_guarded = false);
    assert_eq!(predict(&hosts, pending), manual(Gap::ProtectionPending, None));
}

#[test]
fn second_voter_failure_breaks_quorum_and_fences_the_survivor() {
    let mut hosts = ha_cluster(4);
    let bystander = protected(9, 1024);
    hosts[1].instances = vec![bystander.clone(), running(8, 1024)];
    assert!(forecast(&hosts)[0].fenced.is_empty());

    take_down(&mut hosts, 2);
    let fix = Fix::StartHost { host: host_id(2) };
    assert_eq!(
        predict(&hosts, protected(1, 1024)),
        manual(Gap::NoQuorum, Some(fix))
    );
    let report = forecast(&hosts);
    let fenced: Vec<_> = report
        .iter()
        .map(|host| (host.host, host.fenced.as_slice()))
        .collect();
    let (bystanders, nobody): (&[Uuid], &[Uuid]) = (&[bystander.id], &[]);
    // Host 2 is already down, and host 3 does not vote.
    assert_eq!(
        fenced,
        [
            (host_id(0), bystanders),
            (host_id(1), nobody),
            (host_id(3), nobody)
        ]
    );
}

#[test]
fn nothing_fails_over_if_most_hosts_would_be_unreachable() {
    let mut hosts = ha_cluster(5);
    take_down(&mut hosts, 3);
    assert_eq!(predict(&hosts, protected(1, 1024)).0, failover_to(1));
    take_down(&mut hosts, 4);
    let fix = Fix::StartHost { host: host_id(3) };
    assert_eq!(
        predict(&hosts, protected(1, 1024)),
        manual(Gap::NoQuorum, Some(fix))
    );
}

#[test]
fn host_that_only_its_peers_can_reach_still_takes_over() {
    let mut hosts = ha_cluster(3);
    hosts[1].is_connected = false;
    let network = hosts[2].info.links.as_mut().expect("host has joined");
    network.machines.push(ClusterPeer {
        machine: agent_id(1),
        links: Vec::new(),
        name: "host".into(),
        state: PeerState::Up,
    });
    assert_eq!(predict(&hosts, protected(1, 1024)).0, failover_to(1));
}

#[test]
fn replicas_compete_for_memory_in_the_order_of_their_ids() {
    let mut hosts = ha_cluster(3);
    hosts[1].info.instance_overhead_mib = Mib(100);
    let instances = || vec![protected(2, 2048), protected(1, 3072)];
    let refusal = Refusal::InsufficientMemory {
        needed_mib: Mib(2048),
        free_mib: Mib(924),
    };
    let gap = Some(Gap::ReplicaCannotStart {
        host: host_id(1),
        refusal: Some(refusal),
    });
    let started = (failover_to(1), REPLICA_LOSS, None, None);
    let refused = |fix| (Outcome::Down, REPLICA_LOSS, gap.clone(), Some(fix));
    let fix = Fix::Replicate { host: host_id(2) };
    assert_eq!(predict_all(&hosts, instances()), [started.clone(), refused(fix)]);

    hosts[2].usage.memory_free_mib = Mib(512);
    let fix = Fix::FreeMemory {
        host: host_id(1),
        memory_mib: Mib(1124),
    };
    assert_eq!(predict_all(&hosts, instances()), [started, refused(fix)]);
}

#[test]
fn replica_starts_without_disk_space_to_grow() {
    let mut hosts = ha_cluster(3);
    let instance = protected(1, 1024);
    for free_mib in [2048, 0] {
        hosts[1].usage.disk_free_mib = Mib(free_mib);
        hosts[1].replicas = Some(vec![StoredReplica {
            storages: Vec::new(),
            is_stopped: false,
            is_deleted: false,
            is_shared: false,
            id: instance.id,
            spec: instance.spec.clone(),
            from: agent_id(0),
            taken_at: seconds_ago(REPLICA_AGE_S),
            occupied_mib: Mib(64),
        }]);
        assert_eq!(predict(&hosts, instance.clone()).0, failover_to(1));
    }
}

#[test]
fn failover_ignores_pins_and_maintenance_but_not_a_taken_name() {
    let mut hosts = ha_cluster(3);
    let mut instance = protected(1, 1024);
    instance.spec.placement.pin = Some(agent_id(0));
    hosts[1].info.draining = Some(true);
    hosts[1].images.clear();
    assert_eq!(predict(&hosts, instance.clone()).0, failover_to(1));

    let mut namesake = running(2, 128);
    namesake.spec.name = "vm-1".into();
    hosts[1].instances.push(namesake);
    let refusal = Refusal::NameTaken { name: "vm-1".into() };
    assert_eq!(
        predict(&hosts, instance).2,
        Some(Gap::ReplicaCannotStart {
            host: host_id(1),
            refusal: Some(refusal)
        })
    );
}

#[test]
fn incomplete_or_missing_replica_protects_nothing() {
    let mut hosts = ha_cluster(3);
    let expected = (
        Outcome::Down,
        DataLoss::Everything,
        Some(Gap::ReplicaIncomplete),
        None,
    );
    assert_eq!(predict(&hosts, replicated(|copy| copy.taken_at = None)), expected);
    hosts[1].replicas = Some(Vec::new());
    assert_eq!(predict(&hosts, protected(1, 1024)), expected);
}

#[test]
fn failing_replication_is_a_gap_although_the_instance_fails_over() {
    let instance = replicated(|copy| copy.problem = Some(ApiError::new(ErrorCode::DiskFull, "full")));
    let expected = (
        failover_to(1),
        REPLICA_LOSS,
        Some(Gap::ReplicationFailing),
        Some(Fix::RepairReplication),
    );
    assert_eq!(predict(&ha_cluster(3), instance), expected);
}

#[test]
fn fix_is_to_start_a_host_that_is_off_even_without_its_report() {
    let without_report = |mut hosts: Vec<ObservedHost>, off: usize| {
        take_down(&mut hosts, off);
        let host = hosts.remove(off).info.id;
        for network in hosts.iter_mut().filter_map(|other| other.info.links.as_mut()) {
            network.machines.push(ClusterPeer {
                machine: host,
                links: Vec::new(),
                name: "off".to_owned(),
                state: PeerState::Silent,
            });
        }
        (hosts, Some(Fix::StartHost { host }))
    };

    // The host of the replica, and the third voter.
    for off in [1, 2] {
        let (hosts, fix) = without_report(ha_cluster(3), off);
        assert_eq!(predict(&hosts, protected(1, 1024)).3, fix, "{off}");
    }

    let (hosts, fix) = without_report(cluster(3), 2);
    let unguarded = replicated(|copy| copy.is_guarded = false);
    assert_eq!(predict(&hosts, unguarded), manual(Gap::HaDisabled, fix));
}

#[test]
fn backup_stands_in_while_the_replicas_host_is_down() {
    let mut hosts = ha_cluster(3);
    take_down(&mut hosts, 1);
    let (gap, fix) = (
        Some(Gap::ReplicaHostDown),
        Some(Fix::StartHost { host: host_id(1) }),
    );
    assert_eq!(
        predict(&hosts, protected(1, 1024)),
        (Outcome::Down, REPLICA_LOSS, gap.clone(), fix)
    );
    back_up(&mut hosts, None);
    assert_eq!(
        predict(&hosts, protected(1, 1024)),
        (Outcome::Restore, BACKUP_LOSS, gap, fix)
    );
}

#[test]
fn backup_counts_only_if_its_target_survives() {
    let mut hosts = cluster(3);
    back_up(&mut hosts, Some(2));
    let (gap, fix) = (Some(Gap::NoReplica), Some(Fix::Replicate { host: host_id(1) }));
    assert_eq!(
        predict(&hosts, running(1, 1024)),
        (Outcome::Restore, BACKUP_LOSS, gap.clone(), fix)
    );
    take_down(&mut hosts, 2);
    assert_eq!(
        predict(&hosts, running(1, 1024)),
        (Outcome::Down, DataLoss::Everything, gap, fix)
    );
    back_up(&mut hosts, None);
    hosts[0]
        .backups
        .as_mut()
        .expect("backups are known")
        .is_on_own_disk = true;
    assert_eq!(predict(&hosts, running(1, 1024)).1, DataLoss::Everything);
    hosts[0].backups = None;
    assert_eq!(predict(&hosts, running(1, 1024)).1, DataLoss::Unknown);
}

#[test]
fn of_several_targets_the_newest_backup_that_survives_counts() {
    let mut hosts = cluster(3);
    back_up(&mut hosts, Some(2));
    let repository = |target, is_on_own_disk, age_s| {
        let last_backups = json!({running(1, 1).id.to_string(): seconds_ago(age_s)});
        json!({"target": target, "is_on_own_disk": is_on_own_disk, "check": {"is_running": false}, "last_backups": last_backups})
    };
    let repositories = json!([
        repository(json!({"folder": "/srv/backups"}), true, 60),
        repository(json!({"machine": agent_id(2)}), false, BACKUP_AGE_S),
        repository(json!({"folder": "/mnt/nas"}), false, 2 * BACKUP_AGE_S),
    ]);
    backups(&mut hosts).repositories = serde_json::from_value(repositories).unwrap();

    assert_eq!(predict(&hosts, running(1, 1024)).1, BACKUP_LOSS);
    take_down(&mut hosts, 2);
    let seconds = 2 * BACKUP_AGE_S;
    assert_eq!(
        predict(&hosts, running(1, 1024)).1,
        DataLoss::RecentWrites { seconds }
    );
}

#[test]
fn replica_on_a_host_that_has_not_reported_protects_nothing_but_keeps_its_data() {
    let mut hosts = ha_cluster(3);
    take_down(&mut hosts, 1);
    hosts.remove(1);
    hosts[0].info.links.as_mut().unwrap().machines.push(ClusterPeer {
        machine: agent_id(1),
        links: Vec::new(),
        name: "down".into(),
        state: PeerState::Silent,
    });

    let (outcome, loss, gap, _) = predict(&hosts, protected(1, 1024));
    assert_eq!(
        (outcome, loss, gap),
        (Outcome::Down, REPLICA_LOSS, Some(Gap::ReplicaHostDown))
    );
}

#[test]
fn disks_on_shared_storage_survive_without_a_replica() {
    let mut hosts = cluster(2);
    let mut instance = running(1, 1024);
    instance.spec.disks[0].storage = Some("nas".into());
    for host in &mut hosts {
        host.usage.storages = vec![nas(1)];
    }

    let (outcome, loss, gap, _) = predict(&hosts, instance.clone());
    assert_eq!(
        (outcome, loss, gap),
        (
            Outcome::ManualFailover { host: hosts[1].id },
            DataLoss::Nothing,
            Some(Gap::HaDisabled)
        )
    );

    hosts[1].usage.memory_free_mib = Mib(64);
    let (outcome, loss, ..) = predict(&hosts, instance.clone());
    assert_eq!((outcome, loss), (Outcome::Down, DataLoss::KeptOnSharedStorage));

    instance.spec.disks.push(DiskSpec::new(Mib(64)));
    assert_eq!(predict(&hosts, instance).1, DataLoss::Everything);
}

#[test]
fn each_obstacle_to_backups_is_named() {
    let obstacle_after = |change: fn(&mut Vec<ObservedHost>)| {
        let mut hosts = ha_cluster(3);
        hosts[0].instances = vec![running(1, 1024)];
        back_up(&mut hosts, None);
        change(&mut hosts);
        forecast(&hosts)[0].instances[0].backup_obstacle
    };

    assert_eq!(obstacle_after(|_| {}), None);
    assert_eq!(
        obstacle_after(|hosts| hosts[0].backups = Some(BackupStatus::default())),
        Some(BackupObstacle::NotScheduled)
    );
    assert_eq!(
        obstacle_after(|hosts| hosts[0].backups.as_mut().unwrap().is_on_own_disk = true),
        Some(BackupObstacle::SameDisk)
    );
    assert_eq!(
        obstacle_after(|hosts| back_up(hosts, Some(0))),
        Some(BackupObstacle::TargetUnusable)
    );
    assert_eq!(
        obstacle_after(|hosts| {
            let last = &mut hosts[0].backups.as_mut().unwrap().instances[0];
            (last.taken_at, last.problem) = (None, Some(ApiError::new(ErrorCode::DiskFull, "full")));
        }),
        Some(BackupObstacle::NeverSucceeded)
    );
}

fn backups(hosts: &mut [ObservedHost]) -> &mut BackupStatus {
    hosts[0].backups.as_mut().expect("backups are known")
}

/// Lists the other hosts as the peers of host 0, and returns that as its own agent sees it.
fn own_view(hosts: &mut [ObservedHost], is_refused: bool) -> ObservedHost {
    let peers = hosts[1..].iter().map(|host| ClusterPeer {
        machine: host.info.id,
        links: Vec::new(),
        name: "host".into(),
        state: if host.is_connected {
            PeerState::Up
        } else {
            PeerState::Silent
        },
    });
    let peers = peers.collect();
    let host = &mut hosts[0];
    host.info.links.as_mut().expect("host has joined").machines = peers;

    let refused = host.instances.iter().filter(|_| is_refused);
    let refused = refused.map(|instance| instance.id).collect();
    ObservedHost {
        backups: host.backups.clone(),
        ..ObservedHost::own(host.info.clone(), host.instances.clone(), refused)
    }
}

/// The report sees all hosts, alerts and metrics see one, and a drain and the N+1 check ask other questions.
#[test]
fn all_consumers_agree_on_every_combination_of_replica_and_backup() {
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Replica {
        None,
        Ready,
        NoRoom,
        HostDead,
    }
    type Setup = fn(&mut [ObservedHost]);

    // Each with its obstacle, and with what is left of the instance without a replica.
    let backup_cases: [(Setup, _, _, _); 6] = [
        (|_| {}, None, Fallback::Backups, BACKUP_LOSS),
        (
            |hosts| *backups(hosts) = BackupStatus::default(),
            Some(BackupObstacle::NotScheduled),
            Fallback::Nothing,
            DataLoss::Everything,
        ),
        (
            |hosts| backups(hosts).is_on_own_disk = true,
            Some(BackupObstacle::SameDisk),
            Fallback::OwnDisk,
            DataLoss::Everything,
        ),
        (
            |hosts| {
                back_up(hosts, Some(4));
                take_down(hosts, 4);
            },
            Some(BackupObstacle::TargetDown),
            Fallback::Unknown,
            DataLoss::Everything,
        ),
        (
            |hosts| back_up(hosts, Some(99)),
            Some(BackupObstacle::TargetUnusable),
            Fallback::Unknown,
            DataLoss::Everything,
        ),
        (
            |hosts| {
                backups(hosts).instances.clear();
                backups(hosts).on_earlier_target = vec![running(1, 1).id];
            },
            None,
            Fallback::EarlierTarget,
            DataLoss::Unknown,
        ),
    ];

    for replica in [Replica::None, Replica::Ready, Replica::NoRoom, Replica::HostDead] {
        for (set_up_backups, obstacle, fallback, backup_loss) in backup_cases {
            let mut hosts = ha_cluster(5);
            hosts[0].instances = vec![protected(1, 1024)];
            back_up(&mut hosts, None);
            set_up_backups(&mut hosts);
            match replica {
                Replica::None => hosts[0].instances[0].copy = None,
                Replica::Ready => {}
                Replica::NoRoom => hosts[1].usage.memory_free_mib = Mib(512),
                Replica::HostDead => take_down(&mut hosts, 1),
            }

            let own_host = own_view(&mut hosts, replica == Replica::NoRoom);
            let case = format!("{replica:?}, {obstacle:?}, {fallback:?}");
            let has_replica = matches!(replica, Replica::Ready | Replica::NoRoom);
            let disk_loss = match (replica, backup_loss) {
                _ if has_replica => REPLICA_LOSS,
                (Replica::HostDead, DataLoss::Everything) => DataLoss::Unknown,
                _ => backup_loss,
            };
            for mut report in [forecast(&hosts), forecast(&[own_host])] {
                let found = report.remove(0).instances.remove(0);
                assert_eq!(found.fails_over(), replica == Replica::Ready, "{case}");
                assert_eq!(found.backup_obstacle, obstacle, "{case}");
                assert_eq!(found.fallback, (!has_replica).then_some(fallback), "{case}");
                assert_eq!(found.storage_losses[0].data_loss, disk_loss, "{case}");
            }

            let model = PoolModel::observe(&hosts);
            let has_capacity = model.failover_capacity(now()) == RecoveryStatus::Recoverable;
            assert_eq!(has_capacity, replica != Replica::NoRoom, "{case}");

            let safeguards = model
                .preview(&PoolChange::default())
                .instances
                .remove(0)
                .safeguards;
            let has_job = !matches!(
                obstacle,
                Some(BackupObstacle::NotScheduled | BackupObstacle::TargetUnusable)
            );
            assert_eq!(safeguards.contains(&Safeguard::Replica), has_replica, "{case}");
            assert_eq!(
                safeguards.contains(&Safeguard::ScheduledBackups),
                has_job,
                "{case}"
            );
        }
    }
}

#[test]
fn shared_storage_takes_the_replica_and_the_backups_on_it_along() {
    let loss_with = |folder: &str, is_on_own_disk| {
        let mut hosts = ha_cluster(3);
        hosts[0].instances = vec![protected(1, 1024)];
        hosts[0].instances[0].spec.disks[0].storage = Some("nas".into());
        for host in &mut hosts {
            let source = Some("nas:/vms".into());
            host.usage.storages = vec![Storage { source, ..nas(1) }];
        }
        back_up(&mut hosts, None);
        backups(&mut hosts).target = serde_json::from_value(json!({"folder": folder})).unwrap();
        backups(&mut hosts).is_on_own_disk = is_on_own_disk;

        forecast(&hosts)[0].instances[0].storage_losses[0].data_loss
    };

    assert_eq!(loss_with("/mnt/nas/backups", false), DataLoss::Everything);
    assert_eq!(loss_with("/mnt/nas-2", false), BACKUP_LOSS);
    assert_eq!(loss_with("/srv/backups", true), BACKUP_LOSS);
}

#[test]
fn backups_depend_on_a_key_that_is_saved_and_current() {
    let gap_with = |saved: Option<&str>, needs_earlier_key| {
        let mut hosts = cluster(1);
        back_up(&mut hosts, None);
        backups(&mut hosts).needs_earlier_key = needs_earlier_key;

        let mut model = PoolModel::observe(&hosts);
        model.saved_keys = saved.map(|key| [key.to_owned()].into());
        model.forecast(now())[0].key_gap
    };

    assert_eq!(gap_with(Some("age1"), false), None);
    assert_eq!(gap_with(None, false), None);
    assert_eq!(gap_with(Some("age0"), false), Some(KeyGap::Unconfirmed));
    assert_eq!(gap_with(Some("age1"), true), Some(KeyGap::EarlierKey));
}

#[test]
fn host_that_stores_the_backups_is_a_gap_and_the_last_choice_for_a_replica() {
    let mut hosts = ha_cluster(3);
    back_up(&mut hosts, Some(1));
    assert_eq!(
        predict(&hosts, running(1, 1024)).3,
        Some(Fix::Replicate { host: host_id(2) })
    );

    hosts[0].instances = vec![protected(1, 1024)];
    let losses: Vec<Vec<Safeguard>> = forecast(&hosts)
        .iter()
        .map(|failure| failure.backup_losses.iter().map(|loss| loss.safeguard).collect())
        .collect();
    let stored = vec![Safeguard::RestorePoints, Safeguard::ScheduledBackups];
    assert_eq!(losses, [vec![Safeguard::ScheduledBackups], stored, vec![]]);
}

#[test]
fn failure_is_noticed_only_if_a_survivor_can_deliver() {
    let mut hosts = cluster(2);
    for (host, can_deliver) in hosts.iter_mut().zip([true, false]) {
        host.info.health.get_or_insert_default().notifications.can_deliver = Some(can_deliver);
    }

    let report = forecast(&hosts);
    assert_eq!(
        (report[0].goes_unnoticed, report[1].goes_unnoticed),
        (true, false)
    );
}

#[test]
fn drain_announces_only_the_replicas_that_no_remaining_host_can_take() {
    // The instance migrates to its replica's host, so the two hosts swap roles.
    let lacks_replica = |change: fn(&mut Vec<ObservedHost>)| {
        let mut hosts = ha_cluster(3);
        hosts[0].instances = vec![protected(1, 1024)];
        for host in &mut hosts {
            host.info.api_revision = Some(api::ApiRevision::CURRENT);
        }
        change(&mut hosts);

        let preview = PoolModel::observe(&hosts).preview(&PoolChange {
            destinations: [(running(1, 1).id, agent_id(1))].into(),
            offline_host: Some(agent_id(0)),
            moves_replicas: true,
            ..PoolChange::default()
        });
        let mut losses = preview.during_outage.iter();
        losses.any(|loss| loss.safeguard == Safeguard::Replica)
    };

    assert!(!lacks_replica(|_| {}));
    assert!(lacks_replica(|hosts| take_down(hosts, 2)));
    assert!(lacks_replica(|hosts| hosts[2].info.draining = Some(true)));
    assert!(lacks_replica(|hosts| hosts[2].info.memory_offered_mib = Mib(512)));
    assert!(lacks_replica(
        |hosts| hosts[1].info.api_revision = Some(api::ApiRevision::V0_4)
    ));
}

/// Returns what the report says about the backup of `instance`, whose restore tests have this status.
fn backup_proof(instance: Instance, tests: serde_json::Value) -> Option<BackupProof> {
    let mut hosts = ha_cluster(3);
    back_up(&mut hosts, None);
    let backups = hosts[0].backups.as_mut().expect("backups are known");
    backups.instances[0].restore_test = serde_json::from_value(tests).expect("valid status");
    hosts[0].instances = vec![instance];
    forecast(&hosts)[0].instances[0].backup
}

#[test]
fn restore_tests_give_the_time_of_a_restore_and_the_gaps_of_a_backup() {
    let proven_at = seconds_ago(86_400);
    let passed =
        json!({"started_at": proven_at, "outcome": "passed", "restore_ms": 90_000, "boot_ms": 4_200});
    let after = |outcome: &str, is_overdue: bool| {
        json!({
            "last": {"started_at": proven_at, "outcome": outcome}, "last_passed": passed,
            "is_scheduled": true, "is_running": false, "is_overdue": is_overdue,
        })
    };
    let proof = |back_after_s, gap| BackupProof {
        proven_at: Some(proven_at),
        back_after_s,
        gap,
    };
    for (tests, expected) in [
        (after("passed", false), proof(Some(95), None)),
        (
            after("passed", true),
            proof(Some(95), Some(BackupGap::TestOverdue)),
        ),
        (
            after("inconclusive", false),
            proof(Some(95), Some(BackupGap::TestInconclusive)),
        ),
        (
            after("boot_failed", false),
            proof(None, Some(BackupGap::TestFailed)),
        ),
    ] {
        assert_eq!(backup_proof(running(1, 1024), tests), Some(expected));
    }

    let untested = json!({"is_scheduled": false, "is_running": false, "is_overdue": false});
    let gap = |instance, tests| backup_proof(instance, tests).expect("backup is assessed").gap;
    assert_eq!(gap(running(1, 1024), untested.clone()), Some(BackupGap::Untested));
    assert_eq!(gap(protected(1, 1024), untested), None, "it fails over");
    assert_eq!(
        gap(protected(1, 1024), after("restore_failed", false)),
        Some(BackupGap::TestFailed)
    );
    assert_eq!(
        backup_proof(running(1, 1024), json!(null)),
        None,
        "no tests are reported"
    );
}

#[test]
fn proposed_replicas_fit_together_and_beside_the_existing_ones() {
    let instances = vec![running(1, 3072), running(2, 3072), protected(3, 2048)];
    let fixes: Vec<_> = predict_all(&ha_cluster(3), instances)
        .into_iter()
        .map(|found| found.3)
        .collect();
    assert_eq!(
        fixes,
        [
            None,
            Some(Fix::Replicate { host: host_id(2) }),
            Some(Fix::EnableBackups)
        ]
    );
}

#[test]
fn host_outside_the_cluster_network_relies_on_backups() {
    let mut hosts = cluster(3);
    hosts[0].info.links = None;
    assert_eq!(predict(&hosts, running(1, 1024)).3, Some(Fix::EnableBackups));
}

#[test]
fn service_replaces_stateless_members_while_an_open_host_has_room() {
    let mut hosts = cluster(3);
    hosts[2].info.draining = Some(true);
    let replaced = (
        Outcome::Replaced { back_after_s: 25 },
        DataLoss::Nothing,
        None,
        None,
    );
    let stranded = (
        Outcome::Down,
        DataLoss::Nothing,
        Some(Gap::NoHostForMember),
        Some(Fix::AddHosts { count: 1 }),
    );
    assert_eq!(
        predict_all(&hosts, vec![member(1, 3072), member(2, 3072)]),
        [replaced, stranded]
    );

    let mut stateful = member(1, 1024);
    stateful.spec.placement.keeps_data = true;
    let expected = (
        Outcome::Down,
        DataLoss::Everything,
        Some(Gap::StatefulMember),
        Some(Fix::EnableBackups),
    );
    assert_eq!(predict(&hosts, stateful), expected);
}

#[test]
fn stopped_instance_takes_no_capacity_and_is_a_gap_only_without_any_copy() {
    let mut hosts = ha_cluster(3);
    let stopped = |instance| Instance {
        wanted_running: false,
        state: RunState::Stopped,
        ..instance
    };
    let predictions = predict_all(&hosts, vec![stopped(protected(1, 4096)), protected(2, 4096)]);
    assert_eq!(
        predictions,
        [
            (Outcome::Stopped, REPLICA_LOSS, None, None),
            (failover_to(1), REPLICA_LOSS, None, None)
        ]
    );
    assert_eq!(predict(&hosts, stopped(running(1, 1024))).2, Some(Gap::NoReplica));
    back_up(&mut hosts, None);
    assert_eq!(
        predict(&hosts, stopped(running(1, 1024))),
        (Outcome::Stopped, BACKUP_LOSS, None, None)
    );
}

#[test]
fn diskless_instance_is_recreated_and_orphans_are_omitted() {
    let (mut diskless, mut orphan, mut deleting) = (running(1, 128), running(2, 128), running(3, 128));
    diskless.spec.disks.clear();
    orphan.left_of = Some("vm".into());
    deleting.state = RunState::Deleting;
    let expected = (Outcome::Recreate, DataLoss::Nothing, None, None);
    assert_eq!(
        predict_all(&cluster(2), vec![diskless, orphan, deleting]),
        [expected]
    );
}

#[tokio::test]
async fn command_reports_on_the_live_pool_and_its_backups() {
    let fixture = setup().await;
    let desktop = &fixture.desktop;
    let host = desktop.local_host().await.id;
    let create = Command::InstanceCreate {
        id: Uuid::now_v7(),
        host: Some(host),
        request: tiny_request_with(|spec| spec.disks.push(DiskSpec::new(Mib(64)))),
    };
    let created: Instance = desktop.call(create).await.expect("create instance");
    let report: Vec<HostRecovery> = desktop
        .call(Command::RecoveryReport {})
        .await
        .expect("get report");
    let instances = vec![InstanceRecovery {
        storages: Vec::new(),
        instance: created.id,
        outcome: Outcome::Down,
        data_loss: DataLoss::Everything,
        gap: Some(Gap::NoReplica),
        fix: Some(Fix::EnableBackups),
        backup: None,
        backup_obstacle: Some(BackupObstacle::NotScheduled),
        locked_backup: None,
        fallback: Some(Fallback::Nothing),
        storage_losses: vec![StorageLoss {
            storage: "default".into(),
            data_loss: DataLoss::Everything,
        }],
    }];
    assert_eq!(
        report,
        [HostRecovery {
            host,
            instances,
            fenced: Vec::new(),
            backup_losses: Vec::new(),
            goes_unnoticed: true,
            key_gap: None,
        }]
    );
}

/// The console evaluates a job while it is being edited, so it has its own copy of the rule, with the same cases.
#[test]
fn job_covers_the_instances_that_the_console_shows() {
    #[derive(Debug, serde::Deserialize)]
    struct Case {
        job_host: Option<Uuid>,
        selection: Option<api::BackupSelection>,
        host: Uuid,
        instance: Uuid,
        group: Option<String>,
        disks: usize,
        is_covered: bool,
    }

    let cases = include_str!("../../../ui/src/domain/jobCoverage.cases.json");
    for case in serde_json::from_str::<Vec<Case>>(cases).expect("cases are valid") {
        let job = json!({
            "name": "nightly", "schedule": {"start": "02:00", "time_zone": "UTC", "every_hours": 24},
            "retention": {"daily": 1, "weekly": 0, "monthly": 0}, "target": {"folder": "/mnt"},
            "host": case.job_host, "selection": case.selection,
        });
        let job: api::BackupJobSpec = serde_json::from_value(job).expect("job is valid");
        let mut spec = running(1, 128).spec;
        spec.disks.truncate(case.disks);
        spec.placement.group.clone_from(&case.group);

        let is_covered = job.covers_host(case.host) && job.selects(case.instance, &spec);
        assert_eq!(is_covered, case.is_covered, "{case:?}");
    }
}
