//! Benchmarks live migration, offline migration and replication. Prints each result as `bench NAME VALUE
//! UNIT`.
//!
//! Run as root with `make bench SUITE=moves`, which builds this binary and `host-runner` in release mode. It
//! joins two hosts, each in its own network namespace, and runs emulated guests.
#![expect(
    clippy::expect_used,
    clippy::panic,
    dead_code,
    reason = "reuses the integration test harness"
)]

#[path = "../integration/agent_host.rs"]
mod agent_host;
#[path = "../integration/cluster_setup.rs"]
mod cluster_setup;
#[path = "../integration/guest_console.rs"]
mod guest_console;
mod qemu_migration;
mod qmp;

use std::error::Error;
use std::fs::Permissions;
use std::io::Read as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::{
    DiskSpec, Instance, InstanceSpec, Mib, MigrateInstance, ReplicationConfig, RunState, StopInstance,
    Timestamp,
};
use support::{ExecTarget, KeyKind, SshKey, SshServer, SshServerOptions, USER, run, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::cluster_setup::{CLUSTER_TIMEOUT, form_cluster, wait_for_peers};
use crate::guest_console::run_in_guest;

type BenchResult<T> = Result<T, Box<dyn Error>>;

/// The median of this many live migrations is reported.
const MIGRATION_ROUNDS: usize = 5;
/// Port on which the guest sends a continuous stream.
const STREAM_PORT: u16 = 7000;
/// How long the stream is observed before and after a migration.
const OBSERVATION_TIME: Duration = Duration::from_secs(5);
const MIB: u64 = 1 << 20;
/// Amount of data on the disk for the offline migration.
const FILE_MIB: u32 = 2048;

#[tokio::main]
async fn main() -> BenchResult<()> {
    let mut arguments = std::env::args().skip(1);
    if let (Some("listen"), Some(address)) = (arguments.next().as_deref(), arguments.next()) {
        return listen(&address);
    }
    let (atlas, borea) = (AgentHost::new(), AgentHost::new());
    atlas.netns.connect(&borea.netns)?;
    form_cluster(&[&atlas, &borea]).await;
    // Large enough for the file system to use 4 KiB blocks, as nearly all do.
    let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(1024))];
    let instance = atlas.create_instance_with("web-1", with_disk).await;
    for host in [&atlas, &borea] {
        wait_for_peers(host, 1).await;
    }
    let address = atlas
        .wait_until_ready(instance)
        .await
        .address
        .ok_or("the instance has no address")?;
    bench_offline_migration(&atlas, &borea).await?;
    bench_replication_bytes(&atlas, &borea, instance).await?;
    bench_replication_slowdown(&atlas, &borea, instance).await?;
    let (mut gaps, mut times) = (Vec::new(), Vec::new());
    let (mut from, mut to) = (&atlas, &borea);
    for _ in 0..MIGRATION_ROUNDS {
        let (gap_ms, time) = measure_live_migration(from, to, instance, &address.to_string()).await?;
        gaps.push(gap_ms);
        times.push(time);
        std::mem::swap(&mut from, &mut to);
    }
    gaps.sort_unstable();
    times.sort_unstable();
    println!("bench move_live_gap_ms {} ms", gaps[MIGRATION_ROUNDS / 2]);
    let destination_address = wait_for_peers(&borea, 1)
        .await
        .links
        .ok_or("the host is not on the cluster network")?
        .address;
    let kernel = qemu_migration::tiny_boot_files(&atlas.agent.state_dir().join("images"))?;
    let baseline = qemu_migration::time_migration(&atlas, &borea, destination_address, &kernel)?;
    println!(
        "bench move_live_vs_qemu {:.2} x",
        times[MIGRATION_ROUNDS / 2].as_secs_f64() / baseline.as_secs_f64()
    );
    Ok(())
}

