//! Firewall rules and UDP port forwards with real guests: on a LAN interface, and across hosts.

mod long {
    use std::net::UdpSocket;
    use std::process::Command;

    use api::{
        DiskSpec, FirewallState, LanNetwork, Mib, NetworkSpec, PortForwardSpec, SetFirewall, StopInstance,
    };
    use serde_json::{Value, json};
    use support::{ExecTarget, run, wait_until_async};

    use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, guest_http_get};
    use crate::guest_console::run_in_guest;
    use crate::migration::{migrate, start_two_hosts, wait_for_instance};

    fn request(firewall: &Value) -> SetFirewall {
        serde_json::from_value(json!({"firewall": firewall})).expect("rules are valid")
    }

    fn serves_page(address: &str) -> bool {
        let url = format!("http://{address}/");
        run(Command::new("curl").args(["-s", "--noproxy", "*", "--connect-timeout", "3", &url])).is_ok()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rules_apply_live_to_port_forwards_and_the_lan_interface() {
        const LAN_PEER: &str = "10.214.78.1";
        const LAN_ADDRESS: &str = "10.214.78.9";
        let mut host = AgentHost::new();
        // The test's end of the host's veth pair acts as the LAN.
        let (lan_peer, veth) = (format!("{LAN_PEER}/24"), host.netns.veth_name());
        run(Command::new("ip").args(["address", "add", &lan_peer, "dev", &veth])).expect("address is added");
        host.exec("ip", &["route", "add", "default", "dev", "eth0"]);
        let id = host.create_instance_with("web-1", |spec| {
            spec.ports[0].open = true;
            spec.udp_ports = Some(vec![PortForwardSpec {
                guest: 5000,
                host: None,
                open: true,
            }]);
            spec.networks.push(NetworkSpec {
                lan: Some(LanNetwork::default()),
                ..NetworkSpec::default()
            });
            let closed = json!({"inbound_policy": "drop", "outbound_policy": "drop"});
            spec.firewall = Some(Box::new(request(&closed).firewall));
        });
        let id = id.await;
        let instance = host.wait_until_ready(id).await;
        let mut guest = host.shell(id).await;
        // The login prompt does not wait for DHCP.
        run_in_guest(
            &mut guest,
            "until grep -qs nameserver /etc/resolv.conf; do sleep 1; done",
        )
        .await;
        let resolved = run_in_guest(
            &mut guest,
            &format!("ip address add {LAN_ADDRESS}/24 dev eth1; nslookup web-1"),
        )
        .await;
        let address = instance.address.expect("instance has an address").to_string();
        assert!(resolved.contains(&address), "DHCP and DNS must work: {resolved}");
        let forward = format!("{}:{}", host.netns.address(), instance.ports[0].host);
        assert!(!serves_page(&forward) && !serves_page(LAN_ADDRESS));

        let rules = request(&json!({"inbound_policy": "drop", "rules": [
            {"direction": "in", "action": "accept", "protocol": "tcp", "ports": "80", "interface": "lan", "cidr": LAN_PEER},
            {"direction": "in", "action": "accept", "protocol": "udp", "ports": "5000"},
        ]}));
        let status = host.client.set_firewall(&host.context, id, &rules).await;
        assert_eq!(status.expect("rules are set").state, FirewallState::Enforced);
        assert!(!serves_page(&forward) && serves_page(LAN_ADDRESS));
        // Nothing listens in the guest, so its refusal proves that the datagram arrived and the reply returned.
        let client = UdpSocket::bind("0.0.0.0:0").expect("socket is bound");
        client
            .set_read_timeout(Some(SETTLE_TIMEOUT))
            .expect("timeout is set");
        client
            .connect((host.netns.address(), instance.udp_ports[0].host))
            .expect("socket is connected");
        client.send(b"x").expect("datagram is sent");
        let refusal = client.recv(&mut [0]).expect_err("the guest has no listener");
        assert_eq!(refusal.kind(), std::io::ErrorKind::ConnectionRefused);

        host.agent.kill();
        assert!(!serves_page(&forward), "the rules outlive the agent");
        host.agent
            .restart(ExecTarget::TestHost(&host.netns))
            .expect("agent restarts");
        let counted = wait_until_async("the new agent reports the hits", SETTLE_TIMEOUT, async || {
            let hits = host.client.firewall(&host.context, id).await.ok()?.hits?;
            hits.rules.iter().all(|count| *count > 0).then_some(())
        });
        counted.await.expect("counters survive");

        host.exec("nft", &["delete", "table", "inet", "millpond_rules"]);
        let tables = || host.exec("nft", &["list", "tables"]);
        let restored = async || tables().contains("inet millpond_rules").then_some(());
        (wait_until_async("the rules are restored", SETTLE_TIMEOUT, restored).await).expect("table exists");
        let stopped = host.client.stop(&host.context, id, &StopInstance::force()).await;
        stopped.expect("stop is accepted");
        let removed = async || (!tables().contains("millpond")).then_some(());
        (wait_until_async("the rules are removed", SETTLE_TIMEOUT, removed).await).expect("no table is left");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rules_of_an_instance_and_its_group_follow_a_migration() {
        let (atlas, borea) = start_two_hosts().await;
        let client = atlas.create_instance("web-1", Some("web")).await;
        let server = atlas.create_instance_with("db-1", |spec| {
            spec.placement.group = Some("db".to_owned());
            spec.disks = vec![DiskSpec::new(Mib(64))];
        });
        let server = server.await;
        atlas.wait_until_ready(client).await;
        let address = atlas.wait_until_ready(server).await.address;
        let address = address.expect("instance has an address").to_string();
        let mut guest = atlas.shell(client).await;
        assert!(
            guest_http_get(&mut guest, &address)
                .await
                .contains("42 is no page")
        );

        let from_web = request(&json!({"rules": [
            {"direction": "in", "action": "accept", "protocol": "tcp", "ports": "80", "group": "web"},
        ]}));
        let saved = borea
            .client
            .set_group_firewall(&borea.context, "db", &from_web)
            .await;
        assert_eq!(saved.expect("group rules are set").unconfirmed_hosts, [""; 0]);
        let closed = request(&json!({"inbound_policy": "reject"}));
        let status = atlas.client.set_firewall(&atlas.context, server, &closed).await;
        assert_eq!(status.expect("rules are set").state, FirewallState::Enforced);
        assert!(
            guest_http_get(&mut guest, &address)
                .await
                .contains("<h1>db-1</h1>")
        );
        assert_eq!(atlas.http_get(&address), "");

        migrate(&atlas, &borea, server).await;
        wait_for_instance(&borea, server, "the instance runs", |instance| {
            instance.state == api::RunState::Running
        })
        .await;
        let reached = wait_until_async("the other group reaches it", SETTLE_TIMEOUT, async || {
            (guest_http_get(&mut guest, &address)
                .await
                .contains("<h1>db-1</h1>"))
            .then_some(())
        });
        reached
            .await
            .expect("the group's rule applies on the destination");
        assert_eq!(borea.http_get(&address), "");
        let status = borea.client.firewall(&borea.context, server).await;
        let hits = status.expect("status is read").hits.expect("rules are in effect");
        assert!(hits.group_rules[0] > 0 && hits.inbound_policy > 0, "{hits:?}");
    }
}
