//! Named LAN networks and fixed addresses on two hosts, with real guests.

use api::{CreateInstance, ErrorCode, HostInfo, Instance};
use serde_json::{from_value, json};
use support::{TestHost, run, wait_until_async};
use uuid::Uuid;

use super::switched_nics::{can_ping, shell, start_two_hosts};
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::failover::wait_for_instance;
use crate::guest_console::run_in_guest;
use crate::pool_cli::CommandLine as _;

const USAGE: i32 = 2;
const NO_CAPACITY: i32 = 3;
const REFUSED: i32 = 5;

const GATEWAY: &str = "192.0.2.1";
const ADDRESS: &str = "192.0.2.7";
/// The router has it too, so a guest reaches it only through its gateway.
const DNS_SERVER: &str = "203.0.113.53";

/// Starts the router of a DMZ, which has no DHCP server.
fn start_dmz() -> TestHost {
    let dmz = TestHost::new().expect("DMZ namespace is created");
    shell(
        &dmz,
        &format!(
            "ip link add dmz up type bridge; ip address add {GATEWAY}/24 dev dmz; ip address add {DNS_SERVER}/32 dev dmz"
        ),
    );
    dmz
}

/// Gives a host a NIC in the DMZ that is down, like one that its network manager does not know.
fn plug_in(dmz: &TestHost, host: &AgentHost, nic: &str) {
    dmz.add_veth_pair(nic, &host.netns, nic)
        .expect("cable is plugged in");
    shell(dmz, &format!("ip link set {nic} master dmz"));
    shell(&host.netns, &format!("ip link set {nic} down"));
}

async fn wait_for_host(host: &AgentHost, description: &str, condition: impl Fn(&HostInfo) -> bool) {
    let met = wait_until_async(description, SETTLE_TIMEOUT, async || {
        condition(&host.info().await).then_some(())
    });
    met.await
        .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
}

/// Makes `interface` the host's way into the network `dmz`.
async fn choose_interface(host: &AgentHost, interface: &str) {
    let has_interface = |info: &HostInfo| {
        let support = info.hardware.as_deref();
        support.is_some_and(|support| support.lan_interfaces.iter().any(|name| name == interface))
    };
    wait_for_host(host, "the host lists the interface", has_interface).await;

    let id = host.info().await.id;
    host.succeed(&format!("network set dmz --interface {id}={interface}"));
}

async fn instance_named(host: &AgentHost, name: &str) -> Instance {
    let named = host.client.instances_named(&host.context, name).await;
    named.expect("instances are listed").remove(0)
}

/// Creates `web` in the DMZ with one command, and waits until it has its address.
async fn create_web(host: &AgentHost) -> Uuid {
    host.succeed(&format!(
        "instance create web --image tiny-linux --disk 16 --network dmz --address {ADDRESS}/24 --gateway {GATEWAY} --dns {DNS_SERVER}"
    ));

    let id = instance_named(host, "web").await.id;
    host.wait_until_ready(id).await;
    let has_address = |instance: &Instance| instance.lan_address == ADDRESS.parse().ok();
    wait_for_instance(host, id, "the guest has its address", has_address).await;
    id
}

/// Checks the address, the gateway and the DNS server from both sides.
async fn check_configured(dmz: &TestHost, host: &AgentHost, id: Uuid) {
    let mut guest = host.shell(id).await;
    run_in_guest(
        &mut guest,
        &format!("until grep -qs {DNS_SERVER} /etc/resolv.conf; do sleep 1; done"),
    )
    .await;
    assert!(can_ping(&mut guest, DNS_SERVER).await);

    let page = run(dmz
        .command("curl")
        .args(["-s", "-m", "10", &format!("http://{ADDRESS}/")]));
    assert!(page.expect("guest serves its page").contains("<h1>web</h1>"));
}

/// A fixed address has a dnsmasq, which is outside the host's namespace and so would outlive the test.
async fn delete_web(host: &AgentHost, id: Uuid) {
    let deleted = host.client.delete(&host.context, id).await;
    deleted.expect("delete is accepted");

    let servers = host.netns.run_path("host-runner/network");
    let stopped = wait_until_async("the DHCP server is gone", SETTLE_TIMEOUT, async || {
        let mut entries = std::fs::read_dir(&servers)
            .expect("runtime directory is listed")
            .flatten();
        (!entries.any(|entry| entry.file_name().to_string_lossy().starts_with("pondh-"))).then_some(())
    });
    stopped.await.expect("cleanup finishes");
}

async fn create_stopped(host: &AgentHost, name: &str, address: &str) -> Result<(), ErrorCode> {
    let lan = json!({"fixed_address": {"address": address, "prefix_len": 24}});
    let spec = json!({"name": name, "image": "tiny-linux", "networks": [{"lan": lan}]});
    let request: CreateInstance =
        from_value(json!({"spec": spec, "start": false})).expect("request is valid");

    let created = host.client.create(&host.context, Uuid::now_v7(), &request).await;
    created.map(drop).map_err(|error| error.to_api().code)
}

