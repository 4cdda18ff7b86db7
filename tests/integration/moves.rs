//! Instances that change their machine: because somebody wants it, and because theirs is lost.

use api::{
    DiskSpec, FirstBoot, Instance, InstanceSpec, KeepCopy, Mib, MoveInstance, MoveStep, PortRequest,
    Progress, RestoreInstance, RunState, StartCopy, StopInstance, TakeSnapshot,
};
use support::{Place, Process, host_runner, run, wait_until_async};
use uuid::Uuid;

use crate::guest_console::{output, press_until_any};
use crate::linked::{FOUND, answers, link, until_it_hears};
use crate::pool_scene::{BOOT_DEADLINE, SOON, Scene, read, share, write};

/// Two linked machines.
async fn two_machines() -> (Scene, Scene) {
    let (atlas, borea) = (Scene::new(), Scene::new());
    atlas.machine.connect(&borea.machine).expect("a cable");
    link(&[&atlas, &borea]).await;
    for scene in [&atlas, &borea] {
        until_it_hears(scene, 1).await;
    }
    (atlas, borea)
}

/// The same, and a server with a disk on the first of them.
pub async fn two_machines_and_a_server() -> (Scene, Scene, Uuid, String) {
    let (atlas, borea) = two_machines().await;
    let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
    let server = atlas.create_as("web-1", with_disk).await;
    let address = atlas.until_ready(server).await.address.expect("an address");
    (atlas, borea, server, address.to_string())
}

async fn until(scene: &Scene, server: Uuid, what: &str, holds: impl Fn(&Instance) -> bool) -> Instance {
    let mut last = None;
    let waited = wait_until_async(what, FOUND, async || {
        last = scene.client.instance(&scene.context, server).await.ok();
        last.clone().filter(&holds)
    });
    let outcome = waited.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", scene.agent.log()))
}

