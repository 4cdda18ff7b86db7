//! Sends real packets through the rules, with network namespaces standing in for the host, its guests and the LAN.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::time::Duration;

use api::{FirewallHits, PortForward, VirtualIpPort};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use support::{TestHost, run, wait_until};

use super::{FilteredPort, PROBE_MARK, PacketFilter, Policy};
use crate::network::firewall::{self, tests::nic};
use crate::network::{NetworkPlan, conntrack};
use crate::state::port_forwards::Transport;

/// How long a packet that should pass may take.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a packet that should be dropped is waited for. Shorter than TCP's first retransmission.
const SILENCE: Duration = Duration::from_millis(100);

/// Runs `work` in the network namespace of `host`. Its sockets and child processes stay there.
fn inside<T: Send>(host: &TestHost, work: impl FnOnce() -> T + Send) -> T {
    let namespace = File::open(format!("/run/netns/{}", host.namespace())).unwrap();
    let enter_and_work = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        work()
    };
    std::thread::scope(|scope| scope.spawn(enter_and_work).join().unwrap())
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(work)
}

fn shell(namespace: &TestHost, script: &str) {
    run(namespace.command("sh").args(["-ec", script])).unwrap();
}

fn listen(host: &TestHost, port: u16) -> TcpListener {
    inside(host, || TcpListener::bind(("::", port)).unwrap())
}

fn udp_socket(host: &TestHost, address: &str) -> UdpSocket {
    inside(host, || UdpSocket::bind(address).unwrap())
}

fn connect(from: &TestHost, to: &str, timeout: Duration) -> Result<(), ErrorKind> {
    let to: SocketAddr = to.parse().unwrap();
    inside(from, || {
        TcpStream::connect_timeout(&to, timeout)
            .map(drop)
            .map_err(|error| error.kind())
    })
}

#[track_caller]
fn assert_connects(from: &TestHost, to: &str) {
    assert_eq!(connect(from, to, TIMEOUT), Ok(()), "{to}");
}

#[track_caller]
fn assert_dropped(from: &TestHost, to: &str) {
    assert_eq!(connect(from, to, SILENCE), Err(ErrorKind::TimedOut), "{to}");
}

/// Sends a datagram, and returns its sender as `receiver` sees it if it arrives.
fn send(sender: &UdpSocket, to: &str, receiver: &UdpSocket, timeout: Duration) -> Option<String> {
    sender.send_to(b"x", to).unwrap();
    receiver.set_read_timeout(Some(timeout)).unwrap();
    receiver
        .recv_from(&mut [0])
        .ok()
        .map(|(_, from)| from.to_string())
}

#[track_caller]
fn assert_round_trip(client: &UdpSocket, to: &str, server: &UdpSocket) {
    let from = send(client, to, server, TIMEOUT).expect("the request arrives");
    assert_eq!(send(server, &from, client, TIMEOUT).as_deref(), Some(to));
}

fn policy(number: u8, group: &Value, own: &Value) -> Policy {
    Policy {
        instance: nic(number, None).instance,
        group: serde_json::from_value(group.clone()).unwrap(),
        own: serde_json::from_value(own.clone()).unwrap(),
    }
}

fn tcp_rule(direction: &str, action: &str, ports: &str) -> Value {
    json!({"direction": direction, "action": action, "protocol": "tcp", "ports": ports})
}

fn with(mut rule: Value, field: &str, value: impl Into<Value>) -> Value {
    rule[field] = value.into();
    rule
}

/// A host with the guests 10.77.1.1 and 10.77.1.2, and a computer on its LAN at 192.0.2.2.
struct Pool {
    host: TestHost,
    guests: [TestHost; 2],
    lan: TestHost,
    plan: NetworkPlan,
    filter: PacketFilter,
}

