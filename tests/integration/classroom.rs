//! A teacher's commands, through the desktop app's backend, against a real agent.

use std::sync::Arc;

use api::client::{Client, LocalConnector, RequestContext};
use api::{
    BatchStepStatus, ErrorCode, InstanceSpec, Mib, SavedUser, SetUsers, TaskState, UserRole, UserSpec,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    ClassPlan, ClassPreview, ClassSettings, Enrollment, InstanceAction, RecycleBinItem, Student,
    UserDirectory,
};
use serde::de::DeserializeOwned;
use support::{AgentProcess, wait_until_async};
use uuid::Uuid;

use crate::agent_host::SETTLE_TIMEOUT;
use crate::desktop_user::DesktopUser;
use crate::disaster_recovery::start_workstation;

fn class(memory_mib: u32) -> ClassSettings {
    ClassSettings {
        name: "Linux 101".to_owned(),
        template: InstanceSpec::new("", "tiny-linux", 1, Mib(memory_mib)),
        keep_user_data: false,
        ends_at: None,
    }
}

async fn run<T: DeserializeOwned>(desktop: &DesktopUser, command: Command) -> T {
    desktop.invoke("class", command).await.expect("command succeeds")
}

async fn plan(desktop: &DesktopUser, class: ClassSettings, roster: &str) -> ClassPlan {
    let roster = roster.to_owned();
    match run(desktop, Command::ClassPreview { class, roster }).await {
        ClassPreview::Read(plan) => plan,
        ClassPreview::Unreadable { problem } => panic!("roster is unreadable: {problem:?}"),
    }
}

async fn enroll(desktop: &DesktopUser, student: &Student) -> Enrollment {
    let mut enrolled: Vec<Enrollment> = run(desktop, enroll_command(student)).await;
    enrolled.remove(0)
}

fn enroll_command(student: &Student) -> Command {
    Command::ClassEnroll {
        batch: Uuid::now_v7(),
        class: class(128),
        students: vec![student.clone()],
    }
}

async fn remove_user(desktop: &DesktopUser, id: Uuid, delete_instances: bool) {
    let command = Command::UsersRemove {
        batch: Uuid::now_v7(),
        users: vec![id],
        delete_instances,
    };

    let ended: Vec<BatchStepStatus> = run(desktop, command).await;
    assert_eq!(ended, [BatchStepStatus::new(TaskState::Succeeded)]);
}

async fn user_names(desktop: &DesktopUser) -> Vec<String> {
    let directory: UserDirectory = run(desktop, Command::UsersList {}).await;
    directory.users.into_iter().map(|user| user.spec.name).collect()
}

