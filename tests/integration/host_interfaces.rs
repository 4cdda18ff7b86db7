//! Changes of a host's own interfaces, with real network managers.

use std::time::Duration;

use api::{InterfaceChange, Task, TaskKind, TaskState};
use rustix::process::Signal;
use support::{ExecTarget, TestHost, run, wait_until_async};

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::pool_cli::CommandLine as _;

const REFUSED: i32 = 5;
/// The host waits 45 seconds for its network.
const UNDO_TIMEOUT: Duration = Duration::from_secs(120);
const WORKER: &str = "\0interface-worker\0";

/// Gives the host its own ifupdown, in which a bridge named `cut0` loses its port.
const IFUPDOWN: &str = r#"
mount -t tmpfs tmpfs /etc/network
[ ! -d /var/lib/dhcp ] || mount -t tmpfs tmpfs /var/lib/dhcp
cd /etc/network
mkdir if-pre-up.d if-up.d if-down.d if-post-down.d
for phase in pre-up down post-down; do ln -s /lib/bridge-utils/ifupdown.sh "if-$phase.d/bridge"; done
printf '#!/bin/sh\n[ "$IFACE" != cut0 ] || ip link set eno1 nomaster\n' > if-up.d/cut
chmod +x if-up.d/cut
printf 'allow-hotplug eno1\niface eno1 inet static\n\taddress 192.0.2.10/24\n\tgateway 192.0.2.1\n' > interfaces
ifup eno1"#;

fn shell(host: &TestHost, script: &str) -> String {
    run(host.command("bash").args(["-ec", script])).unwrap_or_else(|err| panic!("{script}: {err}"))
}

/// Returns a host with the NICs `eno1` and `eno2`, and the router at the other end of the first.
fn cable_host() -> (TestHost, TestHost) {
    let host = TestHost::new().expect("host namespace is created");
    let router = TestHost::new().expect("router namespace is created");
    for nic in ["eno1", "eno2"] {
        router
            .add_veth_pair(nic, &host, nic)
            .expect("cable is plugged in");
    }
    shell(&router, "ip address add 192.0.2.1/24 dev eno1");
    (host, router)
}

/// Returns the interface through which the host reaches the world from its address.
fn uplink(host: &TestHost) -> Option<String> {
    let route = shell(host, "ip route get 203.0.113.1 || true");
    let (_, rest) = route.split_once("via 192.0.2.1 dev ")?;
    Some(rest.split_once(" src 192.0.2.10")?.0.to_owned())
}

async fn wait_for_uplink(host: &TestHost, name: &str) {
    let found = wait_until_async("the host has its uplink", SETTLE_TIMEOUT, async || {
        (uplink(host)? == name).then_some(())
    });
    found.await.expect("address and route are on the interface");
}

/// Creates a bridge and removes it again, and gives the other NIC an address.
fn check_changes_are_kept(host: &AgentHost) {
    let mac = |name: &str| {
        shell(
            &host.netns,
            &format!("ip link show {name} | grep -o 'ether [^ ]*'"),
        )
    };

    host.succeed("network interface bridge br0 eno1");
    assert_eq!(uplink(&host.netns).as_deref(), Some("br0"));
    assert_eq!(mac("br0"), mac("eno1"));
    host.fail("network interface bridge br1 eno1", REFUSED, "is a port of br0");

    host.succeed("network interface remove br0");
    assert_eq!(uplink(&host.netns).as_deref(), Some("eno1"));

    host.succeed("network interface address eno2 10.10.10.1/30");
    let listed = host.succeed("network interface list");
    assert!(
        listed.contains("10.10.10.1/30") && !listed.contains("br0"),
        "{listed}"
    );
}

/// Returns once the change is in effect.
async fn cut_off(host: &AgentHost) {
    let change = InterfaceChange::CreateBridge {
        name: "cut0".to_owned(),
        port: "eno1".to_owned(),
    };
    let started = host.client.change_host_interface(&host.context, &change).await;
    started.expect("change is accepted");

    let journal = host.agent.state_dir().join("interface-change/testing.json");
    let applied = wait_until_async("the change is applied", SETTLE_TIMEOUT, async || {
        journal.exists().then_some(())
    });
    applied.await.expect("change is applied");
}

