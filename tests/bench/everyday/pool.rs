//! A pool that is driven through the command line, and what a command costs it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use support::{AgentOptions, TestHost, host_runner, run};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::BenchResult;
use crate::agent_host::AgentHost;
use crate::cluster_setup::connect_pool;
use crate::idle_pool::bytes_sent;

/// Covers the work that follows a command in the background.
const AFTERMATH: Duration = Duration::from_millis(500);
const TICKS_PER_SECOND: f64 = 100.0;
const MIB: f64 = 1024.0 * 1024.0;

pub struct Pool {
    pub hosts: Vec<AgentHost>,
    _switch: TestHost,
    /// The working directory of all commands.
    dir: TempDir,
    pub runtime: Runtime,
}

/// What a command has cost its client, the agents, their guests and their finished children.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    pub seconds: f64,
    pub cpu_seconds: f64,
    /// Between the hosts.
    pub sent_mib: f64,
    pub written_mib: f64,
}

impl Cost {
    pub fn print(self, name: &str) {
        println!("bench {name}_s {:.2} s", self.seconds);
        println!("bench {name}_cpu_s {:.2} s", self.cpu_seconds);
        println!("bench {name}_sent_mib {:.2} MiB", self.sent_mib);
        println!("bench {name}_written_mib {:.0} MiB", self.written_mib);
    }
}

impl Pool {
    pub fn start(host_count: usize, options: &AgentOptions) -> BenchResult<Self> {
        let start_host = |_| Ok(AgentHost::start(TestHost::new()?, options.clone()));
        let hosts: Vec<AgentHost> = (0..host_count).map(start_host).collect::<BenchResult<_>>()?;
        hosts[0].netns.install_binary(&host_runner()?)?;

        let runtime = Runtime::new()?;
        Ok(Self {
            _switch: runtime.block_on(connect_pool(&hosts)),
            hosts,
            dir: tempfile::tempdir()?,
            runtime,
        })
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Runs a shell script on the first host.
    pub fn shell(&self, script: &str) -> BenchResult<()> {
        let mut command = self.hosts[0].netns.command("env");
        command.arg("--chdir").arg(self.dir()).args(["sh", "-ec", script]);
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.env("HOME", self.dir());
        command.env("HOST_RUNNER_STATE_DIR", self.hosts[0].agent.state_dir());

        run(&mut command)?;
        Ok(())
    }

    /// Writes a raw disk of random bytes. Its boot sector halts, so that its guests cost no CPU time.
    pub fn write_disk(&self, name: &str, mib: u64) -> BenchResult<()> {
        let mut file = File::create(self.dir().join(name))?;
        io::copy(&mut File::open("/dev/urandom")?.take(mib << 20), &mut file)?;

        let mut sector = [0; 512];
        sector[..4].copy_from_slice(b"\xfa\xf4\xeb\xfd");
        sector[510..].copy_from_slice(b"\x55\xaa");
        Ok(file.write_all_at(&sector, 0)?)
    }

    pub fn measure(&self, script: &str) -> BenchResult<Cost> {
        self.measure_with(|| self.shell(script))
    }

    pub fn measure_with(&self, work: impl FnOnce() -> BenchResult<()>) -> BenchResult<Cost> {
        // Otherwise the work would wait for the writes of its preparation.
        run(Command::new("sync").arg("--file-system").arg(self.dir()))?;

        let before = self.totals();
        let started = Instant::now();
        work()?;
        let seconds = started.elapsed().as_secs_f64();

        std::thread::sleep(AFTERMATH);
        let after = self.totals();
        Ok(Cost {
            seconds,
            cpu_seconds: after.cpu_seconds - before.cpu_seconds,
            sent_mib: after.sent_mib - before.sent_mib,
            written_mib: after.written_mib - before.written_mib,
        })
    }

    #[expect(clippy::cast_precision_loss, reason = "statistics")]
    fn totals(&self) -> Cost {
        let mut pids = vec![std::process::id()];
        for host in &self.hosts {
            pids.push(host.agent.pid());
            pids.extend(
                ["qemu-system", "microvm\0"]
                    .iter()
                    .flat_map(|name| host.netns.find_processes(name)),
            );
        }

        Cost {
            seconds: 0.0,
            cpu_seconds: pids.iter().copied().filter_map(cpu_ticks).sum::<f64>() / TICKS_PER_SECOND,
            sent_mib: self.hosts.iter().map(bytes_sent).sum::<u64>() as f64 / MIB,
            written_mib: pids.iter().copied().filter_map(bytes_written).sum::<f64>() / MIB,
        }
    }
}

/// Includes the reaped children. Source: proc(5), fields 14 to 17 of `stat`.
fn cpu_ticks(pid: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    fields.map(|ticks| ticks.parse::<f64>().ok()).sum()
}

/// Includes the reaped children.
fn bytes_written(pid: u32) -> Option<f64> {
    let counters = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    let written = counters
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    written?.parse().ok()
}
