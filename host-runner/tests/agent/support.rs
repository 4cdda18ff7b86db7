//! Test harness: runs the real agent binary in a temporary directory and calls its API over the Unix socket.

use std::ffi::OsString;
use std::io::Read as _;
use std::ops::ControlFlow;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use api::{
    ApiError, CreateInstance, DeletedInstance, ErrorCode, Instance, InstanceSpec, Mib, PortForwardSpec,
    RunState, StopInstance,
};
use bytes::Bytes;
use host_runner_base::storage::disks::Disk;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{Connection as _, SqliteConnection};
pub use support::guest_cgroups;
use support::kill_guests;
use tokio::net::UnixStream;
use uuid::Uuid;

/// Path of the binary under test.
pub const AGENT_BINARY: &str = env!("CARGO_BIN_EXE_host-runner");

/// Returns the path of `millpondctl`, which is a link beside the agent's binary.
pub fn millpondctl() -> String {
    let link = std::path::Path::new(AGENT_BINARY).with_file_name("millpondctl");
    let _exists_already = std::os::unix::fs::symlink("host-runner", &link);
    link.display().to_string()
}
/// Timeout for anything that does not involve booting a guest.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for a guest to boot under emulation on a busy host.
pub const BOOT_TIMEOUT: Duration = Duration::from_secs(120);

