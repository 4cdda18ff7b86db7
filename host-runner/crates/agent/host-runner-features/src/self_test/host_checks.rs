//! The checks that involve one host.

use std::net::Ipv4Addr;

use api::planner_input::DEFAULT_STORAGE;
use api::{
    BackupJobSpec, BackupSelection, CapabilityName, CapabilityState, CheckKind, DiskSpec, DownloadImage,
    Firewall, FirewallAction, Firmware, Hardware, HostInfo, HypervisorKind, HypervisorRequest, Mib, Problem,
    RestoreTestOutcome, SetBackupJob, SetFirewall, SkipReason, StartRestoreTest, TaskKind,
};
use uuid::Uuid;

use super::guest::{Agent, Guest, context};
use super::recorder::{Finding, Recorder, ensure};
use crate::images::tiny;
use crate::notifications::describe_problem;

pub const DISK_SIZE: Mib = Mib(16);
/// How long a guest gets for what its network should do at once.
pub const NETWORK_ATTEMPTS: u32 = 15;
const SYNCED_WRITES: u32 = 50;
/// A hard disk needs 10 to 30 ms. Beyond this, databases crawl, and the cluster store misses its heartbeats.
const SYNC_LATENCY_US_MAX: u32 = 50_000;

/// Runs the checks. Returns a guest on QEMU that stays for the checks between hosts, if one boots.
pub async fn run<'a>(recorder: &Recorder, host: &'a Agent, info: &HostInfo) -> Option<Guest<'a>> {
    let check = |kind| recorder.check(host.id, kind, None);
    if info.witness {
        check(CheckKind::Qemu).skip(SkipReason::Witness);
        return None;
    }
    if info.draining == Some(true) {
        check(CheckKind::Qemu).skip(SkipReason::Maintenance);
        return None;
    }
    check(CheckKind::Image).run(Box::pin(prepare_image(host))).await?;
    let mut resident = check(CheckKind::Qemu).run(Box::pin(host.boot(&|_| {}))).await?;
    let emulation = resident
        .instance
        .engine
        .as_ref()
        .filter(|engine| !engine.accelerated);
    check(CheckKind::Kvm).finish(
        None,
        emulation.map(|engine| Finding::Warning(engine.reason.clone())),
    );
    check(CheckKind::Limits).finish(None, find_missing_limits(info));
    if info.engines.contains(&HypervisorKind::Microvm) {
        let boot = host.boot(&|spec| spec.engine = HypervisorRequest::Microvm);
        if let Some(guest) = check(CheckKind::Microvm).run(Box::pin(boot)).await {
            guest.delete().await;
        }
    } else {
        check(CheckKind::Microvm).skip(SkipReason::NoMicrovm);
    }
    // Later checks take an address to mean that the guest's network works.
    resident.instance.address = check(CheckKind::Dhcp).run(Box::pin(check_dhcp(&resident))).await;
    if let Some(address) = resident.instance.address {
        check(CheckKind::Dns)
            .run(Box::pin(check_dns(&resident, address)))
            .await;
        check(CheckKind::Firewall)
            .run(Box::pin(check_firewall(&resident)))
            .await;
    }
    let uefi = Hardware {
        firmware: Some(Firmware::Uefi),
        ..Hardware::default()
    };
    check(CheckKind::Uefi)
        .run(Box::pin(check_hardware(host, uefi, "efi")))
        .await;
    let tpm = Hardware {
        tpm: true,
        ..Hardware::default()
    };
    check(CheckKind::Tpm)
        .run(Box::pin(check_hardware(host, tpm, "acpi/tables/TPM2")))
        .await;
    Box::pin(check_storages(recorder, host)).await;

    let backup = check(CheckKind::Backup);
    match Box::pin(back_up(host)).await {
        Ok(guest) => {
            backup.finish(None, check_backup_target(host).await.err());
            check(CheckKind::Restore).run(Box::pin(restore(&guest))).await;
            guest.delete().await;
        }
        Err(finding) => backup.finish(None, Some(finding)),
    }

    Some(resident)
}

/// Warns of what the host itself has noticed, and no throwaway guest would.
pub async fn check_health(host: &Agent) -> Result<(), Finding> {
    let info = host.client()?.host(&context()).await?;
    let health = info.health.ok_or(Finding::Skipped(SkipReason::AgentTooOld))?;

    let problems = health
        .problems
        .iter()
        .filter(|problem| concerns_the_host(problem));
    let descriptions: Vec<String> = problems.map(describe_problem).collect();
    if descriptions.is_empty() {
        return Ok(());
    }

    Err(Finding::Warning(descriptions.join(" ")))
}

