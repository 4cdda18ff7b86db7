//! Doors: machines in the Internet whose ports lead to instances at home.

use api::{DoorPort, HostDoor, LinkHost, PoolDoor, PoolIdentity};
use support::wait_until_async;

use crate::linked::{FOUND, answers};
use crate::pool_scene::Scene;

/// Tells both sides of a door, as a desktop does, and answers what the pool knows then.
async fn tell(home: &Scene, gate: &Scene, change: impl FnOnce(&mut PoolDoor)) -> PoolIdentity {
    let pool = home.client.pool(&home.context).await.expect("a pool");
    let machine = gate.facts().await.id;
    let known = pool.open_doors().find(|door| door.machine == machine).cloned();
    let mut door = if let Some(known) = known {
        known
    } else {
        let told = pool.told_to_door(machine).expect("a door's address");
        let opened = gate.client.open_door(&gate.context, &told).await;
        let HostDoor { key, port, .. } = opened.unwrap_or_else(|err| panic!("{err:?}\n{}", gate.agent.log()));
        PoolDoor {
            machine,
            generation: 0,
            closed: false,
            number: pool.number_for_door(machine).expect("a number"),
            name: "gate".to_owned(),
            key,
            port,
            hosts: Vec::new(),
            ports: Vec::new(),
        }
    };
    door.generation += 1;
    change(&mut door);
    let told = home.client.join_pool(&home.context, pool.with_door(door)).await;
    let pool = told.expect("the pool hears of it");
    if let Some(told) = pool
        .told_to_door(machine)
        .filter(|_| pool.open_doors().next().is_some())
    {
        gate.client
            .open_door(&gate.context, &told)
            .await
            .expect("the door hears of it");
    }
    pool
}

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_a_door_reaches_the_server_behind_it_and_the_door_itself_reaches_nothing_else() {
    let (home, gate) = (Scene::new(), Scene::new());
    let [_, outside] = home.machine.connect(&gate.machine).expect("a cable");
    let linked = home.client.link(&home.context, &LinkHost::default()).await;
    linked.unwrap_or_else(|err| panic!("{err:?}\n{}", home.agent.log()));
    let web = home.create("web-1", None).await;
    let address = home
        .until_ready(web)
        .await
        .address
        .expect("an address")
        .to_string();
    let way = DoorPort {
        port: 8000,
        leads_to: web,
        guest: 80,
    };
    tell(&home, &gate, |door| {
        (door.hosts, door.ports) = (vec![outside.to_string()], vec![way]);
    })
    .await;

    let place = format!("{outside}:8000");
    let opened = wait_until_async("the server's page is at the door", FOUND, async || {
        home.page(&place).contains("<h1>web-1</h1>").then_some(())
    });
    let opened = opened.await;
    opened.unwrap_or_else(|err| {
        let door = gate.there(
            "sh",
            &["-c", "cat /run/host-runner/services/*.log; ip -br address"],
        );
        panic!(
            "{err}\n{door}\n{}\n{}",
            gate.agent.log(),
            home.there("nft", &["list", "ruleset"])
        )
    });
    let shown = wait_until_async("the door says that somebody answers", FOUND, async || {
        let door = gate.facts().await.door?;
        (door.ports.len() == 1 && door.ports[0].answers).then_some(())
    });
    shown.await.expect("it says so");

    // Whoever has the door has no more than that port.
    let on_link = home.facts().await.links.expect("linked").address.to_string();
    assert!(!answers(&gate, &on_link) && !answers(&gate, &address));
    assert_eq!(gate.page(&address), "");
    let ssh = gate.there("busybox", &["nc", "-w", "3", &address, "22"]);
    assert_eq!(ssh, "");
    let refused = gate.client.link(&gate.context, &LinkHost::default()).await;
    assert!(refused.is_err(), "it is no member");

    let anew = uuid::Uuid::now_v7();
    home.client.reset(&home.context, web, anew).await.expect("reset");
    home.until_ready(anew).await;
    let reopened = wait_until_async("the door leads to the one in its place", FOUND, async || {
        home.page(&place).contains("<h1>web-1</h1>").then_some(())
    });
    reopened.await.expect("it does");

    tell(&home, &gate, |door| door.closed = true).await;
    gate.client.close_door(&gate.context).await.expect("closed");
    let closed = wait_until_async("nobody is let in any more", FOUND, async || {
        let left = gate.there("ip", &["-br", "link"]);
        (home.page(&place).is_empty() && !left.contains("pond-link")).then_some(())
    });
    closed.await.expect("closed");
    assert!(gate.facts().await.door.is_none());
}
