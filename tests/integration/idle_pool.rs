//! Fills a pool with records, and counts what its hosts send.

use api::client::{Client, RequestContext};
use api::{CreateInstance, DiskSpec, InstanceSpec, Mib, SavedUser, SetUsers, UserRole, UserSpec};
use serde_json::json;
use support::{ExecTarget, wait_until_async};
use uuid::Uuid;

use crate::agent_host::AgentHost;
use crate::cluster_setup::{CLUSTER_TIMEOUT, wait_for_peers};

#[derive(Debug, Clone, Copy)]
pub struct PoolContents {
    pub instances_per_host: usize,
    pub users: usize,
    pub restore_points: usize,
}

/// Returns the bytes that a host has sent to the pool's switch.
pub fn bytes_sent(host: &AgentHost) -> u64 {
    let table =
        std::fs::read_to_string(format!("/proc/{}/net/dev", host.agent.pid())).expect("agent is running");
    let counters = table
        .lines()
        .find_map(|line| line.trim().strip_prefix("to-switch:"));

    let sent = counters.and_then(|counters| counters.split_whitespace().nth(8)?.parse().ok());
    sent.expect("the host is connected to the switch")
}

pub async fn add_users(host: &AgentHost, count: usize) -> Vec<SavedUser> {
    let specs = (0..count).map(|number| UserSpec::new(format!("student{number}"), UserRole::Owner));
    let request = SetUsers {
        users: specs.collect(),
        update_existing: false,
    };
    host.client
        .set_users(&host.context, &request)
        .await
        .expect("users are added")
}

/// Creates a stopped instance with a small disk.
pub async fn create_stopped(client: &Client, name: &str, group: &str) {
    let mut spec = InstanceSpec::new(name, "tiny-linux", 1, Mib(128));
    spec.disks = vec![DiskSpec::new(Mib(4))];
    spec.placement.group = Some(group.to_owned());

    let request = CreateInstance {
        generation: 1,
        spec,
        start: false,
    };
    let created = client
        .create(&RequestContext::generate(), Uuid::now_v7(), &request)
        .await;
    created.expect("instance is created");
}

/// Adds the `contents` to a pool whose hosts have Tiny Linux, and waits until every host has them.
pub async fn fill(hosts: &mut [AgentHost], contents: PoolContents) {
    let users = add_users(&hosts[0], contents.users).await;
    let mut owners = users.iter().cycle();
    for (index, host) in hosts.iter().enumerate() {
        for (number, owner) in (0..contents.instances_per_host).zip(&mut owners) {
            create_stopped(&host.client, &format!("vm-{index}-{number}"), &owner.user.group).await;
        }
    }

    add_restore_points(&mut hosts[0], contents.restore_points).await;
    for host in &*hosts {
        wait_for_peers(host, hosts.len() - 1).await;
        let has_all = async || {
            let listed = host.client.restore_points(&host.context).await.ok()?;
            (listed.points.len() == contents.restore_points).then_some(())
        };
        let spread = wait_until_async("the host lists the restore points", CLUSTER_TIMEOUT, has_all).await;
        spread.expect("the catalog spreads");
    }
}

/// Writes a host's backup catalog, since making thousands of backups would take hours. Without a password, no host
/// opens the repository.
async fn add_restore_points(host: &mut AgentHost, count: usize) {
    let owner = host.info().await.id;
    let instances = host
        .client
        .instances(&host.context)
        .await
        .expect("instances are listed");
    let backups = instances.iter().cycle().take(count).enumerate().map(|(number, instance)| {
        json!({
            "id": format!("{number:064x}"), "owner": "manual", "instance": instance.id, "name": instance.spec.name,
            "taken_at": instance.created_at,
        })
    });
    let listing = json!({
        "owner": owner, "owner_name": "machine-1", "destination": {"folder": "/srv/backups"}, "recovery_key": "",
        "is_sound": true, "damaged": [], "backups": backups.collect::<Vec<_>>(),
    });
    let key = format!("{owner} {} /srv/backups", Uuid::nil());
    let catalog = json!({
        "version": 1, "scope": {}, "removed_hosts": [], "clock": [],
        "shared": {"repositories": {key: {"version": [1, ""], "value": listing}}},
    });

    host.agent.kill();
    let path = host.agent.state_dir().join("backups-catalog.json");
    std::fs::write(path, catalog.to_string()).expect("catalog is written");
    let restarted = host.agent.restart(ExecTarget::TestHost(&host.netns));
    restarted.expect("agent starts again");
}
