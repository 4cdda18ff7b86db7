//! Tests of ingress gateway setup: the gateway and the pool are configured for each other, and the gateway
//! receives only the data it needs.

use api::membership::JoiningHost;
use api::{
    ClusterConfig, ClusterNetworkStatus, EventBody, IngressPort, PeerConfig, PoolMember, PoolMembership,
    Timestamp,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::AddHostOutcome;
use uuid::Uuid;

use crate::harness::{add_host_command, setup};
use crate::mock_agent::{MockAgent, now};

/// The gateway's public host name.
const GATEWAY_HOST: &str = "gate.example.org";

/// Puts the agent's host on the cluster network of a pool that also has the future gateway as a member.
fn join_cluster_network(agent: &MockAgent, gateway_id: Uuid) {
    let host = agent.state().host.clone();
    let empty = ClusterConfig {
        id: Uuid::from_u128(4000),
        generation: 1,
        name: "pond".to_owned(),
        ipv4: "10.77.0.0/16".to_owned(),
        ipv6: "fd4c:91aa:7b20::/48".to_owned(),
        members: Vec::new(),
        store: None,
        doors: Vec::new(),
        upkeep: None,
        tokens: Vec::new(),
    };
    let new_member = |host_id| JoiningHost {
        machine: host_id,
        name: "test host".to_owned(),
        address: None,
    };
    let at: Timestamp = now();
    let pool = empty
        .with_host(&new_member(host.id), at)
        .with_host(&new_member(gateway_id), at);
    let peer_config = PeerConfig {
        key: "m".repeat(44),
        certificate: "0".repeat(64),
        port: 7766,
        hosts: Vec::new(),
        store_certificate: None,
    };
    let member = pool.member(host.id).expect("host is a pool member").clone();
    let joined_member = PoolMember {
        link: Some(peer_config),
        ..member
    };
    let pool = pool.with_member(joined_member);
    let host = {
        let mut state = agent.state();
        state.host.pool = Some(PoolMembership {
            id: pool.id,
            name: pool.name.clone(),
            revision: "0".to_owned(),
            number: 1,
            site: None,
            doors: Vec::new(),
            upkeep: None,
            asleep: Vec::new(),
            witness_container: None,
        });
        state.host.links = Some(ClusterNetworkStatus {
            address: "10.77.255.1".parse().expect("valid IP address"),
            port: 7766,
            machines: Vec::new(),
            trouble: None,
        });
        state.pool = Some(pool);
        state.host.clone()
    };
    agent.emit(EventBody::HostChanged { host });
}

#[tokio::test]
async fn gateway_can_be_enabled_forward_ports_and_be_disabled() {
    let fixture = setup().await;
    let gateway = MockAgent::start(fixture.dir.path(), GATEWAY_HOST, 2);
    fixture.dialer.register(GATEWAY_HOST, &gateway);
    let added = fixture
        .desktop
        .call::<AddHostOutcome>(add_host_command(GATEWAY_HOST, None))
        .await;
    assert!(matches!(added, Ok(AddHostOutcome::Added { .. })), "{added:?}");
    let (host, gateway_id) = (
        fixture.desktop.connected_host(GATEWAY_HOST).await.id,
        Uuid::from_u128(2),
    );
    join_cluster_network(&fixture.agent, gateway_id);
    let is_joined = |snapshot: &millpond_backend::contract::PoolSnapshot| {
        let mut hosts = snapshot.hosts.iter().filter_map(|host| host.info.as_ref());
        hosts.any(|info| info.links.is_some())
    };
    fixture
        .desktop
        .wait_until("the local host is on the cluster network", is_joined)
        .await;

    fixture
        .desktop
        .call::<()>(Command::IngressEnable { host })
        .await
        .expect("enable gateway");
    let gateway_config = gateway
        .state()
        .ingress_config
        .clone()
        .expect("gateway received its configuration");
    assert_eq!(
        (gateway_config.machines.len(), gateway_config.ports.len()),
        (1, 0),
        "the gateway must only receive hosts on the cluster network"
    );
    let cluster_config = fixture
        .agent
        .state()
        .pool
        .clone()
        .expect("host has a cluster configuration");
    assert!(
        cluster_config.member(gateway_id).is_none(),
        "the gateway is untrusted and must be removed from the members"
    );
    let gateways: Vec<_> = cluster_config.enabled_gateways().collect();
    assert_eq!(
        (gateways.len(), gateways[0].hosts.as_slice()),
        (1, &[GATEWAY_HOST.to_owned()][..])
    );

    let ingress_port = IngressPort {
        port: 443,
        leads_to: Uuid::from_u128(7),
        guest: 80,
    };
    let set_ports = Command::IngressPortsSet {
        gateway: gateway_id,
        ports: vec![ingress_port],
    };
    fixture
        .desktop
        .call::<()>(set_ports)
        .await
        .expect("set ingress ports");
    let gateway_config = gateway
        .state()
        .ingress_config
        .clone()
        .expect("gateway received its configuration");
    assert_eq!(gateway_config.ports, [443]);
    let cluster_config = fixture
        .agent
        .state()
        .pool
        .clone()
        .expect("host has a cluster configuration");
    assert_eq!(
        cluster_config
            .enabled_gateways()
            .next()
            .expect("pool has a gateway")
            .ports,
        [ingress_port]
    );

    fixture
        .desktop
        .call::<()>(Command::IngressDisable { gateway: gateway_id })
        .await
        .expect("disable gateway");
    assert!(gateway.state().host.door.is_none());
    let cluster_config = fixture
        .agent
        .state()
        .pool
        .clone()
        .expect("host has a cluster configuration");
    assert_eq!(cluster_config.enabled_gateways().count(), 0);
}
