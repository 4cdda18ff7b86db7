//! Labs for a class, on real agents and guests. The teacher uses the CLI, and each student their own secret.

mod long;
pub mod room;

use api::{
    CreateInstance, ErrorCode, InstanceSpec, LabAction, LabActivity, LabCheckOutcome, LabInstanceState, Mib,
};
use uuid::Uuid;

use self::room::{CLASS, ROUTER_SOLUTION, Room, cable};

#[tokio::test(flavor = "multi_thread")]
async fn students_on_different_hosts_work_in_copies_that_cannot_reach_each_other() {
    let room = Room::<2>::with_students(&["ada", "mei"]).await;
    let [ada, mei] = [&room.students[0], &room.students[1]];
    assert_eq!(ada.client.own_lab(&ada.context).await.expect("lab is read"), None);

    room.teach(&["lab", "assign", "router", "--class", CLASS, "--wait"]);
    let class = room.class().await;
    let hosts: Vec<_> = class
        .students
        .iter()
        .map(|student| student.hosts.as_slice())
        .collect();
    assert!(matches!(hosts[..], [[one], [other]] if one != other), "{hosts:?}");
    ada.wait_until_running().await;
    mei.wait_until_running().await;

    ada.run_all(&ROUTER_SOLUTION).await;
    assert_eq!(ada.check().await, [LabCheckOutcome::Passed; 3]);
    assert_eq!(mei.check().await, [LabCheckOutcome::Failed; 3]);

    // Both copies have a network named `office`, with the same subnet.
    ada.run("client", "ip address add 10.0.1.77/24 dev eth0").await;
    assert!(ada.can_ping("router", "10.0.1.77").await);
    assert!(mei.can_ping("client", "10.0.1.1").await && !mei.can_ping("client", "10.0.1.77").await);

    let foreign = mei.client.student_lab(&mei.context, class.students[0].user).await;
    assert_eq!(
        foreign.expect_err("another's lab is closed").to_api().code,
        ErrorCode::NotAllowed
    );

    // A failure after the lab was completed shows, but does not take the completion back.
    ada.act(cable("router", 1, false)).await.expect("cable is pulled");
    assert_eq!(ada.check().await[2], LabCheckOutcome::Failed);
    ada.act(cable("router", 1, true))
        .await
        .expect("cable is plugged in");
    assert!(ada.can_ping("client", "10.0.2.10").await);
    let results = room.teach(&["lab", "results", CLASS]);
    let completed: Vec<bool> = results.lines().skip(2).map(|row| row.contains(" yes ")).collect();
    assert_eq!(completed, [true, false], "{results}");

    room.teach(&["lab", "withdraw", CLASS, "--yes", "--wait"]);
    let ended = ada.client.me(&ada.context).await.expect("user is read");
    assert_eq!(
        (ended.usage.instances, ended.user.spec.quota.instances),
        (0, Some(0))
    );
    assert_eq!(room.class().await.students[0].results.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn student_extends_a_lab_within_its_limits_and_resets_it() {
    let room = Room::<1>::with_students(&["mei"]).await;
    let mei = &room.students[0];
    room.save_lab(
        "solo",
        128,
        "[[checks]]\nname = 'slow'\ntitle = 'Slow'\nfrom = 'box'\nscript = 'sleep 2'",
    );
    room.teach(&["lab", "assign", "solo", "--class", CLASS, "--wait"]);

    let network = |name: &str| LabAction::AddNetwork {
        network: name.to_owned(),
    };
    let instance = |name: &str, network: &str| LabAction::AddInstance {
        node: name.to_owned(),
        like: "box".to_owned(),
        network: network.to_owned(),
    };
    let interface = |network: &str| LabAction::AddInterface {
        node: "box".to_owned(),
        network: network.to_owned(),
    };
    let remove_dmz = LabAction::RemoveNetwork {
        network: "dmz".to_owned(),
    };
    for (action, refusal) in [
        (network("Not a name"), Some("lab.invalid_name")),
        (network("inside"), Some("lab.name_taken")),
        (network("dmz"), None),
        (network("more"), Some("lab.too_many_extras")),
        (instance("box", "dmz"), Some("lab.name_taken")),
        (instance("probe", "pool"), Some("lab.no_network")),
        (instance("probe", "dmz"), None),
        (instance("more", "dmz"), Some("lab.too_many_extras")),
        (remove_dmz, Some("lab.network_in_use")),
        (interface("elsewhere"), Some("lab.no_network")),
        (cable("box", 7, false), Some("lab.no_network")),
    ] {
        let why = mei
            .act(action.clone())
            .await
            .err()
            .map(|error| error.details["why"].clone());
        assert_eq!(why, refusal.map(Into::into), "{action:?}");
    }

    // The added interface arrives with the next start, and what is in /data survives the power cut.
    mei.wait_until_running().await;
    mei.act(interface("dmz")).await.expect("interface is added");
    assert!(mei.lab().await.instances[0].needs_restart);
    mei.run(
        "box",
        "echo 'ip address add 10.9.0.1/24 dev eth1' >/data/rc.local",
    )
    .await;
    mei.run("probe", "ip address add 10.9.0.2/24 dev eth0").await;
    mei.cut_power("box").await;
    assert_eq!(mei.check().await, [LabCheckOutcome::NotRunning]);
    mei.start("box").await;
    assert!(mei.can_ping("probe", "10.9.0.1").await);

    mei.act(LabAction::Check).await.expect("checks start");
    assert_eq!(mei.lab().await.activity, Some(LabActivity::Checking));
    let refused = mei
        .act(LabAction::Reset)
        .await
        .expect_err("one action runs at a time");
    assert_eq!(refused.details["why"], "lab.busy".into());
    let before = mei.wait_until_idle().await;

    mei.act(LabAction::Reset).await.expect("reset starts");
    let after = mei.wait_until_idle().await;
    assert_eq!(
        (after.problem, after.instances.len(), after.added_networks.len()),
        (None, 1, 0)
    );
    assert_ne!(after.instances[0].id, before.instances[0].id);
    assert_ne!(after.instances[0].state, LabInstanceState::Missing);

    // The new copy is unchecked, but the teacher still has the result.
    assert!(
        after
            .result
            .is_some_and(|result| result.completed_at.is_some() && result.checks.is_empty())
    );
    let results = room.class().await.students.remove(0).results;
    assert_eq!(results[0].checks[0].outcome, LabCheckOutcome::Passed);

    // Nor does a check without a copy replace it.
    mei.cut_power("box").await;
    room.teach(&["instance", "delete", "mei-box", "--wait"]);
    let refusal = room.refusal(&["lab", "check", "mei"]);
    assert!(refusal.contains("create the missing instances"), "{refusal}");
    assert_eq!(room.class().await.students[0].results, results);
}

#[tokio::test(flavor = "multi_thread")]
async fn labs_share_of_the_quota_is_only_for_the_lab() {
    let room = Room::<1>::with_students(&["mei"]).await;
    let mei = &room.students[0];
    room.teach(&[
        "user",
        "set",
        "mei",
        "--instances",
        "1",
        "--vcpus",
        "9",
        "--memory",
        "1GiB",
        "--disk",
        "1GiB",
    ]);
    room.save_lab("solo", 128, "");
    room.teach(&["lab", "assign", "solo", "--class", CLASS, "--wait"]);

    let of_lab = mei.client.instance(&mei.context, mei.id("box").await).await;
    let of_lab = of_lab.expect("instance is read").spec;
    let create = async |name: &str, first_boot| {
        let mut spec = InstanceSpec::new(name, "tiny-linux", 1, Mib(128));
        spec.placement.group.clone_from(&of_lab.placement.group);
        spec.first_boot = first_boot;

        let request = CreateInstance {
            generation: 1,
            spec,
            start: false,
        };
        let created = mei.client.create(&mei.context, Uuid::now_v7(), &request).await;
        created.map(drop).map_err(|error| error.to_api().code)
    };

    // The quota has room for the instance that the student may add to the lab.
    assert_eq!(create("mei-first", None).await, Ok(()));
    assert_eq!(create("mei-second", None).await, Err(ErrorCode::QuotaExceeded));
    assert_eq!(
        create("mei-forged", of_lab.first_boot.clone()).await,
        Err(ErrorCode::NotAllowed)
    );

    let add = LabAction::AddInstance {
        node: "probe".to_owned(),
        like: "box".to_owned(),
        network: "inside".to_owned(),
    };
    mei.act(add).await.expect("instance is added");
}

#[tokio::test(flavor = "multi_thread")]
async fn lab_that_does_not_fit_changes_nothing() {
    let room = Room::<1>::with_students(&["ada", "mei"]).await;
    let usage = room.hosts[0]
        .client
        .usage(&room.hosts[0].context)
        .await
        .expect("usage is read");
    room.save_lab("small", 128, "");
    room.save_lab("large", usage.memory_free_mib.0 / 3 * 2, "");
    room.teach(&["lab", "assign", "small", "--class", CLASS, "--wait"]);
    let before = room.students[0].lab().await.instances[0].id;

    let refusal = room.refusal(&["lab", "assign", "large", "--class", CLASS, "--yes"]);
    assert!(
        refusal.contains("copies to create: 2; 1 of them fit") && refusal.contains("mei-box"),
        "{refusal}"
    );
    assert!(
        room.refusal(&["lab", "delete", "small"])
            .contains("has the lab small")
    );

    room.save_lab("cramped", 16, "");
    let refusal = room.refusal(&["lab", "assign", "cramped", "--class", CLASS, "--yes"]);
    assert!(refusal.contains("raise `memory_mib`"), "{refusal}");

    // Nor does a reset delete what it cannot replace.
    room.save_lab("small", 1 << 24, "");
    assert!(
        room.refusal(&["lab", "reset", "ada", "--yes"])
            .contains("cannot place ada-box")
    );
    let copy = room.students[0].lab().await;
    assert_eq!((copy.lab.name.as_str(), copy.instances[0].id), ("small", before));

    // A later class of the same name does not inherit the lab.
    for student in ["ada", "mei"] {
        room.teach(&["user", "remove", student]);
    }
    room.enroll(&["lin"]);
    assert_eq!(room.class().await.assignment, None);
}