/// Returns the names of the instances that a new secret shows, or `None` if it is refused.
async fn instances_seen_by(agent: &AgentProcess, saved: &SavedUser) -> Option<Vec<String>> {
    let client = Client::new(Arc::new(LocalConnector {
        socket: agent.socket(),
    }));
    let client = client.as_user(saved.secret.as_deref().expect("secret is new"));
    let instances = client
        .pool_instances(&RequestContext::new("student"))
        .await
        .ok()?;
    Some(
        instances
            .into_iter()
            .map(|pooled| pooled.instance.spec.name)
            .collect(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn class_is_created_repaired_reset_and_ended() {
    let (agent, teacher, host) = start_workstation().await;
    let roster = "学号,姓名\n2024001,张伟\n2024017,张伟";

    let oversized = plan(&teacher, class(1024 * 1024), roster).await;
    assert!(oversized.refusal.is_some());
    let students = plan(&teacher, class(128), roster).await.students;
    assert_eq!(user_names(&teacher).await, [""; 0], "a preview creates nothing");

    // The second instance fails, because the first takes its name.
    let first = enroll(&teacher, &students[0]).await;
    assert_eq!(first.error, None);
    let mut clashing = students[1].clone();
    "zhangwei-linux101".clone_into(&mut clashing.instance.as_mut().expect("instance is planned").name);
    let second = enroll(&teacher, &clashing).await;
    assert_eq!(second.error.map(|error| error.code), Some(ErrorCode::NameTaken));

    // Another desktop sees who has an instance, who lacks one, and who is new.
    let colleague = DesktopUser::with_local_agent(&agent).await;
    colleague
        .wait_for_view("the instance is known", SETTLE_TIMEOUT, |view| {
            (view.instances.len() == 1).then_some(())
        })
        .await;
    colleague.local_host().await;
    let later = plan(&colleague, class(128), &format!("{roster}\n2024030,李娜"))
        .await
        .students;
    let states: Vec<_> = later
        .iter()
        .map(|student| (student.is_member, student.instance.is_some()))
        .collect();
    assert_eq!(states, [(true, false), (true, true), (false, true)]);

    for student in &students {
        let repeated = enroll(&teacher, student).await;
        assert_eq!((repeated.saved.secret, repeated.error), (None, None));
    }
    assert_eq!(user_names(&colleague).await, ["zhangwei", "zhangwei2"]);
    assert_eq!(
        instances_seen_by(&agent, &first.saved).await,
        Some(vec!["zhangwei-linux101".to_owned()])
    );
    assert_eq!(
        instances_seen_by(&agent, &second.saved).await,
        Some(vec!["zhangwei2-linux101".to_owned()])
    );

    // A reinstall fits the quota of one instance, and keeps the owner.
    let original = students[0].instance.as_ref().expect("instance is planned").id;
    let reinstall = Command::InstanceAct {
        host: host.id,
        instance: original,
        action: InstanceAction::Reinstall,
    };
    let replacement: api::Instance = run(&teacher, reinstall).await;
    assert_eq!(
        replacement.spec.placement.group.as_ref(),
        Some(&first.saved.user.group)
    );

    let id = first.saved.user.id;
    let reissued: SavedUser = run(&teacher, Command::UserSecretIssue { id }).await;
    assert_eq!(instances_seen_by(&agent, &first.saved).await, None);
    assert!(instances_seen_by(&agent, &reissued).await.is_some());

    remove_user(&teacher, id, true).await;
    remove_user(&teacher, second.saved.user.id, false).await;
    assert_eq!(user_names(&teacher).await, [""; 0]);
    assert_eq!(instances_seen_by(&agent, &reissued).await, None);
    let remaining = teacher.wait_for_view("one instance remains", SETTLE_TIMEOUT, |view| {
        match view.instances.as_slice() {
            [only] => Some(only.instance.spec.name.clone()),
            _ => None,
        }
    });
    assert_eq!(remaining.await, "zhangwei2-linux101");
    let recycled = wait_until_async("the instance is in the recycle bin", SETTLE_TIMEOUT, async || {
        let bin: Vec<RecycleBinItem> = run(&teacher, Command::RecycleBinList {}).await;
        bin.into_iter().find(|item| item.deleted.id == replacement.id)
    });
    recycled.await.expect("the deleted instance can be restored");
}

#[tokio::test(flavor = "multi_thread")]
async fn student_does_not_take_over_a_user_created_after_the_preview() {
    let (_agent, teacher, _) = start_workstation().await;
    let student = plan(&teacher, class(128), "Ada").await.students.remove(0);
    let request = SetUsers {
        users: vec![UserSpec::new("ada", UserRole::Admin)],
        update_existing: false,
    };
    run::<Vec<SavedUser>>(&teacher, Command::UsersSave { request }).await;

    let refused = teacher
        .invoke::<Vec<Enrollment>>("class", enroll_command(&student))
        .await;
    assert_eq!(
        refused.expect_err("the name is taken").error.code,
        ErrorCode::NameTaken
    );
    assert_eq!(
        plan(&teacher, class(128), "Ada").await.students[0].user_name,
        "ada2"
    );
}
