//! High availability (HA): when a host fails, its protected instances restart from their replicas on another
//! host, and never run on two hosts at the same time.
//!
//! Also covers fencing, loss of quorum, cluster store (etcd) membership and the pool's virtual IP.

use std::time::{Duration, Instant};

use api::{
    DiskSpec, HaState, Incident, Instance, InstanceSpec, Mib, Problem, ReplicationConfig, RunState,
    SetPoolAutomation, Timestamp,
};
use millpond_backend::contract::{DataLoss, InstanceRecovery, RecoveryOutcome};
use millpond_backend::recovery::{ObservedHost, PoolModel};
use rustix::process::Signal;
use support::{TestHost, run, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, add_shared_storage, read_marker, write_marker};
use crate::cluster_setup::{CLUSTER_TIMEOUT, form_cluster, wait_for_peers};

/// The pool's virtual IP, in the switch's subnet.
const VIRTUAL_IP: &str = "198.19.7.200";
/// Shorter than the interval of a host's periodic health check.
const ALERT_TIMEOUT: Duration = Duration::from_secs(45);

/// Starts a pool with HA enabled, and returns its hosts and the switch that connects them. The first three
/// hosts run the cluster store.
pub async fn start_ha_pool<const HOST_COUNT: usize>() -> ([AgentHost; HOST_COUNT], TestHost) {
    form_ha_pool(std::array::from_fn(|_| AgentHost::new())).await
}

/// Like [`start_ha_pool`], for hosts that are already running.
pub async fn form_ha_pool<const HOST_COUNT: usize>(
    hosts: [AgentHost; HOST_COUNT],
) -> ([AgentHost; HOST_COUNT], TestHost) {
    form_ha_pool_with(hosts, false).await
}

/// Like [`form_ha_pool`], optionally with fast failover.
pub async fn form_ha_pool_with<const HOST_COUNT: usize>(
    hosts: [AgentHost; HOST_COUNT],
    is_fast: bool,
) -> ([AgentHost; HOST_COUNT], TestHost) {
    let host_refs: Vec<&AgentHost> = hosts.iter().collect();
    let switch = TestHost::new().expect("switch is created");
    switch
        .act_as_switch(hosts.iter().map(|host| &host.netns))
        .expect("hosts are connected to the switch");
    form_cluster(&host_refs).await;
    let mut voter_ids = Vec::new();
    for host in &hosts {
        voter_ids.push(wait_for_peers(host, HOST_COUNT - 1).await.id);
    }
    voter_ids.truncate(3);
    let settings = SetPoolAutomation {
        fast_failover: Some(is_fast),
        ..SetPoolAutomation::default()
    };
    hosts[0]
        .client
        .set_pool_automation(&hosts[0].context, &settings)
        .await
        .expect("the pace of failover is set");
    let enabled = host_refs[0]
        .client
        .enable_ha(&host_refs[0].context, voter_ids)
        .await;
    enabled.expect("HA is enabled");
    for host in &hosts {
        let mut last = None;
        let ready = wait_until_async(
            "the host reaches the cluster store",
            CLUSTER_TIMEOUT,
            async || {
                last = host.info().await.failover;
                last.clone().filter(|status| status.state == HaState::Ready)
            },
        );
        let ready = ready.await;
        ready.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\n{}", host.agent.log()));
    }
    (hosts, switch)
}

pub async fn wait_for_instance(
    host: &AgentHost,
    id: Uuid,
    description: &str,
    condition: impl Fn(&Instance) -> bool,
) -> Instance {
    let mut last = None;
    let wait = wait_until_async(description, BOOT_TIMEOUT, async || {
        last = host.client.instance(&host.context, id).await.ok();
        last.clone().filter(&condition)
    });
    let outcome = wait.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", host.agent.log()))
}

/// Creates an HA-protected instance on `atlas` with its replica on `borea`. The replica's marker file
/// contains "kept".
pub async fn create_protected_instance(atlas: &AgentHost, borea: &AgentHost, name: &str) -> Uuid {
    create_protected_instance_on(None, atlas, borea, name).await
}

