//! Benchmarks how the cost of a pool of real agents grows with its hosts and its records. Prints each result as
//! `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=scale`, on a computer that is otherwise idle. An argument selects one part:
//! `hosts`, `records` or `create`.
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
#[path = "../integration/idle_pool.rs"]
mod idle_pool;

use std::error::Error;
use std::process::Command;
use std::time::{Duration, Instant};

use api::client::Client;
use api::{Quota, SetUsers, UserRole, UserSpec};
use futures::future::join_all;
use support::{AgentOptions, ExecTarget, TestHost, run, wait_until_async};
use tokio::time::sleep;

use self::agent_host::AgentHost;
use self::cluster_setup::{CLUSTER_TIMEOUT, connect_pool, wait_for_peers};
use self::idle_pool::{PoolContents, add_users, bytes_sent, create_stopped, fill};

type BenchResult<T> = Result<T, Box<dyn Error>>;

const LARGE_POOL: usize = 30;
const HOSTS_OFF: usize = 10;
const SETTLE_TIME: Duration = Duration::from_secs(30);
/// WireGuard renews each session this often, so a shorter window would miss that cost.
const IDLE_WINDOW: Duration = Duration::from_secs(120);
const MEASURED_CREATES: u32 = 50;
/// Covers the work that follows a create in the background.
const CREATE_AFTERMATH: Duration = Duration::from_secs(2);
/// How many times as long the idle agent is measured, so that its periodic jobs average out.
const IDLE_WINDOWS: u32 = 4;

/// What one agent costs while nothing happens.
struct IdleCost {
    bytes_per_s: f64,
    cpu_percent: f64,
}

#[tokio::main]
async fn main() -> BenchResult<()> {
    let part = std::env::args().nth(1);
    let is_selected = |name: &str| part.as_deref().is_none_or(|part| part == name);

    if is_selected("hosts") {
        bench_hosts().await?;
    }
    if is_selected("records") {
        bench_records().await?;
    }
    if is_selected("create") {
        bench_create().await?;
    }
    Ok(())
}

fn start_hosts(count: usize, with_tiny_image: bool) -> BenchResult<Vec<AgentHost>> {
    let options = || AgentOptions {
        with_tiny_image,
        ..AgentOptions::default()
    };
    (0..count)
        .map(|_| Ok(AgentHost::start(TestHost::new()?, options())))
        .collect()
}

/// Returns the CPU time of an agent's threads, in seconds.
fn cpu_seconds(host: &AgentHost) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", host.agent.pid())).expect("agent is running");
    let (_, after_name) = stat.rsplit_once(')').expect("stat has the program's name");

    let user_and_system = after_name.split_whitespace().skip(11).take(2);
    let ticks: f64 = user_and_system
        .map(|ticks| ticks.parse::<f64>().expect("ticks are a number"))
        .sum();
    ticks / 100.0
}

#[expect(clippy::cast_precision_loss, reason = "averages")]
async fn measure_idle(hosts: &[AgentHost]) -> IdleCost {
    let totals = || {
        let bytes: u64 = hosts.iter().map(bytes_sent).sum();
        (bytes, hosts.iter().map(cpu_seconds).sum::<f64>())
    };

    sleep(SETTLE_TIME).await;
    let before = totals();
    sleep(IDLE_WINDOW).await;
    let after = totals();

    let host_seconds = hosts.len() as f64 * IDLE_WINDOW.as_secs_f64();
    IdleCost {
        bytes_per_s: (after.0 - before.0) as f64 / host_seconds,
        cpu_percent: 100.0 * (after.1 - before.1) / host_seconds,
    }
}

fn print_idle(name: &str, cost: &IdleCost) {
    println!("bench idle_bytes_{name} {:.0} B/s", cost.bytes_per_s);
    println!("bench idle_cpu_{name} {:.2} %", cost.cpu_percent);
}

async fn bench_hosts() -> BenchResult<()> {
    let small = {
        let hosts = start_hosts(3, false)?;
        let _switch = connect_pool(&hosts).await;
        measure_idle(&hosts).await
    };
    print_idle("3", &small);

    let mut hosts = start_hosts(LARGE_POOL, false)?;
    let _switch = connect_pool(&hosts).await;
    let large = measure_idle(&hosts).await;
    print_idle("30", &large);
    println!(
        "bench idle_bytes_30_vs_3 {:.2} x",
        large.bytes_per_s / small.bytes_per_s
    );
    println!(
        "bench idle_cpu_30_vs_3 {:.2} x",
        large.cpu_percent / small.cpu_percent
    );

    bench_removal(&hosts).await?;
    bench_power_cuts(&mut hosts).await
}

