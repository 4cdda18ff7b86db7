//! Benchmarks high availability: failover time, idle CPU overhead, the cost of synchronous replication and
//! safety under injected faults. Prints each result as `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=ha`, which builds this binary and `host-runner` in release mode. It
//! joins three hosts, each in its own network namespace, and runs emulated guests.
//!
//! `FIGURES` selects measurements by the names in [`MEASUREMENTS`], separated by commas. `SEEDS` sets the number
//! of fault schedules, and `ROUNDS` the number of times that anything else is measured.
#![expect(
    clippy::expect_used,
    clippy::panic,
    dead_code,
    reason = "reuses the integration test harness"
)]

#[path = "../integration/agent_host.rs"]
mod agent_host;
#[path = "../integration/boot_sector.rs"]
mod boot_sector;
#[path = "../integration/chaos/mod.rs"]
mod chaos;
#[path = "../integration/cluster_setup.rs"]
mod cluster_setup;
#[cfg_attr(
    not(test),
    expect(unused_imports, reason = "the module's tests are not built here")
)]
#[path = "../integration/failover.rs"]
mod failover;
#[path = "../integration/guest_console.rs"]
mod guest_console;
#[path = "../integration/ledger/mod.rs"]
mod ledger;
mod qemu_mirror;
mod qmp;
#[path = "../integration/seeds.rs"]
mod seeds;
#[path = "../integration/witness_container.rs"]
mod witness_container;

use std::fs;
use std::time::{Duration, Instant};

use api::RunState;

use crate::agent_host::AgentHost;
use crate::chaos::faults::Fault;
use crate::chaos::writes::{self, Protection, WriteStats};
use crate::failover::{
    create_protected_instance, form_ha_pool_with, set_link_state, start_ha_pool, wait_for_instance,
};
use crate::ledger::{LedgerPool, OWNER, REPLICA, can_fail_over};
use crate::qemu_mirror::QemuMirror;
use crate::seeds::env_number;
use crate::witness_container::Office;

const IDLE_DURATION: Duration = Duration::from_secs(60);
/// Source: proc(5); `sysconf(_SC_CLK_TCK)` is 100 on x86.
const TICKS_PER_SECOND: f64 = 100.0;
/// Number of host failures to time. Recovery takes longer if the failed host was the etcd leader.
const FAILURE_ROUNDS: u64 = 5;
/// Number of bursts that each guest writes.
const WRITE_ROUNDS: u64 = 9;

/// The measurements, each named after its main figure.
const MEASUREMENTS: [&str; 13] = [
    "agent_idle_cpu_percent",
    "failover_s",
    "failover_fast_s",
    "shared_storage_failover_s",
    "dead_disk_failover_s",
    "witness_memory_mib",
    "sync_stall_s",
    "sync_write_vs_qemu_mirror",
    "double_runs",
    "fast_double_runs",
    "sync_acknowledged_writes_lost",
    "ceph_acknowledged_writes_lost",
    "office_acknowledged_writes_lost",
];

#[tokio::main]
async fn main() {
    let selection = std::env::var("FIGURES").unwrap_or_default();
    let mut names: Vec<&str> = selection.split(',').filter(|name| !name.is_empty()).collect();
    if names.is_empty() {
        names = MEASUREMENTS.to_vec();
    }
    for name in names {
        match name {
            "agent_idle_cpu_percent" => report_idle_cpu().await,
            "failover_s" => report_failover_time("failover", false).await,
            "failover_fast_s" => report_failover_time("failover_fast", true).await,
            "shared_storage_failover_s" => report_median(name, time_shared_storage_failover).await,
            "dead_disk_failover_s" => report_median(name, time_dead_disk_failover).await,
            "witness_memory_mib" => Box::pin(report_witness_memory()).await,
            "sync_stall_s" => report_stall().await,
            "sync_write_vs_qemu_mirror" => report_write_cost().await,
            "double_runs" => report_double_runs("", false).await,
            "fast_double_runs" => report_double_runs("fast_", true).await,
            "sync_acknowledged_writes_lost" => {
                report_lost_writes("sync", &writes::run(Protection::Synchronous, 50));
            }
            "ceph_acknowledged_writes_lost" => report_lost_writes("ceph", &writes::run(Protection::Ceph, 10)),
            "office_acknowledged_writes_lost" => {
                report_lost_writes("office", &chaos::office::run_schedules(20));
            }
            _ => panic!("unknown figure {name}; expected one of {MEASUREMENTS:?}"),
        }
    }
}