/// Polls until `poll` returns a value. Panics after `timeout`; `condition` completes the message "waiting
/// until ...".
pub async fn eventually<T>(
    condition: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> Option<T>,
) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(
            started.elapsed() < timeout,
            "timed out after {timeout:?} waiting until {condition}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the contents of the first code block of a Markdown page that contains `marker`.
pub fn manual_example(page: &'static str, marker: &str) -> &'static str {
    let mut blocks = page.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(marker));
    let (_language, code) = block
        .and_then(|block| block.split_once('\n'))
        .expect("no such example");
    code
}

/// Configuration of a [`TestAgent`].
#[derive(Debug, Clone, Default)]
pub struct AgentOptions {
    /// Whether to preinstall the `tiny-linux` image.
    pub tiny_image: bool,
    /// Value of `--offer-memory-mib`.
    pub allocatable_memory_mib: Option<u32>,
    /// Value of `--offer-disk-mib`.
    pub allocatable_disk_mib: Option<u32>,
    /// Command prefix to run the agent under, such as `unshare`.
    pub wrapper: Vec<String>,
    /// Shell script that replaces QEMU.
    pub qemu_script: Option<&'static str>,
    /// Shell script that replaces `systemctl`.
    pub systemctl_script: Option<&'static str>,
    /// Additional environment variables.
    pub environment: Vec<(String, OsString)>,
    /// Names and contents of files to create in the state directory.
    pub state_files: Vec<(&'static str, String)>,
    /// A directory on the file system of `/tmp` that is moved to become the state directory.
    pub initial_state: Option<PathBuf>,
}

impl AgentOptions {
    pub fn with_tiny_image() -> Self {
        Self {
            tiny_image: true,
            ..Self::default()
        }
    }
}

/// An agent process and its directories. Dropping it kills the agent and its guests and removes the
/// directories.
pub struct TestAgent {
    dir: tempfile::TempDir,
    options: AgentOptions,
    child: Option<Child>,
}

impl TestAgent {
    /// Starts an agent and waits until it responds.
    pub async fn start(options: AgentOptions) -> Self {
        // Unix socket paths are limited in length, so the target directory is too deep for this.
        let dir = tempfile::Builder::new()
            .prefix("hr-")
            .tempdir_in("/tmp")
            .expect("cannot create a temporary directory");
        let mut agent = Self {
            dir,
            options,
            child: None,
        };
        if let Some(state) = &agent.options.initial_state {
            std::fs::rename(state, agent.state_dir()).expect("cannot move the state directory");
        }
        std::fs::create_dir_all(agent.state_dir()).expect("cannot create the state directory");
        if agent.options.tiny_image {
            copy_tiny_image(&agent.state_dir());
        }
        for (name, content) in &agent.options.state_files {
            std::fs::write(agent.state_dir().join(name), content).expect("cannot write a state file");
        }
        for (name, script) in agent.fake_programs() {
            install_script(&agent.dir.path().join("bin"), name, script);
        }
        agent.launch().await;
        agent
    }

    /// Returns the name and script of each program that is replaced on the agent's `PATH`.
    fn fake_programs(&self) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let scripts = [
            ("qemu-system-x86_64", self.options.qemu_script),
            ("systemctl", self.options.systemctl_script),
            // The agent may configure NICs before it calls `systemctl`. It must not touch those of the host
            // that runs the tests.
            ("ethtool", self.options.systemctl_script.map(|_| "#!/bin/sh\n")),
        ];
        scripts
            .into_iter()
            .filter_map(|(name, script)| Some((name, script?)))
    }

    pub fn state_dir(&self) -> PathBuf {
        self.dir.path().join("s")
    }

    pub fn runtime_dir(&self) -> PathBuf {
        self.dir.path().join("r")
    }

    pub fn socket(&self) -> PathBuf {
        self.runtime_dir().join("api.sock")
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Runs a statement on the instance database, behind the agent's back.
    pub async fn execute_sql(&self, statement: &str) {
        let options = SqliteConnectOptions::new().filename(self.state_dir().join("ledger.sqlite"));
        let mut db = SqliteConnection::connect_with(&options).await.unwrap();
        let query = sqlx::query(sqlx::AssertSqlSafe(statement));
        query.execute(&mut db).await.unwrap();
        db.close().await.unwrap();
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the agent is not running").id()
    }

    /// Returns a `host-runner` command that uses this agent's directories and environment.
    pub fn command(&self, subcommand: &[&str]) -> Command {
        let mut argv = self.options.wrapper.clone();
        argv.push(AGENT_BINARY.into());
        let mut command = Command::new(&argv[0]);
        command
            .args(&argv[1..])
            .args(subcommand)
            .arg("--state-dir")
            .arg(self.state_dir())
            .arg("--runtime-dir")
            .arg(self.runtime_dir())
            .env("RUST_LOG", "info,host_runner=debug,host_runner::server=info")
            .env(support::HIDE_VMM_VAR, "1")
            .env("HOST_RUNNER_SECURE_BOOT_URL", "")
            .envs(self.options.environment.iter().cloned())
            .stdin(Stdio::null());
        if self.fake_programs().next().is_some() {
            let path = std::env::var("PATH").unwrap_or_default();
            command.env(
                "PATH",
                format!("{}:{path}", self.dir.path().join("bin").display()),
            );
        }
        command
    }

    /// Sets the allocatable memory. Takes effect at the next launch.
    pub fn set_allocatable_memory(&mut self, mib: u32) {
        self.options.allocatable_memory_mib = Some(mib);
    }

    /// Starts the agent process, which must not be running, and waits until it responds.
    pub async fn launch(&mut self) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.log_path())
            .expect("cannot open the agent log");
        let mut command = self.command(&["serve"]);
        if let Some(mib) = self.options.allocatable_memory_mib {
            command.arg("--offer-memory-mib").arg(mib.to_string());
        }
        if let Some(mib) = self.options.allocatable_disk_mib {
            command.arg("--offer-disk-mib").arg(mib.to_string());
        }
        self.child = Some(command.stderr(log).spawn().expect("cannot start the agent"));
        eventually("the agent responds", DEFAULT_TIMEOUT, async || {
            if let Some(status) = self
                .child
                .as_mut()
                .and_then(|child| child.try_wait().ok().flatten())
            {
                panic!("the agent exited with {status}:\n{}", self.log());
            }
            self.probe().await
        })
        .await;
    }

    /// Returns `Some` if the agent completes a request. Connecting is not enough: right after a kill, the old
    /// agent's socket may still accept connections.
    async fn probe(&self) -> Option<()> {
        let stream = UnixStream::connect(self.socket()).await.ok()?;
        let (mut sender, connection) = http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream))
            .await
            .ok()?;
        tokio::spawn(connection);
        let request = Request::get("/v1/host")
            .header("host", "agent")
            .body(Full::default());
        let response = sender
            .send_request(request.expect("invalid request"))
            .await
            .ok()?;
        (response.status() == StatusCode::OK).then_some(())
    }

    /// Kills the agent without warning, like the OOM killer.
    pub fn sigkill(&mut self) {
        let mut child = self.child.take().expect("the agent is not running");
        child.kill().expect("cannot kill the agent");
        child.wait().expect("cannot wait for the agent");
    }

    /// Stops the agent gracefully, like systemd, and waits for it to exit.
    pub async fn sigterm(&mut self) {
        let mut child = self.child.take().expect("the agent is not running");
        send_signal(child.id(), rustix::process::Signal::TERM);
        eventually("the agent exits", BOOT_TIMEOUT, async || {
            child.try_wait().expect("cannot wait for the agent")
        })
        .await;
    }

    /// Sends a request on a new connection.
    pub async fn send(&self, request: Request<Full<Bytes>>) -> Response<Incoming> {
        let stream = UnixStream::connect(self.socket())
            .await
            .expect("cannot connect to the agent");
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .expect("HTTP handshake failed");
        tokio::spawn(connection.with_upgrades());
        tokio::time::timeout(DEFAULT_TIMEOUT, sender.send_request(request))
            .await
            .expect("timed out waiting for the response")
            .expect("request failed")
    }

    /// Sends a request, and reads the complete response.
    pub async fn call(&self, method: Method, path: &str, body: impl Into<Bytes>) -> ApiResponse {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "agent")
            .body(Full::new(body.into()))
            .expect("invalid request");
        ApiResponse::read(self.send(request).await).await
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> T {
        self.call(Method::GET, path, "").await.expect(StatusCode::OK)
    }

    pub async fn create(&self, id: Uuid, body: &CreateInstance) -> ApiResponse {
        let json = serde_json::to_vec(body).expect("cannot serialize the request");
        self.call(Method::PUT, &format!("/v1/instances/{id}"), json).await
    }

    /// Creates and starts a Tiny Linux instance and waits for its login prompt.
    pub async fn boot(&self, name: &str) -> Instance {
        let id = Uuid::now_v7();
        self.create(id, &tiny_request(name))
            .await
            .expect::<Instance>(StatusCode::CREATED);
        self.wait_until_ready(id).await
    }

    /// Returns an IPv4 address at which guests reach the host. They cannot reach its 127.0.0.1.
    pub async fn lan_address(&self) -> std::net::IpAddr {
        let host: api::HostInfo = self.get("/v1/host").await;
        let address = host.addresses.into_iter().find(std::net::IpAddr::is_ipv4);
        address.expect("this test needs a network interface with an IPv4 address")
    }

    pub async fn instance(&self, id: Uuid) -> Instance {
        self.get(&format!("/v1/instances/{id}")).await
    }

    /// Requests an instance action such as `start`, `stop` or `restart`.
    pub async fn post_action(&self, id: Uuid, action: &str, body: &str) -> ApiResponse {
        self.call(
            Method::POST,
            &format!("/v1/instances/{id}/{action}"),
            body.to_owned(),
        )
        .await
    }

    /// Creates a Tiny Linux instance without starting it and waits until creation has finished.
    pub async fn create_stopped(&self, name: &str) -> Uuid {
        let id = Uuid::now_v7();
        let body = CreateInstance {
            start: false,
            ..tiny_request(name)
        };
        self.create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        self.wait_for_state(id, RunState::Stopped).await;
        id
    }

    /// Stops an instance and waits until it is stopped.
    pub async fn stop_instance(&self, id: Uuid, request: &StopInstance) {
        let body = serde_json::to_string(request).expect("cannot serialize the request");
        self.post_action(id, "stop", &body)
            .await
            .expect::<Instance>(StatusCode::ACCEPTED);
        self.wait_for_state(id, RunState::Stopped).await;
    }

    /// Starts an instance without waiting for it to boot.
    pub async fn start_instance(&self, id: Uuid) {
        self.post_action(id, "start", "")
            .await
            .expect::<Instance>(StatusCode::ACCEPTED);
    }

    pub async fn delete(&self, id: Uuid) -> ApiResponse {
        self.call(Method::DELETE, &format!("/v1/instances/{id}"), "")
            .await
    }

    /// Waits for the guest's login prompt. Panics if the instance fails.
    pub async fn wait_until_ready(&self, id: Uuid) -> Instance {
        eventually("the guest shows a login prompt", BOOT_TIMEOUT, async || {
            let instance = self.instance(id).await;
            assert_ne!(
                instance.state,
                RunState::Failed,
                "{:?}\n{}",
                instance.failure,
                self.log()
            );
            (instance.progress == Some(api::BootProgress::Ready)).then_some(instance)
        })
        .await
    }

    pub async fn wait_for_state(&self, id: Uuid, state: RunState) -> Instance {
        eventually(&format!("the instance is {state:?}"), BOOT_TIMEOUT, async || {
            let instance = self.instance(id).await;
            (instance.state == state).then_some(instance)
        })
        .await
    }

    pub async fn wait_until_deleted(&self, id: Uuid) {
        eventually("the instance is deleted", DEFAULT_TIMEOUT, async || {
            let response = self.call(Method::GET, &format!("/v1/instances/{id}"), "").await;
            (response.status == StatusCode::NOT_FOUND).then_some(())
        })
        .await;
    }

    /// Purges the recycle bin, then asserts that no instances and no instance files remain.
    pub async fn assert_no_instances_remain(&self) {
        let recycle_bin: Vec<DeletedInstance> = self.get("/v1/deleted-instances").await;
        for deleted in recycle_bin {
            let path = format!("/v1/deleted-instances/{}", deleted.id);
            assert_eq!(
                self.call(Method::DELETE, &path, "").await.status,
                StatusCode::NO_CONTENT
            );
        }
        let instances: Vec<Instance> = self.get("/v1/instances").await;
        assert!(instances.is_empty(), "{instances:?}");
        for dir in [self.state_dir(), self.runtime_dir()] {
            let remaining: Vec<_> = std::fs::read_dir(dir.join("instances"))
                .expect("cannot list the instances directory")
                .map(|entry| entry.expect("cannot read a directory entry").path())
                .collect();
            assert!(remaining.is_empty(), "{remaining:?}");
        }
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        // Open the directory through the agent's mount namespace: a test may have mounted a file system over
        // the state directory, and the descriptor keeps that mount alive after the agent exits.
        let root = self
            .child
            .as_ref()
            .map(|child| format!("/proc/{}/root", child.id()));
        let instances = format!(
            "{}{}/instances",
            root.unwrap_or_default(),
            self.state_dir().display()
        );
        let instances = std::fs::File::open(instances);
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("agent log:\n{}", self.log());
        }
        if let Ok(instances) = instances {
            kill_guests(Path::new(&format!("/proc/self/fd/{}", instances.as_raw_fd())));
        }
    }
}

