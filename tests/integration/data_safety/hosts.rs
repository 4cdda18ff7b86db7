//! What happens to the hosts of a [`Cluster`]: power cuts, wrong clocks, removal and replacement.

use std::time::UNIX_EPOCH;

use api::{EnterPool, HaState, PeerState};
use support::{AgentOptions, ExecTarget, TestHost, run};
use uuid::Uuid;

use super::cluster::{Cluster, HOSTS, HostSlot};
use crate::agent_host::{AgentHost, agent_client};
use crate::chaos::faults::{fake_clock_environment, set_clock_offset};
use crate::cluster_setup::wait_for_peers;

/// Starts a host with a clock of its own.
pub fn start_host() -> AgentHost {
    let netns = TestHost::new().expect("host namespace is created");
    let options = AgentOptions {
        environment: fake_clock_environment(&netns),
        ..AgentOptions::default()
    };
    AgentHost::start(netns, options)
}

/// Runs a shell script that must succeed.
pub fn run_script(netns: &TestHost, script: &str) {
    run(netns.command("sh").args(["-ec", script])).expect("the script succeeds");
}

impl Cluster {
    pub fn power_off(&mut self, host: HostSlot) {
        self.hosts[host].netns.cut_power().expect("host powers off");
        self.is_up[host] = false;
    }

    pub fn power_on(&mut self, host: HostSlot) {
        let AgentHost {
            agent, netns, client, ..
        } = &mut self.hosts[host];
        // The old client may still hold a connection to the dead agent.
        *client = agent_client(netns);
        agent
            .restart(ExecTarget::TestHost(netns))
            .expect("the host boots");
        self.is_up[host] = true;
    }

    /// Puts the host's clock so many hours ahead of the true time.
    pub async fn set_clock(&self, host: HostSlot, hours: i16) {
        set_clock_offset(&self.hosts[host].netns, hours.into());
        let AgentHost { client, context, .. } = &self.hosts[host];
        let has_jumped = async || {
            let shown = client.usage(context).await.ok()?.sampled_at.unix_ms() / 1000;
            let now = i64::try_from(UNIX_EPOCH.elapsed().ok()?.as_secs()).ok()?;
            ((shown - now - i64::from(hours) * 3600).abs() < 600).then_some(())
        };
        if self.is_up[host] {
            self.wait("the agent reads the new time", has_jumped).await;
        }
    }

    pub async fn wait_for_quorum(&self, host: HostSlot) {
        let is_ready = async || {
            self.hosts[host]
                .info()
                .await
                .failover
                .filter(|ha| ha.state == HaState::Ready)
        };
        self.wait("the host has quorum", is_ready).await;
    }

    /// Removes a powered-off host by force, and waits until every running host knows.
    pub async fn remove_host(&self, removed: HostSlot) {
        let id = self.host_ids[removed];
        let running = HOSTS.into_iter().filter(|host| self.is_up[*host]);
        for (index, host) in running.enumerate() {
            let AgentHost { client, context, .. } = &self.hosts[host];
            if index == 0 {
                let removal = client.remove_pool_member(context, id, true).await;
                removal.expect("the host is removed");
            }
            let has_left = async || {
                client
                    .pool(context)
                    .await
                    .ok()?
                    .member(id)
                    .is_none()
                    .then_some(())
            };
            self.wait(&format!("host {host} knows of the removal"), has_left)
                .await;
        }
    }

    /// Starts a host at this port of the switch.
    fn plug_in_host(&self, number: usize) -> AgentHost {
        let (new, port) = (start_host(), format!("port{number}"));
        (self.switch.add_veth_pair(&port, &new.netns, "to-switch")).expect("the cable is plugged in");
        run_script(&self.switch, &format!("ip link set {port} master switch"));
        run_script(
            &new.netns,
            &format!("ip address add 198.19.7.{number}/24 dev to-switch"),
        );
        new
    }

    /// Destroys all hosts, and starts a new one that is alone in place of the first.
    pub async fn start_over(&mut self) {
        for host in HOSTS {
            self.power_off(host);
        }
        run_script(&self.switch, "ip link delete port1");

        self.hosts[0] = self.plug_in_host(1);
        self.host_ids[0] = self.hosts[0].info().await.id;
        self.is_up[0] = true;
    }

    /// Starts a host at this port of the switch, and joins it to the pool through `member`.
    pub async fn join_host(&self, number: usize, member: HostSlot) -> (AgentHost, Uuid) {
        let new = self.plug_in_host(number);

        let AgentHost { client, context, .. } = &self.hosts[member];
        let request = EnterPool {
            name: Some(format!("machine-{number}")),
            ..EnterPool::new(client.pool(context).await.expect("the pool is returned"))
        };
        let joined = new.client.enter_pool(&new.context, &request).await;
        let joined = joined.expect("the new host joins");
        client
            .add_pool_member(context, &joined)
            .await
            .expect("the new host is admitted");
        let id = joined.member.machine;
        let is_connected = async || {
            let peers = client.for_host(id).host(context).await.ok()?.links?.machines;
            peers.iter().any(|peer| peer.state == PeerState::Up).then_some(())
        };
        self.wait("the new host is connected", is_connected).await;
        (new, id)
    }

    /// Destroys a host, and joins a new one with the same name and LAN address.
    pub async fn swap_hardware(&mut self, host: HostSlot) {
        self.power_off(host);
        run_script(&self.switch, &format!("ip link delete port{}", host + 1));
        let member = (1..HOSTS.len())
            .map(|step| (host + step) % HOSTS.len())
            .find(|other| self.is_up[*other]);
        let (new, id) = self.join_host(host + 1, member.expect("a host is up")).await;
        (self.hosts[host], self.host_ids[host], self.is_up[host]) = (new, id, true);
    }

    /// Swaps the hardware of a removed host, and waits until the pool is complete. The other two hosts must be up.
    pub async fn replace_host(&mut self, host: HostSlot) {
        self.swap_hardware(host).await;
        for agent_host in &self.hosts {
            wait_for_peers(agent_host, 2).await;
        }
        if self.has_ha {
            self.wait_until_all_vote().await;
        }
    }

    pub async fn wait_until_all_vote(&self) {
        for agent_host in &self.hosts {
            let all_vote = async || {
                let ha = agent_host.info().await.failover?;
                let voting = ha.voting?;
                (ha.state == HaState::Ready && self.host_ids.iter().all(|id| voting.contains(id)))
                    .then_some(())
            };
            self.wait("all three hosts vote", all_vote).await;
        }
    }
}
