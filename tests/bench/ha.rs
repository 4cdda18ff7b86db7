//! How soon a server is back whose machine is lost, and what it costs a pool to look after that: each figure a line `bench NAME VALUE UNIT`.
//!
//! Run in release mode, as root, with `host-runner` built beside it: `make bench SUITE=ha`. Three machines in network namespaces of their own are linked, and their guests
//! are emulated.
#![expect(
    clippy::expect_used,
    clippy::panic,
    dead_code,
    reason = "it is set up by what the tests are set up by"
)]

#[path = "../integration/chaos/mod.rs"]
mod chaos;
#[cfg_attr(not(test), expect(unused_imports, reason = "its tests are not built here"))]
#[path = "../integration/failover.rs"]
mod failover;
#[path = "../integration/guest_console.rs"]
mod guest_console;
#[path = "../integration/linked.rs"]
mod linked;
#[path = "../integration/pool_scene.rs"]
mod pool_scene;

use std::fs;
use std::time::{Duration, Instant};

use api::RunState;

use crate::failover::{cables, guarded_server, pool, until};
use crate::pool_scene::Scene;

/// How long the idle pool is watched.
const WATCHED: Duration = Duration::from_secs(60);
/// How often a second the kernel counts processor time. Source: proc(5), `sysconf(_SC_CLK_TCK)`, which is 100 on x86.
const TICKS: f64 = 100.0;
/// How many plugs are pulled: it takes longer where the lost machine was the leader of the pool's store.
const PLUGS: usize = 5;
/// How many schedules of faults there are where `SEEDS` does not say.
const SCHEDULES: u64 = 10;

#[tokio::main]
async fn main() {
    let mut took = Vec::new();
    for plug in 0..PLUGS {
        let (pool, _office) = pool::<3>().await;
        if plug == 0 {
            idle(&pool).await;
        }
        let [atlas, borea, _] = &pool;
        let server = guarded_server(atlas, borea, "web-1").await;
        // At another moment between two beats each time.
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..2_000))).await;
        let since = Instant::now();
        cables(atlas, "down");
        atlas.machine.lose_power().expect("it is off");
        let there = |seen: &api::Instance| seen.recovered.is_some() && seen.state == RunState::Running;
        until(borea, server, "it starts elsewhere", there).await;
        took.push(since.elapsed());
    }
    took.sort_unstable();
    println!("bench failover_s {:.1} s", took[PLUGS / 2].as_secs_f64());
    println!("bench failover_worst_s {:.1} s", took[PLUGS - 1].as_secs_f64());

    let outcome = chaos::run(SCHEDULES).await;
    println!("bench fault_schedules {} schedules", outcome.schedules);
    println!("bench double_runs {} schedules", outcome.double_runs);
    println!("bench late_stamps {} schedules", outcome.late_stamps);
    println!("bench needless_stops {} guests", outcome.needless_stops);
}

/// What a machine with nothing to do uses of a core, on average: agent and etcd, and apart from them wireguard-go, which few machines need.
async fn idle(pool: &[Scene; 3]) {
    let ticks = || {
        ["\0serve\0", "etcd\0", "wireguard-go\0"].map(|program| {
            pool.iter()
                .map(|scene| processor_ticks(scene, program))
                .sum::<f64>()
                / 3.0
        })
    };
    let before = ticks();
    tokio::time::sleep(WATCHED).await;
    let after = ticks();
    let [agent, etcd, links] =
        [0, 1, 2].map(|at| (after[at] - before[at]) / TICKS / WATCHED.as_secs_f64() * 100.0);
    println!("bench agent_idle_cpu_percent {:.1} %", agent + etcd);
    println!("bench etcd_idle_cpu_percent {etcd:.1} %");
    println!("bench wireguard_go_idle_cpu_percent {links:.1} %");
}

/// What a program of a machine has used of a processor, with the programs that it has run.
fn processor_ticks(scene: &Scene, program: &str) -> f64 {
    let ticks = scene.machine.processes(program).into_iter().filter_map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The 14th to the 17th, of which two stand before the name's end. Source: proc(5).
        let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
        let mut next = || fields.next()?.parse::<f64>().ok();
        Some(next()? + next()? + next()? + next()?)
    });
    ticks.sum()
}
