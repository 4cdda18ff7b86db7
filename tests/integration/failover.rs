//! Instances that start elsewhere by themselves when their machine is lost, and never run twice.

use std::time::{Duration, Instant};

use api::{DiskSpec, FailoverState, Instance, InstanceSpec, KeepCopy, Mib, Problem, RunState, SetUpkeep};
use rustix::process::Signal;
use support::{Machine, run, wait_until_async};
use uuid::Uuid;

use crate::linked::{FOUND, link, until_it_hears};
use crate::pool_scene::{BOOT_DEADLINE, Scene, read, share, write};

/// The pool's, in the switch's network.
const ADDRESS: &str = "198.19.7.200";
/// Sooner than a machine looks at its health by itself.
const TOLD: Duration = Duration::from_secs(45);

/// Linked machines that look after each other's instances, and the switch that they are plugged into. The first three keep the pool's store.
pub async fn pool<const MACHINES: usize>() -> ([Scene; MACHINES], Machine) {
    pool_of(std::array::from_fn(|_| Scene::new())).await
}

/// The same of machines that are there.
pub async fn pool_of<const MACHINES: usize>(pool: [Scene; MACHINES]) -> ([Scene; MACHINES], Machine) {
    let all: Vec<&Scene> = pool.iter().collect();
    let office = Machine::new().expect("a switch");
    office
        .switch(pool.iter().map(|scene| &scene.machine))
        .expect("cables");
    link(&all).await;
    let mut machines = Vec::new();
    for scene in &pool {
        machines.push(until_it_hears(scene, MACHINES - 1).await.id);
    }
    machines.truncate(3);
    let begun = all[0].client.begin_failover(&all[0].context, machines).await;
    begun.expect("the pool looks after its instances");
    for scene in &pool {
        let mut last = None;
        let ready = wait_until_async("the machine reaches the pool's store", FOUND, async || {
            last = scene.facts().await.failover;
            last.clone().filter(|seen| seen.state == FailoverState::Ready)
        });
        let ready = ready.await;
        ready.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\n{}", scene.agent.log()));
    }
    (pool, office)
}

pub async fn until(scene: &Scene, server: Uuid, what: &str, holds: impl Fn(&Instance) -> bool) -> Instance {
    let mut last = None;
    let waited = wait_until_async(what, BOOT_DEADLINE, async || {
        last = scene.client.instance(&scene.context, server).await.ok();
        last.clone().filter(&holds)
    });
    let outcome = waited.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", scene.agent.log()))
}

/// A server on the first machine that the pool starts on the second one if that is lost.
pub async fn guarded_server(atlas: &Scene, borea: &Scene, name: &str) -> Uuid {
    guarded_server_on(None, atlas, borea, name).await
}

/// The same with its disk on another storage.
async fn guarded_server_on(storage: Option<String>, atlas: &Scene, borea: &Scene, name: &str) -> Uuid {
    let disk = DiskSpec {
        storage,
        ..DiskSpec::new(Mib(64))
    };
    let with_disk = |spec: &mut InstanceSpec| (spec.disks, spec.ports[0].open) = (vec![disk], true);
    let server = atlas.create_as(name, with_disk).await;
    atlas.until_ready(server).await;
    write(atlas, server, "kept").await;
    guard(atlas, borea, server).await;
    server
}

/// Has the pool start a server of the first machine on the second one if that is lost.
pub async fn guard(atlas: &Scene, borea: &Scene, server: Uuid) {
    let keep = KeepCopy {
        machine: borea.facts().await.id,
        every_minutes: 60,
        failover: true,
    };
    let kept = atlas.client.keep_copy(&atlas.context, server, &keep).await;
    kept.expect("a copy is kept");
    let is_guarded = |seen: &Instance| seen.copy.as_ref().is_some_and(|copy| copy.is_guarded);
    until(atlas, server, "the pool guards it", is_guarded).await;
}

pub fn cables(scene: &Scene, state: &str) {
    let set = "for end in $(ls /sys/class/net | grep -E '^(to|from)'); do ip link set dev $end $1; done";
    scene.there("sh", &["-c", set, "sh", state]);
}

