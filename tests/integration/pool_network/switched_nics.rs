//! NICs outside the pool network, with real guests: LAN-only instances, link states and isolated networks.

use api::client::GuestStream;
use api::{DiskSpec, InstanceSpec, Mib, NetworkSpec, NicHardware, NicPciAddress};
use support::{ExecTarget, TestHost, run, wait_until_async};
use uuid::Uuid;

use super::{check_stop_removes_interfaces_and_rules, lan_network};
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::cluster_setup::{form_cluster, wait_for_peers};
use crate::failover::wait_for_instance;
use crate::guest_console::run_in_guest;
use crate::migration::migrate;

/// The address of the host that [`TestHost::act_as_switch`] turns into a LAN.
pub const ROUTER: &str = "198.19.7.254";
const GUEST_LAN_ADDRESS: &str = "198.19.7.50";
const MAC: &str = "bc:24:11:a3:da:b1";

pub fn shell(host: &TestHost, script: &str) -> String {
    run(host.command("bash").args(["-ec", script])).unwrap_or_else(|err| panic!("{script}: {err}"))
}

/// Connects the hosts' uplinks to a new LAN.
fn connect_to_lan(hosts: &[&AgentHost]) -> TestHost {
    let lan = TestHost::new().expect("LAN namespace is created");
    lan.act_as_switch(hosts.iter().map(|host| &host.netns))
        .expect("hosts are connected");
    for host in hosts {
        shell(&host.netns, &format!("ip route add default via {ROUTER}"));
    }
    lan
}

fn set_nics(spec: &mut InstanceSpec, nics: impl IntoIterator<Item = (NetworkSpec, NicHardware)>) {
    let (networks, nics) = nics.into_iter().unzip();
    (spec.networks, spec.hardware_mut().nics) = (networks, nics);
    spec.ports.clear();
}

fn lan_nic(mac: &str) -> (NetworkSpec, NicHardware) {
    let nic = NicHardware {
        mac: Some(mac.to_owned()),
        ..NicHardware::default()
    };
    (lan_network(), nic)
}

fn isolated_nic(name: &str) -> (NetworkSpec, NicHardware) {
    let nic = NicHardware {
        isolated_network: Some(name.to_owned()),
        ..NicHardware::default()
    };
    (NetworkSpec::default(), nic)
}

/// Logs in to a booting guest and gives its interfaces these addresses.
async fn configure(host: &AgentHost, id: Uuid, addresses: &[&str]) -> GuestStream {
    host.wait_until_ready(id).await;
    let mut guest = host.shell(id).await;
    for (index, address) in addresses.iter().enumerate() {
        // The DHCP client removes all addresses when it starts.
        let wait_for_client = format!("until ps | grep -q '[u]dhcpc.*eth{index}'; do sleep 1; done; sleep 1");
        let add = format!("ip address add {address}/24 dev eth{index}");
        run_in_guest(&mut guest, &format!("{wait_for_client}; {add}")).await;
    }
    guest
}

pub async fn can_ping(guest: &mut GuestStream, arguments: &str) -> bool {
    let output = run_in_guest(guest, &format!("ping -c 1 -W 2 {arguments}")).await;
    output.contains(" 0% packet loss")
}

async fn wait_for_ping(host: &AgentHost, guest: &mut GuestStream, arguments: &str) {
    let reply = wait_until_async("the guest gets a reply", SETTLE_TIMEOUT, async || {
        can_ping(guest, arguments).await.then_some(())
    });
    (reply.await).unwrap_or_else(|err| panic!("ping {arguments}: {err}\n{}", host.agent.log()));
}

/// Plugs or unplugs the first NIC, and waits until the guest notices.
async fn set_link(host: &AgentHost, id: Uuid, guest: &mut GuestStream, is_connected: bool) {
    let instance = host.client.instance(&host.context, id).await;
    let mut config = instance.expect("instance exists").spec.hardware_config();
    config.hardware.nics[0].disconnected = !is_connected;
    let changed = host.client.set_hardware(&host.context, id, &config).await;
    assert_eq!(changed.expect("link state is set").pending_hardware, None);
    let carrier = u8::from(is_connected);
    let wait = format!("until grep -q {carrier} /sys/class/net/eth0/carrier; do sleep 1; done");
    run_in_guest(guest, &wait).await;
}

/// Starts two hosts on one LAN and one cluster network. Also returns the LAN.
pub async fn start_two_hosts() -> (AgentHost, AgentHost, TestHost) {
    let (atlas, borea) = (AgentHost::new(), AgentHost::new());
    let lan = connect_to_lan(&[&atlas, &borea]);
    form_cluster(&[&atlas, &borea]).await;
    for host in [&atlas, &borea] {
        wait_for_peers(host, 1).await;
    }
    (atlas, borea, lan)
}