/// Sends a signal to a process, ignoring errors.
pub fn send_signal(pid: u32, signal: rustix::process::Signal) {
    let pid = i32::try_from(pid)
        .ok()
        .and_then(rustix::process::Pid::from_raw)
        .expect("invalid PID");
    let _ = rustix::process::kill_process(pid, signal);
}

/// Returns the PID of an instance's QEMU process, found without the agent's help.
pub fn guest_pid(id: Uuid) -> Option<u32> {
    guest_pids(id).first().copied()
}

/// Returns the PIDs of all QEMU processes that have the instance ID as an argument.
pub fn guest_pids(id: Uuid) -> Vec<u32> {
    let id = id.to_string();
    let is_guest = |pid: &u32| {
        let mut cmdline = Vec::new();
        let opened = std::fs::File::open(format!("/proc/{pid}/cmdline"));
        let is_read = opened.is_ok_and(|file| file.take(65_536).read_to_end(&mut cmdline).is_ok());
        let mut arguments = cmdline.split(|byte| *byte == 0);
        is_read
            && arguments
                .next()
                .is_some_and(|program| program.ends_with(b"qemu-system-x86_64"))
            && arguments.any(|argument| argument == id.as_bytes())
    };
    std::fs::read_dir("/proc")
        .expect("cannot list /proc")
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(is_guest)
        .collect()
}