/// Waits until a machine has started a server from its copy, and returns it.
async fn started_there(scene: &Scene, server: Uuid, since: Instant) -> Instance {
    let seen = until(scene, server, "it starts elsewhere", |seen| {
        seen.recovered.is_some()
    })
    .await;
    println!("started elsewhere after {:.1} s", since.elapsed().as_secs_f64());
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_machine_is_cut_off_ends_there_and_is_found_elsewhere_at_the_same_address() {
    let ([atlas, borea, cygnus], office) = pool().await;
    let server = guarded_server(&atlas, &borea, "web-1").await;
    keep_address(&atlas).await;
    until_opened(&office, &[("web-1", 80)]).await;
    // It has port 80 of the machine where the first one is going to start.
    let first_wiki = borea.create_for("wiki", None, true).await;
    let has_other = |seen: &Instance| {
        seen.ports
            .first()
            .and_then(|port| port.pool)
            .is_some_and(|port| port != 80)
    };
    let wiki = until(&borea, first_wiki, "the younger one has another port", has_other)
        .await
        .ports[0]
        .pool;
    // It is reset, and keeps that.
    let reset = borea.client.reset(&borea.context, first_wiki, Uuid::now_v7());
    reset.await.expect("it begins anew");
    let bookmarks = [("web-1", 80), ("wiki", wiki.expect("a port"))];
    until_opened(&office, &bookmarks).await;
    let address = atlas.until_ready(server).await.address;
    write(&atlas, server, "lost").await;

    cables(&atlas, "down");
    let since = Instant::now();
    started_there(&borea, server, since).await;
    let first = atlas.client.instance(&atlas.context, server).await;
    let first = first.expect("it waits there");
    assert_ne!(
        first.state,
        RunState::Running,
        "{first:#?}\n{}",
        atlas.agent.log()
    );
    assert_eq!(borea.until_ready(server).await.address, address);
    assert!(read(&borea, server).await.contains("kept"));
    until_opened(&office, &bookmarks).await;
    let other = cygnus.facts().await.id;
    let is_copied = |seen: &Instance| {
        seen.copy
            .as_ref()
            .is_some_and(|copy| copy.machine == other && copy.is_guarded)
    };
    until(&borea, server, "the third machine has its copy now", is_copied).await;
    until_told(
        &[&borea, &cygnus],
        "people hear that a machine does not answer",
        true,
    )
    .await;

    // Heard again, the first machine starts nothing, and keeps what was written there.
    cables(&atlas, "up");
    let left = wait_until_async("the first one gives way", BOOT_DEADLINE, async || {
        let here = atlas.client.instances(&atlas.context).await.ok()?;
        here.into_iter()
            .find(|one| one.left_of.as_deref() == Some("web-1"))
    });
    let left = left.await;
    let left = left.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
    assert_eq!(left.state, RunState::Stopped);
    assert_eq!(borea.until_ready(server).await.state, RunState::Running);
    until_told(
        &[&borea, &cygnus],
        "nobody complains of a machine that is back",
        false,
    )
    .await;

    // A reset does not make it at home where it is.
    let anew = borea.client.reset(&borea.context, server, Uuid::now_v7()).await;
    let recovered = anew.expect("it begins anew").recovered.expect("it is displaced");
    assert_eq!(
        (recovered.from, recovered.is_reset),
        (atlas.facts().await.id, true)
    );
}

/// Has the pool keep an address, after two that are somebody's.
async fn keep_address(scene: &Scene) {
    for (address, is_free) in [("198.19.7.254", false), ("198.19.7.1", false), (ADDRESS, true)] {
        let asked = SetUpkeep {
            address: Some(address.to_owned()),
            ..SetUpkeep::default()
        };
        let set = scene.client.set_upkeep(&scene.context, &asked).await;
        assert_eq!(set.is_ok(), is_free, "{address}: {set:?}");
    }
}

/// Waits until somebody in the office gets each server's page at its port of the pool's address.
async fn until_opened(office: &Machine, bookmarks: &[(&str, u16)]) {
    for (name, port) in bookmarks {
        let opened = wait_until_async("its page opens", BOOT_DEADLINE, async || {
            run(office
                .command("curl")
                .args(["-s", "-m", "3", &format!("http://{ADDRESS}:{port}/")]))
            .ok()
        });
        let page = opened.await.unwrap_or_else(|err| panic!("{name}: {err}"));
        assert!(page.contains(&format!("<h1>{name}<")), "{page}");
    }
}

/// Waits until one of the machines tells people of another that does not answer, or none does.
async fn until_told(scenes: &[&Scene], what: &str, wanted: bool) {
    let told = wait_until_async(what, TOLD, async || {
        let mut is_told = false;
        for scene in scenes {
            let health = scene.facts().await.health?;
            let mut problems = health.problems.iter();
            is_told |= problems.any(|problem| matches!(problem, Problem::MachineSilent { .. }));
        }
        (is_told == wanted).then_some(())
    });
    told.await
        .unwrap_or_else(|err| panic!("{err}\n{}", scenes[0].agent.log()));
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_on_a_storage_of_both_machines_starts_elsewhere_with_all_that_it_has_written() {
        let ([atlas, borea, cygnus], _office) = pool().await;
        let (_nas, storage) = share(&[&atlas, &borea]).await;
        let server = guarded_server_on(Some(storage.clone()), &atlas, &borea, "files").await;
        write(&atlas, server, "last").await;
        cables(&atlas, "down");
        let moved = started_there(&borea, server, Instant::now()).await;
        assert_eq!(moved.spec.disks[0].storage, Some(storage));
        borea.until_ready(server).await;
        let read_there = read(&borea, server).await;
        assert!(
            read_there.contains("last"),
            "nothing is missing of it: {read_there}\n{}",
            borea.agent.log()
        );
        until_told(
            &[&borea, &cygnus],
            "people hear that a machine does not answer",
            true,
        )
        .await;
        cables(&atlas, "up");
        until_told(
            &[&borea, &cygnus],
            "nobody complains of a machine that is back",
            false,
        )
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_starts_elsewhere_when_the_plug_is_pulled() {
        let ([atlas, borea, _cygnus], _office) = pool().await;
        let server = guarded_server(&atlas, &borea, "web-1").await;
        let since = Instant::now();
        cables(&atlas, "down");
        atlas.machine.lose_power().expect("it is off");
        started_there(&borea, server, since).await;
        borea.until_ready(server).await;
        assert!(read(&borea, server).await.contains("kept"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_stays_where_it_runs_while_its_agent_was_told_to_end() {
        let ([mut atlas, borea, _cygnus], _office) = pool().await;
        let server = guarded_server(&atlas, &borea, "web-1").await;
        let started_at = atlas.until_ready(server).await.started_at;
        assert_eq!(atlas.machine.signal("\0serve\0", Signal::TERM), 1);
        // Longer than the pool waits for a silent machine.
        let end = Instant::now() + Duration::from_secs(35);
        let waited = wait_until_async("it would have been started elsewhere", FOUND, async || {
            let there = borea.client.instances(&borea.context).await.expect("a list");
            assert_eq!(there, [], "{}", atlas.agent.log());
            (Instant::now() > end).then_some(())
        });
        waited.await.expect("time goes by");
        let again = atlas.agent.start_again(support::Place::Machine(&atlas.machine));
        again.expect("the agent starts again");
        let is_guarded = |seen: &Instance| seen.copy.as_ref().is_some_and(|copy| copy.is_guarded);
        let same = until(&atlas, server, "the pool guards it again", is_guarded).await;
        assert_eq!(same.started_at, started_at);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_one_machine_that_is_left_of_three_starts_nothing_until_people_take_over() {
        let ([atlas, borea, cygnus], _office) = pool().await;
        let server = guarded_server(&atlas, &borea, "web-1").await;
        let own = guarded_server(&borea, &cygnus, "wiki").await;
        for lost in [&atlas, &cygnus] {
            cables(lost, "down");
            lost.machine.lose_power().expect("it is off");
        }
        until(&borea, own, "its own ends", |seen| {
            seen.state != RunState::Running
        })
        .await;
        let told = wait_until_async("it says that it is alone", FOUND, async || {
            let seen = borea.facts().await.failover?;
            (seen.state == FailoverState::CutOff).then_some(())
        });
        told.await.expect("it does");
        assert!(borea.client.instance(&borea.context, server).await.is_err());

        let ended = borea.client.end_failover(&borea.context).await;
        ended.expect("it is left to people");
        let order = api::StartCopy::of_lost(true);
        let started = borea.client.start_copy(&borea.context, server, order).await;
        started.unwrap_or_else(|err| panic!("{err:?}\n{}", borea.agent.log()));
        // The machine with its copy may run it, for all that this one knows.
        let alone = borea.client.end_copy(&borea.context, own).await;
        alone.expect("it has no copy any more");
        for each in [server, own] {
            until(&borea, each, "it runs", |seen| seen.state == RunState::Running).await;
            borea.until_ready(each).await;
            assert!(read(&borea, each).await.contains("kept"));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_machine_that_was_removed_while_it_was_off_leaves_the_pools_address_alone() {
        let (mut atlas, borea) = (Scene::new(), Scene::new());
        let office = Machine::new().expect("a switch");
        office.switch([&atlas.machine, &borea.machine]).expect("cables");
        link(&[&atlas, &borea]).await;
        let gone = until_it_hears(&atlas, 1).await.id;
        keep_address(&borea).await;
        borea.create_for("web-1", None, true).await;
        until_opened(&office, &[("web-1", 80)]).await;
        atlas
            .until_ready(atlas.create_for("wiki", None, true).await)
            .await;

        atlas.machine.lose_power().expect("it is off");
        // Its card has forgotten that, too.
        atlas.there("ip", &["address", "flush", "to", ADDRESS]);
        let known = borea.client.pool(&borea.context).await.expect("a pool");
        let mut leaves = known.member(gone).expect("a member").clone();
        (leaves.left, leaves.generation) = (true, leaves.generation + 1);
        let told = borea
            .client
            .join_pool(&borea.context, known.changed(leaves))
            .await;
        told.expect("it is removed");
        let is_alone = async || {
            let facts = borea.facts().await;
            (facts.pool_address?.is_here && facts.links.is_none_or(|links| links.machines.is_empty()))
                .then_some(())
        };
        let alone = wait_until_async("the other one has the address", FOUND, is_alone).await;
        alone.expect("it has");
        let loses_three_questions = format!(
            "table arp lossy {{ chain input {{ type filter hook input priority 0; arp daddr ip {ADDRESS} numgen inc mod 1000000 < 3 drop; }}; }}"
        );
        borea.there("nft", &[&loses_three_questions]);

        let again = atlas.agent.start_again(support::Place::Machine(&atlas.machine));
        again.expect("it is on again");
        let decided = wait_until_async("it takes the address or says why not", FOUND, async || {
            let seen = atlas.facts().await.pool_address;
            seen.filter(|seen| seen.is_here || seen.trouble.is_some())
        });
        let decided = decided.await.expect("it does");
        assert!(!decided.is_here, "{decided:?}");
        until_opened(&office, &[("web-1", 80)]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_machine_that_leaves_is_replaced_among_those_that_decide() {
        let ([atlas, borea, cygnus, draco], _office) = pool().await;
        let [gone, next] = [cygnus.facts().await.id, draco.facts().await.id];
        let known = atlas.client.pool(&atlas.context).await.expect("a pool");
        let mut leaves = known.member(gone).expect("a member").clone();
        (leaves.left, leaves.generation) = (true, leaves.generation + 1);
        let told = known.changed(leaves);
        // Itself first: once it has heard that from another one it is in a pool of its own, and refuses.
        for scene in [&cygnus, &atlas] {
            scene
                .client
                .join_pool(&scene.context, told.clone())
                .await
                .expect("told");
        }
        let mut last = None;
        let replaced = wait_until_async("another one decides in its place", BOOT_DEADLINE, async || {
            last = atlas.facts().await.failover;
            last.clone()
                .filter(|seen| seen.machines.contains(&next) && seen.trouble.is_none())
        });
        let replaced = replaced.await;
        replaced.unwrap_or_else(|err| {
            panic!(
                "{err}; last seen: {last:#?}\n{}\n{}",
                atlas.agent.log(),
                draco.agent.log()
            )
        });
        // It has a voice: with it the pool decides although another of the first three is gone.
        let has_voice = wait_until_async("it decides", BOOT_DEADLINE, async || {
            let told = draco.there(
                "sh",
                &["-c", "cat /var/lib/millpond/store/*/began; pgrep -a etcd"],
            );
            told.contains("existing").then_some(())
        });
        has_voice
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", draco.agent.log()));
        let server = guarded_server(&atlas, &draco, "web-1").await;
        cables(&borea, "down");
        let since = Instant::now();
        let still = wait_until_async("the others are heard without it", FOUND, async || {
            let seen = atlas.facts().await.failover?;
            (since.elapsed() > Duration::from_secs(20)
                && seen.state == FailoverState::Ready
                && seen.silent.len() == 1)
                .then_some(())
        });
        still
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
        assert_eq!(atlas.until_ready(server).await.state, RunState::Running);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_outlives_its_agent_and_the_pools_store_losing_a_machine() {
        let ([mut atlas, borea, cygnus], _office) = pool().await;
        let server = guarded_server(&atlas, &borea, "web-1").await;
        let started_at = atlas.until_ready(server).await.started_at;
        atlas.agent.kill();
        assert_eq!(cygnus.machine.signal("etcd\0", Signal::KILL), 1);
        let again = atlas.agent.start_again(support::Place::Machine(&atlas.machine));
        again.expect("the agent starts again");
        // Longer than any lease.
        let end = Instant::now() + Duration::from_secs(15);
        let same = wait_until_async("its lease would have ended", FOUND, async || {
            let seen = atlas.client.instance(&atlas.context, server).await.ok()?;
            assert!(
                seen.started_at.is_none_or(|at| Some(at) == started_at),
                "{seen:#?}"
            );
            (Instant::now() > end).then_some(seen)
        });
        let same = same.await.expect("it is there");
        assert_eq!(same.state, RunState::Running, "{same:#?}\n{}", atlas.agent.log());
        assert!(same.copy.is_some_and(|copy| copy.is_guarded));
        let ended = borea.client.end_failover(&borea.context).await;
        ended.expect("the pool leaves them alone");
        let is_free = |seen: &Instance| seen.copy.as_ref().is_some_and(|copy| !copy.is_guarded);
        let free = until(&atlas, server, "nobody guards it", is_free).await;
        assert_eq!(free.started_at, started_at, "{free:#?}\n{}", atlas.agent.log());
    }
}