/// Checks that not even a broadcast reaches the host through a bridge.
async fn check_host_receives_nothing(host: &AgentHost, guest: &mut GuestStream) {
    let count = "chain c { type filter hook input priority -10; iifname \"pondb-*\" counter; }";
    shell(&host.netns, &format!("nft 'table inet probe {{ {count}; }}'"));
    assert!(!can_ping(guest, "-I eth0 255.255.255.255").await);
    let counters = host.exec("nft", &["list", "table", "inet", "probe"]);
    assert!(counters.contains("packets 0 "), "{counters}");
}

/// Sends forged VXLAN packets from `sender`, and checks which source MAC addresses `receiver` learns.
async fn check_only_peers_send_vxlan(receiver: &AgentHost, sender: &AgentHost) {
    let links = receiver.info().await.links;
    let mesh_address = links.expect("host is on the cluster network").address.to_string();
    let send = |address: &str, mac_suffix: u8| {
        let script = format!(
            r#"vni=$(cd /sys/class/net; echo pondx-* | cut -c7- | sed 's/../\\x&/g')
            frame='\xff\xff\xff\xff\xff\xff\x02\x00\x00\x00\x00\x{mac_suffix:02x}\x88\xb5'
            printf "\x08\x00\x00\x00$vni\x00$frame%046d" 0 | dd bs=99 iflag=fullblock status=none >/dev/udp/{address}/7777"#
        );
        shell(&sender.netns, &script);
    };
    // As any user of a pool host could.
    send(&mesh_address, 1);
    let privileged = "chain c { type filter hook output priority raw; udp dport 7777 udp sport set 600; }";
    shell(
        &sender.netns,
        &format!("nft 'table inet forge {{ {privileged}; }}'"),
    );
    // As any device on the LAN could.
    send("198.19.7.1", 2);
    // As the peer's kernel does.
    send(&mesh_address, 3);
    let learned = wait_until_async("the genuine packet arrives", SETTLE_TIMEOUT, async || {
        Some(receiver.exec("bridge", &["fdb", "show"])).filter(|fdb| fdb.contains("02:00:00:00:00:03"))
    });
    let learned = learned.await.expect("VXLAN from a peer is accepted");
    for forged in ["02:00:00:00:00:01", "02:00:00:00:00:02"] {
        assert!(!learned.contains(forged), "{learned}");
    }
}

mod long {
    use api::PromoteReplica;

    use super::*;
    use crate::migration::replicate;

