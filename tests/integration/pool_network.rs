//! The pool's network on one machine: real guests with addresses of their own, which find each other and are walled off.

mod host_networks;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use api::{
    CapabilityName, CapabilityState, CreateInstance, DiskSpec, ErrorCode, Instance, InstanceSpec, LanNetwork,
    Mib, NetworkMode, NetworkSpec, Progress, RunState, StopInstance, TakeSnapshot,
};
use futures::future::try_join_all;
use support::{Place, Process, run, wait_until_async};
use uuid::Uuid;

use crate::failover::until;
use crate::guest_console::output;
use crate::pool_scene::{BOOT_DEADLINE, SOON, Scene, page_in};

#[tokio::test(flavor = "multi_thread")]
async fn instances_have_addresses_find_their_neighbours_by_name_and_reach_nothing_of_their_machine() {
    let mut scene = Scene::new();
    let facts = scene.facts().await;
    assert_eq!(facts.network, NetworkMode::Pool, "{:?}", facts.capabilities);
    // What Docker does to a machine: all that passes it is dropped, but for what others let pass in Docker's room for them.
    let docker = "iptables -N DOCKER-USER && iptables -A DOCKER-USER -j RETURN && iptables -I FORWARD -j DOCKER-USER && iptables -P FORWARD DROP";
    run(scene.machine.command("sh").args(["-c", docker])).expect("a filter like Docker's");
    let first = scene.create("web-1", None).await;
    let second = scene.create_for("web-2", None, true).await;
    let apart = scene.create("db-1", Some("db")).await;
    let mut addresses = Vec::new();
    for id in [first, second, apart] {
        let ready = scene.until_ready(id).await;
        addresses.push(ready.address.expect("an address").to_string());
    }
    let [web_1, web_2, db_1] = addresses.as_slice() else {
        panic!("{addresses:?}");
    };

    // From its machine, at its address and at its published port.
    let answers = wait_until_async("the guest answers at its address", SOON, async || {
        scene.page(web_1).contains("<h1>web-1</h1>").then_some(())
    });
    answers.await.expect("it answers");
    let published = scene.until_ready(second).await.ports[0].host;
    let page = scene.page(&format!("127.0.0.1:{published}"));
    assert!(page.contains("<h1>web-2</h1>"), "{page}");

    // From the machine's network, where its port is open to that; and the machine itself has it at that address, too.
    let outside = format!("http://{}:{published}/", scene.machine.address());
    let page = run(Command::new("curl").args(["-s", "-m", "10", &outside])).expect("a page");
    assert!(page.contains("<h1>web-2</h1>"), "{page}");
    let page = scene.page(&format!("{}:{published}", scene.machine.address()));
    assert!(page.contains("<h1>web-2</h1>"), "{page}");
    let closed = scene.until_ready(first).await.ports[0].host;
    let inside = format!("http://{}:{closed}/", scene.machine.address());
    assert!(run(Command::new("curl").args(["-s", "-m", "3", &inside])).is_err());

    // From its neighbour, which knows it by name.
    let mut guest = scene.shell(first).await;
    for name in ["web-2", "web-2.pool.internal"] {
        let found = output(&mut guest, &format!("nslookup {name}")).await;
        assert!(found.contains(web_2), "{name}: {found}");
    }
    let page = page_in(&mut guest, web_2).await;
    assert!(page.contains("<h1>web-2</h1>"), "{page}");

    // Not from another group, and nothing of the machine's own, though it serves everybody.
    assert!(scene.page(db_1).contains("<h1>db-1</h1>"));
    let mut server = scene.machine.command("busybox");
    server.args(["httpd", "-f", "-p", "8000", "-h", "/usr/share/doc/passt"]);
    let server = Process::start(
        "a server",
        &mut server,
        &scene.machine.folder().join("server.log"),
    );
    let _server = server.expect("a server");
    let gateway = web_1.split('.').take(2).collect::<Vec<_>>().join(".") + ".0.1:8000";
    let own = format!("{}:8000", scene.machine.address());
    let serves = wait_until_async("the machine serves", SOON, async || {
        scene
            .there("curl", &["-sI", &own])
            .contains("HTTP/1")
            .then_some(())
    });
    serves.await.expect("it serves");
    for closed in [db_1, &gateway, &own] {
        let page = page_in(&mut guest, closed).await;
        assert!(page.contains("42 is no page"), "{closed}: {page}");
    }

    // Whoever takes a neighbour's address is not heard.
    let steal = format!(
        "ip addr add {web_2}/32 dev eth0; ping -c 1 -W 2 -I {web_2} {db_1}; ip addr del {web_2}/32 dev eth0"
    );
    let stolen = output(&mut guest, &steal).await;
    assert!(stolen.contains("100% packet loss"), "{stolen}");

    // What somebody takes away comes back, whichever agent is there.
    scene.agent.kill();
    scene.there("nft", &["flush", "ruleset"]);
    scene.there("pkill", &["-F", "/run/host-runner/network/dnsmasq.pid"]);
    let place = Place::Machine(&scene.machine);
    scene.agent.start_again(place).expect("the agent starts again");
    let back = wait_until_async("the port is published again", SOON, async || {
        let page = scene.page(&format!("127.0.0.1:{published}"));
        page.contains("<h1>web-2</h1>").then_some(())
    });
    back.await.expect("published");

    let force = StopInstance::force();
    // A guest that starts anew has the address that it had; the last one leaves nothing behind.
    let restarted = scene.client.restart(&scene.context, second, &force);
    restarted.await.expect("restarted");
    let again = wait_until_async("it answers again at its address", BOOT_DEADLINE, async || {
        scene.page(web_2).contains("<h1>web-2</h1>").then_some(())
    });
    again.await.expect("it answers");
    for id in [first, second, apart] {
        let stop = scene.client.stop(&scene.context, id, &force);
        stop.await.expect("told to stop");
    }
    let clean = wait_until_async("nothing is left of the network", SOON, async || {
        let left = scene.there("ip", &["-br", "link"])
            + &scene.there("nft", &["list", "tables"])
            + &scene.there("iptables", &["-S", "DOCKER-USER"]);
        (!left.contains("pond")).then_some(())
    });
    clean.await.expect("clean");
}

