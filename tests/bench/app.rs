//! Benchmarks the idle agent's memory use, SSH connection and request latency, a Prometheus scrape, and the desktop
//! app's startup time. Prints each result as `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=app`, which builds this binary and `host-runner` in release mode.

mod app_startup;
mod metrics_scrape;

use std::error::Error;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::TransportError as _;
use api::client::{Client, LocalConnector, RequestContext};
use api::{CreateInstance, InstanceSpec, Mib};
use futures::{StreamExt, TryStreamExt};
use ssh_client::{SshOptions, SshTarget, connect};
use support::{
    AgentOptions, AgentProcess, ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions,
};
use uuid::Uuid;

type BenchResult<T> = Result<T, Box<dyn Error>>;

const INSTANCE_COUNT: u32 = 1_000;
const LIST_ROUNDS: usize = 101;
const HOST_COUNT: usize = 50;
/// Spans several of the agent's metric samples, which are two seconds apart.
const IDLE_DURATION: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> BenchResult<()> {
    println!(
        "bench metrics_scrape_ms {:.1} ms",
        metrics_scrape::measure().await?
    );
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let agent = AgentProcess::start(ExecTarget::Local, options)?;
    let bench = Bench {
        desktop: SshClientHome::new()?,
        agent,
        context: RequestContext::new("bench"),
    };
    println!("bench agent_idle_rss_mib {:.1} MiB", bench.idle_rss_mib().await?);
    println!(
        "bench connect_50_machines_s {:.2} s",
        bench.connect_hosts_s().await?
    );
    println!(
        "bench list_1000_instances_ms {:.1} ms",
        bench.list_instances_ms().await?
    );
    // Lists the instances that the previous benchmark has created.
    println!("bench cli_list_ms {:.1} ms", bench.cli_list_ms()?);
    // Runs last and with its own agent, because a new user's pool is empty.
    let start = app_startup::measure()?;
    println!("app startup: {start}");
    println!("bench window_start_ratio {:.2} ratio", start.ratio());
    Ok(())
}

struct Bench {
    desktop: SshClientHome,
    agent: AgentProcess,
    context: RequestContext,
}

impl Bench {
    /// Returns the idle agent's peak resident memory.
    async fn idle_rss_mib(&self) -> BenchResult<f64> {
        let start = Instant::now();
        let mut peak_kib: u32 = 0;
        while start.elapsed() < IDLE_DURATION {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.agent.pid()))?;
            let line = status
                .lines()
                .find_map(|line| line.strip_prefix("VmRSS:"))
                .ok_or("no VmRSS")?;
            let digits = line.trim().trim_end_matches(" kB");
            peak_kib = peak_kib.max(digits.parse()?);
        }
        Ok(f64::from(peak_kib) / 1024.0)
    }

    /// Measures connecting to all hosts concurrently, as the app does at startup: TCP, SSH handshake, login
    /// and the first snapshot. The fifty SSH servers share one agent, because the desktop side is what is
    /// measured.
    async fn connect_hosts_s(&self) -> BenchResult<f64> {
        let key = SshKey::generate(&self.desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "")?;
        let mut servers = Vec::new();
        for _ in 0..HOST_COUNT {
            let server = self.ssh_server(&key)?;
            servers.push(server);
        }
        let options = self.options();
        let start = Instant::now();
        let connecting = servers.iter().map(|(_, port)| {
            let (options, context) = (options.clone(), self.context.clone());
            let target = target(*port);
            tokio::spawn(async move {
                let session = connect(&target, &options).await.map_err(|err| err.to_api())?;
                let client = Client::new(Arc::new(session));
                client.snapshot(&context).await.map_err(|err| err.to_api())
            })
        });
        for outcome in futures::future::join_all(connecting).await {
            outcome??;
        }
        Ok(start.elapsed().as_secs_f64())
    }

    /// Returns the median latency of listing a thousand instances over SSH on loopback.
    async fn list_instances_ms(&self) -> BenchResult<f64> {
        let local = Client::new(Arc::new(LocalConnector {
            socket: self.agent.socket(),
        }));
        futures::stream::iter(0..INSTANCE_COUNT)
            .map(|index| self.create(&local, index))
            .buffer_unordered(4)
            .try_collect::<Vec<()>>()
            .await?;

        let key = SshKey::generate(&self.desktop.ssh_path("list"), KeyKind::Ed25519, "")?;
        let (_server, port) = self.ssh_server(&key)?;
        let target = SshTarget {
            identity_file: Some(key.path),
            ..target(port)
        };
        let client = Client::new(Arc::new(connect(&target, &self.options()).await?));
        let mut times_ms = Vec::new();
        for _ in 0..LIST_ROUNDS {
            let start = Instant::now();
            let instances = client.instances(&self.context).await?;
            times_ms.push(start.elapsed().as_secs_f64() * 1000.0);
            if instances.len() != INSTANCE_COUNT as usize {
                return Err(
                    format!("listed {} instances, expected {INSTANCE_COUNT}", instances.len()).into(),
                );
            }
        }
        times_ms.sort_by(f64::total_cmp);
        Ok(times_ms[LIST_ROUNDS / 2])
    }

    /// Returns the median run time of `millpondctl instance list` on the local host, from starting the process
    /// until it has exited.
    fn cli_list_ms(&self) -> BenchResult<f64> {
        let mut command = Command::new(support::host_runner()?);
        command
            .args(["instance", "list", "--socket"])
            .arg(self.agent.socket());
        command.env_remove("MILLPOND_HOST");
        let mut times_ms = Vec::new();
        for _ in 0..LIST_ROUNDS {
            let start = Instant::now();
            let listing = support::run(&mut command)?;
            times_ms.push(start.elapsed().as_secs_f64() * 1000.0);
            let count = listing.lines().filter(|line| line.starts_with("bench-")).count();
            if count != INSTANCE_COUNT as usize {
                return Err(format!("listed {count} instances, expected {INSTANCE_COUNT}").into());
            }
        }
        times_ms.sort_by(f64::total_cmp);
        Ok(times_ms[LIST_ROUNDS / 2])
    }

    async fn create(&self, client: &Client, index: u32) -> BenchResult<()> {
        let create = CreateInstance {
            generation: 1,
            spec: InstanceSpec::new(format!("bench-{index}"), "tiny-linux", 1, Mib(128)),
            start: false,
        };
        client.create(&self.context, Uuid::now_v7(), &create).await?;
        Ok(())
    }

    /// Starts an SSH server on a free loopback port and adds it to the desktop's known hosts.
    fn ssh_server(&self, key: &SshKey) -> BenchResult<(SshServer, u16)> {
        let port = SshServer::free_port()?;
        let options = SshServerOptions {
            port,
            listen: "127.0.0.1",
            authorized_keys: vec![key.public.clone()],
            ..SshServerOptions::default()
        };
        let server = SshServer::start(ExecTarget::Local, &options)?;
        self.desktop
            .trust_host_keys(&format!("[127.0.0.1]:{port}"), &server)?;
        Ok((server, port))
    }

    fn options(&self) -> SshOptions {
        SshOptions {
            socket_path: Some(self.agent.socket().display().to_string()),
            ..self.desktop.ssh_options()
        }
    }
}

fn target(port: u16) -> SshTarget {
    SshTarget {
        port: Some(port),
        ..SshClientHome::target("127.0.0.1")
    }
}