/// The other problems concern instances and jobs, and the test's own could raise them.
fn concerns_the_host(problem: &Problem) -> bool {
    matches!(
        problem,
        Problem::DiskFailing { .. }
            | Problem::ArrayDegraded { .. }
            | Problem::FilesystemDamaged { .. }
            | Problem::MemoryOvercommitted { .. }
            | Problem::InterfaceHung { .. }
            | Problem::ClusterLinkDown { .. }
            | Problem::WatchdogUnavailable { .. }
            | Problem::HaVoterFailing { .. }
    )
}

fn find_missing_limits(info: &HostInfo) -> Option<Finding> {
    let mut capabilities = info.capabilities.iter();
    let limits = capabilities.find(|capability| capability.name == CapabilityName::Limits)?;
    (limits.state != CapabilityState::Ok).then(|| Finding::Warning(limits.finding.clone()))
}

async fn prepare_image(host: &Agent) -> Result<(), Finding> {
    let client = host.client()?;
    let snapshot = client.snapshot(&context()).await?;

    // A host that can copy it does so for the first instance.
    if snapshot.find_image(tiny::NAME).is_none() {
        client
            .download_image(&context(), tiny::NAME, &DownloadImage::default())
            .await?;
        let is_tiny = |task: &api::Task| [tiny::NAME, tiny::TITLE].contains(&task.target.name.as_str());
        host.wait_for_task(TaskKind::ImageDownload, &is_tiny).await?;
    }
    Ok(())
}

async fn check_dhcp(guest: &Guest<'_>) -> Result<Ipv4Addr, Finding> {
    let address = guest
        .instance
        .address
        .ok_or(Finding::Skipped(SkipReason::NoPoolNetwork))?;
    let has_address = format!("ip -4 addr | grep -F ' {address}/'");
    ensure(
        guest.succeeds_within(NETWORK_ATTEMPTS, &has_address).await?,
        "the guest got no address",
    )?;
    Ok(address)
}

async fn check_dns(guest: &Guest<'_>, address: Ipv4Addr) -> Result<(), Finding> {
    let lookup = format!(
        "timeout 2 nslookup -type=a {} | grep -w {address}",
        guest.instance.spec.name
    );
    ensure(
        guest.succeeds_within(NETWORK_ATTEMPTS / 3, &lookup).await?,
        "the guest cannot resolve its own name",
    )
}

async fn check_firewall(client: &Guest<'_>) -> Result<(), Finding> {
    let server = client.host.boot(&|_| {}).await?;
    let result = async {
        let fetch = format!("timeout 3 wget -qO- http://{}/", check_dhcp(&server).await?);
        let is_reachable = client.succeeds_within(NETWORK_ATTEMPTS / 3, &fetch).await?;
        ensure(
            is_reachable,
            "a guest cannot reach another of its group on the same host",
        )?;
        let firewall = Firewall {
            inbound_policy: FirewallAction::Drop,
            ..Firewall::default()
        };
        let request = SetFirewall {
            firewall,
            replaces: None,
        };
        server
            .host
            .client()?
            .set_firewall(&context(), server.instance.id, &request)
            .await?;
        let is_blocked = client
            .succeeds_within(NETWORK_ATTEMPTS, &format!("! {fetch}"))
            .await?;
        ensure(
            is_blocked,
            "a guest accepts connections although its firewall drops them",
        )
    };
    let result = result.await;
    server.delete().await;
    result
}

/// Boots a guest with `hardware`, which its kernel must show as `path` in `/sys/firmware`.
async fn check_hardware(host: &Agent, hardware: Hardware, path: &str) -> Result<(), Finding> {
    let guest = host
        .boot(&|spec| spec.hardware = Some(Box::new(hardware.clone())))
        .await?;
    let found = guest.run(&format!("test -e /sys/firmware/{path}")).await;
    guest.delete().await;
    ensure(
        found?.is_some(),
        &format!("the guest boots, but has no /sys/firmware/{path}"),
    )
}

async fn check_storages(recorder: &Recorder, host: &Agent) {
    let Ok(client) = host.client() else { return };
    let added = client.storages(&context()).await.unwrap_or_default().into_iter();
    let added = added
        .map(|storage| storage.name)
        .filter(|name| name != DEFAULT_STORAGE);
    for storage in std::iter::once(None).chain(added.map(Some)).collect::<Vec<_>>() {
        let name = storage.as_deref().unwrap_or(DEFAULT_STORAGE);
        let check = recorder.check(host.id, CheckKind::Storage, Some(name));
        match measure_sync_latency(host, storage).await {
            Ok(latency_us) => {
                let slow = || Finding::Warning(format!("a synced write takes {} ms", latency_us / 1000));
                check.finish(Some(latency_us), (latency_us > SYNC_LATENCY_US_MAX).then(slow));
            }
            Err(finding) => check.finish(None, Some(finding)),
        }
    }
}

