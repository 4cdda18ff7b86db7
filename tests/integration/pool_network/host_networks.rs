//! Pool networking alongside the host's other networks and network services: LANs, containers, VPNs, DHCP
//! servers and firewalls. Every peer is a network namespace that the test creates.

use api::client::{GuestStream, RequestContext};
use api::{CreateInstance, ErrorCode, Instance, PortForwardSpec, RunState, StopInstance};
use support::{AgentOptions, AgentProcess, ExecTarget, Process, TestHost, run, wait_until, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, agent_client, guest_http_get};
use crate::failover::wait_for_instance;
use crate::guest_console::run_in_guest;

const PAGE: &str = "a stand-in's page";

fn run_script(netns: &TestHost, script: &str) {
    run(netns.command("sh").args(["-ec", script])).unwrap_or_else(|error| panic!("{script}: {error}"));
}

fn http_get(netns: &TestHost, target: &str) -> String {
    let mut curl = netns.command("curl");
    curl.args(["-s", "--noproxy", "*", "--connect-timeout", "2", "-m", "10"]);
    run(curl.arg(format!("http://{target}/"))).unwrap_or_default()
}

fn wait_for_page(netns: &TestHost, target: &str, text: &str) {
    let is_served = || http_get(netns, target).contains(text).then_some(());
    wait_until(&format!("{target} serves its page"), SETTLE_TIMEOUT, is_served).expect("page is served");
}

async fn wait_for_page_in_guest(guest: &mut GuestStream, target: &str) {
    let is_served = async || guest_http_get(guest, target).await.contains(PAGE).then_some(());
    let served = wait_until_async("the guest reaches a peer", SETTLE_TIMEOUT, is_served).await;
    served.unwrap_or_else(|error| panic!("{target}: {error}"));
}

async fn assert_blocked(guest: &mut GuestStream, target: &str) {
    let page = run_in_guest(
        guest,
        &format!("timeout 2 wget -q -O - http://{target}/ || echo $((6*7)) is no page"),
    )
    .await;
    assert!(page.contains("42 is no page"), "{target}: {page}");
}

/// A web server behind one of the host's interfaces.
struct Peer {
    _server: Process,
    netns: TestHost,
}

impl Peer {
    /// Connects a new peer to `interface`. The host gets `NETWORK.1/24` and the peer `NETWORK.2/24`.
    fn new(host_netns: &TestHost, interface: &str, network: &str) -> Self {
        let netns = TestHost::new().expect("peer namespace is created");
        host_netns
            .add_veth_pair(interface, &netns, "nic")
            .expect("peer is connected");
        run_script(
            host_netns,
            &format!("ip address add {network}.1/24 dev {interface}"),
        );
        run_script(
            &netns,
            &format!("ip address add {network}.2/24 dev nic; ip route add default via {network}.1"),
        );
        std::fs::write(netns.dir().join("index.html"), PAGE).expect("page is written");
        let mut server = netns.command("busybox");
        server.args(["httpd", "-f", "-h"]).arg(netns.dir());
        let server = Process::start("httpd", &mut server, &netns.dir().join("log")).expect("httpd starts");
        wait_for_page(host_netns, &format!("{network}.2"), PAGE);
        Self {
            _server: server,
            netns,
        }
    }
}

