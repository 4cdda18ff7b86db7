//! Tests of the command that sets and disables an instance's snapshot schedule.

use api::{ErrorCode, Instance, Schedule, SnapshotPolicy};
use millpond_backend::commands::Command;
use uuid::Uuid;

use crate::harness::{create_command, setup};

#[tokio::test]
async fn schedule_is_set_and_disabled_on_the_agent() {
    let fixture = setup().await;
    let desktop = &fixture.desktop;
    let host = desktop.local_host().await.id;
    let created: Instance = desktop
        .call(create_command(Some(host)))
        .await
        .expect("create instance");
    let set = |instance, policy| Command::SnapshotScheduleSet {
        host,
        instance,
        policy,
    };
    let policy = SnapshotPolicy {
        schedule: Schedule::every_hours(6),
        keep: 3,
    };
    for policy in [Some(policy), None] {
        let updated: Instance = desktop
            .call(set(created.id, policy.clone()))
            .await
            .expect("set schedule");
        assert_eq!(updated.snapshot_schedule.map(|status| status.policy), policy);
    }
    assert_eq!(
        desktop.call_err(set(Uuid::from_u128(404), None)).await,
        ErrorCode::InstanceNotFound
    );
}