/// Returns the message of the task, once the host is as it was.
async fn wait_for_undo(host: &AgentHost, files: &str) -> String {
    let ended = wait_until_async("the task has failed", UNDO_TIMEOUT, async || {
        let tasks = host.client.tasks(&host.context).await.ok()?;
        let changes: Vec<Task> = tasks
            .into_iter()
            .filter(|task| task.kind == TaskKind::InterfaceChange)
            .collect();
        let newest = changes.into_iter().max_by_key(|task| task.started_at)?;
        newest.error.filter(|_| newest.state == TaskState::Failed)
    });
    let error = ended
        .await
        .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));

    assert_eq!(uplink(&host.netns).as_deref(), Some("eno1"));
    assert_eq!(shell(&host.netns, "cat /etc/network/interfaces"), files);
    error.message
}

#[tokio::test(flavor = "multi_thread")]
async fn ifupdown_keeps_a_bridge_and_undoes_one_that_cuts_the_host_off() {
    if ["ifup", "brctl"].into_iter().any(prerequisites::lacks_program) {
        return;
    }
    let (netns, _router) = cable_host();
    shell(&netns, IFUPDOWN);
    let mut host = AgentHost::in_netns(netns, None);

    check_changes_are_kept(&host);
    let files = shell(&host.netns, "cat /etc/network/interfaces");

    cut_off(&host).await;
    let message = wait_for_undo(&host, &files).await;
    assert!(
        message.contains("undone, because the host no longer reached 192.0.2.1"),
        "{message}"
    );

    // The undo needs no agent.
    cut_off(&host).await;
    host.agent.kill();
    wait_for_uplink(&host.netns, "eno1").await;
    host.agent
        .restart(ExecTarget::TestHost(&host.netns))
        .expect("agent restarts");
    assert!(wait_for_undo(&host, &files).await.contains("was undone"));

    // As in a power cut, the worker ends too, without a chance to act.
    cut_off(&host).await;
    assert_eq!(host.netns.signal_processes(WORKER, Signal::STOP), 1);
    host.agent.kill();
    host.netns.signal_processes(WORKER, Signal::KILL);
    assert_eq!(uplink(&host.netns).as_deref(), Some("cut0"));
    host.agent
        .restart(ExecTarget::TestHost(&host.netns))
        .expect("agent restarts");
    assert!(wait_for_undo(&host, &files).await.contains("was undone"));
}

mod long {
    use super::*;

    const NETWORKD: &str = "/lib/systemd/systemd-networkd";

    /// With a read-only sysfs, networkd does not wait for udev. The host's processes end with its namespace.
    const START_NETWORKD: &str = r"
mount -t tmpfs -o mode=755 tmpfs /etc/systemd/network
mount -o remount,bind,ro /sys
mkdir -p -m 755 /run/dbus /run/systemd
printf '[Match]\nName=eno1\n\n[Network]\nAddress=192.0.2.10/24\nGateway=192.0.2.1\n' > /etc/systemd/network/20-wired.network
chmod 644 /etc/systemd/network/20-wired.network
dbus-daemon --system --fork --nopidfile > /dev/null 2>&1
setsid --fork /lib/systemd/systemd-networkd > /dev/null 2>&1";

    #[tokio::test(flavor = "multi_thread")]
    async fn networkd_keeps_a_bridge_and_an_address() {
        if ["networkctl", "dbus-daemon"]
            .into_iter()
            .any(prerequisites::lacks_program)
        {
            return;
        }
        if !std::path::Path::new(NETWORKD).exists() {
            return prerequisites::skip("systemd-networkd is not installed");
        }
        let (netns, _router) = cable_host();
        shell(&netns, START_NETWORKD);
        wait_for_uplink(&netns, "eno1").await;

        check_changes_are_kept(&AgentHost::in_netns(netns, None));
    }
}