/// Like [`create_protected_instance`], with the disk on the given storage pool.
async fn create_protected_instance_on(
    storage: Option<String>,
    atlas: &AgentHost,
    borea: &AgentHost,
    name: &str,
) -> Uuid {
    let disk = DiskSpec {
        storage,
        ..DiskSpec::new(Mib(64))
    };
    let with_disk = |spec: &mut InstanceSpec| (spec.disks, spec.ports[0].open) = (vec![disk], true);
    let id = atlas.create_instance_with(name, with_disk).await;
    atlas.wait_until_ready(id).await;
    write_marker(atlas, id, "kept").await;
    protect_instance(atlas, borea, id).await;
    id
}

/// Enables replication and failover from `atlas` to `borea`, and waits until HA protects the instance.
pub async fn protect_instance(atlas: &AgentHost, borea: &AgentHost, id: Uuid) {
    let config = ReplicationConfig {
        machine: borea.info().await.id,
        every_minutes: 60,
        failover: true,
    };
    let enabled = atlas.client.enable_replication(&atlas.context, id, &config).await;
    enabled.expect("replication is enabled");
    let is_protected = |instance: &Instance| instance.copy.as_ref().is_some_and(|copy| copy.is_guarded);
    wait_for_instance(atlas, id, "HA protects the instance", is_protected).await;
}

/// Sets all of the host's links to other hosts to `state`, which is "up" or "down".
pub fn set_link_state(host: &AgentHost, state: &str) {
    let script = "for end in $(ls /sys/class/net | grep -E '^(to|from)'); do ip link set dev $end $1; done";
    host.exec("sh", &["-c", script, "sh", state]);
}

/// Waits until the host has started the instance from its replica, and returns the instance.
async fn wait_for_failover(host: &AgentHost, id: Uuid, failed_at: Instant) -> Instance {
    let instance = wait_for_instance(host, id, "the instance fails over", |instance| {
        instance.recovered.is_some()
    })
    .await;
    println!("failover took {:.1} s", failed_at.elapsed().as_secs_f64());
    instance
}

/// Returns the recovery report's prediction for an instance if its host, the first of `hosts`, fails at
/// `failed_at`.
pub async fn predict_recovery<const HOST_COUNT: usize>(
    hosts: [&AgentHost; HOST_COUNT],
    id: Uuid,
    failed_at: Timestamp,
) -> InstanceRecovery {
    let mut observed = Vec::new();
    for host in hosts {
        let snapshot = host.client.snapshot(&host.context).await;
        let replicas = host.client.replicas(&host.context).await;
        observed.push(ObservedHost {
            replicas: Some(replicas.expect("replicas are listed")),
            ..ObservedHost::from(snapshot.expect("snapshot is returned"))
        });
    }
    let mut report = PoolModel::observe(&observed).forecast(failed_at);
    let mut predictions = report.remove(0).instances.into_iter();
    let prediction = predictions.find(|prediction| prediction.instance == id);
    prediction.expect("the report lists the instance")
}