/// Returns the median and the maximum.
fn median_and_worst(mut values: Vec<f64>) -> (f64, f64) {
    values.sort_by(f64::total_cmp);
    let worst = *values.last().expect("at least one round was measured");
    (values[values.len() / 2], worst)
}

/// Waits for a random part of a heartbeat interval, so that a failure can come at any point in it.
async fn vary_failure_time() {
    tokio::time::sleep(planner::ha::HEARTBEAT_INTERVAL.mul_f64(rand::random())).await;
}

async fn report_failover_time(figure: &str, is_fast: bool) {
    let mut seconds = Vec::new();
    for round in 0..env_number("ROUNDS", FAILURE_ROUNDS) {
        let ([atlas, borea, _cygnus], _switch) =
            form_ha_pool_with(std::array::from_fn(|_| AgentHost::new()), is_fast).await;
        let instance = create_protected_instance(&atlas, &borea, "web-1").await;
        vary_failure_time().await;
        let failed_at = Instant::now();
        set_link_state(&atlas, "down");
        atlas.netns.cut_power().expect("power off the host");
        let is_recovered =
            |current: &api::Instance| current.recovered.is_some() && current.state == RunState::Running;
        wait_for_instance(&borea, instance, "the instance fails over", is_recovered).await;
        let duration = failed_at.elapsed();
        eprintln!("round {round}: failover took {duration:.1?}");
        seconds.push(duration.as_secs_f64());
    }
    let (median, worst) = median_and_worst(seconds);
    println!("bench {figure}_s {median:.1} s");
    println!("bench {figure}_worst_s {worst:.1} s");
}

async fn report_median(figure: &str, measure: impl AsyncFn() -> Duration) {
    let mut seconds = Vec::new();
    for round in 0..env_number("ROUNDS", FAILURE_ROUNDS) {
        let duration = Box::pin(measure()).await;
        eprintln!("round {round}: failover took {duration:.1?}");
        seconds.push(duration.as_secs_f64());
    }
    println!("bench {figure} {:.1} s", median_and_worst(seconds).0);
}

async fn time_shared_storage_failover() -> Duration {
    let (mut pool, _nas, _) = Box::pin(LedgerPool::start_office()).await;
    let (ledger, _storage, standby) = pool.create_shared_ledger("ledger").await;
    vary_failure_time().await;

    let failed_at = Instant::now();
    pool.fail_over(ledger.id, OWNER, standby).await;
    failed_at.elapsed()
}

async fn time_dead_disk_failover() -> Duration {
    let (pool, _nas, _) = Box::pin(LedgerPool::start_office()).await;
    let ledger = pool.create_ledger_on_own_disk("ledger").await;
    vary_failure_time().await;

    // The guest writes without a pause, so its next write fails.
    let failed_at = Instant::now();
    pool.kill_disk();
    pool.wait_for_failover(ledger.id, OWNER, REPLICA).await;
    failed_at.elapsed()
}

/// Prints the memory of the witness container after it has voted for a while.
async fn report_witness_memory() {
    let office = Office::start().await;
    let [atlas, borea] = &office.hosts;
    create_protected_instance(atlas, borea, "web-1").await;

    tokio::time::sleep(IDLE_DURATION).await;
    println!("bench witness_memory_mib {} MiB", office.nas.memory_mib());
}

/// Prints the longest time for which a guest's write was held when its replica's host lost power.
async fn report_stall() {
    let mut seconds = Vec::new();
    for round in 0..env_number("ROUNDS", FAILURE_ROUNDS) {
        let mut pool = LedgerPool::start().await;
        let ledger = pool.create_synchronous_ledger("ledger", 1).await;
        vary_failure_time().await;
        let failed_at = Instant::now();
        Fault::PowerLoss.inject(&mut pool.hosts[REPLICA]);
        // The link goes down first, so writes are already held while the host's processes are being killed.
        let stall = failed_at.elapsed() + pool.wait_for_writes(OWNER, ledger).await;
        eprintln!("round {round}: writes stalled for {stall:.1?}");
        seconds.push(stall.as_secs_f64());
    }
    let (median, worst) = median_and_worst(seconds);
    println!("bench sync_stall_s {worst:.1} s");
    println!("bench sync_stall_median_s {median:.1} s");
}

