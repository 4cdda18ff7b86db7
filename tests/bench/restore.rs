//! Benchmarks restores from a folder against `restic restore`. Prints each result as `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=restore`. `RESTORE_MIB` sets the size of the guest's data in place of 8192.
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
#[path = "everyday/pool.rs"]
mod pool;

use std::error::Error;
use std::fs;

use support::AgentOptions;

use crate::pool::Pool;

type BenchResult<T> = Result<T, Box<dyn Error>>;

const DEFAULT_DATA_MIB: u64 = 8192;
const AWAIT_SERVER: &str = "timeout 900 sh -c \
    'until curl -sf --noproxy \"*\" --max-time 1 -o /dev/null http://127.0.0.1:18080/; do sleep 0.05; done'";

/// In seconds.
struct Times {
    boot: f64,
    restic: f64,
    /// Until the restored guest's server answers.
    answer: f64,
    /// Until the restore has ended.
    total: f64,
    file: f64,
}

fn main() -> BenchResult<()> {
    let mib = std::env::var("RESTORE_MIB").map_or(Ok(DEFAULT_DATA_MIB), |text| text.parse())?;
    let (small, large) = (measure(mib / 10)?, measure(mib)?);

    let ratios = [
        (
            "instant_restore_speedup",
            (large.restic + large.boot) / large.answer,
        ),
        (
            "instant_restore_speedup_without_boot",
            large.restic / (large.answer - large.boot),
        ),
        ("instant_restore_growth_at_10x", large.answer / small.answer),
        ("instant_restore_total_vs_restic", large.total / large.restic),
        ("file_restore_growth_at_10x", large.file / small.file),
    ];
    for (name, ratio) in ratios {
        println!("bench {name} {ratio:.2} x");
    }
    Ok(())
}

fn measure(mib: u64) -> BenchResult<Times> {
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let pool = Pool::start(1, &options)?;
    let time = |script: &str| pool.measure(script).map(|cost| cost.seconds);

    pool.shell(&format!(
        "millpondctl instance create shop --image tiny-linux --hypervisor qemu --memory 256MiB --port 18080:80 \
            --disk 64MiB --disk {size}MiB --stopped
        mkdir files; echo wanted >files/small; head -c {mib}M /dev/urandom >files/large
        mkfs.ext4 -q -d files $HOST_RUNNER_STATE_DIR/instances/*/disk-2.raw; rm -r files",
        size = mib + mib / 8 + 64
    ))?;
    let boot = time(&format!("millpondctl instance start shop; {AWAIT_SERVER}"))?;

    // The job's own time has just passed, so that it does not run meanwhile.
    pool.shell(
        "mkdir backups
        millpondctl backup job set nightly --to $PWD/backups --key-file key --time-zone UTC \
            --at $(date --utc --date '2 hours ago' +%H:%M)
        millpondctl backup job run nightly --wait",
    )?;

    // The first use builds the appliance.
    let fetch =
        "millpondctl backup fetch shop sdb /small --to fetched; grep -q wanted fetched/small; rm -r fetched";
    pool.shell(&format!("millpondctl instance delete shop --yes --wait; {fetch}"))?;
    let file = time(fetch)?;

    let settings = fs::read(pool.hosts[0].agent.state_dir().join("backups.json"))?;
    let settings: serde_json::Value = serde_json::from_slice(&settings)?;
    fs::write(
        pool.dir().join("password"),
        settings["password"].as_str().ok_or("no password")?,
    )?;
    let restic = time(
        "restic --quiet --password-file password --cache-dir cache --repo backups/*/*/repository \
            restore latest --target plain
        sync --file-system plain",
    )?;
    pool.shell("rm -r plain")?;

    // The script notes when the server has answered, so that one restore gives both times.
    let total = time(&format!(
        "start=$(date +%s%3N)
        millpondctl backup restore shop --wait & restore=$!
        {AWAIT_SERVER}; echo $(($(date +%s%3N) - start)) >answer_ms
        wait $restore"
    ))?;
    let answer = fs::read_to_string(pool.dir().join("answer_ms"))?
        .trim()
        .parse::<f64>()?
        / 1000.0;

    let times = Times {
        boot,
        restic,
        answer,
        total,
        file,
    };
    for (name, seconds) in [
        ("boot", boot),
        ("restic", restic),
        ("answer", answer),
        ("total", total),
        ("file", file),
    ] {
        println!("bench restore_{mib}_mib_{name}_s {seconds:.2} s");
    }
    Ok(times)
}
