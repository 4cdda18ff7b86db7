//! Shared fixture for multi-host tests: a host whose agent uses pool networking, and helpers that create
//! instances on it and access their disks and web pages.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, GuestStream, LocalConnector, RequestContext};
use api::{AddStorage, BootProgress, CreateInstance, HostInfo, Instance, InstanceSpec, Mib, PortForwardSpec};
use support::{AgentOptions, AgentProcess, ExecTarget, TestHost, run, wait_until_async};
use tempfile::TempDir;
use uuid::Uuid;

use crate::guest_console::{log_in, run_in_guest};

/// Generous, because emulated guests share two cores with all other tests.
pub const BOOT_TIMEOUT: Duration = Duration::from_secs(180);
/// Time allowed for a change on one host, such as a network update, to take effect.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A host in its own network namespace, with a running agent and a client for it.
pub struct AgentHost {
    pub client: Client,
    pub context: RequestContext,
    // Drop order matters: dropping the namespace last kills any process that is left in it.
    pub agent: AgentProcess,
    pub netns: TestHost,
}

impl AgentHost {
    pub fn new() -> Self {
        Self::in_netns(TestHost::new().expect("host namespace is created"), None)
    }

    /// Starts an agent in an existing namespace. `program` overrides the path of the agent binary.
    pub fn in_netns(netns: TestHost, program: Option<PathBuf>) -> Self {
        Self::with_options(
            netns,
            AgentOptions {
                binary: program,
                ..AgentOptions::default()
            },
        )
    }

    /// Starts an agent in an existing namespace with custom options. The Tiny Linux image and the
    /// command-line arguments are always overridden.
    pub fn with_options(netns: TestHost, options: AgentOptions) -> Self {
        let with_tiny_image = true;
        Self::start(
            netns,
            AgentOptions {
                with_tiny_image,
                ..options
            },
        )
    }

    /// Like [`Self::with_options`], but without the Tiny Linux image unless `options` asks for it, which saves
    /// seconds.
    pub fn start(netns: TestHost, options: AgentOptions) -> Self {
        let options = AgentOptions {
            arguments: ["--network", "pool"].map(str::to_owned).to_vec(),
            ..options
        };
        let agent = AgentProcess::start(ExecTarget::TestHost(&netns), options).expect("agent starts");
        Self {
            client: agent_client(&netns),
            context: RequestContext::new("network"),
            agent,
            netns,
        }
    }

    pub async fn info(&self) -> HostInfo {
        self.client
            .host(&self.context)
            .await
            .expect("agent returns its host info")
    }

    /// Creates and starts an instance that serves a web page containing its name.
    pub async fn create_instance(&self, name: &str, group: Option<&str>) -> Uuid {
        self.create_with_open_port(name, group, false).await
    }

    /// Like [`Self::create_instance`]. If `open` is set, the forwarded port is also reachable from the host's
    /// network.
    pub async fn create_with_open_port(&self, name: &str, group: Option<&str>, open: bool) -> Uuid {
        self.create_instance_with(name, |spec| {
            spec.placement.group = group.map(str::to_owned);
            spec.ports[0].open = open;
        })
        .await
    }

    /// Like [`Self::create_instance`], but lets `customize` modify the spec first.
    pub async fn create_instance_with(&self, name: &str, customize: impl FnOnce(&mut InstanceSpec)) -> Uuid {
        let mut spec = InstanceSpec::new(name, "tiny-linux", 1, Mib(128));
        spec.ports = vec![PortForwardSpec {
            guest: 80,
            host: None,
            open: false,
            public: false,
        }];
        customize(&mut spec);
        let body = CreateInstance {
            generation: 1,
            spec,
            start: true,
        };
        let id = Uuid::now_v7();
        let created = self.client.create(&self.context, id, &body).await;
        created.unwrap_or_else(|err| panic!("{err:?}\n{}", self.agent.log()));
        id
    }

    pub async fn wait_until_ready(&self, id: Uuid) -> Instance {
        let mut last = None;
        let wait = wait_until_async("the guest shows its login prompt", BOOT_TIMEOUT, async || {
            last = self.client.instance(&self.context, id).await.ok();
            last.clone()
                .filter(|instance| instance.progress == Some(BootProgress::Ready))
        });
        let outcome = wait.await;
        outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\nagent log:\n{}", self.agent.log()))
    }

    /// Returns the VM generation ID that QEMU was given for a running guest, and checks that the API reports it.
    pub async fn vm_generation_id(&self, id: Uuid) -> Uuid {
        let [pid] = self.netns.find_processes(&format!("\0-uuid\0{id}\0"))[..] else {
            panic!("instance {id} does not have exactly one QEMU");
        };
        let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("QEMU is running");
        let mut arguments = arguments.split('\0');
        let given = arguments.find_map(|argument| argument.strip_prefix("vmgenid,guid=")?.parse().ok());

        let instance = self.client.instance(&self.context, id).await;
        assert_eq!(instance.expect("instance exists").vm_generation_id, given);
        given.expect("guest has the device")
    }

    /// Opens the instance's console and logs in.
    pub async fn shell(&self, id: Uuid) -> GuestStream {
        let mut console = self
            .client
            .console(&self.context, id)
            .await
            .expect("console opens");
        log_in(&mut console).await;
        console
    }

    /// Runs a program on the host and returns its output, or an empty string if it fails.
    pub fn exec(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = self.netns.command(program);
        run(command.args(arguments)).unwrap_or_default()
    }

    /// Fetches `http://{address}/` from the host. Returns an empty string on failure.
    pub fn http_get(&self, address: &str) -> String {
        self.exec("curl", &["-s", "-m", "5", &format!("http://{address}/")])
    }
}

/// Returns a client for the agent in the given namespace.
pub fn agent_client(netns: &TestHost) -> Client {
    let socket = netns.run_path("host-runner/api.sock");
    Client::new(Arc::new(LocalConnector { socket }))
}

/// Adds one directory as a storage pool on every host, simulating a NAS that they all mount. Returns the
/// directory and the storage pool's name.
pub async fn add_shared_storage(hosts: &[&AgentHost]) -> (TempDir, String) {
    let dir = tempfile::tempdir().expect("temporary directory is created");
    let mut name = String::new();
    for host in hosts {
        let request = AddStorage {
            path: dir.path().display().to_string(),
            name: Some("nas".to_owned()),
        };
        let added = host.client.add_storage(&host.context, &request).await;
        name = added.expect("storage pool is added").name;
    }
    (dir, name)
}

/// Writes `text` to a marker file on the instance's disk.
pub async fn write_marker(host: &AgentHost, id: Uuid, text: &str) {
    let mut guest = host.shell(id).await;
    // Sync twice: Tiny Linux's file system has no journal, and a single `sync` may write the inode after it
    // has flushed the disk cache.
    let written = run_in_guest(
        &mut guest,
        &format!("echo {text} > /data/file; sync; sync; cat /data/file"),
    )
    .await;
    assert!(written.contains(text), "{written}");
}

/// Returns the contents of the marker file.
pub async fn read_marker(host: &AgentHost, id: Uuid) -> String {
    run_in_guest(&mut host.shell(id).await, "cat /data/file").await
}

/// Fetches `http://{address}/` from inside a guest, or prints "42 is no page" on failure. The timeout is
/// needed because the firewall drops packets silently.
pub async fn guest_http_get(guest: &mut GuestStream, address: &str) -> String {
    let command = format!("timeout 5 wget -q -O - http://{address}/ || echo $((6*7)) is no page");
    run_in_guest(guest, &command).await
}