/// Measures the time from the request that removes a user until no host has them.
async fn bench_removal(hosts: &[AgentHost]) -> BenchResult<()> {
    let wait_for_users = async |count: usize| {
        let has_count = async |host: &AgentHost| {
            let set = host.client.user_set(&host.context).await;
            set.is_ok_and(|set| set.users.len() == count)
        };
        let all_have = async || (!join_all(hosts.iter().map(has_count)).await.contains(&false)).then_some(());
        wait_until_async("all hosts have the same users", CLUSTER_TIMEOUT, all_have).await
    };

    let users = add_users(&hosts[0], 1).await;
    wait_for_users(1).await?;

    let started = Instant::now();
    hosts[0]
        .client
        .remove_user(&hosts[0].context, users[0].user.id)
        .await?;
    wait_for_users(0).await?;
    println!(
        "bench change_reaches_30_hosts_s {:.2} s",
        started.elapsed().as_secs_f64()
    );
    Ok(())
}

async fn bench_power_cuts(hosts: &mut [AgentHost]) -> BenchResult<()> {
    let time_listing = || -> BenchResult<f64> {
        let mut list = Command::new(support::host_runner()?);
        list.arg("--socket")
            .arg(hosts[0].netns.run_path("host-runner/api.sock"));

        let started = Instant::now();
        run(list.args(["instance", "list", "--all-hosts"]))?;
        Ok(started.elapsed().as_secs_f64())
    };
    println!("bench list_30_hosts_s {:.2} s", time_listing()?);

    let (staying, off) = hosts.split_at(LARGE_POOL - HOSTS_OFF);
    for host in off {
        host.netns.cut_power()?;
    }
    println!("bench list_just_after_10_of_30_off_s {:.2} s", time_listing()?);
    sleep(Duration::from_secs(70)).await;
    println!("bench list_with_10_of_30_off_s {:.2} s", time_listing()?);

    for host in staying {
        host.netns.cut_power()?;
    }
    let started = Instant::now();
    for host in &mut *hosts {
        host.agent.restart(ExecTarget::TestHost(&host.netns))?;
    }
    for host in &*hosts {
        wait_for_peers(host, LARGE_POOL - 1).await;
    }
    println!(
        "bench return_of_30_hosts_s {:.0} s",
        started.elapsed().as_secs_f64()
    );
    Ok(())
}

async fn bench_records() -> BenchResult<()> {
    let mut hosts = start_hosts(3, true)?;
    let _switch = connect_pool(&hosts).await;
    let empty = measure_idle(&hosts).await;

    let contents = PoolContents {
        instances_per_host: 100,
        users: 200,
        restore_points: 5000,
    };
    fill(&mut hosts, contents).await;
    let full = measure_idle(&hosts).await;

    print_idle("full", &full);
    println!(
        "bench idle_bytes_full_vs_empty {:.2} x",
        full.bytes_per_s / empty.bytes_per_s
    );
    Ok(())
}

/// Measures the CPU time of an owner's create through the pool API, with its placement and its quota check.
async fn bench_create() -> BenchResult<()> {
    let hosts = start_hosts(1, true)?;
    let host = &hosts[0];
    let others = add_users(host, 1).await.remove(0).user.group;

    let mut spec = UserSpec::new("measured", UserRole::Owner);
    spec.quota = Quota {
        instances: Some(4 * MEASURED_CREATES),
        ..Quota::default()
    };
    let request = SetUsers {
        users: vec![spec],
        update_existing: false,
    };
    let owner = host.client.set_users(&host.context, &request).await?.remove(0);
    let client: Client = host
        .client
        .as_user(owner.secret.as_deref().ok_or("the user has no secret")?);

    let mut existing = 0;
    let mut times_ms = Vec::new();
    for count in [100, 1000] {
        for number in existing..count {
            create_stopped(&host.client, &format!("other-{number}"), &others).await;
        }
        sleep(CREATE_AFTERMATH).await;

        let started = Instant::now();
        let before = cpu_seconds(host);
        for number in count..count + MEASURED_CREATES {
            let name = format!("{}-{number}", owner.user.group);
            create_stopped(&client, &name, &owner.user.group).await;
        }
        sleep(CREATE_AFTERMATH).await;
        let busy = cpu_seconds(host) - before;

        // The agent's idle work in that time is not the creates' doing.
        let idle_window = IDLE_WINDOWS * started.elapsed();
        let before = cpu_seconds(host);
        sleep(idle_window).await;
        let idle = (cpu_seconds(host) - before) / f64::from(IDLE_WINDOWS);

        let time_ms = 1000.0 * (busy - idle) / f64::from(MEASURED_CREATES);
        println!("bench create_at_{count}_ms {time_ms:.1} ms");
        times_ms.push(time_ms);
        existing = count + MEASURED_CREATES;
    }
    println!("bench create_1000_vs_100 {:.2} x", times_ms[1] / times_ms[0]);
    Ok(())
}