/// Compares an offline migration with sending the same amount of data over the same link with `scp`.
async fn bench_offline_migration(from: &AgentHost, to: &AgentHost) -> BenchResult<()> {
    let write = format!("if=/dev/urandom bs=1M count={FILE_MIB}");
    let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(FILE_MIB * 2))];
    let instance = from.create_instance_with("files-1", with_disk).await;
    from.wait_until_ready(instance).await;
    let mut shell = from.shell(instance).await;
    // In parts, because each command has a deadline.
    for part in 0..FILE_MIB / 128 {
        let written = run_in_guest(
            &mut shell,
            &format!("dd if=/dev/urandom bs=1M count=128 of=/data/{part} 2>&1; sync"),
        )
        .await;
        if !written.contains("128+0 records out") {
            return Err(written.into());
        }
    }
    from.client
        .stop(&from.context, instance, &StopInstance::graceful())
        .await?;
    let stopped = wait_until_async("the instance is stopped", BOOT_TIMEOUT, async || {
        let current = from.client.instance(&from.context, instance).await.ok()?;
        (current.state == RunState::Stopped).then_some(())
    });
    stopped.await?;

    let dir = from.netns.dir();
    let key = SshKey::generate(&dir.join("key"), KeyKind::Ed25519, "")?;
    // One of the ports that the firewall leaves open between hosts.
    let options = SshServerOptions {
        port: 7775,
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let _server = SshServer::start(ExecTarget::TestHost(&to.netns), &options)?;
    let address = wait_for_peers(to, 1)
        .await
        .links
        .ok_or("the host is not on the cluster network")?
        .address;
    let large = dir.join("large").display().to_string();
    run(from
        .netns
        .command("sh")
        .args(["-ec", &format!("dd {write} of={large} conv=fsync 2>&1")]))?;
    // Write to a real disk on the destination, as the migration does.
    let destination_dir = tempfile::tempdir()?;
    std::fs::set_permissions(destination_dir.path(), Permissions::from_mode(0o777))?;
    let send = format!(
        "scp -O -q -P {} -i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null {large} {USER}@{address}:{there}",
        options.port,
        key = dir.join("key").display(),
        there = destination_dir.path().display(),
    );
    let started = Instant::now();
    let mut scp = from.netns.command("sh");
    run(scp.args(["-ec", &send]))?;
    // Sync for a fair comparison: a migration makes the disk durable before the instance starts on the
    // destination.
    run(to.netns.command("sync").arg(destination_dir.path().join("large")))?;
    let by_scp = started.elapsed();
    let started = Instant::now();
    let request = MigrateInstance {
        machine: to.info().await.id,
    };
    from.client
        .migrate_instance(&from.context, instance, &request)
        .await?;
    let migrated = wait_until_async("the instance has migrated", BOOT_TIMEOUT, async || {
        from.client
            .instance(&from.context, instance)
            .await
            .err()
            .map(drop)
    });
    migrated.await?;
    println!(
        "bench move_cold_vs_scp {:.2} x",
        by_scp.as_secs_f64() / started.elapsed().as_secs_f64()
    );
    to.client.delete(&to.context, instance).await?;
    Ok(())
}

/// Live-migrates the instance while a client on the source host reads its stream. Returns the longest gap in
/// milliseconds and the total migration time.
async fn measure_live_migration(
    from: &AgentHost,
    to: &AgentHost,
    instance: Uuid,
    address: &str,
) -> BenchResult<(u64, Duration)> {
    let mut guest = from.shell(instance).await;
    let start_stream =
        format!("(while :; do echo; usleep 5000; done) | nc -l -p {STREAM_PORT} >/dev/null 2>&1 & :");
    run_in_guest(&mut guest, &start_stream).await;
    drop(guest);
    let mut listener = from.netns.command(std::env::current_exe()?);
    let listener = listener.args(["listen", address]);
    let mut listener = listener.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    tokio::time::sleep(OBSERVATION_TIME).await;
    let host_id = to.info().await.id;
    let (request, started) = (MigrateInstance { machine: host_id }, Instant::now());
    from.client
        .migrate_instance(&from.context, instance, &request)
        .await?;
    let migrated = wait_until_async("the instance has migrated", BOOT_TIMEOUT, async || {
        from.client
            .instance(&from.context, instance)
            .await
            .err()
            .map(drop)
    });
    migrated.await?;
    let elapsed = started.elapsed();
    tokio::time::sleep(OBSERVATION_TIME).await;
    drop(listener.stdin.take());
    let result = listener.wait_with_output()?;
    Ok((String::from_utf8(result.stdout)?.trim().parse()?, elapsed))
}