/// Times the same synced writes in three guests of one host: with a synchronous replica, with a mirror that was
/// set up by hand, and with neither.
async fn report_write_cost() {
    let pool = LedgerPool::start().await;
    let ledgers = [
        pool.create_synchronous_ledger("synchronous", 1).await,
        pool.create_ledger("by-hand", 1, None).await,
        pool.create_ledger("unreplicated", 1, None).await,
    ];
    let mirror = QemuMirror::start(&pool.hosts[OWNER], &pool.hosts[REPLICA], ledgers[1].id).await;
    let mut mirror = mirror.expect("set up the mirror by hand");
    for ledger in ledgers {
        pool.stop_writes(OWNER, ledger).await;
    }
    let (mut vs_mirror, mut vs_unreplicated) = (Vec::new(), Vec::new());
    let mut order = [0, 1, 2];
    for round in 0..env_number("ROUNDS", WRITE_ROUNDS) {
        let mut seconds = [0.0; 3];
        for guest in order {
            seconds[guest] = pool.write_burst(OWNER, ledgers[guest]).await.as_secs_f64();
        }
        order.rotate_left(1);
        let instance = pool.instance(OWNER, ledgers[0].id).await;
        assert!(
            instance.as_ref().is_some_and(can_fail_over) && mirror.is_in_sync(),
            "a mirror has ended"
        );
        let [synchronous, by_hand, unreplicated] = seconds;
        eprintln!(
            "round {round}: synchronous {synchronous:.2} s, by hand {by_hand:.2} s, unreplicated {unreplicated:.2} s"
        );
        vs_mirror.push(synchronous / by_hand);
        vs_unreplicated.push(synchronous / unreplicated);
    }
    for (name, ratios) in [("qemu_mirror", vs_mirror), ("unreplicated", vs_unreplicated)] {
        println!("bench sync_write_vs_{name} {:.2} x", median_and_worst(ratios).0);
    }
}

async fn report_double_runs(prefix: &str, is_fast: bool) {
    let outcome = chaos::run(10, is_fast).await;
    println!("bench {prefix}fault_schedules {} schedules", outcome.schedules);
    println!("bench {prefix}double_runs {} schedules", outcome.double_runs);
    println!("bench {prefix}late_stamps {} schedules", outcome.late_stamps);
    println!("bench {prefix}needless_stops {} guests", outcome.needless_stops);
}

fn report_lost_writes(prefix: &str, stats: &WriteStats) {
    println!(
        "bench {prefix}_acknowledged_writes_lost {} writes",
        stats.lost_writes
    );
    println!("bench {prefix}_schedules {} schedules", stats.schedules);
    println!("bench {prefix}_failovers {} schedules", stats.failovers);
    println!(
        "bench {prefix}_unrecovered {} schedules",
        stats.failed_seeds.len()
    );
}

/// Prints an idle host's average CPU use as a percentage of one core. The agent's figure includes etcd;
/// wireguard-go is separate because few hosts need it.
async fn report_idle_cpu() {
    let (pool, _switch) = start_ha_pool::<3>().await;
    let ticks = || {
        ["\0serve\0", "etcd\0", "wireguard-go\0"]
            .map(|program| pool.iter().map(|host| cpu_ticks(host, program)).sum::<f64>() / 3.0)
    };
    let before = ticks();
    tokio::time::sleep(IDLE_DURATION).await;
    let after = ticks();
    let [agent, etcd, wireguard] = [0, 1, 2]
        .map(|index| (after[index] - before[index]) / TICKS_PER_SECOND / IDLE_DURATION.as_secs_f64() * 100.0);
    println!("bench agent_idle_cpu_percent {:.1} %", agent + etcd);
    println!("bench etcd_idle_cpu_percent {etcd:.1} %");
    println!("bench wireguard_go_idle_cpu_percent {wireguard:.1} %");
}

/// Returns the CPU ticks that a program on a host has used, including those of its reaped children.
fn cpu_ticks(host: &AgentHost, program: &str) -> f64 {
    let ticks = host.netns.find_processes(program).into_iter().filter_map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // Fields 14 to 17; the first two fields end with the closing parenthesis. Source: proc(5).
        let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
        let mut next = || fields.next()?.parse::<f64>().ok();
        Some(next()? + next()? + next()? + next()?)
    });
    ticks.sum()
}