    #[tokio::test(flavor = "multi_thread")]
    async fn router_stays_connected_across_live_migration_and_failover() {
        let (mut atlas, borea, lan) = start_two_hosts().await;
        let as_router = |spec: &mut InstanceSpec| {
            (spec.vcpus, spec.disks) = (2, vec![DiskSpec::new(Mib(64))]);
            set_nics(spec, [lan_nic(MAC), isolated_nic("inside")]);
        };
        let router = atlas.create_instance_with("router", as_router).await;
        let inside = |spec: &mut InstanceSpec| set_nics(spec, [isolated_nic("inside")]);
        let client = atlas.create_instance_with("client", inside).await;
        let start_routing = async |host: &AgentHost| {
            let mut guest = configure(host, router, &[GUEST_LAN_ADDRESS, "192.0.2.1"]).await;
            run_in_guest(&mut guest, "echo 1 >/proc/sys/net/ipv4/ip_forward").await;
        };
        start_routing(&atlas).await;
        let mut guest = configure(&atlas, client, &["192.0.2.2"]).await;
        run_in_guest(&mut guest, "ip route add default via 192.0.2.1").await;
        shell(
            &lan,
            &format!("ip route add 192.0.2.0/24 via {GUEST_LAN_ADDRESS}"),
        );
        wait_for_ping(&atlas, &mut guest, ROUTER).await;

        // A restart would lose the router's addresses.
        migrate(&atlas, &borea, router).await;
        wait_for_ping(&borea, &mut guest, ROUTER).await;

        drop(guest);
        (atlas.agent.restart(ExecTarget::TestHost(&atlas.netns))).expect("agent restarts");
        atlas.wait_until_ready(client).await;
        let mut guest = atlas.shell(client).await;
        assert!(can_ping(&mut guest, ROUTER).await);

        wait_for_peers(&atlas, 1).await;
        replicate(&borea, &atlas, router).await;
        shell(&lan, "ip link set port2 down");
        let request = PromoteReplica::for_failover(true);
        let promoted = atlas
            .client
            .promote_replica(&atlas.context, router, request)
            .await;
        promoted.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
        start_routing(&atlas).await;
        wait_for_ping(&atlas, &mut guest, ROUTER).await;

        // The previous host disconnects its guest as soon as it learns of the failover.
        shell(&lan, "ip link set port2 up");
        let fenced = wait_until_async("the old guest is disconnected", SETTLE_TIMEOUT, async || {
            let connected = borea.exec("ip", &["-br", "link", "show", "up"]);
            let prefixes = ["pondt-", "pondm-", "pondi-"];
            (!prefixes.iter().any(|prefix| connected.contains(prefix))).then_some(())
        });
        (fenced.await).unwrap_or_else(|err| panic!("{err}\n{}", borea.agent.log()));
        wait_for_ping(&atlas, &mut guest, ROUTER).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lan_only_instance_keeps_its_identity_and_is_silent_while_disconnected() {
        // Differs from `MAC` only in the first two bytes.
        const SIMILAR_MAC: &str = "00:50:11:a3:da:b1";
        let mut host = AgentHost::new();
        let lan = connect_to_lan(&[&host]);
        let customize = |spec: &mut InstanceSpec| {
            spec.vcpus = 2;
            set_nics(spec, [lan_nic(&MAC.to_uppercase()), lan_nic(SIMILAR_MAC)]);
            let nics = &mut spec.hardware_mut().nics;
            nics[0].disconnected = true;
            // As on Proxmox with q35, and as on VMware.
            for (nic, (bus, slot, physical_slot)) in nics.iter_mut().zip([(6, 18, None), (0, 0, Some(192))]) {
                nic.pci_address = Some(NicPciAddress {
                    bus,
                    slot,
                    physical_slot,
                });
            }
        };
        let id = host.create_instance_with("server-1", customize).await;
        let mut guest = configure(&host, id, &[GUEST_LAN_ADDRESS]).await;

        let inspect = "cd /sys/class/net/eth0; cat address; readlink -f device; ls queues; cd; cat /sys/bus/pci/slots/192/address";
        let hardware = run_in_guest(&mut guest, inspect).await;
        for expected in [MAC, "0000:06:12.0", "tx-1", "0000:07:00"] {
            assert!(hardware.contains(expected), "{expected}: {hardware}");
        }

        // Both NICs have been asking for a DHCP lease since the guest booted.
        let has_heard = |mac: &str| shell(&lan, "bridge fdb show").contains(mac);
        let heard = wait_until_async("the LAN hears the second NIC", SETTLE_TIMEOUT, async || {
            has_heard(SIMILAR_MAC).then_some(())
        });
        heard.await.expect("the second NIC is connected");
        assert!(!can_ping(&mut guest, ROUTER).await);
        assert!(!has_heard(MAC));

        set_link(&host, id, &mut guest, true).await;
        wait_for_ping(&host, &mut guest, ROUTER).await;
        assert!(has_heard(MAC));
        let instance = wait_for_instance(&host, id, "the LAN address is reported", |instance| {
            instance.lan_address == GUEST_LAN_ADDRESS.parse().ok()
        })
        .await;
        assert_eq!((instance.address, instance.failure), (None, None));

        drop(guest);
        (host.agent.restart(ExecTarget::TestHost(&host.netns))).expect("agent restarts");
        host.wait_until_ready(id).await;
        let mut guest = host.shell(id).await;
        assert!(can_ping(&mut guest, ROUTER).await);
        set_link(&host, id, &mut guest, false).await;
        assert!(!can_ping(&mut guest, ROUTER).await);
        check_stop_removes_interfaces_and_rules(&host, id).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn isolated_network_spans_hosts_and_admits_only_its_group() {
        let (atlas, borea, _lan) = start_two_hosts().await;
        // Mimic Docker, whose firewall also sees bridged frames.
        shell(
            &borea.netns,
            "iptables -N DOCKER-USER; iptables -I FORWARD -j DOCKER-USER; iptables -P FORWARD DROP",
        );
        let on_lab = |group: &'static str| {
            move |spec: &mut InstanceSpec| {
                spec.placement.group = Some(group.to_owned());
                set_nics(spec, [isolated_nic("lab")]);
            }
        };
        let near = atlas.create_instance_with("near", on_lab("red")).await;
        let far = borea.create_instance_with("far", on_lab("red")).await;
        let stranger = atlas.create_instance_with("stranger", on_lab("blue")).await;
        let mut near = configure(&atlas, near, &["192.0.2.1"]).await;
        let mut far = configure(&borea, far, &["192.0.2.2"]).await;
        let mut stranger = configure(&atlas, stranger, &["192.0.2.3"]).await;

        wait_for_ping(&atlas, &mut near, "192.0.2.2").await;
        // Full-size frames exceed the cluster network's MTU. Each guest learns that from its first one.
        wait_for_ping(&borea, &mut far, "-s 1472 192.0.2.1").await;
        let serve = "dd if=/dev/zero of=/tmp/large bs=1000 count=300; httpd -p 81 -h /tmp";
        run_in_guest(&mut far, serve).await;
        let size = run_in_guest(
            &mut near,
            "timeout 30 wget -q -O - http://192.0.2.2:81/large | wc -c",
        )
        .await;
        assert!(size.contains("300000"), "{size}");

        // Redundant routers share a virtual MAC address.
        let use_vrrp_mac =
            "ip link set eth0 down; ip link set eth0 address 00:00:5e:00:01:01; ip link set eth0 up";
        run_in_guest(&mut far, use_vrrp_mac).await;
        wait_for_ping(&borea, &mut far, "192.0.2.1").await;

        for address in ["192.0.2.1", "192.0.2.2"] {
            assert!(!can_ping(&mut stranger, address).await, "{address}");
        }
        check_host_receives_nothing(&atlas, &mut near).await;
        check_only_peers_send_vxlan(&atlas, &borea).await;
    }
}