/// Reads the guest's stream until stdin is closed, then prints the longest gap in milliseconds.
fn listen(address: &str) -> BenchResult<()> {
    let started = Instant::now();
    let mut guest = loop {
        match TcpStream::connect((address, STREAM_PORT)) {
            Ok(guest) => break guest,
            // The guest's listener may still be starting.
            Err(_) if started.elapsed() < OBSERVATION_TIME => std::thread::sleep(Duration::from_millis(100)),
            Err(err) => return Err(err.into()),
        }
    };
    let longest_gap = Arc::new(AtomicU64::new(0));
    let longest = Arc::clone(&longest_gap);
    std::thread::spawn(move || {
        let (mut buf, mut last) = ([0; 4096], Instant::now());
        while guest.read(&mut buf).is_ok_and(|count| count > 0) {
            let gap_ms = u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
            longest.fetch_max(gap_ms, Ordering::Relaxed);
            last = Instant::now();
        }
    });
    std::io::stdin().read_to_end(&mut Vec::new())?;
    println!("{}", longest_gap.load(Ordering::Relaxed));
    Ok(())
}

/// Measures the bytes that replication transfers relative to the bytes that the guest changed.
async fn bench_replication_bytes(atlas: &AgentHost, borea: &AgentHost, instance: Uuid) -> BenchResult<()> {
    let mut taken_at = replicate(atlas, borea, instance, None).await?;
    for (name, write, changed) in [
        (
            "copy_bytes_vs_changed_large",
            "dd if=/dev/urandom of=/data/large bs=1M count=64",
            64 * MIB,
        ),
        (
            "copy_bytes_vs_changed_database",
            // 8 KiB pages, as in PostgreSQL.
            "for at in $(seq 0 5 7999); do dd if=/dev/urandom of=/data/large bs=8k count=1 seek=$at conv=notrunc; done",
            1600 * 8192,
        ),
    ] {
        run_in_guest(
            &mut atlas.shell(instance).await,
            &format!("({write}) 2>/dev/null; sync"),
        )
        .await;
        let before = received_bytes(borea)?;
        taken_at = replicate(atlas, borea, instance, taken_at).await?;
        let hundredths = (received_bytes(borea)? - before) * 100 / changed;
        println!("bench {name} {}.{:02} x", hundredths / 100, hundredths % 100);
    }
    Ok(())
}

/// Measures how much one replication per minute slows a guest's page writes.
async fn bench_replication_slowdown(atlas: &AgentHost, borea: &AgentHost, instance: Uuid) -> BenchResult<()> {
    let write = "end=$(($(date +%s)+60)); n=0; while [ $(date +%s) -lt $end ]; do \
                 dd if=/dev/urandom of=/data/large bs=8k count=16 seek=$((n*37%900)) conv=notrunc,fsync 2>/dev/null; n=$((n+1)); done; echo wrote $n";
    let mut written = [0.0; 2];
    for (replications, count) in written.iter_mut().enumerate() {
        let mut guest = atlas.shell(instance).await;
        let writing = run_in_guest(&mut guest, write);
        let replicating = async {
            tokio::time::sleep(OBSERVATION_TIME).await;
            if replications == 1 {
                let last = atlas.client.instance(&atlas.context, instance).await?.copy;
                replicate(atlas, borea, instance, last.and_then(|copy| copy.taken_at)).await?;
            }
            Ok::<_, Box<dyn Error>>(())
        };
        let (console, replicated) = tokio::join!(writing, replicating);
        replicated?;
        let number = console
            .lines()
            .find_map(|line| line.trim().strip_prefix("wrote "));
        *count = number
            .ok_or("the guest printed no write count")?
            .trim()
            .parse::<f64>()?;
    }
    println!("bench copy_guest_slowdown {:.2} x", written[0] / written[1]);
    Ok(())
}

/// Triggers a replication, waits for it and returns the new replica's timestamp.
async fn replicate(
    from: &AgentHost,
    to: &AgentHost,
    instance: Uuid,
    last: Option<Timestamp>,
) -> BenchResult<Option<Timestamp>> {
    let config = ReplicationConfig {
        machine: to.info().await.id,
        every_minutes: 1440,
        failover: false,
    };
    from.client
        .enable_replication(&from.context, instance, &config)
        .await?;
    let replicated = wait_until_async("a new replica exists", CLUSTER_TIMEOUT, async || {
        let current: Instance = from.client.instance(&from.context, instance).await.ok()?;
        current.copy?.taken_at.filter(|taken_at| Some(*taken_at) != last)
    });
    Ok(Some(replicated.await?))
}

/// Returns the bytes that a host has received on the cluster network. This includes TCP retransmissions,
/// because wireguard-go drops some packets.
fn received_bytes(host: &AgentHost) -> BenchResult<u64> {
    let rx_bytes = host.exec("cat", &["/sys/class/net/pond-link/statistics/rx_bytes"]);
    Ok(rx_bytes.trim().parse()?)
}
