//! The order of a self-test, and the checks that involve two hosts.

use std::time::Duration;

use api::{
    CheckKind, DiskSpec, HostInfo, LinkProbe, MigrateInstance, ReplicationConfig, RunState, SkipReason,
    TaskKind, TaskStepKind,
};
use futures::future::join_all;
use uuid::Uuid;

use super::cleanup;
use super::guest::{Agent, Guest, context, wait_for};
use super::host_checks::{self, DISK_SIZE, NETWORK_ATTEMPTS};
use super::recorder::{Finding, Recorder, ensure};
use crate::network::MTU;

/// The number of hosts on either side with which a host is paired, which gives all pairs of up to nine hosts.
const NEIGHBOURS: usize = 4;
/// A port that has negotiated Fast Ethernet stays below this.
const THROUGHPUT_MBIT_MIN: u32 = 100;
/// The IPv4 and ICMP headers of a ping.
const PING_HEADER_BYTES: u32 = 28;
const PROTECTION_TIMEOUT: Duration = Duration::from_secs(300);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs all checks, and reports the percentage that is done.
pub async fn run(
    recorder: &Recorder,
    agents: &[Agent],
    drill_host: Option<Uuid>,
    on_progress: &(dyn Fn(u8) + Sync),
) {
    on_progress(0);
    let infos = join_all(agents.iter().map(|agent| contact(recorder, agent))).await;
    let responding = agents
        .iter()
        .zip(infos)
        .filter_map(|(agent, info)| Some((agent, info?)));
    let responding: Vec<(&Agent, HostInfo)> = responding.collect();
    cleanup::remove_throwaways(responding.iter().map(|(agent, _)| *agent).collect()).await;

    // One pair at a time, because they may share a switch. A host that does not respond is probed too, for the cause.
    let awake: Vec<&Agent> = agents
        .iter()
        .filter(|agent| agent.client.is_some() && !agent.is_suspended)
        .collect();
    for (from, to) in pairs(&awake) {
        if responding.iter().any(|(agent, _)| agent.id == from.id) {
            Box::pin(check_link(recorder, from, to)).await;
        }
    }
    on_progress(10);

    let residents = join_all(
        responding
            .iter()
            .map(|(agent, info)| host_checks::run(recorder, agent, info)),
    )
    .await;
    let residents: Vec<Guest> = residents.into_iter().flatten().collect();
    let is_alike = |a: &Guest, b: &Guest| a.instance.architecture == b.instance.architecture;
    let (mut routes, mut traveller) = (pairs(&residents), None);
    routes.retain(|(from, to)| is_alike(from, to));
    for (done, (from, to)) in routes.iter().enumerate() {
        on_progress(u8::try_from(50 + 40 * done / routes.len()).unwrap_or(u8::MAX));
        let check = recorder.check(from.host.id, CheckKind::Migration, Some(&to.host.name));
        check.run(Box::pin(migrate(&mut traveller, from, to.host))).await;
    }
    if let Some(failing) = residents
        .iter()
        .find(|resident| Some(resident.host.id) == drill_host)
        && let Some(other) = residents
            .iter()
            .find(|resident| resident.host.id != failing.host.id && is_alike(resident, failing))
    {
        on_progress(90);
        let check = recorder.check(failing.host.id, CheckKind::Failover, Some(&other.host.name));
        check
            .run(Box::pin(drill_failover(failing.host, other.host)))
            .await;
    }

    // Last, because a host first tries its watchdog when HA protects a guest, as in the drill.
    for (agent, _) in &responding {
        let check = recorder.check(agent.id, CheckKind::Health, None);
        check.run(Box::pin(host_checks::check_health(agent))).await;
    }
}

/// Returns the pairs of neighbours in a ring, each followed by its reverse.
fn pairs<T>(items: &[T]) -> Vec<(&T, &T)> {
    let mut pairs = Vec::new();
    for (index, first) in items.iter().enumerate() {
        for (distance, second) in items.iter().skip(index).enumerate().skip(1) {
            if distance.min(items.len() - distance) <= NEIGHBOURS {
                pairs.extend([(first, second), (second, first)]);
            }
        }
    }
    pairs
}

async fn contact(recorder: &Recorder, agent: &Agent) -> Option<HostInfo> {
    let request = async {
        if agent.is_suspended {
            return Err(Finding::Skipped(SkipReason::Suspended));
        }
        let client = agent
            .client
            .as_ref()
            .ok_or(Finding::Skipped(SkipReason::OffNetwork))?;
        Ok(client.host(&context()).await?)
    };
    let info = recorder
        .check(agent.id, CheckKind::Agent, None)
        .run(Box::pin(request))
        .await?;
    let system = format!(
        "{}; Linux {}; {}; agent {}",
        info.os, info.kernel, info.cpu_model, info.agent_version
    );
    recorder.update(|test| {
        let host = test.hosts.iter_mut().find(|host| host.id == agent.id);
        host.map(|host| host.system = Some(system))
    });
    Some(info)
}

