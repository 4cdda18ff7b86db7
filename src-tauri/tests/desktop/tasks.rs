//! Tasks of all hosts: the merged list, live updates, and cancelling and dismissing.

use api::{EventBody, Task, TaskKind, TaskState, TaskTarget};
use millpond_backend::commands::Command;
use millpond_backend::contract::{TaskAction, TaskList, UiEvent};
use uuid::Uuid;

use crate::harness::{WAIT_TIMEOUT, setup};
use crate::mock_agent::now;

pub fn running_task() -> Task {
    Task {
        id: Uuid::now_v7(),
        kind: TaskKind::ImageDownload,
        target: TaskTarget {
            name: "debian-13".to_owned(),
            instance: None,
            destination: None,
        },
        started_by: None,
        state: TaskState::Running,
        percent: None,
        steps: Vec::new(),
        error: None,
        started_at: now(),
        updated_at: now(),
        finished_at: None,
        dismissed: false,
        can_cancel: true,
        can_retry: false,
    }
}

#[tokio::test]
async fn list_covers_all_hosts_and_changes_are_pushed() {
    let fixture = setup().await;
    let (boreas, task) = (fixture.add_boreas().await, running_task());
    boreas.state().tasks = vec![task.clone()];
    let host = fixture.desktop.connected_host("boreas").await.id;
    let list: TaskList = fixture
        .desktop
        .call(Command::TasksList {})
        .await
        .expect("list tasks");
    let listed: Vec<_> = list
        .tasks
        .iter()
        .map(|placed| (placed.host, &placed.task))
        .collect();
    assert_eq!(listed, [(host, &task)]);
    let errors: Vec<_> = list.hosts.into_iter().map(|outcome| outcome.error).collect();
    assert_eq!(errors, [None, None]);

    let mut events = fixture.desktop.app.pool().subscribe();
    boreas.emit(EventBody::TaskChanged { task });
    let pushed = tokio::time::timeout(WAIT_TIMEOUT, async {
        loop {
            if let UiEvent::Task { placed } = &*events.next().await.expect("receive event") {
                return placed.clone();
            }
        }
    });
    assert_eq!(*pushed.await.expect("task is pushed"), list.tasks[0]);
}

#[tokio::test]
async fn dismissing_never_cancels_a_task_that_is_running_again() {
    let (fixture, task) = (setup().await, running_task());
    fixture.agent.state().tasks = vec![task.clone()];
    let (host, task) = (fixture.desktop.local_host().await.id, task.id);
    for (action, is_deleted) in [(TaskAction::Dismiss, false), (TaskAction::Cancel, true)] {
        let command = Command::TaskControl { host, task, action };
        fixture.desktop.call::<()>(command).await.expect("control task");
        let requests = fixture.agent.state().requests.clone();
        let delete = format!("DELETE /v1/tasks/{task}");
        assert_eq!(requests.iter().any(|(line, _)| *line == delete), is_deleted);
    }
}