/// An HTTP response with its complete body.
#[derive(Debug)]
pub struct ApiResponse {
    pub status: StatusCode,
    pub body: Bytes,
}

impl ApiResponse {
    pub async fn read(response: Response<Incoming>) -> Self {
        let (parts, body) = response.into_parts();
        let body = tokio::time::timeout(DEFAULT_TIMEOUT, body.collect())
            .await
            .expect("timed out reading the response body")
            .expect("cannot read the response body")
            .to_bytes();
        Self {
            status: parts.status,
            body,
        }
    }

    /// Asserts the status and returns the deserialized body.
    #[track_caller]
    pub fn expect<T: DeserializeOwned>(&self, status: StatusCode) -> T {
        assert_eq!(self.status, status, "{}", String::from_utf8_lossy(&self.body));
        serde_json::from_slice(&self.body).expect("cannot deserialize the response body")
    }

    /// Asserts the status and the error code, and returns the error.
    #[track_caller]
    pub fn expect_error(&self, status: StatusCode, code: ErrorCode) -> ApiError {
        let error: ApiError = self.expect(status);
        assert_eq!(error.code, code, "{error:?}");
        assert!(!error.message.is_empty());
        error
    }
}

/// Returns the contents of an instance's first disk as the guest sees them, with all layers merged.
pub fn read_guest_disk(agent: &TestAgent, id: Uuid) -> Vec<u8> {
    read_disk(&agent.state_dir().join(format!("instances/{id}")), 0)
}