impl Pool {
    fn new(groups: [&str; 2]) -> Self {
        let [host, first, second, lan] = [(); 4].map(|()| TestHost::new().unwrap());
        shell(
            &host,
            "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding; echo 0 >ipv6/conf/default/accept_dad",
        );
        for (guest, number) in [(&first, 1), (&second, 2)] {
            let tap = format!("pond77-1-{number}");
            host.add_veth_pair(&tap, guest, "nic").unwrap();
            shell(
                &host,
                &format!(
                    "ip address add 10.77.0.1/32 dev {tap}; ip route add 10.77.1.{number} dev {tap}
                 ip address add fe80::1/64 dev {tap} nodad; ip route add fd77::1:{number} dev {tap}"
                ),
            );
            shell(guest, &format!(
                "ip address add 10.77.1.{number}/32 dev nic; ip route replace default via 10.77.0.1 dev nic onlink
                 ip address add fe80::2/64 dev nic nodad; ip address add fd77::1:{number}/128 dev nic nodad
                 ip -6 route add default via fe80::1 dev nic"
            ));
        }
        host.add_veth_pair("lan0", &lan, "nic").unwrap();
        shell(&host, "ip address add 192.0.2.1/24 dev lan0");
        shell(&lan, "ip address add 192.0.2.2/24 dev nic");
        let plan = NetworkPlan {
            nics: vec![nic(1, Some(groups[0])), nic(2, Some(groups[1]))],
            ..NetworkPlan::default()
        };
        Self {
            host,
            guests: [first, second],
            lan,
            plan,
            filter: PacketFilter::default(),
        }
    }

    /// Gives the first guest these rules.
    fn set_rules(&mut self, group: &Value, own: &Value) {
        let policy = policy(1, group, own);
        self.plan.policies.insert(policy.instance, policy);
        self.load();
    }

    fn load(&self) {
        let (filter, plan) = (&self.filter, &self.plan);
        inside(&self.host, || {
            let failures = block_on(filter.apply_to_pool(plan));
            assert!(failures.is_empty(), "{failures:?}");
            block_on(firewall::load(plan)).unwrap();
        });
    }

    fn hits(&self) -> FirewallHits {
        let (filter, policy) = (&self.filter, self.plan.policies.values().next().unwrap());
        inside(&self.host, || block_on(filter.hits(policy)).unwrap())
    }
}

#[test]
fn first_matching_rule_decides_and_replies_pass() {
    let mut pool = Pool::new(["web", "web"]);
    let rules = [
        with(tcp_rule("in", "accept", "82"), "enabled", false),
        with(tcp_rule("in", "drop", "80"), "cidr", "fd77::/64"),
        with(
            tcp_rule("in", "accept", "80,8000-8100,8050-8200"),
            "comment",
            "\" accept; }",
        ),
        tcp_rule("in", "reject", "81"),
        with(tcp_rule("in", "accept", "82"), "interface", "lan"),
        json!({"direction": "out", "action": "accept", "protocol": "udp", "cidr": "192.0.2.0/24"}),
    ];
    let own = json!({"inbound_policy": "drop", "outbound_policy": "reject", "rules": rules});
    let private_forward = pool.plan.nics[0].forwards[0];
    pool.plan.nics[0].forwards.push(PortForward {
        guest: 82,
        host: 20_082,
        ..private_forward
    });
    pool.set_rules(&json!({}), &own);
    let [guest, peer] = &pool.guests;
    let _listeners = [80, 81, 82, 8200].map(|port| listen(guest, port));
    for from in [peer, &pool.host] {
        assert_connects(from, "10.77.1.1:80");
        assert_eq!(
            connect(from, "10.77.1.1:81", TIMEOUT),
            Err(ErrorKind::ConnectionRefused)
        );
        assert_dropped(from, "10.77.1.1:82");
    }
    shell(
        &pool.host,
        "echo 1 >/proc/sys/net/ipv4/conf/pond77-1-1/route_localnet",
    );
    assert_connects(&pool.host, "127.0.0.1:20001");
    assert_dropped(&pool.host, "127.0.0.1:20082");
    assert_connects(peer, "[fd77::1:1]:8200");
    assert_dropped(peer, "[fd77::1:1]:80");

    let _outside = listen(&pool.lan, 80);
    assert_eq!(
        connect(guest, "192.0.2.2:80", TIMEOUT),
        Err(ErrorKind::ConnectionRefused)
    );
    let client = udp_socket(guest, "0.0.0.0:0");
    assert_round_trip(&client, "192.0.2.2:123", &udp_socket(&pool.lan, "0.0.0.0:123"));
    let hits = pool.hits();
    let was_hit: Vec<bool> = hits.rules.iter().map(|count| *count > 0).collect();
    assert_eq!(was_hit, [false, true, true, true, false, true]);
    assert!(hits.inbound_policy >= 2 && hits.outbound_policy >= 1, "{hits:?}");
}