pub fn wall_clock() -> Timestamp {
    Timestamp(
        std::time::SystemTime::now()
            .try_into()
            .expect("the clock is in range"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_host_is_fenced_and_its_instance_fails_over() {
    let ([atlas, borea, cygnus], switch) = start_ha_pool().await;
    let id = create_protected_instance(&atlas, &borea, "web-1").await;
    set_virtual_ip(&atlas).await;
    wait_for_pages(&switch, &[("web-1", 80)]).await;
    // This instance takes port 80 on the host that web-1 will fail over to.
    let wiki_id = borea.create_with_open_port("wiki", None, true).await;
    let has_other_port = |instance: &Instance| {
        instance
            .ports
            .first()
            .and_then(|port| port.pool)
            .is_some_and(|port| port != 80)
    };
    let wiki_port = wait_for_instance(
        &borea,
        wiki_id,
        "the newer instance has a different port on the virtual IP",
        has_other_port,
    )
    .await
    .ports[0]
        .pool;
    // A reinstall preserves that port.
    let reinstall = borea.client.reinstall(&borea.context, wiki_id, Uuid::now_v7());
    reinstall.await.expect("instance is reinstalled");
    let pages = [
        ("web-1", 80),
        ("wiki", wiki_port.expect("instance has a port on the virtual IP")),
    ];
    wait_for_pages(&switch, &pages).await;
    let address = atlas.wait_until_ready(id).await.address;
    write_marker(&atlas, id, "lost").await;

    let predicted_at = wall_clock();
    let predicted = predict_recovery([&atlas, &borea, &cygnus], id, predicted_at).await;
    set_link_state(&atlas, "down");
    let failed_at = Instant::now();
    let recovered = wait_for_failover(&borea, id, failed_at).await.recovered;
    // The recovery report named the host that took over, and the replica that it started from.
    let new_host = borea.info().await.id;
    assert!(
        matches!(predicted.outcome, RecoveryOutcome::Failover { host, .. } if host == new_host),
        "{predicted:?}"
    );
    let copied_at = recovered.expect("failover is recorded").copied_at;
    let seconds = api::failover_rules::lost_writes_s(copied_at, predicted_at);
    assert_eq!(predicted.data_loss, DataLoss::RecentWrites { seconds });
    let fenced = atlas.client.instance(&atlas.context, id).await;
    let fenced = fenced.expect("fenced instance still exists on its host");
    assert_ne!(
        fenced.state,
        RunState::Running,
        "{fenced:#?}\n{}",
        atlas.agent.log()
    );
    assert_eq!(borea.wait_until_ready(id).await.address, address);
    assert!(read_marker(&borea, id).await.contains("kept"));
    wait_for_pages(&switch, &pages).await;
    let cygnus_id = cygnus.info().await.id;
    let is_replicated = |instance: &Instance| {
        instance
            .copy
            .as_ref()
            .is_some_and(|copy| copy.machine == cygnus_id && copy.is_guarded)
    };
    wait_for_instance(&borea, id, "the third host has the new replica", is_replicated).await;
    wait_for_unreachable_alert(&[&borea, &cygnus], "an unreachable host alert is raised", true).await;

    // After reconnecting, the old host does not restart the instance, but preserves its data as an orphan.
    set_link_state(&atlas, "up");
    let orphan = wait_until_async("the original instance is orphaned", BOOT_TIMEOUT, async || {
        let instances = atlas.client.instances(&atlas.context).await.ok()?;
        instances
            .into_iter()
            .find(|candidate| candidate.left_of.as_deref() == Some("web-1"))
    });
    let orphan = orphan.await;
    let orphan = orphan.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
    assert_eq!(orphan.state, RunState::Stopped);
    assert_eq!(borea.wait_until_ready(id).await.state, RunState::Running);
    wait_for_unreachable_alert(&[&borea, &cygnus], "the unreachable host alert is cleared", false).await;

    assert_failover_is_recorded(&borea, &atlas, id).await;

    // A reinstall preserves the record of the host that the instance failed over from.
    let reinstalled = borea.client.reinstall(&borea.context, id, Uuid::now_v7()).await;
    let recovered = reinstalled
        .expect("instance is reinstalled")
        .recovered
        .expect("failover record is preserved");
    assert_eq!(
        (recovered.from, recovered.is_reset),
        (atlas.info().await.id, true)
    );
}

/// Waits until the host's only incident satisfies `condition`.
pub async fn wait_for_incident(
    host: &AgentHost,
    description: &str,
    condition: impl Fn(&Incident) -> bool,
) -> Incident {
    let mut last = Vec::new();
    let wait = wait_until_async(description, BOOT_TIMEOUT, async || {
        last = host.client.incidents(&host.context, false).await.ok()?;
        last.first()
            .filter(|incident| last.len() == 1 && condition(incident))
            .cloned()
    });
    let outcome = wait.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", host.agent.log()))
}

/// Checks that the history has followed the instance, and that the host that was cut off has learned of its incident.
async fn assert_failover_is_recorded(owner: &AgentHost, returned: &AgentHost, id: Uuid) {
    use api::InstanceEventKind::{Created, FailedOver, Started};
    let is_resolved = |incident: &Incident| !incident.is_open();
    let incident = wait_for_incident(returned, "the incident is resolved", is_resolved).await;
    let instances: Vec<_> = incident
        .instances
        .iter()
        .map(|instance| (instance.id, instance.state))
        .collect();
    assert_eq!(instances, [(id, api::AffectedState::FailedOver)]);
    let history = owner.client.instance_history(&owner.context, id).await;
    let events = history.expect("history is read").events;
    let kinds: Vec<_> = events.iter().rev().map(|event| event.kind).collect();
    assert!(
        kinds.starts_with(&[Created, Started]) && kinds.ends_with(&[FailedOver, Started]),
        "{kinds:?}"
    );
}

/// Sets the pool's virtual IP, after checking that two addresses already in use are refused.
async fn set_virtual_ip(host: &AgentHost) {
    for (address, is_free) in [("198.19.7.254", false), ("198.19.7.1", false), (VIRTUAL_IP, true)] {
        let request = SetPoolAutomation {
            address: Some(address.to_owned()),
            ..SetPoolAutomation::default()
        };
        let result = host.client.set_pool_automation(&host.context, &request).await;
        assert_eq!(result.is_ok(), is_free, "{address}: {result:?}");
    }
}

/// Waits until a client on the switch can fetch each instance's page from its port on the virtual IP.
async fn wait_for_pages(switch: &TestHost, pages: &[(&str, u16)]) {
    for (name, port) in pages {
        let fetched = wait_until_async("the page is served on the virtual IP", BOOT_TIMEOUT, async || {
            run(switch
                .command("curl")
                .args(["-s", "-m", "3", &format!("http://{VIRTUAL_IP}:{port}/")]))
            .ok()
        });
        let page = fetched.await.unwrap_or_else(|err| panic!("{name}: {err}"));
        assert!(page.contains(&format!("<h1>{name}<")), "{page}");
    }
}

/// Waits until one of the hosts reports an unreachable host or, if `expected` is false, until none does.
async fn wait_for_unreachable_alert(hosts: &[&AgentHost], description: &str, expected: bool) {
    let wait = wait_until_async(description, ALERT_TIMEOUT, async || {
        let mut has_alert = false;
        for host in hosts {
            let health = host.info().await.health?;
            let mut problems = health.problems.iter();
            has_alert |= problems.any(|problem| matches!(problem, Problem::MachineSilent { .. }));
        }
        (has_alert == expected).then_some(())
    });
    wait.await
        .unwrap_or_else(|err| panic!("{err}\n{}", hosts[0].agent.log()));
}

#[cfg(test)]
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_on_shared_storage_loses_no_writes() {
        let ([atlas, borea, cygnus], _switch) = start_ha_pool().await;
        let (_nas, storage) = add_shared_storage(&[&atlas, &borea]).await;
        let id = create_protected_instance_on(Some(storage.clone()), &atlas, &borea, "files").await;
        write_marker(&atlas, id, "last").await;
        let predicted = predict_recovery([&atlas, &borea, &cygnus], id, wall_clock()).await;
        assert_eq!(predicted.data_loss, DataLoss::Nothing);
        set_link_state(&atlas, "down");
        let recovered = wait_for_failover(&borea, id, Instant::now()).await;
        assert_eq!(recovered.spec.disks[0].storage, Some(storage));
        borea.wait_until_ready(id).await;
        let marker = read_marker(&borea, id).await;
        assert!(
            marker.contains("last"),
            "the last write is missing: {marker}\n{}",
            borea.agent.log()
        );
        wait_for_unreachable_alert(&[&borea, &cygnus], "an unreachable host alert is raised", true).await;
        set_link_state(&atlas, "up");
        wait_for_unreachable_alert(&[&borea, &cygnus], "the unreachable host alert is cleared", false).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_fails_over_after_a_power_loss() {
        let ([atlas, borea, _cygnus], _switch) = start_ha_pool().await;
        let id = create_protected_instance(&atlas, &borea, "web-1").await;
        let failed_at = Instant::now();
        set_link_state(&atlas, "down");
        atlas.netns.cut_power().expect("host powers off");
        wait_for_failover(&borea, id, failed_at).await;
        borea.wait_until_ready(id).await;
        assert!(read_marker(&borea, id).await.contains("kept"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn graceful_agent_shutdown_does_not_trigger_a_failover() {
        let ([mut atlas, borea, _cygnus], _switch) = start_ha_pool().await;
        let id = create_protected_instance(&atlas, &borea, "web-1").await;
        let started_at = atlas.wait_until_ready(id).await.started_at;
        assert_eq!(atlas.netns.signal_processes("\0serve\0", Signal::TERM), 1);
        // Longer than the pool waits before it declares an unreachable host failed.
        let deadline = Instant::now() + Duration::from_secs(35);
        let wait = wait_until_async("the failover timeout has passed", CLUSTER_TIMEOUT, async || {
            let instances = borea
                .client
                .instances(&borea.context)
                .await
                .expect("instances are listed");
            assert_eq!(instances, [], "{}", atlas.agent.log());
            (Instant::now() > deadline).then_some(())
        });
        wait.await.expect("observation period ends");
        let restarted = atlas.agent.restart(support::ExecTarget::TestHost(&atlas.netns));
        restarted.expect("agent restarts");
        let is_protected = |instance: &Instance| instance.copy.as_ref().is_some_and(|copy| copy.is_guarded);
        let after = wait_for_instance(&atlas, id, "HA protects the instance again", is_protected).await;
        assert_eq!(after.started_at, started_at);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_without_quorum_starts_nothing_until_ha_is_disabled() {
        let ([atlas, borea, cygnus], _switch) = start_ha_pool().await;
        let id = create_protected_instance(&atlas, &borea, "web-1").await;
        let local_id = create_protected_instance(&borea, &cygnus, "wiki").await;
        for failed_host in [&atlas, &cygnus] {
            set_link_state(failed_host, "down");
            failed_host.netns.cut_power().expect("host powers off");
        }
        wait_for_instance(
            &borea,
            local_id,
            "the surviving host fences its own instance",
            |current| current.state != RunState::Running,
        )
        .await;
        let no_quorum = wait_until_async(
            "the host reports that it has no quorum",
            CLUSTER_TIMEOUT,
            async || {
                let current = borea.info().await.failover?;
                (current.state == HaState::CutOff).then_some(())
            },
        );
        no_quorum.await.expect("loss of quorum is reported");
        assert!(borea.client.instance(&borea.context, id).await.is_err());

        let disabled = borea.client.disable_ha(&borea.context).await;
        disabled.expect("HA is disabled");
        let request = api::PromoteReplica::for_failover(true);
        let started = borea.client.promote_replica(&borea.context, id, request).await;
        started.unwrap_or_else(|err| panic!("{err:?}\n{}", borea.agent.log()));
        // For all this host can tell, the replica's host may be running the instance, so replication must be
        // disabled first.
        let replication_disabled = borea.client.disable_replication(&borea.context, local_id).await;
        replication_disabled.expect("replication is disabled");
        for instance_id in [id, local_id] {
            wait_for_instance(&borea, instance_id, "the instance is running", |current| {
                current.state == RunState::Running
            })
            .await;
            borea.wait_until_ready(instance_id).await;
            assert!(read_marker(&borea, instance_id).await.contains("kept"));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_removed_while_off_serves_neither_the_virtual_ip_nor_the_console() {
        let (mut atlas, borea) = (AgentHost::new(), AgentHost::new());
        let switch = TestHost::new().expect("switch is created");
        switch
            .act_as_switch([&atlas.netns, &borea.netns])
            .expect("hosts are connected to the switch");
        form_cluster(&[&atlas, &borea]).await;
        let removed_id = wait_for_peers(&atlas, 1).await.id;
        let settings = serde_json::from_str("{}").expect("all settings have defaults");
        let enabled = atlas.client.enable_web_console(&atlas.context, &settings).await;
        enabled.expect("web console is enabled");
        set_virtual_ip(&borea).await;
        borea.create_with_open_port("web-1", None, true).await;
        wait_for_pages(&switch, &[("web-1", 80)]).await;
        atlas
            .wait_until_ready(atlas.create_with_open_port("wiki", None, true).await)
            .await;

        atlas.netns.cut_power().expect("host powers off");
        // A real power loss would also remove the address from the interface.
        atlas.exec("ip", &["address", "flush", "to", VIRTUAL_IP]);
        let config = borea
            .client
            .pool(&borea.context)
            .await
            .expect("cluster configuration is returned");
        let mut member = config.member(removed_id).expect("host is a pool member").clone();
        (member.left, member.generation) = (true, member.generation + 1);
        let removed = borea
            .client
            .join_pool(&borea.context, config.with_member(member))
            .await;
        removed.expect("host is removed");
        let owns_virtual_ip = async || {
            let info = borea.info().await;
            (info.pool_address?.is_here && info.links.is_none_or(|links| links.machines.is_empty()))
                .then_some(())
        };
        let taken_over = wait_until_async(
            "the remaining host has the virtual IP",
            CLUSTER_TIMEOUT,
            owns_virtual_ip,
        )
        .await;
        taken_over.expect("virtual IP fails over");
        let drop_three_arp_probes = format!(
            "table arp lossy {{ chain input {{ type filter hook input priority 0; arp daddr ip {VIRTUAL_IP} numgen inc mod 1000000 < 3 drop; }}; }}"
        );
        borea.exec("nft", &[&drop_three_arp_probes]);

        // The member's agent does not answer, so only the address in use holds the host back.
        let mute = r#"table inet mute { chain input { type filter hook input priority 0; iifname "pond-link" drop; }; }"#;
        borea.exec("nft", &[mute]);
        let restarted = atlas.agent.restart(support::ExecTarget::TestHost(&atlas.netns));
        restarted.expect("agent restarts");
        watch_removed_host(&atlas, "no other host", Duration::ZERO).await;

        borea.exec("nft", &["delete table inet mute"]);
        watch_removed_host(&atlas, "was removed", Duration::from_secs(60)).await;
        wait_for_pages(&switch, &[("web-1", 80)]).await;

        // After the next boot, nobody tells it again.
        set_link_state(&borea, "down");
        atlas.netns.cut_power().expect("host powers off");
        let restarted = atlas.agent.restart(support::ExecTarget::TestHost(&atlas.netns));
        restarted.expect("agent restarts");
        watch_removed_host(&atlas, "was removed", Duration::ZERO).await;
    }

    /// Checks that a host has neither the virtual IP nor a web console, for at least `period` and until it gives
    /// `reason` for both.
    async fn watch_removed_host(host: &AgentHost, reason: &str, period: Duration) {
        let started = Instant::now();
        let watch = wait_until_async(reason, period + CLUSTER_TIMEOUT, async || {
            let console = host
                .client
                .web_console(&host.context)
                .await
                .expect("console is reported");
            let address = host.info().await.pool_address?;
            assert!(!address.is_here && !console.is_running, "{address:?} {console:?}");

            let is_explained = address.trouble?.contains(reason) && console.problem?.contains(reason);
            (is_explained && started.elapsed() >= period).then_some(())
        });
        watch.await.expect("the host gives the reason");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn removed_cluster_store_member_is_replaced_by_a_spare_host() {
        let ([atlas, borea, cygnus, draco], _switch) = start_ha_pool().await;
        let [removed_id, spare_id] = [cygnus.info().await.id, draco.info().await.id];
        let config = atlas
            .client
            .pool(&atlas.context)
            .await
            .expect("cluster configuration is returned");
        let mut member = config.member(removed_id).expect("host is a pool member").clone();
        (member.left, member.generation) = (true, member.generation + 1);
        let state = config.with_member(member);
        // Update the leaving host first. If it learns of its removal from a peer, it forms its own pool and
        // refuses this request.
        for host in [&cygnus, &atlas] {
            host.client
                .join_pool(&host.context, state.clone())
                .await
                .expect("cluster configuration is accepted");
        }
        let mut last = None;
        let replaced = wait_until_async(
            "the spare host replaces the removed member",
            BOOT_TIMEOUT,
            async || {
                last = atlas.info().await.failover;
                last.clone()
                    .filter(|status| status.machines.contains(&spare_id) && status.trouble.is_none())
            },
        );
        let replaced = replaced.await;
        replaced.unwrap_or_else(|err| {
            panic!(
                "{err}; last seen: {last:#?}\n{}\n{}",
                atlas.agent.log(),
                draco.agent.log()
            )
        });
        // The new member can vote: the pool keeps quorum when another of the original three hosts fails.
        let joined = wait_until_async(
            "the spare host has joined the cluster store",
            BOOT_TIMEOUT,
            async || {
                let state = draco.exec(
                    "sh",
                    &["-c", "cat /var/lib/millpond/store/*/began; pgrep -a etcd"],
                );
                state.contains("existing").then_some(())
            },
        );
        joined
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", draco.agent.log()));
        let id = create_protected_instance(&atlas, &draco, "web-1").await;
        set_link_state(&borea, "down");
        let failed_at = Instant::now();
        let has_quorum = wait_until_async(
            "the pool keeps quorum with one host unreachable",
            CLUSTER_TIMEOUT,
            async || {
                let status = atlas.info().await.failover?;
                (failed_at.elapsed() > Duration::from_secs(20)
                    && status.state == HaState::Ready
                    && status.silent.len() == 1)
                    .then_some(())
            },
        );
        has_quorum
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
        assert_eq!(atlas.wait_until_ready(id).await.state, RunState::Running);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_survives_an_agent_crash_and_an_etcd_member_crash() {
        let ([mut atlas, borea, cygnus], _switch) = start_ha_pool().await;
        let id = create_protected_instance(&atlas, &borea, "web-1").await;
        let started_at = atlas.wait_until_ready(id).await.started_at;
        atlas.agent.kill();
        assert_eq!(cygnus.netns.signal_processes("etcd\0", Signal::KILL), 1);
        let restarted = atlas.agent.restart(support::ExecTarget::TestHost(&atlas.netns));
        restarted.expect("agent restarts");
        // Wait longer than any lease lasts.
        let deadline = Instant::now() + Duration::from_secs(15);
        let after = wait_until_async(
            "the original lease would have expired",
            CLUSTER_TIMEOUT,
            async || {
                let instance = atlas.client.instance(&atlas.context, id).await.ok()?;
                assert!(
                    instance.started_at.is_none_or(|at| Some(at) == started_at),
                    "{instance:#?}"
                );
                (Instant::now() > deadline).then_some(instance)
            },
        );
        let after = after.await.expect("instance still exists");
        assert_eq!(
            after.state,
            RunState::Running,
            "{after:#?}\n{}",
            atlas.agent.log()
        );
        assert!(after.copy.is_some_and(|copy| copy.is_guarded));
        let disabled = borea.client.disable_ha(&borea.context).await;
        disabled.expect("HA is disabled");
        let is_unprotected =
            |instance: &Instance| instance.copy.as_ref().is_some_and(|copy| !copy.is_guarded);
        let unprotected =
            wait_for_instance(&atlas, id, "HA no longer protects the instance", is_unprotected).await;
        assert_eq!(
            unprotected.started_at,
            started_at,
            "{unprotected:#?}\n{}",
            atlas.agent.log()
        );
    }
}