/// Like [`read_guest_disk`], for the disk with the zero-based `index` whose layers are in `dir`.
pub fn read_disk(dir: &Path, index: usize) -> Vec<u8> {
    let disk = Disk::in_dir(dir, index);
    let read = || {
        let flattened = tempfile::NamedTempFile::new().unwrap();
        Disk::flatten(&disk.chain()?, flattened.path(), &mut |_| {
            ControlFlow::Continue(())
        })
        .map(|()| std::fs::read(flattened.path()).unwrap())
    };

    // The agent merges the layers of a restored disk, which can remove one between the listing and the read.
    read().or_else(|_| read()).unwrap()
}

/// Returns a request that creates and starts a Tiny Linux instance with 128 MiB of memory and port 80
/// forwarded.
pub fn tiny_request(name: &str) -> CreateInstance {
    CreateInstance {
        generation: 1,
        spec: InstanceSpec {
            ports: vec![PortForwardSpec {
                guest: 80,
                host: None,
                open: false,
                public: false,
            }],
            ..InstanceSpec::new(name, "tiny-linux", 1, Mib(128))
        },
        start: true,
    }
}

/// Copies the cached Tiny Linux image into a state directory, so that agents share no files.
fn copy_tiny_image(state_dir: &Path) {
    static CACHE: OnceLock<PathBuf> = OnceLock::new();
    let cache = CACHE.get_or_init(build_tiny_image);
    copy_tree(&cache.join("images"), &state_dir.join("images"));
}

/// Builds the Tiny Linux image unless the cached one is up to date, and returns the cache directory.
pub fn build_tiny_image() -> PathBuf {
    // The tests of other packages use the same cache and the same lock.
    let cache = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("../tests/tiny-image");
    std::fs::create_dir_all(&cache).expect("cannot create the image cache");
    let lock =
        std::fs::File::create(cache.with_extension("lock")).expect("cannot create the cache lock file");
    lock.lock().expect("cannot lock the image cache");
    let output = Command::new(AGENT_BINARY)
        .args(["image", "build-tiny", "--state-dir"])
        .arg(&cache)
        .output()
        .expect("cannot run host-runner");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    cache
}

fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("cannot create the directory");
    for entry in std::fs::read_dir(from).expect("cannot list the directory") {
        let entry = entry.expect("cannot read a directory entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("cannot read the file type").is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("cannot copy the file");
        }
    }
}

fn install_script(dir: &Path, name: &str, script: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::create_dir_all(dir).expect("cannot create the directory");
    let path = dir.join(name);
    std::fs::write(&path, script).expect("cannot write the script");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))
        .expect("cannot make the script executable");
}

/// Inverts the middle byte of every file in a directory.
pub fn corrupt_files(dir: &Path) {
    for entry in std::fs::read_dir(dir).expect("cannot list the directory") {
        let path = entry.expect("cannot read a directory entry").path();
        let _ = std::process::Command::new("chmod").arg("u+w").arg(&path).status();
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(&path)
            .expect("cannot open the file");
        let middle = file.metadata().expect("cannot read the file size").len() / 2;
        let mut byte = [0];
        file.read_exact_at(&mut byte, middle)
            .expect("cannot read the file");
        file.write_all_at(&[!byte[0]], middle)
            .expect("cannot write the file");
    }
}
