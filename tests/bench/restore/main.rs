//! Benchmarks restores from a folder and from S3 against `restic restore`. Prints each result as `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=restore`. `RESTORE_MIB` sets the size of the guest's data in place of 8192.
//! The slow line to S3 takes a quarter of an hour for those.
#![expect(
    clippy::expect_used,
    clippy::panic,
    dead_code,
    reason = "reuses the integration test harness"
)]

#[path = "../../integration/agent_host.rs"]
mod agent_host;
#[path = "../../integration/cluster_setup.rs"]
mod cluster_setup;
#[path = "../../integration/guest_console.rs"]
mod guest_console;
#[path = "../../integration/idle_pool.rs"]
mod idle_pool;
#[path = "../everyday/pool.rs"]
mod pool;
mod slow_link;

use std::error::Error;
use std::fs;
use std::net::Ipv4Addr;

use support::{AgentOptions, ObjectStore, host_runner};

use crate::pool::Pool;
use crate::slow_link::SlowLink;

type BenchResult<T> = Result<T, Box<dyn Error>>;

const DEFAULT_DATA_MIB: u64 = 8192;
const AWAIT_SERVER: &str = "timeout 900 sh -c \
    'until curl -sf --noproxy \"*\" --max-time 1 -o /dev/null http://127.0.0.1:18080/; do sleep 0.05; done'";
const DISCARD: &str =
    "millpondctl instance delete shop --yes --wait; millpondctl recycle-bin purge shop --yes";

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
    let small = Scene::start(mib / 10)?.measure_folder()?;
    let scene = Scene::start(mib)?;
    let large = scene.measure_folder()?;

    print_speedup("instant_restore_speedup", large.restic, large.boot, large.answer);
    print_ratio("instant_restore_growth_at_10x", large.answer / small.answer);
    print_ratio("instant_restore_total_vs_restic", large.total / large.restic);
    print_ratio("file_restore_growth_at_10x", large.file / small.file);

    let (restic, answer) = scene.measure_s3()?;
    print_speedup("instant_restore_speedup_s3", restic, large.boot, answer);
    Ok(())
}

fn print_ratio(name: &str, ratio: f64) {
    println!("bench {name} {ratio:.2} x");
}

fn print_speedup(name: &str, restic: f64, boot: f64, answer: f64) {
    print_ratio(name, (restic + boot) / answer);
    print_ratio(&format!("{name}_without_boot"), restic / (answer - boot));
}

/// A host with the instance `shop`, whose second disk has `mib` of random data.
struct Scene {
    pool: Pool,
    mib: u64,
}

impl Scene {
    fn start(mib: u64) -> BenchResult<Self> {
        let options = AgentOptions {
            with_tiny_image: true,
            ..AgentOptions::default()
        };
        let pool = Pool::start(1, &options)?;

        pool.shell(&format!(
            "millpondctl instance create shop --image tiny-linux --hypervisor qemu --memory 256MiB --port 18080:80 \
                --disk 64MiB --disk {size}MiB --stopped
            mkdir files; echo wanted >files/small; head -c {mib}M /dev/urandom >files/large
            mkfs.ext4 -q -d files $HOST_RUNNER_STATE_DIR/instances/*/disk-2.raw; rm -r files",
            size = mib + mib / 8 + 64
        ))?;
        Ok(Self { pool, mib })
    }

    fn report(&self, name: &str, seconds: f64) -> f64 {
        println!("bench restore_{}_mib_{name}_s {seconds:.2} s", self.mib);
        seconds
    }

    fn time(&self, name: &str, script: &str) -> BenchResult<f64> {
        Ok(self.report(name, self.pool.measure(script)?.seconds))
    }

    /// Backs the instance up to a target, and removes it for good.
    fn back_up_and_lose(&self, options: &str) -> BenchResult<()> {
        // The job's own time has just passed, so that it does not run meanwhile.
        self.pool.shell(&format!(
            "millpondctl backup job set nightly {options} --time-zone UTC --at $(date --utc --date '2 hours ago' +%H:%M)
            millpondctl backup job run nightly --wait; {DISCARD}"
        ))
    }

    /// Times a plain `restic restore` from a repository, in the shell's syntax.
    fn time_restic(&self, name: &str, repository: &str) -> BenchResult<f64> {
        let settings = fs::read(self.pool.hosts[0].agent.state_dir().join("backups.json"))?;
        let settings: serde_json::Value = serde_json::from_slice(&settings)?;
        let password = settings["password"].as_str().ok_or("no password")?;
        fs::write(self.pool.dir().join("password"), password)?;

        let restore = format!(
            "AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={} \
                restic --quiet --password-file password --cache-dir cache --repo {repository} restore latest --target plain
            sync --file-system plain",
            ObjectStore::KEY_ID,
            ObjectStore::SECRET
        );
        let seconds = self.time(name, &restore)?;
        self.pool.shell("rm -r plain")?;
        Ok(seconds)
    }

    /// Leaves the instance restored and running.
    fn measure_folder(&self) -> BenchResult<Times> {
        let boot = self.time(
            "boot",
            &format!("millpondctl instance start shop; {AWAIT_SERVER}"),
        )?;
        self.pool.shell("mkdir backups")?;
        self.back_up_and_lose("--to $PWD/backups --key-file key")?;

        // The first use builds the appliance.
        let fetch = "millpondctl backup fetch shop sdb /small --to fetched; grep -q wanted fetched/small; rm -r fetched";
        self.pool
            .shell(&format!("mkdir fetched; {fetch}; mkdir fetched"))?;
        let file = self.time("file", fetch)?;
        let restic = self.time_restic("restic", "backups/*/*/repository")?;

        // The script notes when the server has answered, so that one restore gives both times.
        let restore = format!(
            "start=$(date +%s%3N)
            millpondctl backup restore shop --replace --wait & restore=$!
            {AWAIT_SERVER}; echo $(($(date +%s%3N) - start)) >answer_ms
            wait $restore"
        );
        let total = self.time("total", &restore)?;
        let answer_ms: f64 = fs::read_to_string(self.pool.dir().join("answer_ms"))?
            .trim()
            .parse()?;

        Ok(Times {
            boot,
            restic,
            answer: self.report("answer", answer_ms / 1000.0),
            total,
            file,
        })
    }

    /// Returns the time of `restic restore`, and that until the restored guest's server answers.
    fn measure_s3(&self) -> BenchResult<(f64, f64)> {
        let (pool, program) = (&self.pool, host_runner()?);
        let target_dir = program.ancestors().nth(2).ok_or("no target directory")?;
        let store = ObjectStore::start(target_dir, None, Ipv4Addr::LOCALHOST)?;
        let server = store.endpoint.trim_start_matches("http://").parse()?;
        let link = SlowLink::start(pool.hosts[0].netns.local_address(), server);
        let link = pool.runtime.block_on(link)?;

        let endpoint = format!("http://{}", link.address);
        pool.shell(&format!(
            "echo {} | millpondctl backup target set-s3 vault --endpoint {endpoint} --bucket vault \
                --access-key-id {} --secret-file -
            rm -r backups",
            ObjectStore::SECRET,
            ObjectStore::KEY_ID
        ))?;
        self.back_up_and_lose("--to vault")?;
        link.slow_down();

        let host = pool.runtime.block_on(pool.hosts[0].info()).id;
        let repository = format!("s3:{endpoint}/vault/millpond-backups/{host}/repository");
        let restic = self.time_restic("s3_restic", &repository)?;
        let restore = format!("millpondctl backup restore shop --replace; {AWAIT_SERVER}");
        Ok((restic, self.time("s3_answer", &restore)?))
    }
}