#[test]
fn untracked_connection_continues_only_if_the_rules_allow_it() {
    let mut pool = Pool::new(["web", "web"]);
    // Without any table the host tracks nothing, like the destination of a migration.
    let open = |[client, server]: [&TestHost; 2], address: &str, port: u16| {
        let listener = listen(server, port);
        let client = inside(client, || TcpStream::connect((address, port)).unwrap());
        (client, listener.accept().unwrap().0)
    };
    let [guest, peer] = &pool.guests;
    let (allowed_client, allowed_server) = open([peer, guest], "10.77.1.1", 80);
    let [allowed, denied] = [443, 444].map(|port| open([guest, peer], "10.77.1.2", port));
    let rules = [tcp_rule("in", "accept", "80"), tcp_rule("out", "accept", "443")];
    let own = json!({"inbound_policy": "drop", "outbound_policy": "reject", "rules": rules});
    pool.set_rules(&json!({}), &own);
    let arrives = |mut from: &TcpStream, mut to: &TcpStream, timeout: Duration| {
        from.write_all(b"x").unwrap();
        to.set_read_timeout(Some(timeout)).unwrap();
        to.read_exact(&mut [0]).is_ok()
    };
    for (at_peer, at_guest) in [(&allowed_client, &allowed_server), (&allowed.1, &allowed.0)] {
        assert!(arrives(at_peer, at_guest, TIMEOUT) && arrives(at_guest, at_peer, TIMEOUT));
    }
    assert!(!arrives(&denied.0, &denied.1, SILENCE));
    assert!(arrives(&denied.1, &denied.0, TIMEOUT));
    assert!(
        !arrives(&denied.0, &denied.1, SILENCE),
        "an inbound segment must not open the way out"
    );
}

#[test]
fn dns_and_health_checks_pass_rules_that_drop_everything() {
    let mut pool = Pool::new(["web", "web"]);
    pool.plan.nics[0].is_service_member = true;
    let drop_all = ["in", "out"].map(|direction| json!({"direction": direction, "action": "drop"}));
    pool.set_rules(&json!({"rules": drop_all}), &json!({}));
    let [guest, peer] = &pool.guests;
    let _listeners = [80, 81].map(|port| listen(guest, port));
    let dns = udp_socket(&pool.host, "0.0.0.0:5300");
    assert_round_trip(&udp_socket(guest, "0.0.0.0:0"), "10.77.0.1:53", &dns);
    assert_connects(&pool.host, "10.77.1.1:80");
    assert_dropped(peer, "10.77.1.1:80");
    assert_dropped(&pool.host, "10.77.1.1:81");
    let probe = udp_socket(&pool.host, "0.0.0.0:0");
    nix::sys::socket::setsockopt(&probe, nix::sys::socket::sockopt::Mark, &PROBE_MARK).unwrap();
    assert_round_trip(&probe, "10.77.1.1:7", &udp_socket(guest, "0.0.0.0:7"));
}

#[test]
fn published_port_admits_the_load_balancers_but_no_forwarded_client() {
    let mut pool = Pool::new(["web", "web"]);
    let instance = pool.plan.nics[0].instance;
    pool.plan.topology.published_ports.insert((instance, 80));
    pool.set_rules(&json!({}), &json!({"inbound_policy": "drop"}));
    let _listeners = [80, 81].map(|port| listen(&pool.guests[0], port));

    assert_connects(&pool.host, "10.77.1.1:80");
    assert_dropped(&pool.host, "10.77.1.1:81");
    assert_dropped(&pool.guests[1], "10.77.1.1:80");

    // An open port forward, used with the same source address as the load balancer's.
    pool.plan.nics[0].forwards[0].open = true;
    pool.load();
    assert_dropped(&pool.host, "10.77.0.1:20001");

    // The rules see another host's address on its load balancer's connections, and on those of the virtual IP.
    shell(
        &pool.host,
        "ip address add 10.77.255.2/32 dev lo; ip route replace 10.77.1.1 dev pond77-1-1 src 10.77.255.2",
    );
    assert_connects(&pool.host, "10.77.1.1:80");

    pool.plan.nics[0].virtual_ip_ports.push(VirtualIpPort {
        pool: 8080,
        guest: 80,
        public: false,
    });
    pool.load();
    assert_dropped(&pool.host, "10.77.1.1:80");
}

