//! Pool networking on a single host, with real guests: addresses, DNS, port forwards, firewall isolation, LAN
//! interfaces, and a host whose own firewall blocks them.

mod host_networks;
mod lan_networks;
mod rehearsals;
mod switched_nics;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use api::{
    BootProgress, CapabilityName, CapabilityState, CreateInstance, DiskSpec, ErrorCode, Instance,
    InstanceSpec, LanNetwork, Mib, NetworkMode, NetworkSpec, RunState, StopInstance, TakeSnapshot,
};
use futures::future::try_join_all;
use support::{ExecTarget, Process, run, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, SETTLE_TIMEOUT, guest_http_get};
use crate::failover::wait_for_instance;
use crate::guest_console::run_in_guest;

#[tokio::test(flavor = "multi_thread")]
async fn lan_interface_gets_a_dhcp_address_and_cannot_spoof_its_mac() {
    const LAN_PEER_IP: &str = "10.214.77.1";
    const GUEST_IP: &str = "10.214.77.9";
    const LEASED_ONLY_IP: &str = "10.214.77.10";
    let host = AgentHost::new();
    check_start_fails_without_a_lan(&host).await;

    // The test's end of the host's veth pair acts as the LAN.
    let lan_interface = host.netns.veth_name();
    run(Command::new("ip").args([
        "address",
        "add",
        &format!("{LAN_PEER_IP}/24"),
        "dev",
        &lan_interface,
    ]))
    .expect("LAN address is assigned");
    let config_dir = tempfile::tempdir().expect("temporary directory is created");
    let leases = config_dir.path().join("leases");
    let udhcpd_config = format!(
        "start {GUEST_IP}\nend {GUEST_IP}\ninterface {lan_interface}\nlease_file {}\npidfile {}\noption subnet 255.255.255.0\n",
        leases.display(),
        config_dir.path().join("pid").display()
    );
    let file = config_dir.path().join("udhcpd.conf");
    std::fs::write(&file, udhcpd_config).expect("udhcpd config is written");
    std::fs::write(&leases, "").expect("lease file is created");
    let mut server = Command::new("busybox");
    server.args(["udhcpd", "-f", "-S"]).arg(&file);
    let server =
        Process::start("udhcpd", &mut server, &config_dir.path().join("log")).expect("udhcpd starts");
    host.exec("ip", &["route", "add", "default", "dev", "eth0"]);
    let id = host
        .create_instance_with("web-1", |spec| spec.networks.push(lan_network()))
        .await;
    host.wait_until_ready(id).await;
    let mut guest = host.shell(id).await;
    let wait_for_lease = format!("until ip address show eth1 | grep -q {GUEST_IP}; do sleep 1; done");
    run_in_guest(&mut guest, &wait_for_lease).await;
    let pinged = run_in_guest(&mut guest, &format!("ping -c 1 -W 5 {LAN_PEER_IP}")).await;
    assert!(pinged.contains(" 0% packet loss"), "{pinged}");
    let page = run(Command::new("curl").args(["-s", "-m", "10", &format!("http://{GUEST_IP}/")]))
        .expect("guest serves its page on the LAN");
    assert!(page.contains("<h1>web-1</h1>"), "{page}");
    let has_lan_address =
        |address: &'static str| move |instance: &Instance| instance.lan_address == address.parse().ok();
    wait_for_instance(
        &host,
        id,
        "the LAN address is reported",
        has_lan_address(GUEST_IP),
    )
    .await;

    // Many guests send nothing from a leased address. The agent must report it anyway.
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
        format!("--interface={lan_interface}"),
        format!("--dhcp-range={LEASED_ONLY_IP},{LEASED_ONLY_IP}"),
    ]);
    let _router =
        Process::start("dnsmasq", &mut router, &config_dir.path().join("log")).expect("dnsmasq starts");
    run_in_guest(&mut guest, "udhcpc -f -q -i eth1 -s /bin/true").await;
    wait_for_instance(
        &host,
        id,
        "the newly leased address is reported",
        has_lan_address(LEASED_ONLY_IP),
    )
    .await;

    let change_mac = "ip link set eth1 down; ip link set eth1 address 02:00:00:00:00:77; ip link set eth1 up";
    let spoofed = run_in_guest(&mut guest, &format!("{change_mac}; ping -c 1 -W 2 {LAN_PEER_IP}")).await;
    assert!(spoofed.contains("100% packet loss"), "{spoofed}");
    let neighbour_table = run(Command::new("ip").args(["neigh", "show", "dev", &lan_interface]))
        .expect("neighbour table is listed");
    assert!(
        neighbour_table.contains(GUEST_IP) && !neighbour_table.contains("02:00:00:00:00:77"),
        "{neighbour_table}"
    );

    check_stop_removes_interfaces_and_rules(&host, id).await;
}

