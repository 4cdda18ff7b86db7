//! Tests the firewall rules in a real kernel, with network namespaces standing in for the host, a guest and
//! the cluster network.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use support::{Process, TestHost, run, wait_until};

use super::firewall::{self, tests::nic};
use super::{ClusterTopology, IngressRoute, IngressTarget, MeshInterface, NetworkPlan};
use crate::state::port_forwards::Transport;

const HOST: &str = "10.77.255.1";
const GATEWAY: &str = "10.77.0.2";
const MEMBER: &str = "10.77.255.2";
const REMOVED: &str = "10.77.255.3";
const VIRTUAL_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 250);
const AGENT_PORT: u16 = 7766;

/// A host with one guest, and a peer on its cluster network that has the addresses of a gateway, a member and a removed host.
struct Cluster {
    _servers: Vec<Process>,
    host: TestHost,
    peer: TestHost,
    guest: TestHost,
}

fn shell(namespace: &TestHost, script: &str) {
    run(namespace.command("sh").args(["-ec", script])).unwrap();
}

/// Starts a web server whose page is `text`.
fn serve(namespace: &TestHost, port: u16, text: &str) -> Process {
    let root = namespace.dir().join(port.to_string());
    std::fs::create_dir(&root).unwrap();
    std::fs::write(root.join("index.html"), text).unwrap();
    let mut server = namespace.command("busybox");
    server
        .args(["httpd", "-f", "-p", &port.to_string(), "-h"])
        .arg(&root);
    let server = Process::start("httpd", &mut server, &root.join("log")).unwrap();
    let is_up = || get(namespace, "127.0.0.1", &format!("127.0.0.1:{port}"));
    wait_until("the server listens", Duration::from_secs(30), is_up).unwrap();
    server
}

fn get(namespace: &TestHost, source: &str, target: &str) -> Option<String> {
    let mut curl = namespace.command("curl");
    curl.args([
        "-s",
        "--noproxy",
        "*",
        "--connect-timeout",
        "2",
        "--interface",
        source,
    ]);
    run(curl.arg(format!("http://{target}/"))).ok()
}

impl Cluster {
    fn new() -> Self {
        let [host, peer, guest] = [(); 3].map(|()| TestHost::new().unwrap());
        host.add_veth_pair("pond-link", &peer, "nic").unwrap();
        host.add_veth_pair("pond77-1-1", &guest, "nic").unwrap();
        shell(
            &host,
            &format!(
                "ip address add {HOST}/32 dev pond-link; ip route add 10.77.0.0/16 dev pond-link
             ip address add 10.77.0.1/32 dev pond77-1-1; ip route add 10.77.1.1/32 dev pond77-1-1
             echo 1 >/proc/sys/net/ipv4/ip_forward"
            ),
        );
        shell(
            &peer,
            &format!(
                "for address in {GATEWAY} {MEMBER} {REMOVED}; do ip address add $address/32 dev nic; done
             ip route add {HOST} dev nic; ip route add default via {HOST}"
            ),
        );
        shell(
            &guest,
            "ip address add 10.77.1.1/32 dev nic; ip route add default via 10.77.0.1 dev nic onlink",
        );
        let servers = vec![
            serve(&guest, 80, "web"),
            serve(&guest, 22, "ssh"),
            serve(&host, 8000, "service"),
            serve(&host, 8001, "another program"),
            serve(&host, AGENT_PORT, "agent"),
            serve(&host, super::ETCD_CLIENT_PORT, "etcd"),
        ];
        Self {
            _servers: servers,
            host,
            peer,
            guest,
        }
    }

    fn load(&self, ingress_ports: &[(u16, IngressTarget)]) {
        let mut guest = nic(1, None);
        guest.virtual_ip_ports = vec![api::VirtualIpPort {
            pool: 2222,
            guest: 22,
            public: false,
        }];
        let route = |&(port, target): &(u16, IngressTarget)| IngressRoute {
            gateway: GATEWAY.parse().unwrap(),
            port,
            target,
        };
        let plan = NetworkPlan {
            nics: vec![guest],
            service_ports: Some(BTreeSet::from([8000])),
            topology: ClusterTopology {
                mesh: Some(MeshInterface {
                    address: HOST.parse().unwrap(),
                    ipv6: None,
                    port: AGENT_PORT,
                }),
                virtual_ip: Some(VIRTUAL_IP),
                ingress_routes: ingress_ports.iter().map(route).collect(),
                removed_hosts: BTreeSet::from([REMOVED.parse().unwrap()]),
                ..ClusterTopology::default()
            },
            ..NetworkPlan::default()
        };
        self.load_plan(&plan);
    }

    fn load_plan(&self, plan: &NetworkPlan) {
        let file = self.host.dir().join("rules");
        std::fs::write(&file, firewall::render(plan)).unwrap();
        run(self.host.command("nft").arg("-f").arg(file)).unwrap();
    }

    fn get(&self, source: &str, port: u16) -> Option<String> {
        get(&self.peer, source, &format!("{HOST}:{port}"))
    }
}

