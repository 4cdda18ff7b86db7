//! Tests of the commands that set and disable an instance's snapshot schedule.

use api::{ErrorCode, Instance, Schedule, SnapshotPolicy};
use serde_json::json;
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
    let policy = SnapshotPolicy {
        schedule: Schedule::every_hours(6),
        keep: 3,
    };

    let args = json!({"host": host, "id": created.id, "request": policy});
    let scheduled: Instance = desktop
        .call_agent("set_snapshot_schedule", args)
        .await
        .expect("set schedule");
    assert_eq!(
        scheduled.snapshot_schedule.map(|status| status.policy),
        Some(policy)
    );

    let disable = async |id: Uuid| {
        let args = json!({"host": host, "id": id});
        desktop
            .call_agent::<Instance>("disable_snapshot_schedule", args)
            .await
    };
    assert_eq!(
        disable(created.id)
            .await
            .expect("disable schedule")
            .snapshot_schedule,
        None
    );
    assert_eq!(
        disable(Uuid::from_u128(404)).await,
        Err(ErrorCode::InstanceNotFound)
    );
}