fn is_copied(seen: &Instance) -> bool {
    seen.copy.as_ref().is_some_and(|copy| copy.taken_at.is_some())
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_move_nor_a_copy_goes_to_the_instances_own_machine_and_no_link_is_blamed() {
    let atlas = Scene::new();
    let (server, machine) = (atlas.create("web-1", None).await, atlas.facts().await.id);
    let keep = KeepCopy {
        machine,
        every_minutes: 60,
        failover: false,
    };
    let kept = atlas.client.keep_copy(&atlas.context, server, &keep).await;
    let order = MoveInstance { machine };
    let moved = atlas.client.move_instance(&atlas.context, server, &order).await;
    for answer in [kept, moved] {
        let said = answer.expect_err("it is refused").to_api().message;
        assert!(said.contains("the machine which has the instance"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_moves_to_a_machine_that_takes_no_new_instances_until_it_takes_them_again() {
    let (atlas, borea, server, _) = two_machines_and_a_server().await;
    let order = MoveInstance {
        machine: borea.facts().await.id,
    };
    let moved_while = async |draining| {
        let set = borea.client.set_draining(&borea.context, draining).await;
        set.expect("it is changed");
        atlas.client.move_instance(&atlas.context, server, &order).await
    };

    let said = moved_while(true).await.expect_err("it is refused").to_api();
    assert!(said.message.ends_with("takes no new instances"), "{said}");
    assert!(moved_while(false).await.expect("it begins").moving.is_some());
}

/// Has a second copy kept on the other machine, and waits until there is one.
async fn keep_copy(from: &Scene, to: &Scene, server: Uuid) {
    let keep = KeepCopy {
        machine: to.facts().await.id,
        every_minutes: 60,
        failover: false,
    };
    let kept = from.client.keep_copy(&from.context, server, &keep).await;
    kept.expect("a copy is kept");
    until(from, server, "there is a copy", is_copied).await;
}

/// Moves a server, and waits until the other machine alone has it.
async fn bring(from: &Scene, to: &Scene, server: Uuid) {
    let order = MoveInstance {
        machine: to.facts().await.id,
    };
    let begun = from.client.move_instance(&from.context, server, &order).await;
    begun.expect("it moves");
    let mut last = None;
    let gone = wait_until_async("it is gone from where it was", BOOT_DEADLINE, async || match from
        .client
        .instance(&from.context, server)
        .await
    {
        Ok(seen) => {
            last = seen.moving;
            None
        }
        Err(_) => Some(()),
    });
    let gone = gone.await;
    gone.unwrap_or_else(|err| {
        let (from, to) = (from.agent.log(), to.agent.log());
        panic!("{err}; last seen: {last:?}\n{from}\n{to}")
    });
}

/// Only waits, and switches off for the power button.
#[rustfmt::skip]
const WAITS: &[u8] = &[
    0xba, 0x02, 0x06, 0xb8, 0x00, 0x01, 0xef, // enable the button in ACPI's port 0x602
    0xb2, 0x00, 0xfb, 0xf4, 0xed, 0xf6, 0xc4, 0x01, 0x74, 0xf9, // sleep until port 0x600 says that it was pressed
    0xb2, 0x04, 0xb8, 0x00, 0x20, 0xef, 0xf4, // switch off by port 0x604
];

/// Counts in a register and in memory, and answers each key at its console with `=` while both agree, else with `!`.
///
/// It keeps writing to 4 MiB besides, so that a move has much to send again, but to no page that would take the counter's place in a TLB.
#[rustfmt::skip]
const COUNTS: &[u8] = &[
    0xfa, 0x31, 0xc0, 0x8e, 0xd8, 0x0f, 0x01, 0x16, 0x5c, 0x7c, // no interrupts; load the table at the end
    0x0f, 0x20, 0xc0, 0x40, 0x0f, 0x22, 0xc0, 0x6a, 0x08, 0x1f, 0x66, 0x31, 0xdb, // all memory in reach; ebx = 0
    0x66, 0xbe, 0x00, 0x00, 0x00, 0x01, 0x67, 0x66, 0xff, 0x06, 0x66, 0x43, // again: count at 16 MiB and in ebx
    0x66, 0x81, 0xc6, 0x00, 0x10, 0x00, 0x00, 0x66, 0xf7, 0xc6, 0x00, 0xf0, 0x03, 0x00, 0x74, 0xf0, // the next page, but not each 64th
    0x67, 0x66, 0xff, 0x06, 0x66, 0x81, 0xfe, 0x00, 0xf0, 0x3f, 0x01, 0x72, 0xe3, // write to it, up to 20 MiB
    0xba, 0xfd, 0x03, 0xec, 0xa8, 0x01, 0x74, 0xcf, 0xb2, 0xf8, 0xec, // take a key, or begin again
    0x67, 0x66, 0x3b, 0x9e, 0x00, 0x10, 0xc0, 0xff, 0xb0, b'=', 0x74, 0x02, 0xb0, b'!', 0xee, 0xeb, 0xbb, // compare, answer, again
    0x0f, 0x00, 0x5c, 0x7c, 0x00, 0x00, 0x00, 0x00, 0xff, 0xff, 0x00, 0x00, 0x00, 0x92, 0xcf, 0x00, // the table: one segment of 4 GiB
];

/// What makes a system one that cloud-init sets up, which has no clipboard.
fn cloud() -> FirstBoot {
    FirstBoot {
        user: "ada".to_owned(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: None,
    }
}

/// A system that starts from its own disk, with all the devices that such have: a program in its first sector.
async fn whole_system(
    scene: &Scene,
    name: &str,
    program: &[u8],
    memory: Mib,
    first_boot: Option<FirstBoot>,
) -> Uuid {
    let mut disk = vec![0; 1 << 20];
    disk[..program.len()].copy_from_slice(program);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    let file = scene.machine.folder().join("system.raw");
    std::fs::write(&file, disk).expect("a disk");
    let mut import = scene.machine.command(host_runner().expect("the agent's program"));
    import
        .args(["image", "import", "--name", name, "--disk"])
        .arg(&file);
    run(import.arg("--state-dir").arg(scene.agent.state_dir())).expect("an image");
    let spec = |spec: &mut InstanceSpec| {
        (spec.image, spec.first_boot) = (name.to_owned(), first_boot);
        (spec.memory_mib, spec.disks) = (memory, vec![DiskSpec::new(Mib(64))]);
    };
    scene.create_as(name, spec).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloud_system_moves_with_its_memory_and_one_with_a_clipboard_moves_all_the_same() {
    let (atlas, borea) = two_machines().await;
    for (name, first_boot) in [("cloud", Some(cloud())), ("desktop", None)] {
        let is_cloud = first_boot.is_some();
        let server = whole_system(&atlas, name, WAITS, Mib(512), first_boot).await;
        let runs = |seen: &Instance| seen.state == RunState::Running && seen.has_screen;
        until(&atlas, server, "it runs", runs).await;
        let asked = TakeSnapshot {
            name: "now".to_owned(),
            without_identity: false,
            memory: true,
        };
        let begun = atlas
            .client
            .take_snapshot(&atlas.context, server, Uuid::now_v7(), &asked)
            .await;
        begun.expect("a snapshot");
        let is_taken = |seen: &Instance| runs(seen) && seen.snapshots[0].consistency.is_some();
        let here = until(&atlas, server, "its snapshot is taken", is_taken).await;
        bring(&atlas, &borea, server).await;
        let there = until(&borea, server, "it runs there", runs).await;
        if is_cloud {
            assert!(here.snapshots[0].memory_mib.is_some(), "{}", atlas.agent.log());
            assert_eq!(there.started_at, here.started_at, "{}", atlas.agent.log());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_that_a_guest_writes_to_its_memory_while_it_moves() {
    let (atlas, borea) = two_machines().await;
    // So much that is empty makes the link seem slow to QEMU, which then wants to go over it several times.
    let server = whole_system(&atlas, "counts", COUNTS, Mib(2048), Some(cloud())).await;
    let answer = async |scene: &Scene| {
        until(scene, server, "it runs", |seen| seen.state == RunState::Running).await;
        let mut console = scene
            .client
            .console(&scene.context, server)
            .await
            .expect("a console");
        press_until_any(&mut console, &["=", "!"]).await
    };
    answer(&atlas).await;
    for (from, to) in [(&atlas, &borea), (&borea, &atlas), (&atlas, &borea)] {
        let started_at = until(from, server, "it is there", |_| true).await.started_at;
        bring(from, to, server).await;
        let said = answer(to).await;
        assert!(!said.contains('!'), "its memory is older than its registers");
        assert_eq!(
            until(to, server, "it is there", |_| true).await.started_at,
            started_at
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_server_moves_and_does_not_notice() {
    let (atlas, borea, server, address) = two_machines_and_a_server().await;
    // What is not on its disk is gone after a restart.
    let remember = "echo held > /remembered; (while :; do date +%s >> /data/beats; sync; sleep 0.1; done &)";
    output(&mut atlas.shell(server).await, remember).await;
    let machines = [&atlas, &borea, &atlas];
    for (leg, pair) in machines.windows(2).enumerate() {
        let [from, to] = pair else { panic!() };
        write(from, server, &format!("leg-{leg}")).await;
        bring(from, to, server).await;
        let there = to.until_ready(server).await;
        assert_eq!(there.address.expect("an address").to_string(), address);
        let mut guest = to.shell(server).await;
        let kept = output(&mut guest, "cat /remembered /data/file; tail -n 1 /data/beats").await;
        assert!(
            kept.contains("held") && kept.contains(&format!("leg-{leg}")),
            "{kept}"
        );
        for scene in [&atlas, &borea] {
            let found = wait_until_async("both machines find it", SOON, async || {
                answers(scene, &address).then_some(())
            });
            found.await.expect("found");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_at_rest_moves_with_its_disk_and_its_address() {
    let (atlas, borea, server, address) = two_machines_and_a_server().await;
    write(&atlas, server, "first").await;
    let stop = StopInstance::graceful();
    let stopped = atlas.client.stop(&atlas.context, server, &stop).await;
    stopped.expect("it stops");
    until(&atlas, server, "it has stopped", |seen| {
        seen.state == RunState::Stopped
    })
    .await;
    // What it is started from goes along where it is missing.
    let image = "tiny-linux";
    let removed = borea.client.remove_image(&borea.context, image).await;
    removed.expect("the image goes");
    bring(&atlas, &borea, server).await;
    let digest = async |scene: &Scene| {
        let images = scene.client.images(&scene.context).await.expect("images");
        images
            .into_iter()
            .find(|one| one.name == image)
            .map(|one| one.digest)
    };
    assert_eq!(digest(&borea).await, digest(&atlas).await);
    let started = borea.client.start(&borea.context, server).await;
    started.expect("it starts there");
    let there = borea.until_ready(server).await;
    assert_eq!(there.address.expect("an address").to_string(), address);
    assert!(read(&borea, server).await.contains("first"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_machine_is_lost_starts_again_from_its_copy_and_is_never_there_twice() {
    let (atlas, borea, server, address) = two_machines_and_a_server().await;
    write(&atlas, server, "old").await;
    let keep = KeepCopy {
        machine: borea.facts().await.id,
        every_minutes: 60,
        failover: false,
    };
    let mut taken_at = None;
    for text in ["first", "second"] {
        write(&atlas, server, text).await;
        let kept = atlas.client.keep_copy(&atlas.context, server, &keep).await;
        kept.expect("a copy is kept");
        let copied = until(&atlas, server, "there is a new copy", |seen| {
            let copy = seen.copy.as_ref();
            copy.is_some_and(|copy| copy.taken_at.is_some() && copy.taken_at != taken_at)
        });
        taken_at = copied.await.copy.and_then(|copy| copy.taken_at);
    }
    let held = borea.client.copies(&borea.context).await.expect("copies");
    assert_eq!(
        (held.len(), held[0].id, Some(held[0].taken_at)),
        (1, server, taken_at)
    );
    write(&atlas, server, "third").await;

    // The first machine is cut off, and somebody takes it for lost.
    let cable = |state: &str| {
        let set = "for end in $(ls /sys/class/net | grep -E '^(to|from)'); do ip link set dev $end $1; done";
        atlas.there("sh", &["-c", set, "sh", state]);
    };
    cable("down");
    let order = StartCopy::of_lost(true);
    let started = borea.client.start_copy(&borea.context, server, order).await;
    started.unwrap_or_else(|err| panic!("{err:?}\n{}", borea.agent.log()));
    let there = borea.until_ready(server).await;
    assert_eq!(there.address.expect("an address").to_string(), address);
    assert!(read(&borea, server).await.contains("second"));

    // Once it is heard again, it gives way, and keeps what it has written since.
    cable("up");
    let left = wait_until_async("the first one ends", BOOT_DEADLINE, async || {
        let here = atlas.client.instances(&atlas.context).await.ok()?;
        here.into_iter()
            .find(|one| one.id != server && one.state == RunState::Stopped)
    });
    let left = left.await;
    let left = left.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
    assert_eq!(left.spec.name, "web-1-before");
    let found = wait_until_async("the first machine finds the other one", SOON, async || {
        answers(&atlas, &address).then_some(())
    });
    found.await.expect("found");
    let started = atlas.client.start(&atlas.context, left.id).await;
    started.expect("started");
    atlas.until_ready(left.id).await;
    assert!(read(&atlas, left.id).await.contains("third"));
}

/// Whose agent dies in the middle of a move.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Dies {
    Source,
    Target,
}

/// Kills an agent once a move has come to a step, and starts it again. Afterwards one machine has the server, and it runs with what was written: answers whether it
/// has moved.
async fn moves_though(from: &mut Scene, to: &mut Scene, server: Uuid, step: MoveStep, dies: Dies) -> bool {
    let case = format!("{dies:?} dies at {step:?}");
    write(from, server, &format!("{dies:?}-{step:?}")).await;
    let order = MoveInstance {
        machine: to.facts().await.id,
    };
    let begun = from.client.move_instance(&from.context, server, &order).await;
    begun.unwrap_or_else(|err| panic!("{case}: {err:?}"));
    let reached = wait_until_async("the move comes to its step", BOOT_DEADLINE, async || {
        match from.client.instance(&from.context, server).await {
            Ok(Instance { moving, .. }) => {
                let moving = moving?;
                let (source, target) = (&from.agent, &to.agent);
                assert_ne!(
                    moving.step,
                    MoveStep::Failed,
                    "{case}: {moving:?}\n{}\n{}",
                    source.log(),
                    target.log()
                );
                (moving.step == step).then_some(())
            }
            // It was quicker.
            Err(_) => Some(()),
        }
    });
    let reached = reached.await;
    reached.unwrap_or_else(|err| panic!("{case}: {err}\n{}\n{}", from.agent.log(), to.agent.log()));
    let victim = match dies {
        Dies::Source => &mut *from,
        Dies::Target => &mut *to,
    };
    victim.agent.kill();
    let again = victim.agent.start_again(Place::Machine(&victim.machine));
    again.expect("the agent starts again");

    let is_whole = |seen: &Instance| {
        let moves = seen
            .moving
            .as_ref()
            .is_some_and(|moving| moving.step != MoveStep::Failed);
        seen.progress == Some(Progress::Ready) && !moves
    };
    let has_moved = wait_until_async("one machine has it", BOOT_DEADLINE, async || {
        let here = from.client.instance(&from.context, server).await;
        let there = to.client.instance(&to.context, server).await;
        match (here, there) {
            (Err(_), Ok(seen)) => is_whole(&seen).then_some(true),
            (Ok(seen), Err(_)) => is_whole(&seen).then_some(false),
            _ => None,
        }
    });
    let has_moved = has_moved.await;
    let has_moved =
        has_moved.unwrap_or_else(|err| panic!("{case}: {err}\n{}\n{}", from.agent.log(), to.agent.log()));
    let at = if has_moved { &*to } else { &*from };
    let kept = read(at, server).await;
    assert!(kept.contains(&format!("{dies:?}-{step:?}")), "{case}: {kept}");
    has_moved
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_is_somewhere_once_whoever_dies_at_whichever_step() {
        let (mut at, mut other, server, _) = two_machines_and_a_server().await;
        for step in [MoveStep::Copying, MoveStep::Carrying, MoveStep::HandingOver] {
            for dies in [Dies::Source, Dies::Target] {
                if moves_though(&mut at, &mut other, server, step, dies).await {
                    std::mem::swap(&mut at, &mut other);
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_deleted_server_comes_back_with_the_second_copy_that_was_kept_of_it() {
        let (atlas, borea, server, _) = two_machines_and_a_server().await;
        keep_copy(&atlas, &borea, server).await;

        let deleted = atlas.client.delete(&atlas.context, server).await;
        deleted.expect("deleted");
        let is_kept = wait_until_async("it can be brought back", SOON, async || {
            let kept = atlas.client.deleted_instances(&atlas.context).await.ok()?;
            kept.iter().any(|kept| kept.id == server).then_some(())
        });
        is_kept.await.expect("it is kept");
        let how = RestoreInstance { name: None };
        let restored = atlas.client.restore(&atlas.context, server, &how).await;
        let copy = restored.expect("it is back").copy.expect("a copy is kept again");
        assert_eq!((copy.machine, copy.every_minutes), (borea.facts().await.id, 60));
        until(&atlas, server, "there is a copy again", is_copied).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_is_somewhere_once_though_its_machine_dies_while_it_hands_it_over() {
        let (mut atlas, mut borea, server, _) = two_machines_and_a_server().await;
        moves_though(
            &mut atlas,
            &mut borea,
            server,
            MoveStep::HandingOver,
            Dies::Source,
        )
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_on_a_storage_of_both_machines_moves_without_its_disk_and_keeps_its_copies() {
        let (atlas, mut borea, _, _) = two_machines_and_a_server().await;
        let (nas, storage) = share(&[&atlas, &borea]).await;
        let on_nas = |spec: &mut InstanceSpec| {
            spec.disks = vec![DiskSpec {
                storage: Some(storage.clone()),
                ..DiskSpec::new(Mib(64))
            }];
        };
        let server = atlas.create_as("files", on_nas).await;
        atlas.until_ready(server).await;
        output(
            &mut atlas.shell(server).await,
            "dd if=/dev/urandom of=/data/large bs=1M count=24; sync",
        )
        .await;
        write(&atlas, server, "first").await;
        keep_copy(&atlas, &borea, server).await;
        let occupied = |folder: &std::path::Path| -> u64 {
            let size = std::process::Command::new("du")
                .arg("-sk")
                .arg(folder)
                .output()
                .expect("du");
            let text = String::from_utf8_lossy(&size.stdout).into_owned();
            text.split_whitespace()
                .next()
                .and_then(|size| size.parse().ok())
                .expect("a size")
        };
        let before = occupied(nas.path());
        assert!(
            before < 48 * 1024,
            "the copy has the same files by other names: {before} KiB"
        );

        write(&atlas, server, "second").await;
        bring(&atlas, &borea, server).await;
        let there = borea.until_ready(server).await;
        assert_eq!(there.spec.disks[0].storage, Some(storage));
        assert!(read(&borea, server).await.contains("second"));
        // The machine that had it has its copies now.
        let atlas_id = atlas.facts().await.id;
        let goes_on = |seen: &Instance| {
            is_copied(seen) && seen.copy.as_ref().is_some_and(|copy| copy.machine == atlas_id)
        };
        until(&borea, server, "its copies go on", goes_on).await;
        assert!(occupied(nas.path()) < 48 * 1024);

        // Where that machine is off, nothing is missing that was written since the last copy.
        write(&borea, server, "third").await;
        borea.agent.kill();
        let own = "for pid in $(pgrep qemu); do [ /proc/$pid/ns/net -ef /proc/self/ns/net ] && kill -KILL $pid; done; true";
        borea.there("sh", &["-c", own]);
        let order = StartCopy::of_lost(true);
        let started = atlas.client.start_copy(&atlas.context, server, order).await;
        started.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
        atlas.until_ready(server).await;
        assert!(read(&atlas, server).await.contains("third"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_that_is_reset_has_its_address_its_port_and_a_second_copy_as_before() {
        let (atlas, borea) = two_machines().await;
        let has_started = |seen: &Instance| seen.started_at.is_some();
        // It leaves an address that would be given out first.
        let early = atlas.create("early", None).await;
        until(&atlas, early, "it starts", has_started).await;
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let server = atlas.create_as("web-1", with_disk).await;
        let before = until(&atlas, server, "it starts", has_started).await;
        atlas.client.delete(&atlas.context, early).await.expect("it goes");
        keep_copy(&atlas, &borea, server).await;

        let anew = Uuid::now_v7();
        atlas
            .client
            .reset(&atlas.context, server, anew)
            .await
            .expect("reset");
        let is_whole = |seen: &Instance| {
            assert_eq!(seen.copy.as_ref().expect("a copy is kept").problem, None);
            has_started(seen) && is_copied(seen)
        };
        let after = until(&atlas, anew, "it runs, and is copied", is_whole).await;
        assert_eq!((after.address, after.ports), (before.address, before.ports));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn servers_that_are_reset_together_keep_their_ports_each_time() {
        let (atlas, _borea) = two_machines().await;
        let has_started = |seen: &Instance| seen.started_at.is_some();
        let keeps_its_ports = async |number: u8| {
            let mut server = atlas.create(&format!("pupil-{number}"), None).await;
            let first = until(&atlas, server, "it starts", has_started).await;
            assert!(!first.ports.is_empty());
            for _ in 0..5 {
                let anew = Uuid::now_v7();
                let reset = atlas.client.reset(&atlas.context, server, anew).await;
                reset.expect("reset");
                server = anew;
                let after = until(&atlas, server, "it starts anew", has_started).await;
                assert_eq!(after.ports, first.ports);
            }
        };
        futures::future::join_all((1..=6).map(keeps_its_ports)).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_whose_machine_is_lost_comes_up_though_its_ports_are_taken_and_says_which() {
        let (atlas, borea) = two_machines().await;
        let asked = [(80, 8080), (81, 8081), (82, 8082)].map(|(guest, host)| PortRequest {
            guest,
            host: Some(host),
            open: false,
        });
        let fixed = |spec: &mut InstanceSpec| {
            (spec.disks, spec.ports) = (vec![DiskSpec::new(Mib(64))], asked.to_vec());
        };
        let server = atlas.create_as("web-1", fixed).await;
        let has_started = |seen: &Instance| seen.started_at.is_some();
        until(&atlas, server, "it starts", has_started).await;
        keep_copy(&atlas, &borea, server).await;
        // An instance has the first number there, and another program the second.
        let wiki = borea
            .create_as("wiki", |spec| spec.ports[0].host = Some(8080))
            .await;
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("index.html"), "taken").expect("written");
        let mut other = borea.machine.command("busybox");
        other
            .args(["httpd", "-f", "-p", "127.0.0.1:8081", "-h"])
            .arg(folder.path());
        let _other = Process::start("httpd", &mut other, &folder.path().join("log")).expect("a program");
        let listens = wait_until_async("it listens", SOON, async || {
            (borea.page("127.0.0.1:8081") == "taken").then_some(())
        });
        listens.await.expect("it does");

        let order = StartCopy::of_lost(true);
        let started = borea.client.start_copy(&borea.context, server, order).await;
        started.expect("it is taken over");
        let there = until(&borea, server, "it starts there", has_started).await;
        assert_eq!(there.ports_given_up, asked[..2]);
        let numbers: Vec<_> = there.spec.ports.iter().map(|port| port.host).collect();
        assert_eq!(numbers, [None, None, Some(8082)]);
        assert_eq!(
            until(&borea, wiki, "it starts", has_started).await.ports[0].host,
            8080
        );
    }
}