/// Returns by how many microseconds `fsync` lengthens a guest's write.
async fn measure_sync_latency(host: &Agent, storage: Option<String>) -> Result<u32, Finding> {
    let disk = DiskSpec {
        storage,
        ..DiskSpec::new(DISK_SIZE)
    };
    let guest = host.boot(&|spec| spec.disks = vec![disk.clone()]).await?;
    let script = format!(
        "(set -e; cat /proc/uptime; for flags in notrunc notrunc,fsync; do for i in $(seq {SYNCED_WRITES}); do \
         dd if=/dev/urandom of=/data/file bs=4k count=1 conv=$flags 2>/dev/null; done; cat /proc/uptime; done)"
    );
    let uptimes = guest.run(&script).await;
    guest.delete().await;
    let latency = uptimes?.as_deref().and_then(parse_sync_latency);
    latency.ok_or_else(|| Finding::Failed("the guest cannot write to its disk".to_owned()))
}

/// Parses `/proc/uptime` as read before the plain writes, between them and the synced ones, and afterwards.
fn parse_sync_latency(uptimes: &str) -> Option<u32> {
    let hundredths = |line: &str| line.split(' ').next()?.replace('.', "").parse::<u32>().ok();
    let [start, middle, end] = uptimes.lines().filter_map(hundredths).collect::<Vec<_>>()[..] else {
        return None;
    };
    let extra = end
        .checked_sub(middle)?
        .saturating_sub(middle.checked_sub(start)?);
    Some(extra.saturating_mul(10_000) / SYNCED_WRITES)
}

/// Backs a guest up with a job of its own, to the target and with the key of one of the pool's jobs.
async fn back_up(host: &Agent) -> Result<Guest<'_>, Finding> {
    let client = host.client()?;
    let status = client.backups(&context()).await?;
    let mut jobs = status.jobs.into_iter().flatten().map(|status| status.job);
    // A host gets its target with the first instance that a job selects.
    let model = jobs.find(|job| match &status.target {
        Some(target) => job.spec.target == *target,
        None => job.spec.covers_host(host.id) && job.spec.target.machine != Some(host.id),
    });
    let model = model.ok_or(Finding::Skipped(SkipReason::NoBackupJob))?;
    let guest = host
        .boot(&|spec| spec.disks = vec![DiskSpec::new(DISK_SIZE)])
        .await?;
    let (id, job) = (guest.instance.id, api::throwaway_id(Uuid::now_v7()));
    let request = SetBackupJob {
        spec: BackupJobSpec {
            name: guest.instance.spec.name.clone(),
            host: None,
            selection: Some(BackupSelection {
                instances: vec![id],
                groups: Vec::new(),
            }),
            is_paused: true,
            ..model.spec
        },
        recovery_key: model.recovery_key,
    };
    client.set_backup_job(&context(), job, &request).await?;
    client.run_backup_job(&context(), job).await?;
    host.wait_for_task(TaskKind::Backup, &|task| task.target.instance == Some(id))
        .await?;
    Ok(guest)
}

async fn check_backup_target(host: &Agent) -> Result<(), Finding> {
    let status = host.client()?.backups(&context()).await?;
    if status.is_on_own_disk {
        let problem = "the target is on the same disk as the instances, so one failure would lose both";
        return Err(Finding::Warning(problem.to_owned()));
    }

    Ok(())
}

async fn restore(guest: &Guest<'_>) -> Result<(), Finding> {
    let (client, id) = (guest.host.client()?, guest.instance.id);
    let started = client
        .start_restore_test(&context(), id, StartRestoreTest::default())
        .await?;
    guest
        .host
        .wait_for_task(TaskKind::RestoreTest, &|task| task.id == started.id)
        .await?;
    let results = client.restore_tests(&context(), id).await?;
    let has_passed = results
        .iter()
        .any(|test| test.outcome == RestoreTestOutcome::Passed);
    ensure(has_passed, "the restored guest shows no login prompt")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_latency_excludes_the_cost_of_a_plain_write_and_rejects_other_output() {
        assert_eq!(
            parse_sync_latency("9.50 3.10\r\n10.00 3.10\r\n11.50 4.00"),
            Some(20_000)
        );
        assert_eq!(parse_sync_latency("9.50 3.10\n10.00 3.10\n10.40 4.00"), Some(0));
        for output in ["", "9.50 1\n10.00 1", "10.00 1\n9.50 1\n11.00 1", "a\nb\nc"] {
            assert_eq!(parse_sync_latency(output), None, "{output}");
        }
    }
}
