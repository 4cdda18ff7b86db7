//! The other built-in labs, labs together with the pool's other operations, and the browser.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use api::{DiskSpec, LabAction, LabCheckOutcome, LabInstanceState, Mib, NicHardware, StudentLab};
use support::{ExecTarget, wait_until_async};

use super::room::{CLASS, ROUTER_SOLUTION, Room, cable};
use crate::agent_host::{BOOT_TIMEOUT, write_marker};
use crate::boot_sector::import_disk;
use crate::browser_tutorial::{browser_command, set_up, start_hosts};
use crate::lab::cloud_image::build_cloud_image;
use crate::updates::stand_ins::{cli_command, cli_ok, restart_agent};

use LabCheckOutcome::{Failed, Passed};

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_and_firewall_labs_are_solved_as_their_instructions_say() {
    let room = Room::<1>::with_students(&["mei"]).await;
    let mei = &room.students[0];

    room.teach(&["lab", "assign", "load-balancer", "--class", CLASS, "--wait"]);
    mei.wait_until_running().await;
    assert_eq!(mei.check().await, [Failed, Failed, Passed]);
    mei.run_all(&[("front", "echo 10.0.2.12 >> /data/servers")]).await;
    assert_eq!(mei.check().await, [Passed, Failed, Failed]);
    mei.run_all(&[("front", "echo on > /data/failover")]).await;
    mei.cut_power("front").await;
    mei.start("front").await;
    assert_eq!(mei.check().await, [Passed; 3]);
    let instances = mei.lab().await.instances;
    assert!(
        instances
            .iter()
            .flat_map(|node| &node.interfaces)
            .all(|nic| nic.is_connected)
    );

    assert!(
        room.refusal(&["lab", "assign", "firewall", "--class", CLASS])
            .contains("4 instances of the earlier lab")
    );
    room.teach(&["lab", "assign", "firewall", "--class", CLASS, "--yes", "--wait"]);
    mei.wait_until_running().await;
    assert_eq!(mei.check().await, [Passed, Passed, Failed, Failed]);
    mei.run_all(&[(
        "firewall",
        "ip rule add from 10.0.0.0/16 type prohibit priority 900",
    )])
    .await;
    assert_eq!(mei.check().await, [Failed, Failed, Passed, Passed]);

    for (one, other) in [("10.0.1.0/24", "10.0.2.10"), ("10.0.2.10", "10.0.3.10")] {
        for (from, to) in [(one, other), (other, one)] {
            mei.run_all(&[(
                "firewall",
                &format!("ip rule add from {from} to {to} table main priority 100"),
            )])
            .await;
        }
    }
    assert_eq!(mei.check().await, [Passed; 4]);
    assert!(!mei.can_ping("client", "10.0.3.10").await);
    assert_eq!(room.class().await.students[0].results.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn lab_survives_a_migration_and_keeps_its_result_while_a_host_is_off() {
    let room = Room::<2>::with_students(&["mei"]).await;
    let mei = &room.students[0];
    room.teach(&["host", "drain", "machine-2", "--wait"]);
    room.teach(&["lab", "assign", "router", "--class", CLASS, "--wait"]);
    room.teach(&["host", "undrain", "machine-2"]);
    mei.wait_until_running().await;
    mei.run_all(&ROUTER_SOLUTION).await;

    // The route is only in the guest's memory, and one of the checks runs in this guest.
    room.teach(&["instance", "migrate", "mei-server", "--to", "machine-2", "--wait"]);
    assert!(mei.can_ping("client", "10.0.2.10").await);
    assert_eq!(mei.check().await, [Passed; 3]);
    cli_ok(&room.hosts[1], &["lab", "check", "mei"]);

    let before = mei.wait_until_idle().await;
    room.hosts[1].netns.cut_power().expect("power is cut");
    mei.wait_for("the host is off", |lab| {
        lab.instances[2].state == LabInstanceState::HostOff
    })
    .await;

    for action in [LabAction::Check, LabAction::Reset] {
        mei.act(action).await.expect("action starts");
        let after = mei.wait_until_idle().await;
        assert_eq!(
            after.problem.expect("action fails").details["why"],
            "lab.host_off".into()
        );
        assert_eq!(
            (after.result, after.instances[0].id),
            (before.result.clone(), before.instances[0].id)
        );
    }
    assert!(room.teach(&["lab", "results", CLASS]).contains("host_off"));

    let report = room.notices(&["lab", "assign", "firewall", "--class", CLASS, "--dry-run"]);
    assert!(
        report.contains("skipping mei: server is on a host that does not respond"),
        "{report}"
    );

    // Once the host is given up, only its instance is created again.
    room.teach(&["host", "remove", "machine-2", "--force", "--yes"]);
    mei.wait_for("the host is no longer blamed", |lab| lab.problem.is_none())
        .await;
    room.teach(&["lab", "assign", "router", "--class", CLASS, "--wait"]);
    mei.wait_until_running().await;
    mei.run_all(&ROUTER_SOLUTION[2..]).await;
    assert_eq!(mei.check().await, [Passed; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn class_is_managed_while_its_hosts_are_on_at_different_times() {
    let mut room = Room::<2>::with_students(&["mei"]).await;
    room.save_lab("solo", 128, "");
    let assign = ["lab", "assign", "solo", "--class", CLASS, "--wait"];
    let has_lab = async || {
        let labs = cli_ok(&room.hosts[1], &["lab", "list"]);
        let users = cli_ok(&room.hosts[1], &["user", "list"]);
        (labs.contains("solo") && users.contains("mei")).then_some(())
    };
    wait_until_async("both hosts have the class and the lab", BOOT_TIMEOUT, has_lab)
        .await
        .expect("records spread");

    for (on, off) in [(1, 0), (0, 1)] {
        room.hosts[off].netns.cut_power().expect("power is cut");
        restart_agent(&mut room.hosts[on]);
        cli_ok(&room.hosts[on], &assign);
    }
    restart_agent(&mut room.hosts[1]);
    let mei = &room.students[0];
    let lab = mei
        .wait_for("the second copy shows", |lab| lab.problem.is_some())
        .await;
    assert_eq!(
        lab.problem.map(|problem| problem.details["why"].clone()),
        Some("lab.duplicate".into())
    );
    assert!(
        room.teach(&["lab", "results", CLASS])
            .contains("two instances are named mei-box")
    );

    room.teach(&["lab", "reset", "mei", "--yes"]);

    // The copy moves to the second host, which then goes off.
    let first = room.hosts[0].info().await.id.to_string();
    room.teach(&["host", "drain", &first, "--wait"]);
    room.teach(&["host", "undrain", &first]);
    let is_registered = async || {
        let (asked, owner) = (&room.hosts[0], room.hosts[1].info().await.id);
        let entries = asked.client.registered_instances(&asked.context).await.ok()?;
        let id = mei.lab().await.instances[0].id?;
        let has_entry = entries.iter().any(|entry| entry.id == id && entry.host == owner);
        has_entry.then_some(())
    };
    wait_until_async("the copy is on the second host", BOOT_TIMEOUT, is_registered)
        .await
        .expect("register spreads");
    room.hosts[1].netns.cut_power().expect("power is cut");

    // Only the register knows that mei has an instance.
    room.hosts[0]
        .create_instance_with("model", |spec| spec.ports.clear())
        .await;
    let roster = room.write("late.txt", "mei\nlin");
    let rows = room.teach(&[
        "class", "add", CLASS, "--roster", &roster, "--like", "model", "--json",
    ]);
    let rows: Vec<serde_json::Value> = serde_json::from_str(&rows).expect("output is JSON");
    let gets_instance: Vec<bool> = rows.iter().map(|row| !row["instance"].is_null()).collect();
    assert_eq!(gets_instance, [false, true], "{rows:?}");

    mei.wait_for("the host is off", |lab| {
        lab.instances[0].state == LabInstanceState::HostOff
    })
    .await;
    let notices = room.notices(&["lab", "withdraw", CLASS, "--yes"]);
    assert!(
        notices.contains("the copies of mei stay on hosts that are off"),
        "{notices}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn group_becomes_a_lab_whose_copies_have_its_disks() {
    let room = Room::<2>::with_students(&["ada", "mei"]).await;
    let teacher = &room.hosts[0];
    let model = teacher.create_instance_with("demo-web", |spec| {
        spec.placement.group = Some("demo".to_owned());
        spec.disks = vec![DiskSpec::new(Mib(64))];
        spec.ports.clear();
        spec.hardware_mut().nics = vec![NicHardware {
            isolated_network: Some("inside".to_owned()),
            ..NicHardware::default()
        }];
    });
    let model = teacher.wait_until_ready(model.await).await.id;
    write_marker(teacher, model, "prepared").await;

    let capture = ["lab", "capture", "mine", "--group", "demo"];
    assert!(room.refusal(&capture).contains("demo-web is running"));
    room.teach(&["instance", "stop", "demo-web"]);
    room.teach(&capture);
    assert!(room.refusal(&capture).contains("a lab named mine exists"));

    let check =
        "[[checks]]\nname = 'file'\ntitle = 'File'\nfrom = 'web'\nscript = 'grep prepared /data/file'";
    let file = room.write(
        "mine.toml",
        &format!("{}\n{check}", room.teach(&["lab", "template", "mine"])),
    );
    room.teach(&["lab", "save", &file]);
    room.teach(&["lab", "assign", "mine", "--class", CLASS, "--wait"]);

    let class = room.class().await;
    assert_ne!(class.students[0].hosts, class.students[1].hosts);
    for student in &room.students {
        student.wait_until_running().await;
        assert_eq!(student.check().await, [Passed]);
        student.run("web", "rm /data/file").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn debian_guest_keeps_its_addresses_through_a_pulled_cable_and_a_restart() {
    let image = std::fs::read(build_cloud_image().expect("image is built")).expect("image is read");
    let room = Room::<1>::with_students(&["mei"]).await;
    let mei = &room.students[0];
    import_disk(&room.hosts[0], "debian", &image);

    let file = room.write("lab.toml", include_str!("debian.toml"));
    room.teach(&["lab", "save", &file]);
    room.teach(&["lab", "assign", "debian", "--class", CLASS, "--wait"]);

    // cloud-init runs the scripts after the login prompt has appeared.
    let wait_until_passed = async || {
        let has_passed = async || (mei.check().await == [Passed; 2]).then_some(());
        let waited = wait_until_async("the checks pass", Duration::from_secs(900), has_passed).await;
        waited.expect("the lab works");
    };
    wait_until_passed().await;

    mei.act(cable("server", 1, false)).await.expect("cable is pulled");
    assert_eq!(mei.check().await, [Passed, Failed]);
    mei.act(cable("server", 1, true))
        .await
        .expect("cable is plugged in");
    wait_until_passed().await;

    room.teach(&["instance", "stop", "mei-server"]);
    room.teach(&["instance", "start", "mei-server"]);
    wait_until_passed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_check_leaves_no_cable_pulled_but_the_students_own() {
    let mut room = Room::<1>::with_students(&["mei"]).await;
    let role = "[[roles]]\nname = 'web'\nimage = 'tiny-linux'\nvcpus = 1\nmemory_mib = 128\ndisk_mib = 64\n\
        interfaces = [{ network = 'inside' }, { network = 'other' }]";
    let check =
        "[[checks]]\nname = 'slow'\ntitle = 'Slow'\nfrom = 'box'\nwithout = ['web']\nscript = 'sleep 25'";
    room.save_lab("solo", 128, &format!("{role}\n{check}"));
    room.teach(&["lab", "assign", "solo", "--class", CLASS, "--wait"]);
    let mei = room.students.remove(0);
    mei.wait_until_running().await;

    let cables = |lab: &StudentLab| [0, 1].map(|index| lab.instances[1].interfaces[index].is_connected);
    mei.act(cable("web", 1, false)).await.expect("cable is pulled");
    mei.act(LabAction::Check).await.expect("checks start");
    mei.wait_for("the check cuts web off", |lab| cables(lab) == [false, false])
        .await;

    let host = &mut room.hosts[0];
    host.agent.kill();
    host.agent
        .restart(ExecTarget::TestHost(&host.netns))
        .expect("agent restarts");

    let is_repaired = |lab: &StudentLab| lab.activity.is_none() && cables(lab) == [true, false];
    assert_eq!(mei.wait_for("the cable is back", is_repaired).await.result, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn assignment_resumes_after_a_restart_of_the_agent() {
    let mut room = Room::<1>::with_students(&["ada", "mei"]).await;
    let check = "[[checks]]\nname = 'slow'\ntitle = 'Slow'\nfrom = 'box'\nscript = 'sleep 29'";
    room.save_lab("first", 128, check);
    room.save_lab("second", 128, "");
    room.teach(&["lab", "assign", "first", "--class", CLASS, "--wait"]);

    // The check holds up mei's copy, so the restart comes in the middle of the class.
    room.students[1].wait_until_running().await;
    room.students[1]
        .act(LabAction::Check)
        .await
        .expect("checks start");
    let arguments = ["lab", "assign", "second", "--class", CLASS, "--yes", "--wait"];
    let mut command = cli_command(&room.hosts[0], &arguments);
    let client = command.stderr(Stdio::piped()).spawn().expect("command starts");

    let has_second = |lab: &StudentLab| lab.lab.name == "second" && lab.instances[0].id.is_some();
    let ada_before = room.students[0].wait_for("ada has her copy", has_second).await;
    assert!(!has_second(&room.students[1].lab().await));
    room.hosts[0].agent.kill();
    restart_agent(&mut room.hosts[0]);

    let output = client.wait_with_output().expect("command ends");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(has_second(&room.students[1].lab().await));
    assert_eq!(
        room.students[0].lab().await.instances[0].id,
        ada_before.instances[0].id
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_end_with_their_lab_and_with_nothing_else() {
    let room = Room::<1>::with_students(&["ada", "lin", "mei"]).await;
    let host = &room.hosts[0];
    let names = async || {
        let instances = host
            .client
            .instances(&host.context)
            .await
            .expect("instances are listed");
        instances
            .into_iter()
            .map(|instance| instance.spec.name)
            .collect::<BTreeSet<_>>()
    };
    room.save_lab("first", 128, "");
    let second = room
        .teach(&["lab", "template", "first"])
        .replace("first", "second")
        .replace("box", "pc");
    room.teach(&["lab", "save", &room.write("second.toml", &second)]);
    for lab in ["first", "second"] {
        room.teach(&["lab", "assign", lab, "--class", CLASS, "--yes", "--wait"]);
    }

    room.teach(&["recycle-bin", "restore", "ada-box"]);
    room.teach(&["user", "set", "lin", "--role", "viewer"]);
    room.teach(&["user", "set", "mei", "--class", "other"]);
    room.teach(&["lab", "assign", "second", "--class", CLASS, "--wait"]);
    room.teach(&["lab", "reset", "ada", "--yes"]);
    assert_eq!(
        Vec::from_iter(names().await),
        ["ada-box", "ada-pc", "lin-pc", "mei-pc"]
    );

    room.teach(&["lab", "withdraw", CLASS, "--yes", "--wait"]);
    assert_eq!(names().await, BTreeSet::new());
    let mei = &room.students[2];
    let moved = mei.client.me(&mei.context).await.expect("user is read");
    assert_eq!(moved.user.spec.quota.instances, Some(0));
}

#[test]
fn two_students_finish_a_lab_in_a_browser() {
    let lan = start_hosts();
    let link = set_up(&lan, "atlas", "teacher");
    lan.expect("millpondctl host add root@borea --wait", "");

    let mut browser = browser_command(&lan, "classLab", &[format!("LOGIN_LINK={link}")]);
    let output = support::run(&mut browser).expect("the browser's test passes");
    assert!(output.contains("1 passed"), "{output}");
}