#[tokio::test(flavor = "multi_thread")]
async fn where_somebody_elses_filter_drops_what_guests_send_they_share_the_machines_address_and_that_is_said()
{
    let scene = Scene::new();
    let closed = "table ip filter { chain ufw-user-forward {} \n chain FORWARD { type filter hook forward priority 0; policy drop; }\n}";
    let rules = scene.machine.folder().join("rules");
    std::fs::write(&rules, closed).expect("written");
    let mut nft: Command = scene.machine.command("nft");
    run(nft.arg("-f").arg(&rules)).expect("a filter");
    let noticed = wait_until_async("the agent has noticed", SOON * 2, async || {
        let facts = scene.facts().await;
        (facts.network == NetworkMode::User).then_some(facts)
    });
    let facts = noticed.await.expect("noticed");
    let mut found = facts.capabilities.iter();
    let network = found.find(|found| found.name == CapabilityName::Network);
    let network = network.expect("a finding");
    assert_eq!(network.state, CapabilityState::Limited);
    assert!(network.finding.contains("ufw drops"), "{network:?}");
    let id = scene.create_for("web-1", None, true).await;
    let shared = scene.until_ready(id).await;
    assert_eq!(shared.address, None);
    let published = shared.ports[0].host;
    let answers = wait_until_async("its port is published", SOON, async || {
        let page = scene.page(&format!("127.0.0.1:{published}"));
        page.contains("<h1>web-1</h1>").then_some(())
    });
    answers.await.expect("published");
    let outside = format!("http://{}:{published}/", scene.machine.address());
    let page = run(Command::new("curl").args(["-s", "-m", "10", &outside])).expect("a page");
    assert!(page.contains("<h1>web-1</h1>"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_has_an_address_of_the_machines_own_network_and_nobody_takes_its_mac() {
    const BEYOND: &str = "10.214.77.1";
    const GUEST: &str = "10.214.77.9";
    const UNUSED: &str = "10.214.77.10";
    let scene = Scene::new();
    let refused = scene
        .create_as("early-1", |spec| spec.networks.push(on_lan()))
        .await;
    let failed = wait_until_async("it says that there is no such network", SOON, async || {
        let seen = scene.client.instance(&scene.context, refused).await.ok()?;
        seen.failure
            .filter(|failure| failure.code == ErrorCode::NoNetwork)
    });
    assert!(failed.await.expect("refused").message.contains("no way out"));

    // The machine's network is this computer's end of the cable.
    let cable = scene.machine.cable();
    run(Command::new("ip").args(["address", "add", &format!("{BEYOND}/24"), "dev", &cable]))
        .expect("an address");
    let settings = tempfile::tempdir().expect("a folder");
    let leases = settings.path().join("leases");
    let told = format!(
        "start {GUEST}\nend {GUEST}\ninterface {cable}\nlease_file {}\npidfile {}\noption subnet 255.255.255.0\n",
        leases.display(),
        settings.path().join("pid").display()
    );
    let file = settings.path().join("udhcpd.conf");
    std::fs::write(&file, told).expect("written");
    std::fs::write(&leases, "").expect("written");
    let mut server = Command::new("busybox");
    server.args(["udhcpd", "-f", "-S"]).arg(&file);
    let server =
        Process::start("udhcpd", &mut server, &settings.path().join("log")).expect("a server of addresses");
    scene.there("ip", &["route", "add", "default", "dev", "eth0"]);
    let id = scene
        .create_as("web-1", |spec| spec.networks.push(on_lan()))
        .await;
    scene.until_ready(id).await;
    let mut guest = scene.shell(id).await;
    let has_it = format!("until ip address show eth1 | grep -q {GUEST}; do sleep 1; done");
    output(&mut guest, &has_it).await;
    let pinged = output(&mut guest, &format!("ping -c 1 -W 5 {BEYOND}")).await;
    assert!(pinged.contains(" 0% packet loss"), "{pinged}");
    let page =
        run(Command::new("curl").args(["-s", "-m", "10", &format!("http://{GUEST}/")])).expect("a page");
    assert!(page.contains("<h1>web-1</h1>"), "{page}");
    let shows = |address: &'static str| move |seen: &Instance| seen.lan_address == address.parse().ok();
    until(&scene, id, "its address is shown", shows(GUEST)).await;

    // Many a system takes an address, and sends nothing from it.
    drop(server);
    let mut router = Command::new("dnsmasq");
    router.args([
        "--no-daemon",
        "--conf-file=/dev/null",
        "--port=0",
        "--no-ping",
        "--leasefile-ro",
        "--bind-interfaces",
    ]);
    router.args([
        format!("--interface={cable}"),
        format!("--dhcp-range={UNUSED},{UNUSED}"),
    ]);
    let _router = Process::start("dnsmasq", &mut router, &settings.path().join("log")).expect("a router");
    output(&mut guest, "udhcpc -f -q -i eth1 -s /bin/true").await;
    until(&scene, id, "the one that it was given is shown", shows(UNUSED)).await;

    let other = "ip link set eth1 down; ip link set eth1 address 02:00:00:00:00:77; ip link set eth1 up";
    let stolen = output(&mut guest, &format!("{other}; ping -c 1 -W 2 {BEYOND}")).await;
    assert!(stolen.contains("100% packet loss"), "{stolen}");
    let heard = run(Command::new("ip").args(["neigh", "show", "dev", &cable])).expect("neighbours");
    assert!(
        heard.contains(GUEST) && !heard.contains("02:00:00:00:00:77"),
        "{heard}"
    );

    let force = StopInstance::force();
    let stop = scene.client.stop(&scene.context, id, &force);
    stop.await.expect("told to stop");
    let clean = wait_until_async("nothing is left of it", SOON, async || {
        let left = scene.there("ip", &["-br", "link"]) + &scene.there("nft", &["list", "tables"]);
        (!left.contains("pond")).then_some(())
    });
    clean.await.expect("clean");
}

fn on_lan() -> NetworkSpec {
    NetworkSpec {
        lan: Some(LanNetwork::default()),
        ..NetworkSpec::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_of_an_instance_that_is_gone_is_the_next_ones_at_once() {
    use api::RunState::{Failed, Running};

    let scene = Scene::new();
    // The last one asks for none, and has that of its name.
    for asked in [Some(8080), Some(8080), None] {
        let id = scene.create_as("web-1", |spec| spec.ports[0].host = asked).await;
        let seen = async || scene.client.instance(&scene.context, id).await.ok();
        let started = wait_until_async("it starts", SOON, async || {
            seen().await.filter(|seen| matches!(seen.state, Running | Failed))
        });
        let started = started.await.expect("it does");
        assert_eq!(started.failure, None);
        assert_eq!(started.ports[0].host, 8080);
        scene.client.delete(&scene.context, id).await.expect("it goes");
        let gone = wait_until_async("it is gone", SOON, async || seen().await.is_none().then_some(()));
        gone.await.expect("it is");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_that_start_together_and_all_want_one_port_each_get_their_own() {
    let scene = Scene::new();
    let (client, context) = (&scene.client, &scene.context);
    let runs = |seen: &Instance| seen.state == RunState::Running;
    let mut ids = Vec::new();
    // Each has had port 8080, and none asks for it any more.
    for name in ["ada", "bob", "cy", "di"] {
        let id = scene
            .create_as(name, |spec| spec.ports[0].host = Some(8080))
            .await;
        let mut spec = until(&scene, id, "it runs", runs).await.spec;
        let stop = StopInstance::force();
        client.stop(context, id, &stop).await.expect("it stops");
        until(&scene, id, "it has stopped", |seen| {
            seen.state == RunState::Stopped
        })
        .await;
        spec.ports[0].host = None;
        let body = CreateInstance {
            generation: 2,
            spec,
            start: false,
        };
        client.create(context, id, &body).await.expect("it is changed");
        ids.push(id);
    }
    let starts = ids.iter().map(|id| client.start(context, *id));
    try_join_all(starts).await.expect("all start");
    let mut ports = BTreeSet::new();
    for id in &ids {
        ports.insert(until(&scene, *id, "it runs again", runs).await.ports[0].host);
    }
    assert!(ports.len() == ids.len() && ports.contains(&8080), "{ports:?}");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_guest_without_a_serial_console_is_ready_once_its_port_answers() {
        let scene = Scene::new();
        let path = scene.agent.state_dir().join("images/manifests/tiny-linux.json");
        let manifest = std::fs::read_to_string(&path).expect("a manifest");
        let silent = manifest.replace("console=ttyS0", "8250.nr_uarts=0");
        std::fs::write(&path, silent).expect("another one");
        let ready = scene.until_ready(scene.create("box", None).await).await;
        assert_eq!(ready.boot_ms, None, "no login was seen");
        let page = scene.page(&format!("127.0.0.1:{}", ready.ports[0].host));
        assert!(page.contains("<h1>box</h1>"), "{page}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instances_have_ipv6_and_who_comes_after_one_that_was_deleted_has_its_addresses() {
        let scene = Scene::new();
        let other = scene.create("web-1", None).await;
        let apart = scene.create("db-1", Some("db")).await;
        let first = scene.create("web-2", None).await;
        let ready = scene.until_ready(first).await;
        let address = ready.address.expect("an address").to_string();
        let ipv6 = format!("[{}]", ready.ipv6.expect("an IPv6 address"));
        let serves = async |name: &str| {
            let page = format!("<h1>{name}</h1>");
            for address in [&address, &ipv6] {
                let answers = wait_until_async("it answers at its addresses", SOON, async || {
                    scene.page(address).contains(&page).then_some(())
                });
                answers.await.expect("it answers");
            }
        };
        serves("web-2").await;

        // Its neighbours reach it by IPv6, too, and others do not.
        scene.until_ready(other).await;
        let mut guest = scene.shell(other).await;
        let found = output(&mut guest, "nslookup web-2").await;
        assert!(found.contains(ipv6.trim_matches(['[', ']'])), "{found}");
        // It has an address of its own once the machine has told it the network's.
        let told = Instant::now() + SOON;
        while !page_in(&mut guest, &ipv6).await.contains("<h1>web-2</h1>") {
            assert!(Instant::now() < told, "no page over IPv6");
        }
        let closed = scene.until_ready(apart).await.ipv6.expect("an IPv6 address");
        let page = page_in(&mut guest, &format!("[{closed}]")).await;
        assert!(page.contains("42 is no page"), "{page}");

        let deleted = scene.client.delete(&scene.context, first).await;
        deleted.expect("told to go");
        let gone = wait_until_async("its port is gone", SOON, async || {
            let ports = scene.there("ip", &["-br", "link"]);
            (ports.matches("pond").count() == 2).then_some(())
        });
        gone.await.expect("gone");
        let second = scene.create("web-3", None).await;
        let given = scene.until_ready(second).await.address;
        assert_eq!(given.expect("an address").to_string(), address);
        serves("web-3").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn who_goes_back_to_a_memory_without_its_card_starts_anew_and_no_old_address_is_shown() {
        let scene = Scene::new();
        let (client, context) = (&scene.client, &scene.context);
        scene.there("ip", &["route", "add", "default", "dev", "eth0"]);
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = scene.create_as("web-1", with_disk).await;
        let mut spec = scene.until_ready(id).await.spec;
        let (moment, take) = (
            Uuid::now_v7(),
            TakeSnapshot {
                name: "without a card".to_owned(),
                without_identity: false,
                memory: true,
            },
        );
        client
            .take_snapshot(context, id, moment, &take)
            .await
            .expect("asked");
        let is_taken = |seen: &Instance| seen.snapshots.iter().any(|one| one.memory_mib.is_some());
        until(&scene, id, "it is taken", is_taken).await;
        client
            .stop(context, id, &StopInstance::force())
            .await
            .expect("told to stop");
        until(&scene, id, "it stops", |seen| seen.state == RunState::Stopped).await;
        spec.networks.push(on_lan());
        let change = CreateInstance {
            generation: 2,
            spec,
            start: true,
        };
        let changed = client.create(context, id, &change).await.expect("changed");
        assert!(changed.snapshots[0].memory_is_unfit);
        scene.until_ready(id).await;
        // Nobody gives out addresses there.
        let by_hand =
            "ip link set eth1 up; ip address add 10.214.78.9/24 dev eth1; ping -c 1 -W 1 10.214.78.255";
        output(&mut scene.shell(id).await, by_hand).await;
        let before = until(&scene, id, "its address is shown", |seen| {
            seen.lan_address.is_some()
        })
        .await;

        client.revert(context, id, moment).await.expect("it goes back");
        let is_back =
            |seen: &Instance| seen.started_at > before.started_at && seen.progress == Some(Progress::Ready);
        assert_eq!(until(&scene, id, "it is back", is_back).await.lan_address, None);
        let cards = output(&mut scene.shell(id).await, "ls /sys/class/net").await;
        assert!(cards.contains("eth1"), "{cards}");
    }
}