#[test]
fn only_a_group_rule_opens_the_isolation() {
    let mut pool = Pool::new(["db", "web"]);
    let _listeners = [5432, 5433, 22].map(|port| listen(&pool.guests[0], port));
    let from_web = |action, ports| with(tcp_rule("in", action, ports), "group", "web");
    let accept_all = json!({"direction": "in", "action": "accept"});
    let own = json!({"rules": [from_web("accept", "22,5432-5433"), accept_all]});
    pool.set_rules(&json!({}), &own);
    assert_dropped(&pool.guests[1], "10.77.1.1:5432");

    let rules = [
        from_web("drop", "5433"),
        from_web("accept", "5432-5433"),
        accept_all,
    ];
    pool.set_rules(&json!({"rules": rules}), &own);
    assert_connects(&pool.guests[1], "10.77.1.1:5432");
    assert_connects(&pool.guests[1], "[fd77::1:1]:5432");
    assert_dropped(&pool.guests[1], "10.77.1.1:5433");
    assert_dropped(&pool.guests[1], "10.77.1.1:22");

    pool.plan.nics[1].group = Some("other".to_owned());
    pool.load();
    assert_dropped(&pool.guests[1], "10.77.1.1:5432");
}

#[test]
fn counter_follows_its_rule_through_reloads() {
    let mut pool = Pool::new(["web", "web"]);
    let _listener = listen(&pool.guests[0], 80);
    let (web, ssh) = (tcp_rule("in", "accept", "80"), tcp_rule("in", "accept", "22"));
    pool.set_rules(&json!({}), &json!({"rules": [web, ssh]}));
    assert_connects(&pool.guests[1], "10.77.1.1:80");
    let count = pool.hits().rules[0];
    assert!(count > 0);

    // A new agent, another set of guests, and a rule that was moved and given a comment.
    pool.filter = PacketFilter::default();
    pool.plan.nics.pop();
    pool.set_rules(&json!({}), &json!({"rules": [ssh, with(web, "comment", "HTTP")]}));
    assert_eq!(pool.hits().rules, [0, count]);
    pool.set_rules(
        &json!({}),
        &json!({"rules": [tcp_rule("in", "accept", "80,443")]}),
    );
    assert_eq!(pool.hits().rules, [0]);

    let filter = &pool.filter;
    assert!(inside(&pool.host, || block_on(filter.is_intact())));
    shell(&pool.host, "nft delete table inet millpond_rules");
    assert!(!inside(&pool.host, || block_on(filter.is_intact())));
    pool.load();
    pool.plan.policies.clear();
    pool.load();
    shell(&pool.host, "test -z \"$(nft list tables | grep millpond_rules)\"");
}

#[test]
fn udp_forward_reaches_a_client_that_was_already_sending() {
    let mut pool = Pool::new(["web", "web"]);
    pool.load();
    let server = udp_socket(&pool.guests[0], "0.0.0.0:51820");
    let (client, reservation) = (
        udp_socket(&pool.lan, "0.0.0.0:0"),
        udp_socket(&pool.host, "0.0.0.0:4000"),
    );
    let forget = |host: &TestHost| {
        inside(host, || {
            conntrack::forget_udp_flows(&BTreeSet::from([4000])).unwrap();
        });
    };
    assert!(send(&client, "192.0.2.1:4000", &reservation, TIMEOUT).is_some());

    pool.plan.nics[0].udp_forwards = vec![PortForward {
        guest: 51820,
        host: 4000,
        open: true,
        pool: None,
    }];
    pool.load();
    assert!(send(&client, "192.0.2.1:4000", &reservation, TIMEOUT).is_some());

    // The client's address is not a private one.
    forget(&pool.host);
    assert!(send(&client, "192.0.2.1:4000", &server, SILENCE).is_none());

    pool.plan.nics[0].public_ports.insert((Transport::Udp, 51820));
    pool.load();
    assert_round_trip(&client, "192.0.2.1:4000", &server);

    pool.plan.nics[0].udp_forwards.clear();
    pool.load();
    forget(&pool.host);
    assert!(send(&client, "192.0.2.1:4000", &reservation, TIMEOUT).is_some());
}