#[tokio::test(flavor = "multi_thread")]
async fn server_gets_its_fixed_address_only_on_a_host_that_has_its_network() {
    let (atlas, borea, _lan) = start_two_hosts().await;
    let (atlas_id, borea_id) = (atlas.info().await.id, borea.info().await.id);
    let dmz = start_dmz();
    plug_in(&dmz, &atlas, "eno2");
    atlas.fail(
        &format!("network set dmz --interface {atlas_id}=eno9"),
        USAGE,
        "eno9",
    );
    choose_interface(&atlas, "eno2").await;

    let web = create_web(&atlas).await;
    check_configured(&dmz, &atlas, web).await;

    borea.fail(
        "instance create db --image tiny-linux --network dmz",
        NO_CAPACITY,
        "LAN network dmz",
    );
    for command in ["instance migrate", "replication enable"] {
        atlas.fail(
            &format!("{command} web --to {borea_id}"),
            NO_CAPACITY,
            "lacks the LAN network dmz",
        );
    }

    assert_eq!(
        create_stopped(&borea, "db", ADDRESS).await,
        Err(ErrorCode::AddressTaken)
    );
    atlas.succeed("instance clone web copy");
    let copy = instance_named(&atlas, "copy").await;
    assert_eq!(json!(copy.spec.networks), json!([{"lan": {"network": "dmz"}}]));

    // Not even a forced change takes a running guest off its LAN.
    let withdrawal = format!("network set dmz --interface {atlas_id}=none");
    borea.fail("network remove dmz", REFUSED, "web");
    borea.fail(&withdrawal, REFUSED, "web");
    borea.succeed(&format!("{withdrawal} --force"));
    wait_for_host(&atlas, "the host lacks the network", |info| {
        info.lan_network("dmz").is_none()
    })
    .await;
    check_configured(&dmz, &atlas, web).await;
    atlas.fail("instance start copy", NO_CAPACITY, "lacks the LAN network dmz");

    delete_web(&atlas, web).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_simultaneous_requests_gets_an_address() {
    let (atlas, borea, _lan) = start_two_hosts().await;

    let outcomes = tokio::join!(
        create_stopped(&atlas, "one", ADDRESS),
        create_stopped(&borea, "two", ADDRESS)
    );
    assert!(
        matches!(
            outcomes,
            (Ok(()), Err(ErrorCode::AddressTaken)) | (Err(ErrorCode::AddressTaken), Ok(()))
        ),
        "{outcomes:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn fixed_address_of_a_stopped_instance_cannot_become_the_virtual_ip() {
    let (atlas, borea, _lan) = start_two_hosts().await;
    assert_eq!(create_stopped(&borea, "db", ADDRESS).await, Ok(()));

    let request = api::SetPoolAutomation {
        address: Some(ADDRESS.to_owned()),
        ..Default::default()
    };
    let refusal = atlas.client.set_pool_automation(&atlas.context, &request).await;
    let refusal = refusal.expect_err("the address is taken").to_api();
    assert_eq!(
        (refusal.code, &refusal.details["name"]),
        (ErrorCode::AddressTaken, &"db".into())
    );
}

mod long {
    use super::*;
    use crate::migration::migrate;

    #[tokio::test(flavor = "multi_thread")]
    async fn fixed_address_follows_a_migration_from_a_nic_to_a_bridge() {
        let (atlas, borea, _lan) = start_two_hosts().await;
        let dmz = start_dmz();
        plug_in(&dmz, &atlas, "eno2");
        plug_in(&dmz, &borea, "enp3s0");
        shell(
            &borea.netns,
            "ip link add br1 up type bridge; ip link set enp3s0 up master br1",
        );
        choose_interface(&atlas, "eno2").await;
        choose_interface(&borea, "br1").await;

        let web = create_web(&atlas).await;
        migrate(&atlas, &borea, web).await;
        check_configured(&dmz, &borea, web).await;

        // The new host answers too.
        let lease = run_in_guest(
            &mut borea.shell(web).await,
            "udhcpc -f -q -n -i eth0 -s /bin/true",
        )
        .await;
        assert!(lease.contains(&format!("lease of {ADDRESS} obtained")), "{lease}");
        delete_web(&borea, web).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn guest_on_the_pool_network_too_uses_the_gateway_and_dns_of_its_fixed_address() {
        let (host, dmz) = (AgentHost::new(), start_dmz());
        plug_in(&dmz, &host, "eno2");
        choose_interface(&host, "eno2").await;

        let fixed = json!({"address": ADDRESS, "prefix_len": 24, "gateway": GATEWAY, "dns": [DNS_SERVER]});
        let nic =
            from_value(json!({"lan": {"network": "dmz", "fixed_address": fixed}})).expect("NIC is valid");
        let web = host
            .create_instance_with("web", |spec| spec.networks.push(nic))
            .await;
        host.wait_until_ready(web).await;

        let wait_for_pool = "until ip -4 address show eth0 | grep -q inet; do sleep 1; done";
        run_in_guest(&mut host.shell(web).await, wait_for_pool).await;
        check_configured(&dmz, &host, web).await;
        delete_web(&host, web).await;
    }
}
