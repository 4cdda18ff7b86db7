//! Helpers that join hosts into one pool and its cluster network, using the same requests as the desktop app.

use std::time::Duration;

use api::membership::{JoiningHost, converge};
use api::{HostInfo, JoinClusterNetwork, PeerState, Timestamp};
use support::{TestHost, wait_until_async};

use crate::agent_host::AgentHost;

/// Time allowed for hosts to discover each other, or for a change to propagate between them.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(90);

/// Merges the hosts into one pool, pushing cluster configuration updates until all hosts agree.
async fn sync_cluster_config(hosts: &[&AgentHost]) {
    loop {
        let mut configs = Vec::new();
        for (index, host) in hosts.iter().enumerate() {
            let joining = JoiningHost {
                machine: host.info().await.id,
                name: format!("machine-{}", index + 1),
                address: None,
            };
            configs.push((
                joining,
                host.client
                    .pool(&host.context)
                    .await
                    .expect("cluster configuration is returned"),
            ));
        }
        let updates = converge(&configs, Timestamp::from_unix_ms(0).expect("timestamp is valid"));
        if updates.is_empty() {
            return;
        }
        for (host_id, pool) in updates {
            let index = configs.iter().position(|(joining, _)| joining.machine == host_id);
            let host = hosts[index.expect("update is for one of the hosts")];
            let applied = host.client.join_pool(&host.context, pool).await;
            applied.expect("cluster configuration is accepted");
        }
    }
}

/// Joins the hosts to one pool and its cluster network. The caller must connect their namespaces first.
pub async fn form_cluster(hosts: &[&AgentHost]) {
    sync_cluster_config(hosts).await;
    for host in hosts {
        let joined = host
            .client
            .join_cluster_network(&host.context, &JoinClusterNetwork::default())
            .await;
        joined.unwrap_or_else(|err| panic!("{err:?}\n{}", host.agent.log()));
    }
    sync_cluster_config(hosts).await;
}

/// Waits until the host has exactly `peer_count` peers and all of them are up.
pub async fn wait_for_peers(host: &AgentHost, peer_count: usize) -> HostInfo {
    let mut last = None;
    let connected = wait_until_async("all peers are up", CLUSTER_TIMEOUT, async || {
        let info = host.info().await;
        last.clone_from(&info.links);
        let network = info.links.as_ref()?;
        let up = network.machines.iter().filter(|peer| peer.state == PeerState::Up);
        (up.count() == peer_count && network.machines.len() == peer_count).then_some(info)
    });
    let connected = connected.await;
    connected.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\n{}", host.agent.log()))
}

/// Joins the hosts to a pool, in which the second is named `machine-2`. Returns their switch.
pub async fn connect_pool(hosts: &[AgentHost]) -> TestHost {
    let switch = TestHost::new().expect("switch is created");
    let connected = switch.act_as_switch(hosts.iter().map(|host| &host.netns));
    connected.expect("hosts are connected to the switch");
    form_cluster(&hosts.iter().collect::<Vec<_>>()).await;
    for host in hosts {
        wait_for_peers(host, hosts.len() - 1).await;
    }
    switch
}

/// Returns whether the host can ping `address`.
pub fn can_ping(host: &AgentHost, address: &str) -> bool {
    let ping = host.exec("busybox", &["ping", "-c", "1", "-W", "2", address]);
    ping.contains(" 0% packet loss")
}

/// Assigns each host to a site, and waits until the assignments have reached every host.
pub async fn assign_sites(sites: &[(&AgentHost, &str)]) {
    for (host, site) in sites {
        let pool = host
            .client
            .pool(&host.context)
            .await
            .expect("cluster configuration is returned");
        let mut member = pool
            .member(host.info().await.id)
            .expect("host is a pool member")
            .clone();
        (member.site, member.generation) = (Some((*site).to_owned()), member.generation + 1);
        let applied = host
            .client
            .join_pool(&host.context, pool.with_member(member))
            .await;
        applied.expect("cluster configuration is accepted");
    }
    for (host, _) in sites {
        let propagated = wait_until_async("the host has every member's site", CLUSTER_TIMEOUT, async || {
            let pool = host.client.pool(&host.context).await.ok()?;
            pool.active_members()
                .all(|member| member.site.is_some())
                .then_some(())
        });
        propagated.await.expect("sites propagate");
    }
}