async fn check_start_fails_without_a_lan(host: &AgentHost) {
    let early_id = host
        .create_instance_with("early-1", |spec| spec.networks.push(lan_network()))
        .await;
    let failed = wait_until_async(
        "the instance reports that there is no LAN",
        SETTLE_TIMEOUT,
        async || {
            let instance = host.client.instance(&host.context, early_id).await.ok()?;
            instance
                .failure
                .filter(|failure| failure.code == ErrorCode::NoNetwork)
        },
    );
    assert!(
        failed
            .await
            .expect("instance fails to start")
            .message
            .contains("no default route")
    );
}

async fn check_stop_removes_interfaces_and_rules(host: &AgentHost, id: Uuid) {
    let force = StopInstance::force();
    let stop = host.client.stop(&host.context, id, &force);
    stop.await.expect("stop is accepted");
    let clean = wait_until_async(
        "all interfaces and firewall rules are removed",
        SETTLE_TIMEOUT,
        async || {
            let remains = host.exec("ip", &["-br", "link"]) + &host.exec("nft", &["list", "tables"]);
            (!remains.contains("pond")).then_some(())
        },
    );
    clean.await.expect("cleanup finishes");
}

fn lan_network() -> NetworkSpec {
    NetworkSpec {
        lan: Some(LanNetwork::default()),
        ..NetworkSpec::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn port_of_a_deleted_instance_is_immediately_reusable() {
    use api::RunState::{Failed, Running};

    let host = AgentHost::new();
    // The last instance requests no port, and gets the one last used under its name.
    for requested in [Some(8080), Some(8080), None] {
        let id = host
            .create_instance_with("web-1", |spec| spec.ports[0].host = requested)
            .await;
        let current = async || host.client.instance(&host.context, id).await.ok();
        let started = wait_until_async(
            "the instance is running or has failed",
            SETTLE_TIMEOUT,
            async || {
                current()
                    .await
                    .filter(|current| matches!(current.state, Running | Failed))
            },
        );
        let started = started.await.expect("start attempt finishes");
        assert_eq!(started.failure, None);
        assert_eq!(started.ports[0].host, 8080);
        host.client
            .delete(&host.context, id)
            .await
            .expect("delete is accepted");
        let gone = wait_until_async("the instance is deleted", SETTLE_TIMEOUT, async || {
            current().await.is_none().then_some(())
        });
        gone.await.expect("deletion finishes");
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn guest_without_a_serial_console_is_ready_when_its_port_responds() {
        let host = AgentHost::new();
        let path = host.agent.state_dir().join("images/manifests/tiny-linux.json");
        let manifest = std::fs::read_to_string(&path).expect("image manifest is read");
        let without_console = manifest.replace("console=ttyS0", "8250.nr_uarts=0");
        std::fs::write(&path, without_console).expect("image manifest is written");
        let ready = host
            .wait_until_ready(host.create_instance("box", None).await)
            .await;
        assert_eq!(
            ready.boot_ms, None,
            "there is no boot time without a login prompt"
        );
        let page = host.http_get(&format!("127.0.0.1:{}", ready.ports[0].host));
        assert!(page.contains("<h1>box</h1>"), "{page}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ipv6_works_and_addresses_of_deleted_instances_are_reused() {
        let host = AgentHost::new();
        let same_group = host.create_instance("web-1", None).await;
        let other_group = host.create_instance("db-1", Some("db")).await;
        let first = host.create_instance("web-2", None).await;
        let ready = host.wait_until_ready(first).await;
        let address = ready.address.expect("instance has an address").to_string();
        let ipv6 = format!("[{}]", ready.ipv6.expect("instance has an IPv6 address"));
        let wait_for_page = async |name: &str| {
            let page = format!("<h1>{name}</h1>");
            for address in [&address, &ipv6] {
                let reachable = wait_until_async(
                    "the guest responds at both addresses",
                    SETTLE_TIMEOUT,
                    async || host.http_get(address).contains(&page).then_some(()),
                );
                reachable.await.expect("guest is reachable");
            }
        };
        wait_for_page("web-2").await;

        // IPv6 follows the same rules: the same group is reachable, other groups are not.
        host.wait_until_ready(same_group).await;
        let mut guest = host.shell(same_group).await;
        let found = run_in_guest(&mut guest, "nslookup web-2").await;
        assert!(found.contains(ipv6.trim_matches(['[', ']'])), "{found}");
        // The guest has an IPv6 address only after the host has advertised the network.
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while !guest_http_get(&mut guest, &ipv6).await.contains("<h1>web-2</h1>") {
            assert!(Instant::now() < deadline, "the page is not reachable over IPv6");
        }
        let blocked = host
            .wait_until_ready(other_group)
            .await
            .ipv6
            .expect("instance has an IPv6 address");
        let page = guest_http_get(&mut guest, &format!("[{blocked}]")).await;
        assert!(page.contains("42 is no page"), "{page}");

        let deleted = host.client.delete(&host.context, first).await;
        deleted.expect("delete is accepted");
        let gone = wait_until_async(
            "the instance and its interface are removed",
            SETTLE_TIMEOUT,
            async || {
                // The address is reserved until the record is removed, which happens last.
                host.client.instance(&host.context, first).await.err()?;
                let interfaces = host.exec("ip", &["-br", "link"]);
                (interfaces.matches("pond").count() == 2).then_some(())
            },
        );
        gone.await.expect("cleanup finishes");
        let second = host.create_instance("web-3", None).await;
        let assigned = host.wait_until_ready(second).await.address;
        assert_eq!(assigned.expect("instance has an address").to_string(), address);
        wait_for_page("web-3").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rollback_with_changed_nics_reboots_and_clears_the_lan_address() {
        let host = AgentHost::new();
        let (client, context) = (&host.client, &host.context);
        host.exec("ip", &["route", "add", "default", "dev", "eth0"]);
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = host.create_instance_with("web-1", with_disk).await;
        let mut spec = host.wait_until_ready(id).await.spec;
        let (snapshot_id, snapshot_request) = (
            Uuid::now_v7(),
            TakeSnapshot {
                name: "without a card".to_owned(),
                without_identity: false,
                memory: true,
            },
        );
        client
            .take_snapshot(context, id, snapshot_id, &snapshot_request)
            .await
            .expect("snapshot starts");
        let is_taken = |instance: &Instance| {
            instance
                .snapshots
                .iter()
                .any(|snapshot| snapshot.memory_mib.is_some())
        };
        wait_for_instance(&host, id, "the snapshot is complete", is_taken).await;
        client
            .stop(context, id, &StopInstance::force())
            .await
            .expect("stop is accepted");
        wait_for_instance(&host, id, "the instance has stopped", |instance| {
            instance.state == RunState::Stopped
        })
        .await;
        spec.networks.push(lan_network());
        let change = CreateInstance {
            generation: 2,
            spec,
            start: true,
        };
        let changed = client
            .create(context, id, &change)
            .await
            .expect("spec is updated");
        assert!(changed.snapshots[0].memory_is_unfit);
        host.wait_until_ready(id).await;
        // This LAN has no DHCP server.
        let set_static_ip =
            "ip link set eth1 up; ip address add 10.214.78.9/24 dev eth1; ping -c 1 -W 1 10.214.78.1";
        run_in_guest(&mut host.shell(id).await, set_static_ip).await;
        let before = wait_for_instance(&host, id, "the LAN address is reported", |instance| {
            instance.lan_address.is_some()
        })
        .await;

        client
            .revert(context, id, snapshot_id)
            .await
            .expect("rollback is accepted");
        let has_rebooted = |instance: &Instance| {
            instance.started_at > before.started_at && instance.progress == Some(BootProgress::Ready)
        };
        assert_eq!(
            wait_for_instance(&host, id, "the instance has rebooted", has_rebooted)
                .await
                .lan_address,
            None
        );
        let interfaces = run_in_guest(&mut host.shell(id).await, "ls /sys/class/net").await;
        assert!(interfaces.contains("eth1"), "{interfaces}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instances_resolve_each_other_and_cannot_reach_their_host() {
        let mut host = AgentHost::new();
        let info = host.info().await;
        assert_eq!(info.network, NetworkMode::Pool, "{:?}", info.capabilities);
        // Mimic Docker, which drops all forwarded traffic except what the `DOCKER-USER` chain accepts.
        let docker = "iptables -N DOCKER-USER && iptables -A DOCKER-USER -j RETURN && iptables -I FORWARD -j DOCKER-USER && iptables -P FORWARD DROP";
        run(host.netns.command("sh").args(["-c", docker])).expect("Docker-like rules are installed");
        let first = host.create_instance("web-1", None).await;
        let second = host.create_with_open_port("web-2", None, true).await;
        let other_group = host.create_instance("db-1", Some("db")).await;
        let mut addresses = Vec::new();
        for id in [first, second, other_group] {
            let ready = host.wait_until_ready(id).await;
            addresses.push(ready.address.expect("instance has an address").to_string());
        }
        let [web_1, web_2, db_1] = addresses.as_slice() else {
            panic!("{addresses:?}");
        };

        // The host reaches an instance at its address and at its forwarded port.
        let reachable = wait_until_async("the guest responds at its address", SETTLE_TIMEOUT, async || {
            host.http_get(web_1).contains("<h1>web-1</h1>").then_some(())
        });
        reachable.await.expect("guest is reachable");
        let host_port = host.wait_until_ready(second).await.ports[0].host;
        let page = host.http_get(&format!("127.0.0.1:{host_port}"));
        assert!(page.contains("<h1>web-2</h1>"), "{page}");

        // An open port is reachable from the host's network, and from the host at its external address. Other
        // forwarded ports are not.
        let url = format!("http://{}:{host_port}/", host.netns.address());
        let page =
            run(Command::new("curl").args(["-s", "-m", "10", &url])).expect("open port serves the page");
        assert!(page.contains("<h1>web-2</h1>"), "{page}");
        let page = host.http_get(&format!("{}:{host_port}", host.netns.address()));
        assert!(page.contains("<h1>web-2</h1>"), "{page}");
        let blocked = host.wait_until_ready(first).await.ports[0].host;
        let blocked_url = format!("http://{}:{blocked}/", host.netns.address());
        assert!(run(Command::new("curl").args(["-s", "-m", "3", &blocked_url])).is_err());

        // An instance of the same group resolves it by name and reaches it.
        let mut guest = host.shell(first).await;
        for name in ["web-2", "web-2.pool.internal"] {
            let found = run_in_guest(&mut guest, &format!("nslookup {name}")).await;
            assert!(found.contains(web_2), "{name}: {found}");
        }
        let page = guest_http_get(&mut guest, web_2).await;
        assert!(page.contains("<h1>web-2</h1>"), "{page}");

        // Instances of other groups are blocked, and so are the host's own services, even one that listens on all
        // addresses.
        assert!(host.http_get(db_1).contains("<h1>db-1</h1>"));
        let mut server = host.netns.command("busybox");
        server.args(["httpd", "-f", "-p", "8000", "-h", "/usr/share/doc/passt"]);
        let server = Process::start("httpd", &mut server, &host.netns.dir().join("server.log"));
        let _server = server.expect("httpd starts");
        let gateway = web_1.split('.').take(2).collect::<Vec<_>>().join(".") + ".0.1:8000";
        let host_endpoint = format!("{}:8000", host.netns.address());
        let listening = wait_until_async("the host's web server responds", SETTLE_TIMEOUT, async || {
            host.exec("curl", &["-sI", &host_endpoint])
                .contains("HTTP/1")
                .then_some(())
        });
        listening.await.expect("web server is reachable");
        for blocked in [db_1, &gateway, &host_endpoint] {
            let page = guest_http_get(&mut guest, blocked).await;
            assert!(page.contains("42 is no page"), "{blocked}: {page}");
        }

        // Packets with another instance's source address are dropped.
        let spoof = format!(
            "ip addr add {web_2}/32 dev eth0; ping -c 1 -W 2 -I {web_2} {db_1}; ip addr del {web_2}/32 dev eth0"
        );
        let spoofed = run_in_guest(&mut guest, &spoof).await;
        assert!(spoofed.contains("100% packet loss"), "{spoofed}");

        // A restarted agent restores the firewall rules and dnsmasq.
        host.agent.kill();
        host.exec("nft", &["flush", "ruleset"]);
        host.exec("pkill", &["-F", "/run/host-runner/network/dnsmasq.pid"]);
        let place = ExecTarget::TestHost(&host.netns);
        host.agent.restart(place).expect("agent restarts");
        let restored = wait_until_async("the port forward is restored", SETTLE_TIMEOUT, async || {
            let page = host.http_get(&format!("127.0.0.1:{host_port}"));
            page.contains("<h1>web-2</h1>").then_some(())
        });
        restored.await.expect("forwarded port responds");

        let force = StopInstance::force();
        // A restarted guest keeps its address. Stopping the last guest removes all network state.
        let restarted = host.client.restart(&host.context, second, &force);
        restarted.await.expect("restart is accepted");
        let reachable_again = wait_until_async(
            "the guest responds at its address again",
            BOOT_TIMEOUT,
            async || host.http_get(web_2).contains("<h1>web-2</h1>").then_some(()),
        );
        reachable_again.await.expect("guest is reachable");
        for id in [first, second, other_group] {
            let stop = host.client.stop(&host.context, id, &force);
            stop.await.expect("stop is accepted");
        }
        let clean = wait_until_async(
            "all interfaces and firewall rules are removed",
            SETTLE_TIMEOUT,
            async || {
                let remains = host.exec("ip", &["-br", "link"])
                    + &host.exec("nft", &["list", "tables"])
                    + &host.exec("iptables", &["-S", "DOCKER-USER"]);
                (!remains.contains("pond")).then_some(())
            },
        );
        clean.await.expect("cleanup finishes");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn blocking_firewall_is_reported_and_refuses_starts_until_it_admits_guests() {
        let host = AgentHost::new();
        let ruleset = "table ip filter { chain ufw-user-forward {} \n chain FORWARD { type filter hook forward priority 0; policy drop; }\n}";
        let rules = host.netns.dir().join("rules");
        std::fs::write(&rules, ruleset).expect("ruleset file is written");
        let mut nft: Command = host.netns.command("nft");
        run(nft.arg("-f").arg(&rules)).expect("ruleset is loaded");
        let detected = wait_until_async("the agent detects the firewall", SETTLE_TIMEOUT * 2, async || {
            let info = host.info().await;
            (info.network == NetworkMode::User).then_some(info)
        });
        let info = detected.await.expect("firewall is detected");
        let mut capability = info.capabilities.iter();
        let network = capability.find(|capability| capability.name == CapabilityName::Network);
        let network = network.expect("network capability is reported");
        assert_eq!(network.state, CapabilityState::Missing);
        assert!(network.finding.contains("ufw drops guest traffic"), "{network:?}");
        assert_eq!(info.blocking_firewall, Some(api::HostFirewall::Ufw));

        let id = Uuid::now_v7();
        let request = CreateInstance {
            generation: 1,
            spec: InstanceSpec {
                disks: vec![DiskSpec::new(Mib(16))],
                ..InstanceSpec::new("web-1", "tiny-linux", 1, Mib(128))
            },
            start: true,
        };
        let refused = host.client.create(&host.context, id, &request).await;
        let refusal = refused.expect_err("start is refused").to_api();
        assert_eq!(refusal.code, ErrorCode::NoNetwork);
        for part in ["web-1", "ufw drops guest traffic", "host allow-guest-traffic"] {
            assert!(refusal.message.contains(part), "{part}: {refusal:?}");
        }

        host.exec("nft", &["add rule ip filter FORWARD iifname \"pond*\" accept"]);
        let created = wait_until_async("the start is accepted", SETTLE_TIMEOUT, async || {
            host.client.create(&host.context, id, &request).await.ok()
        });
        created.await.expect("repair is detected");
        let running = host.wait_until_ready(id).await;
        assert!(running.address.is_some());

        // Nothing powers off a guest that could not start again.
        let (client, context, snapshot) = (&host.client, &host.context, Uuid::now_v7());
        let request = TakeSnapshot {
            name: "then".to_owned(),
            without_identity: false,
            memory: false,
        };
        let taken = client.take_snapshot(context, id, snapshot, &request).await;
        taken.expect("snapshot starts");
        let is_taken =
            |instance: &Instance| instance.snapshots.iter().any(|taken| taken.consistency.is_some());
        wait_for_instance(&host, id, "the snapshot is taken", is_taken).await;

        host.exec("nft", &["flush chain ip filter FORWARD"]);
        let is_blocked = async || host.info().await.network_blocker().map(drop);
        let detected = wait_until_async("the agent detects the firewall", SETTLE_TIMEOUT * 2, is_blocked);
        detected.await.expect("firewall is detected");

        for result in [
            client.restart(context, id, &StopInstance::force()).await,
            client
                .revert_with_options(context, id, snapshot, &api::RollBack::default())
                .await,
        ] {
            assert_eq!(
                result.expect_err("is refused").to_api().code,
                ErrorCode::NoNetwork
            );
        }
        let instance = client.instance(context, id).await.expect("instance exists");
        assert_eq!(
            (instance.state, instance.started_at),
            (RunState::Running, running.started_at)
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_starts_preferring_one_port_get_distinct_ports() {
        let host = AgentHost::new();
        let (client, context) = (&host.client, &host.context);
        let is_running = |instance: &Instance| instance.state == RunState::Running;
        let mut ids = Vec::new();
        // Each instance has used port 8080, so it prefers that port, but none requests it explicitly any more.
        for name in ["ada", "bob", "cy", "di"] {
            let id = host
                .create_instance_with(name, |spec| spec.ports[0].host = Some(8080))
                .await;
            let mut spec = wait_for_instance(&host, id, "the instance is running", is_running)
                .await
                .spec;
            let stop = StopInstance::force();
            client.stop(context, id, &stop).await.expect("stop is accepted");
            wait_for_instance(&host, id, "the instance has stopped", |instance| {
                instance.state == RunState::Stopped
            })
            .await;
            spec.ports[0].host = None;
            let body = CreateInstance {
                generation: 2,
                spec,
                start: false,
            };
            client.create(context, id, &body).await.expect("spec is updated");
            ids.push(id);
        }
        let starts = ids.iter().map(|id| client.start(context, *id));
        try_join_all(starts).await.expect("all starts are accepted");
        let mut ports = BTreeSet::new();
        for id in &ids {
            ports.insert(
                wait_for_instance(&host, *id, "the instance is running again", is_running)
                    .await
                    .ports[0]
                    .host,
            );
        }
        assert!(ports.len() == ids.len() && ports.contains(&8080), "{ports:?}");
    }
}
