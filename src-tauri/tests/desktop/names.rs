//! No command gives an instance a name that one on a host outside the cluster network has, which no agent can know.

use api::{BackupLocation, BatchStepStatus, ErrorCode, Instance, RestoreOptions};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    BackupAction, ConnectionState, InstanceUpdate, RestoreTarget, SnapshotAction,
};
use uuid::Uuid;

use crate::harness::{Fixture, create_command, setup, tiny_request_with};
use crate::mock_agent::MockAgent;

fn create_db(host: Uuid) -> Command {
    Command::InstanceCreate {
        id: Uuid::now_v7(),
        host: Some(host),
        request: tiny_request_with(|spec| spec.name = "db".into()),
    }
}

/// Returns every command that would give the name `db` to `instance` or to a new one, on `host`.
fn commands_that_name_db(host: Uuid, instance: Uuid) -> [Command; 4] {
    let name = || "db".to_owned();
    let restore = RestoreOptions {
        backup: "3f9a11c2".to_owned(),
        machine: Uuid::nil(),
        instance,
        place: BackupLocation::default(),
        new_name: Some(name()),
        storage: None,
        storages: Vec::new(),
    };

    [
        create_db(host),
        Command::InstanceUpdate {
            host,
            instance,
            update: InstanceUpdate {
                name: Some(name()),
                ..InstanceUpdate::default()
            },
        },
        Command::InstanceSnapshot {
            host,
            instance,
            action: SnapshotAction::Clone {
                snapshot: None,
                name: name(),
                start: false,
            },
        },
        Command::HostBackups {
            host,
            action: BackupAction::Restore { request: restore },
        },
    ]
}

/// Adds boreas with an instance named `db`.
async fn add_host_with_db(fixture: &Fixture) -> (MockAgent, Instance) {
    let agent = fixture.add_boreas().await;
    let boreas = fixture.desktop.connected_host("boreas").await.id;
    let db = fixture.desktop.call(create_db(boreas)).await;
    (agent, db.expect("create instance"))
}

async fn power_off(fixture: &Fixture, boreas: &mut MockAgent) {
    boreas.stop().await;
    let is_connected = |state: &ConnectionState| matches!(state, ConnectionState::Connected { .. });
    fixture
        .desktop
        .wait_until("boreas is unreachable", |snapshot| {
            snapshot.hosts.iter().any(|host| !is_connected(&host.connection))
        })
        .await;
}

#[tokio::test]
async fn name_on_another_host_is_refused_also_while_that_host_is_down() {
    let fixture = setup().await;
    let (mut boreas, _) = add_host_with_db(&fixture).await;
    let local = fixture.desktop.local_host().await.id;
    let other = fixture
        .desktop
        .call::<Instance>(create_command(Some(local)))
        .await;
    let other = other.expect("create instance").id;

    for is_down in [false, true] {
        if is_down {
            power_off(&fixture, &mut boreas).await;
        }
        for command in commands_that_name_db(local, other) {
            let description = format!("{command:?}");
            let code = fixture.desktop.call_err(command).await;
            assert_eq!(code, ErrorCode::NameTaken, "{description}");
        }

        let target = RestoreTarget {
            host: local,
            instance: Uuid::now_v7(),
            name: "db".to_owned(),
            start: false,
        };
        let restore = Command::InstancesRestore {
            batch: Uuid::now_v7(),
            targets: vec![target],
        };
        let ended: Vec<BatchStepStatus> = fixture.desktop.call(restore).await.expect("run batch");
        assert_eq!(
            ended[0].error.as_ref().map(|error| error.code),
            Some(ErrorCode::NameTaken)
        );
    }
}