async fn check_link(recorder: &Recorder, from: &Agent, to: &Agent) {
    let check = |kind| recorder.check(from.id, kind, Some(&to.name));
    let link = check(CheckKind::Link);
    let probe = async { Ok::<_, Finding>(from.client()?.probe_link(&context(), to.id).await?) };
    let LinkProbe {
        round_trip_us,
        mtu,
        mbit_per_s,
    } = match probe.await {
        Ok(probe) => probe,
        Err(finding) => return link.finish(None, Some(finding)),
    };
    link.finish(
        round_trip_us,
        ensure(round_trip_us.is_some(), "no packet returns").err(),
    );
    let Some(mtu) = mtu else { return };
    let too_small = ensure(
        mtu >= MTU,
        &format!("packets of more than {mtu} bytes are lost; {MTU} are needed"),
    );
    let is_usable = too_small.is_ok();
    check(CheckKind::Mtu).finish(Some(mtu), too_small.err());
    if is_usable {
        let finding = match mbit_per_s {
            Some(THROUGHPUT_MBIT_MIN..) => None,
            Some(rate) => Some(Finding::Warning(format!("it receives only {rate} Mbit/s"))),
            None => Some(Finding::Warning("the other agent sends no data".to_owned())),
        };
        check(CheckKind::Throughput).finish(mbit_per_s, finding);
    }
}

/// Migrates a guest from the host of `resident` to `to`, and leaves it in `traveller` for the way back.
async fn migrate<'a>(
    traveller: &mut Option<Guest<'a>>,
    resident: &Guest<'a>,
    to: &'a Agent,
) -> Result<(), Finding> {
    let from = resident.host;
    if let Some(elsewhere) = traveller.take_if(|guest| guest.host.id != from.id) {
        elsewhere.delete().await;
    }
    let guest = if let Some(guest) = traveller {
        guest
    } else {
        let mut guest = from
            .boot(&|spec| spec.disks = vec![DiskSpec::new(DISK_SIZE)])
            .await?;
        guest
            .instance
            .address
            .take_if(|_| resident.instance.address.is_none());
        traveller.insert(guest)
    };
    let (client, id) = (from.client()?, guest.instance.id);
    let earlier: Vec<Uuid> = client
        .tasks(&context())
        .await?
        .iter()
        .map(|task| task.id)
        .collect();
    // The guest is the test's own. An agent that lacks the option always allows a restart.
    let request = api::MigrationRequest {
        allow_restart: client.snapshot(&context()).await?.host.revision() >= api::ApiRevision::V0_5,
        ..MigrateInstance { machine: to.id }.into()
    };
    client
        .migrate_instance_with_options(&context(), id, &request)
        .await?;
    let is_this = |task: &api::Task| task.target.instance == Some(id) && !earlier.contains(&task.id);
    let task = from.wait_for_task(TaskKind::Migration, &is_this).await?;
    guest.host = to;
    let has_restarted = task.steps.iter().any(|step| step.kind == TaskStepKind::ShutDown);
    if has_restarted {
        guest.log_in().await?;
    }
    if let Some(address) = guest.instance.address.and(resident.instance.address) {
        let ping = format!("ping -c 1 -W 2 -s {} {address}", MTU - PING_HEADER_BYTES);
        let is_connected = guest.succeeds_within(NETWORK_ATTEMPTS, &ping).await?;
        ensure(
            is_connected,
            "the guest has migrated, but cannot reach a guest on its former host",
        )?;
    }
    if has_restarted {
        return Err(Finding::Warning("the guest had to restart to migrate".to_owned()));
    }
    Ok(())
}

/// Protects a guest with a replica on `other`, makes `failing` withhold its heartbeats, and waits for the failover.
async fn drill_failover(failing: &Agent, other: &Agent) -> Result<(), Finding> {
    let mut guest = failing
        .boot(&|spec| spec.disks = vec![DiskSpec::new(DISK_SIZE)])
        .await?;
    let (client, id) = (failing.client()?, guest.instance.id);
    // Twice, because the file system has no journal, and one `sync` may write the inode after its flush.
    guest.run("echo kept >/data/file; sync; sync").await?;
    let config = ReplicationConfig {
        machine: other.id,
        every_minutes: 60,
        failover: true,
    };
    client.enable_replication(&context(), id, &config).await?;
    wait_for("HA to protect the guest", PROTECTION_TIMEOUT, || async {
        match client
            .instance(&context(), id)
            .await?
            .copy
            .map(|copy| (copy.is_guarded, copy.problem))
        {
            Some((_, Some(problem))) => Err(problem.into()),
            state => Ok(matches!(state, Some((true, _))).then_some(())),
        }
    })
    .await?;
    client.start_failover_drill(&context()).await?;
    wait_for("the other host to start the guest", FAILOVER_TIMEOUT, || async {
        let instance = other.client()?.instance(&context(), id).await;
        Ok(instance
            .ok()
            .filter(|instance| instance.state == RunState::Running))
    })
    .await?;
    let original = client.instance(&context(), id).await;
    ensure(
        !original.is_ok_and(|original| original.state == RunState::Running),
        "the guest runs on both hosts",
    )?;
    guest.host = other;
    guest.log_in().await?;
    ensure(
        guest.run("grep kept /data/file").await?.is_some(),
        "the replica lacks a file",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_pools_have_all_pairs_and_large_ones_eight_for_each_host() {
        for (hosts, partners) in [(0, 0), (1, 0), (2, 1), (3, 2), (9, 8), (10, 8), (254, 8)] {
            let items: Vec<usize> = (0..hosts).collect();
            let pairs: std::collections::BTreeSet<_> = pairs(&items).into_iter().collect();
            assert_eq!(pairs.len(), hosts * partners, "{hosts} hosts");
            assert!(
                pairs
                    .iter()
                    .all(|(from, to)| from != to && pairs.contains(&(to, from)))
            );
        }
    }
}