/// Starts a DHCP server for the LAN that binds the wildcard address, as dnsmasq does by default.
fn start_lan_dhcp_server(netns: &TestHost, with_dhcpv6: bool) -> Process {
    let log = netns.dir().join("lan-dhcp.log");
    let mut dnsmasq = netns.command("dnsmasq");
    dnsmasq.args([
        "--no-daemon",
        "--conf-file=/dev/null",
        "--port=0",
        "--no-ping",
        "--leasefile-ro",
    ]);
    dnsmasq.args(["--interface=lan0", "--dhcp-range=192.168.7.50,192.168.7.50"]);
    dnsmasq.args(with_dhcpv6.then_some("--dhcp-range=2001:db8:7::50,2001:db8:7::50"));
    let server = Process::start("dnsmasq", &mut dnsmasq, &log).expect("dnsmasq starts");
    let has_started = || {
        std::fs::read_to_string(&log)
            .ok()
            .filter(|log| log.contains("IP range"))
    };
    wait_until("the LAN's DHCP server is running", SETTLE_TIMEOUT, has_started)
        .expect("dnsmasq logs its address range");
    server
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn guests_reach_the_lan_but_no_containers_vpn_peers_or_link_local_addresses() {
        let mut host = AgentHost::new();
        let netns = &host.netns;
        run_script(netns, "echo 0 >/proc/sys/net/ipv4/ip_forward");
        let lan = Peer::new(netns, "lan0", "192.168.7");
        let _second_lan = Peer::new(netns, "lan1", "192.168.8");
        let container = Peer::new(netns, "podman0", "10.88.0");
        let _bridged = Peer::new(netns, "port0", "10.89.0");
        let vpn = Peer::new(netns, "tailscale0", "198.51.100");
        run_script(&lan.netns, "ip address add 169.254.77.7/32 dev nic");
        run_script(
            &vpn.netns,
            "ip address add 100.64.0.7/32 dev nic; ip address add 203.0.113.7/32 dev nic",
        );
        run_script(
            netns,
            "ip address flush dev port0; ip link add shop up type bridge; ip link set port0 master shop
             ip address add 10.89.0.1/24 dev shop
             ip route add 169.254.77.7 dev lan0; ip route add 100.64.0.7 dev tailscale0
             nft 'table ip engine { chain nat { type nat hook prerouting priority dstnat; \
                  fib daddr type local tcp dport 9000 dnat to 10.88.0.2:80; }; }'",
        );
        let id = host.create_with_open_port("web-1", None, true).await;
        let ready = host.wait_until_ready(id).await;
        let mut guest = host.shell(id).await;

        wait_for_page_in_guest(&mut guest, "192.168.7.2").await;
        for target in [
            "10.88.0.2",
            "10.89.0.2",
            "198.51.100.2",
            "100.64.0.7",
            "169.254.77.7",
        ] {
            wait_for_page(netns, target, PAGE);
            assert_blocked(&mut guest, target).await;
        }
        wait_for_page(&lan.netns, "192.168.7.1:9000", PAGE);
        assert_blocked(&mut guest, "192.168.7.1:9000").await;

        // Containers and VPN peers with private addresses still reach the instance's open port, and containers the LAN.
        let port = ready.ports[0].host;
        wait_for_page(&container.netns, &format!("10.88.0.1:{port}"), "web-1");
        assert_eq!(http_get(&vpn.netns, &format!("198.51.100.1:{port}")), "");
        run_script(&vpn.netns, "ip route add 198.51.100.1 dev nic src 100.64.0.7");
        wait_for_page(&vpn.netns, &format!("198.51.100.1:{port}"), "web-1");
        wait_for_page(&container.netns, "192.168.7.2", PAGE);
        assert_eq!(
            http_get(&lan.netns, "192.168.8.2"),
            "",
            "the host must not route between its LANs"
        );

        // Route the way a Tailscale exit node does.
        run_script(
            netns,
            "ip route add default via 198.51.100.2 table 52; ip rule add pref 5270 lookup 52",
        );
        wait_for_page_in_guest(&mut guest, "203.0.113.7").await;
        for target in ["198.51.100.2", "100.64.0.7"] {
            assert_blocked(&mut guest, target).await;
        }
        run_script(netns, "ip rule delete pref 5270");

        host.agent.kill();
        host.agent.add_argument("--allow-interface=podman0");
        host.agent
            .restart(ExecTarget::TestHost(netns))
            .expect("agent restarts");
        wait_for_page_in_new_shell(&host, id, "192.168.7.1:9000").await;
        assert_blocked(&mut host.shell(id).await, "10.89.0.2").await;
    }

    async fn wait_for_page_in_new_shell(host: &AgentHost, id: Uuid, target: &str) {
        let has_console = async || host.client.console(&host.context, id).await.ok();
        wait_until_async("the console is available again", SETTLE_TIMEOUT, has_console)
            .await
            .expect("console opens");
        wait_for_page_in_guest(&mut host.shell(id).await, target).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pool_networking_coexists_with_a_lan_dhcp_server_a_vpn_and_a_partial_firewall() {
        let netns = TestHost::new().expect("host namespace is created");
        let lan = Peer::new(&netns, "lan0", "192.168.7");
        let vpn = Peer::new(&netns, "tun0", "10.8.0");
        run_script(&vpn.netns, "ip address add 203.0.113.7/32 dev nic");
        run_script(
            &netns,
            "ip route add 0.0.0.0/1 via 10.8.0.2; ip route add 128.0.0.0/1 via 10.8.0.2
             iptables -A INPUT -m conntrack --ctstate INVALID -j DROP",
        );
        let server = start_lan_dhcp_server(&netns, true);
        let host = AgentHost::in_netns(netns, None);
        let id = host.create_instance("web-1", None).await;
        let ready = host.wait_until_ready(id).await;
        assert_eq!(
            (ready.failure, ready.ipv6),
            (None, None),
            "the LAN's server owns the DHCPv6 port"
        );
        let address = ready.address.expect("instance has a pool address").to_string();
        wait_for_page(&host.netns, &address, "web-1");
        let mut guest = host.shell(id).await;
        wait_for_page_in_guest(&mut guest, "203.0.113.7").await;
        assert_blocked(&mut guest, "10.8.0.2").await;

        // Now start the LAN's server after the agent's. Both DHCP clients broadcast from the same address and
        // port.
        drop(server);
        let _server = start_lan_dhcp_server(&host.netns, false);
        for _ in 0..2 {
            let lease = "busybox udhcpc -f -q -n -t 10 -T 2 -s /bin/true";
            run_script(
                &lan.netns,
                &format!("{lease} -i nic 2>&1 | grep 'lease of 192.168.7.50'"),
            );
            let leased = run_in_guest(&mut guest, &format!("{lease} -B -i eth0")).await;
            assert!(leased.contains(&format!("lease of {address}")), "{leased}");
        }
        // A renewal is sent by unicast. Count the reply on the wire, because udhcpc would hide a failure by
        // falling back to broadcast.
        let client = "udhcpc -f -i eth0 -s /bin/true >/log 2>&1 & until grep -q lease /log; do sleep 1; done";
        run_in_guest(&mut guest, client).await;
        run_script(
            &host.netns,
            "nft 'table ip probe { \
               chain requests { type filter hook prerouting priority -400; ip daddr 255.255.255.255 drop; }; \
               chain answers { type filter hook postrouting priority 400; udp sport 67 counter; }; }'",
        );
        run_in_guest(&mut guest, "kill -USR1 $!").await;
        let is_answered = || {
            let counted = host.exec("nft", &["list", "chain", "ip", "probe", "answers"]);
            (counted.contains("packets") && !counted.contains("packets 0")).then_some(())
        };
        wait_until("the renewal is answered", SETTLE_TIMEOUT, is_answered).expect("DHCP reply is counted");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_forwarding_setting_is_respected_and_restored() {
        for was_router in [true, false] {
            let host = AgentHost::new();
            let netns = &host.netns;
            let before = format!("{}\n", u8::from(was_router));
            run_script(
                netns,
                &format!("echo {} >/proc/sys/net/ipv4/ip_forward", before.trim()),
            );
            let lan = Peer::new(netns, "lan0", "192.168.7");
            let _second_lan = Peer::new(netns, "lan1", "192.168.8");
            let id = host.create_instance("web-1", None).await;
            wait_for_instance(&host, id, "the instance is running", |instance| {
                !instance.ports.is_empty()
            })
            .await;
            assert_eq!(http_get(&lan.netns, "192.168.8.2").contains(PAGE), was_router);

            let stopped = host.client.stop(&host.context, id, &StopInstance::force()).await;
            stopped.expect("stop is accepted");
            let is_clean = || {
                let remains = host.exec("nft", &["list", "tables"]) + &host.exec("ip", &["rule"]);
                (!remains.contains("millpond") && !remains.contains("proto 77")).then_some(())
            };
            wait_until("the firewall rules are removed", SETTLE_TIMEOUT, is_clean).expect("cleanup finishes");
            assert_eq!(
                host.exec("cat", &["/proc/sys/net/ipv4/ip_forward"]).trim(),
                before.trim()
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn port_forwards_change_without_a_restart_in_pool_networking() {
        let host = AgentHost::new();
        let id = host.create_instance("web-1", None).await;
        assert!(host.wait_until_ready(id).await.address.is_some());
        change_port_forwards(&host, id).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn user_mode_port_forwards_change_without_a_restart() {
        let netns = TestHost::new().expect("host namespace is created");
        // An administrator who chooses user mode needs no rules in the host's firewall.
        run_script(
            &netns,
            "iptables -N FW; iptables -A FW -j DROP; iptables -A FORWARD -j FW",
        );
        let options = AgentOptions {
            with_tiny_image: true,
            arguments: ["--network", "user"].map(str::to_owned).to_vec(),
            ..AgentOptions::default()
        };
        let host = AgentHost {
            agent: AgentProcess::start(ExecTarget::TestHost(&netns), options).expect("agent starts"),
            client: agent_client(&netns),
            context: RequestContext::new("network"),
            netns,
        };

        let id = host.create_instance("web-1", None).await;
        assert_eq!(host.wait_until_ready(id).await.failure, None);
        change_port_forwards(&host, id).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn route_conflict_fails_the_start_and_is_named() {
        let host = AgentHost::new();
        run_script(&host.netns, "ip route add 10.0.0.0/8 dev eth0");
        let id = host.create_instance("web-1", None).await;
        let instance = wait_for_instance(&host, id, "the start fails", |instance| {
            instance.failure.is_some()
        })
        .await;
        assert_ne!(instance.state, RunState::Running);
        let cause = instance.failure.expect("failure is reported").message;
        assert!(cause.contains("overlaps the pool network 10."), "{cause}");
    }

    async fn request_ports(
        host: &AgentHost,
        id: Uuid,
        ports: &[PortForwardSpec],
    ) -> Result<Instance, ErrorCode> {
        let mut instance = host
            .client
            .instance(&host.context, id)
            .await
            .expect("instance exists");
        instance.spec.ports = ports.to_vec();
        let change = CreateInstance {
            generation: instance.generation + 1,
            spec: instance.spec,
            start: false,
        };
        let changed = host.client.create(&host.context, id, &change).await;
        changed.map_err(|error| error.to_api().code)
    }

    /// Adds, opens, renumbers and removes port forwards of a running instance that forwards port 80.
    async fn change_port_forwards(host: &AgentHost, id: Uuid) {
        let host_port = &host.netns;
        let lan = Peer::new(host_port, "lan0", "192.168.7");
        let before = host.wait_until_ready(id).await;
        run_in_guest(&mut host.shell(id).await, "httpd -p 81 -h /www").await;
        let forward = |guest, host_port, open| PortForwardSpec {
            guest,
            host: host_port,
            open,
            public: false,
        };
        let web = forward(80, None, false);
        let wait_until_closed = |netns: &TestHost, target: &str| {
            wait_until("the port is closed", SETTLE_TIMEOUT, || {
                http_get(netns, target).is_empty().then_some(())
            })
            .expect("port closes");
        };

        request_ports(host, id, &[web, forward(81, Some(8081), false)])
            .await
            .expect("port forward is added");
        wait_for_page(host_port, "127.0.0.1:8081", "web-1");
        assert_eq!(http_get(&lan.netns, "192.168.7.1:8081"), "");

        request_ports(host, id, &[web, forward(81, Some(8081), true)])
            .await
            .expect("port forward is opened");
        wait_for_page(&lan.netns, "192.168.7.1:8081", "web-1");

        let mut httpd = host_port.command("busybox");
        httpd
            .args(["httpd", "-f", "-p", "8082", "-h"])
            .arg(lan.netns.dir());
        let _httpd =
            Process::start("httpd", &mut httpd, &host_port.dir().join("httpd.log")).expect("httpd starts");
        wait_for_page(host_port, "127.0.0.1:8082", PAGE);
        let taken = request_ports(host, id, &[web, forward(81, Some(8082), true)]).await;
        assert_eq!(taken.err(), Some(ErrorCode::PortTaken));

        request_ports(host, id, &[web, forward(81, Some(8083), true)])
            .await
            .expect("host port is changed");
        wait_for_page(&lan.netns, "192.168.7.1:8083", "web-1");
        wait_until_closed(&lan.netns, "192.168.7.1:8081");

        request_ports(host, id, &[web, forward(81, Some(8083), false)])
            .await
            .expect("port forward is made private");
        if host.info().await.network == api::NetworkMode::Pool {
            assert_eq!(
                http_get(&lan.netns, "192.168.7.1:8083"),
                "",
                "closed before the request returns"
            );
        }
        wait_until_closed(&lan.netns, "192.168.7.1:8083");
        wait_for_page(host_port, "127.0.0.1:8083", "web-1");

        request_ports(host, id, &[web])
            .await
            .expect("port forward is removed");
        wait_until_closed(host_port, "127.0.0.1:8083");
        let after = host.wait_until_ready(id).await;
        assert_eq!(
            (after.started_at, &after.ports),
            (before.started_at, &before.ports)
        );
        wait_for_page(host_port, &format!("127.0.0.1:{}", after.ports[0].host), "web-1");
    }
}
