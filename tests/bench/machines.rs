//! Benchmarks adding a host to the pool, installing and upgrading the agent, and the agent's idle CPU use.
//! Prints each result as `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=machines`, which builds this binary, `host-runner` and `microvm` in
//! release mode. The hosts are clean Debian systems behind real SSH servers, with the runtime dependencies
//! preinstalled; the first run downloads their packages.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command as Program;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use api::client::{Client, LocalConnector, RequestContext};
use api::{BootProgress, CreateInstance, Instance, InstanceSpec, Mib, PortForwardSpec};
use millpond_backend::app::App;
use millpond_backend::commands::{Command, CommandRequest, dispatch};
use millpond_backend::contract::{
    AddHostOutcome, AddHostRequest, HostAddress, InstallConfirmation, LoginCredentials,
};
use millpond_backend::dial::SystemDialer;
use millpond_backend::dial::local::{LocalAgent, LocalAgentPaths};
use packages::{AgentBinaries, RUNTIME_DEPENDENCIES};
use support::{
    AgentOptions, AgentProcess, DebianRootfs, ExecTarget, KeyKind, Process, SshClientHome, SshKey, SshServer,
    SshServerOptions, TestHost, USER, host_runner, run, tiny_image_state,
};
use uuid::Uuid;

type BenchResult<T> = Result<T, Box<dyn Error>>;

const DEBIAN: DebianRootfs = DebianRootfs::clean("bookworm");
/// Space for the installed packages.
const DISK_MIB: u32 = 3000;
/// The median of this many joins is reported.
const JOIN_ROUNDS: usize = 3;
const IDLE_DURATION: Duration = Duration::from_secs(130);
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::main]
async fn main() -> BenchResult<()> {
    let mut times = Vec::new();
    for _ in 0..JOIN_ROUNDS {
        times.push(time_join_s().await?);
    }
    println!("bench join_s {:.1} s", median(times));
    bench_install_to_guest().await?;
    bench_upgrade().await?;
    bench_idle_cpu().await
}

/// Returns the build directory that holds the agent's binaries.
fn binaries_dir() -> BenchResult<PathBuf> {
    Ok(host_runner()?
        .parent()
        .ok_or("the agent binary has no parent directory")?
        .to_owned())
}

/// Creates a clean Debian host with the agent's runtime dependencies installed.
fn debian_host() -> BenchResult<TestHost> {
    let target = binaries_dir()?
        .parent()
        .ok_or("cannot locate the target directory")?
        .to_owned();
    let host = TestHost::with_rootfs(&DEBIAN.ensure_built(&target)?, DISK_MIB)?;
    let script = format!(
        "echo '{USER} ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/{USER}; apt-get -qq install -y --no-install-recommends {}",
        RUNTIME_DEPENDENCIES.map(|helper| helper.package).join(" ")
    );
    run(host
        .command("sh")
        .env("DEBIAN_FRONTEND", "noninteractive")
        .args(["-ec", &script]))?;
    Ok(host)
}

/// Returns the seconds from entering a host name until the host is in the pool, including the probe and the
/// confirmed installation.
async fn time_join_s() -> BenchResult<f64> {
    let host = debian_host()?;
    let desktop = SshClientHome::new()?;
    let key = SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "")?;
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options)?;
    desktop.trust_host_keys(&host.address().to_string(), &server)?;
    let data = tempfile::tempdir()?;
    let paths = LocalAgentPaths {
        socket: Some("/nowhere/api.sock".into()),
        ..LocalAgentPaths::default()
    };
    let local = LocalAgent::new(paths, data.path().join("host-runner.log"));
    let dial = SystemDialer::new(local, desktop.ssh_options()).with_binaries_dir(binaries_dir()?);
    let app = App::start(data.path(), Arc::new(dial)).await?;
    let request = AddHostRequest {
        address: HostAddress::Ssh {
            host: host.address().to_string(),
            user: Some(USER.into()),
            port: None,
            identity_file: None,
        },
        name: None,
        credentials: LoginCredentials::default(),
    };
    let start = Instant::now();
    let outcome = call_app(&app, Command::HostAdd { request }).await?;
    let AddHostOutcome::InstallNeeded { proposal: question } = outcome else {
        return Err(format!("the app did not offer to install the agent: {outcome:?}").into());
    };
    let answer = InstallConfirmation {
        proposal: question.id,
        plan: 0,
        password: None,
        witness: false,
    };
    let joined = call_app(&app, Command::AgentInstall { confirmation: answer }).await?;
    let elapsed = start.elapsed().as_secs_f64();
    if !matches!(joined, AddHostOutcome::Added { .. }) {
        return Err(format!("the host was not added: {joined:?}").into());
    }
    app.shut_down().await;
    Ok(elapsed)
}

async fn call_app(app: &Arc<App>, command: Command) -> BenchResult<AddHostOutcome> {
    let call = CommandRequest {
        request_id: "bench".to_owned(),
        command,
    };
    Ok(serde_json::from_value(dispatch(app, call).await?)?)
}