/// Filters a guest at 192.0.2.9 whose frames `connect_script` switches to the LAN.
fn check_lan_interface(connect_script: &str, macvlans: &[&str]) {
    let [host, guest, lan] = [(); 3].map(|()| TestHost::new().unwrap());
    host.add_veth_pair("pondt-1-0", &guest, "nic").unwrap();
    host.add_veth_pair("pondm-1-0", &lan, "nic").unwrap();
    shell(&host, connect_script);
    for (side, number) in [(&guest, 9), (&lan, 2)] {
        shell(
            side,
            &format!(
                "ip address add 192.0.2.{number}/24 dev nic; ip address add 2001:db8::{number}/64 dev nic nodad"
            ),
        );
    }
    let rules = [
        with(tcp_rule("in", "accept", "80"), "cidr", "192.0.2.2"),
        with(tcp_rule("in", "accept", "81"), "cidr", "2001:db8::/64"),
        with(tcp_rule("in", "accept", "82"), "interface", "pool"),
        json!({"direction": "out", "action": "accept", "protocol": "udp", "ports": "123"}),
        json!({"direction": "out", "action": "accept", "protocol": "icmp"}),
    ];
    let policy = policy(
        1,
        &json!({"outbound_policy": "reject"}),
        &json!({"inbound_policy": "drop", "rules": rules}),
    );
    let filter = PacketFilter::default();
    let load = || {
        let port = FilteredPort {
            policy: &policy,
            index: 0,
            tap: "pondt-1-0".to_owned(),
            macvlans: macvlans.iter().map(ToString::to_string).collect(),
        };
        let failures = block_on(filter.apply_to_lan(&[port]));
        assert!(failures.is_empty(), "{failures:?}");
    };
    inside(&host, load);
    let _listeners = ([80, 81, 82].map(|port| listen(&guest, port)), listen(&lan, 80));
    // A new link takes a moment to carry frames.
    wait_until("the guest is reachable", TIMEOUT, || {
        connect(&lan, "192.0.2.9:80", TIMEOUT).ok()
    })
    .unwrap();
    assert_connects(&lan, "[2001:db8::9]:81");
    for blocked in ["192.0.2.9:81", "[2001:db8::9]:80", "192.0.2.9:82"] {
        assert_dropped(&lan, blocked);
    }
    assert_dropped(&guest, "192.0.2.2:80");
    // Large enough to be fragmented.
    shell(&guest, "busybox ping -c 1 -s 4000 -W 20 192.0.2.2");

    for (guest_address, server_address) in [
        ("192.0.2.9:5000", "192.0.2.2:123"),
        ("[2001:db8::9]:5000", "[2001:db8::2]:123"),
    ] {
        let (client, server) = (
            udp_socket(&guest, guest_address),
            udp_socket(&lan, server_address),
        );
        assert_eq!(send(&server, guest_address, &client, SILENCE), None);
        assert_round_trip(&client, server_address, &server);
        inside(&host, load);
        assert!(
            send(&server, guest_address, &client, TIMEOUT).is_some(),
            "the flow survives a reload"
        );
    }
    assert_round_trip(
        &udp_socket(&guest, "0.0.0.0:68"),
        "192.0.2.2:67",
        &udp_socket(&lan, "0.0.0.0:67"),
    );
    let hits = inside(&host, || block_on(filter.hits(&policy)).unwrap());
    assert_eq!((hits.rules[0] > 0, hits.rules[2], hits.rules[3]), (true, 0, 2));
}

#[test]
fn lan_interface_on_a_macvlan_is_filtered_statefully() {
    let forward = |from: &str, to: &str| {
        format!("chain {from} {{ type filter hook ingress device \"{from}\" priority 0; fwd to \"{to}\"; }};")
    };
    let chains = forward("pondt-1-0", "pondm-1-0") + &forward("pondm-1-0", "pondt-1-0");
    check_lan_interface(
        &format!("nft 'table netdev millpond {{ {chains} }}'"),
        &["pondm-1-0"],
    );
}

#[test]
fn lan_interface_on_a_bridge_is_filtered_statefully() {
    let bridge =
        "ip link add br0 up type bridge; ip link set pondt-1-0 master br0; ip link set pondm-1-0 master br0";
    check_lan_interface(bridge, &[]);
}