#[test]
fn ingress_gateway_reaches_only_the_ports_opened_to_it() {
    let cluster = Cluster::new();
    // Imitate a container engine that publishes ports, including numbers that are also ingress ports.
    shell(
        &cluster.host,
        &format!(
            "nft 'table ip engine {{ chain nat {{ type nat hook prerouting priority dstnat; \
         tcp dport {{ 443, 444, 9000 }} dnat to {HOST}:8001; }}; }}'"
        ),
    );
    assert_eq!(cluster.get(GATEWAY, 9000).as_deref(), Some("another program"));
    let virtual_ip = format!("{VIRTUAL_IP}:2222");

    cluster.load(&[
        (443, IngressTarget::Instance(nic(1, None).instance, 80)),
        (444, IngressTarget::Instance(nic(9, None).instance, 80)),
        (80, IngressTarget::Service(8000)),
        (81, IngressTarget::Service(8001)),
    ]);
    assert_eq!(cluster.get(GATEWAY, 443).as_deref(), Some("web"));
    assert_eq!(cluster.get(GATEWAY, 80).as_deref(), Some("service"));
    for closed in [444, 9000, 81, 8000, AGENT_PORT] {
        assert_eq!(cluster.get(GATEWAY, closed), None, "port {closed}");
    }
    assert_eq!(get(&cluster.peer, MEMBER, &virtual_ip).as_deref(), Some("ssh"));
    assert_eq!(get(&cluster.peer, GATEWAY, &virtual_ip), None);

    cluster.load(&[8000, 8001].map(|port| (port, IngressTarget::Service(port))));
    assert_eq!(cluster.get(GATEWAY, 8000).as_deref(), Some("service"));
    assert_eq!(cluster.get(GATEWAY, 8001), None);

    cluster.load(&[]);
    assert_eq!(cluster.get(GATEWAY, 443), None);
    assert_eq!(get(&cluster.peer, GATEWAY, &virtual_ip), None);
}

#[test]
fn removed_host_reaches_only_the_agent() {
    let cluster = Cluster::new();
    cluster.load(&[]);
    assert_eq!(cluster.get(REMOVED, AGENT_PORT).as_deref(), Some("agent"));
    for target in [
        format!("{HOST}:{}", super::ETCD_CLIENT_PORT),
        "10.77.1.1:22".to_owned(),
    ] {
        assert!(get(&cluster.peer, MEMBER, &target).is_some(), "{target}");
        assert_eq!(get(&cluster.peer, REMOVED, &target), None, "{target}");
    }
}

#[test]
fn cluster_network_address_is_hidden_from_the_lan() {
    let cluster = Cluster::new();
    let lan = TestHost::new().unwrap();
    let [near, far] = lan.connect(&cluster.host).unwrap();
    shell(&lan, &format!("ip route add default via {far}"));
    let agent = || get(&lan, &near.to_string(), &format!("{HOST}:{AGENT_PORT}"));
    assert!(agent().is_some());
    cluster.load(&[]);
    assert_eq!(agent(), None);
}

#[test]
fn guest_reaches_services_on_the_host_and_the_virtual_ip() {
    let cluster = Cluster::new();
    cluster.load(&[]);
    for address in [cluster.host.address(), VIRTUAL_IP, Ipv4Addr::new(10, 77, 0, 1)] {
        let page = |port| get(&cluster.guest, "10.77.1.1", &format!("{address}:{port}"));
        assert_eq!(page(8000).as_deref(), Some("service"), "{address}");
        assert_eq!(page(8001), None, "{address}");
    }
}

#[test]
fn open_port_admits_the_internet_only_if_public() {
    const DISTANT: &str = "198.51.100.7";

    let cluster = Cluster::new();
    let router = TestHost::new().unwrap();
    let [near, host] = router.connect(&cluster.host).unwrap();
    shell(
        &router,
        &format!("ip address add {DISTANT} dev lo; ip route add {VIRTUAL_IP} via {host}"),
    );
    shell(&cluster.host, &format!("ip route add {DISTANT} via {near}"));

    let mut guest = nic(1, None);
    guest.forwards[0].open = true;
    guest.virtual_ip_ports = vec![api::VirtualIpPort {
        pool: 8080,
        guest: 80,
        public: false,
    }];
    let targets = [
        format!("{host}:{}", guest.forwards[0].host),
        format!("{VIRTUAL_IP}:8080"),
    ];
    let mut plan = NetworkPlan {
        nics: vec![guest],
        ..NetworkPlan::default()
    };
    plan.topology.virtual_ip = Some(VIRTUAL_IP);
    plan.topology.mesh = Some(MeshInterface {
        address: HOST.parse().unwrap(),
        ipv6: None,
        port: AGENT_PORT,
    });
    let answers = |plan: &NetworkPlan, source: &str| {
        cluster.load_plan(plan);
        targets
            .each_ref()
            .map(|target| get(&router, source, target).is_some())
    };

    assert_eq!(answers(&plan, &near.to_string()), [true; 2]);
    assert_eq!(answers(&plan, DISTANT), [false; 2]);

    let mut declared = plan.clone();
    declared.topology.lan = api::Lan::default().with(["198.51.100.0/24".parse().unwrap()]);
    assert_eq!(answers(&declared, DISTANT), [true; 2]);

    plan.nics[0].public_ports.insert((Transport::Tcp, 80));
    plan.nics[0].virtual_ip_ports[0].public = true;
    assert_eq!(answers(&plan, DISTANT), [true; 2]);
}