/// Measures the time from package installation to the first guest's login prompt, with the image already
/// present.
async fn bench_install_to_guest() -> BenchResult<()> {
    let host = debian_host()?;
    let package = AgentBinaries::read(&binaries_dir()?)?.build_deb("0.1.0")?;
    std::fs::write(host.dir().join("agent.deb"), package)?;
    let deb = host.dir().join("agent.deb");
    // The test host shares the temporary directory with the build host.
    let image = host.dir().join("images");
    run(Program::new("cp")
        .arg("-a")
        .arg(tiny_image_state()?.join("images"))
        .arg(&image))?;
    run(host
        .command("sh")
        .args([
            "-ec",
            "mkdir -p /var/lib/millpond && cp -a \"$1\" /var/lib/millpond/images",
            "sh",
        ])
        .arg(image))?;
    let start = Instant::now();
    run(host.command("dpkg").arg("-i").arg(&deb))?;
    let mut serve = host.command("/usr/bin/host-runner");
    serve.arg("serve");
    let _agent = Process::start("host-runner", &mut serve, &host.dir().join("agent.log"))?;
    let client = local_client(host.run_path("host-runner/api.sock"));
    let instance = boot_web_guest(&client).await?;
    println!(
        "bench package_install_to_guest_s {:.1} s",
        start.elapsed().as_secs_f64()
    );
    client.delete(&RequestContext::new("bench"), instance.id).await?;
    Ok(())
}

fn local_client(socket: PathBuf) -> Client {
    Client::new(Arc::new(LocalConnector { socket }))
}

/// Starts a guest that serves a web page, and waits for its login prompt.
async fn boot_web_guest(client: &Client) -> BenchResult<Instance> {
    let context = RequestContext::new("bench");
    let create = CreateInstance {
        generation: 1,
        spec: InstanceSpec {
            ports: vec![PortForwardSpec {
                guest: 80,
                host: None,
                open: false,
                public: false,
            }],
            ..InstanceSpec::new("web", "tiny-linux", 1, Mib(128))
        },
        start: true,
    };
    let id = Uuid::now_v7();
    let start = Instant::now();
    while client.create(&context, id, &create).await.is_err() {
        if start.elapsed() > TIMEOUT {
            return Err("timed out creating the instance".into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    loop {
        let instance = client.instance(&context, id).await?;
        if instance.progress == Some(BootProgress::Ready) {
            return Ok(instance);
        }
        if start.elapsed() > TIMEOUT {
            return Err(format!("timed out waiting for the guest to boot: {:?}", instance.failure).into());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Measures the longest gap in a guest's HTTP responses while the agent is killed and restarted. The baseline
/// is the longest gap without a restart.
async fn bench_upgrade() -> BenchResult<()> {
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let mut agent = AgentProcess::start(ExecTarget::Local, options)?;
    let web = boot_web_guest(&local_client(agent.socket())).await?;
    let port = web.ports.first().ok_or("the instance has no port forward")?.host;
    // The first response can take seconds, which would mask any shorter gap.
    let start = Instant::now();
    while !responds(port) {
        if start.elapsed() > TIMEOUT {
            return Err("timed out waiting for the guest's web server".into());
        }
    }
    let baseline = longest_gap_ms(port, || {
        std::thread::sleep(Duration::from_secs(3));
        Ok(())
    })?;
    let upgraded = longest_gap_ms(port, || {
        agent.kill();
        agent.restart(ExecTarget::Local)?;
        std::thread::sleep(Duration::from_secs(1));
        Ok(())
    })?;
    println!(
        "bench upgrade_guest_gap_ms {:.0} ms",
        (upgraded - baseline).max(0.0)
    );
    println!("bench guest_gap_usual_ms {baseline:.0} ms");
    Ok(())
}

fn responds(port: u16) -> bool {
    let read = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        stream.read(&mut [0; 64])
    });
    read.is_ok_and(|read| read > 0)
}

/// Runs `action` and returns the longest gap between HTTP responses during it, in milliseconds.
fn longest_gap_ms(port: u16, action: impl FnOnce() -> BenchResult<()>) -> BenchResult<f64> {
    let stop = Arc::new(AtomicBool::new(false));
    let stop_requested = Arc::clone(&stop);
    let poller = std::thread::spawn(move || {
        let (mut longest, mut last) = (Duration::ZERO, Instant::now());
        while !stop_requested.load(Ordering::Relaxed) {
            if responds(port) {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            }
        }
        longest.max(last.elapsed())
    });
    let action = action();
    stop.store(true, Ordering::Relaxed);
    let longest = poller.join().map_err(|_| "the polling thread panicked")?;
    action?;
    Ok(longest.as_secs_f64() * 1000.0)
}

/// Measures the idle agent's CPU use, which comes from metric sampling and host health checks.
async fn bench_idle_cpu() -> BenchResult<()> {
    let agent = AgentProcess::start(ExecTarget::Local, AgentOptions::default())?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let before = cpu_ticks(agent.pid())?;
    tokio::time::sleep(IDLE_DURATION).await;
    let per_second = f64::from(u32::try_from(rustix::param::clock_ticks_per_second())?);
    let busy = f64::from(cpu_ticks(agent.pid())? - before) / per_second;
    println!(
        "bench health_cpu_percent {:.2} %",
        busy * 100.0 / IDLE_DURATION.as_secs_f64()
    );
    Ok(())
}

/// Returns a process's CPU time in ticks. Source: proc(5), fields 14 and 15 of `stat`.
fn cpu_ticks(pid: u32) -> BenchResult<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let after_name = stat.rsplit_once(") ").ok_or("malformed stat file")?.1;
    let columns: Vec<&str> = after_name.split(' ').collect();
    let column = |number: usize| -> BenchResult<u32> {
        Ok(columns.get(number - 3).ok_or("missing stat field")?.parse()?)
    };
    Ok(column(14)? + column(15)?)
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().unwrap_or_default()
}
