//! Machines whose instances have addresses of the pool's, and what the tests ask of them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, GuestStream, LocalConnector, RequestContext};
use api::{AddStorage, CreateInstance, HostFacts, Instance, InstanceSpec, Mib, PortRequest, Progress};
use support::{AgentOptions, AgentProcess, Machine, Place, run, wait_until_async};
use tempfile::TempDir;
use uuid::Uuid;

use crate::guest_console::{log_in, output};

/// Emulated guests share two cores with all other tests.
pub const BOOT_DEADLINE: Duration = Duration::from_secs(180);
/// How soon the machine's network is as it should be again.
pub const SOON: Duration = Duration::from_secs(60);

/// A machine with its agent.
pub struct Scene {
    pub client: Client,
    pub context: RequestContext,
    // Dropped in this order: the machine goes last, and ends what still runs there.
    pub agent: AgentProcess,
    pub machine: Machine,
}

impl Scene {
    pub fn new() -> Self {
        Self::on(Machine::new().expect("a machine"), None)
    }

    /// The same on a machine that is there, where the agent's `program` is another file.
    pub fn on(machine: Machine, program: Option<PathBuf>) -> Self {
        Self::with(
            machine,
            AgentOptions {
                program,
                ..AgentOptions::default()
            },
        )
    }

    /// The same with whatever else the agent is to have.
    pub fn with(machine: Machine, options: AgentOptions) -> Self {
        let options = AgentOptions {
            with_tiny_image: true,
            arguments: ["--network", "pool"].map(str::to_owned).to_vec(),
            ..options
        };
        let agent = AgentProcess::start(Place::Machine(&machine), options).expect("an agent");
        Self {
            client: connect(&machine),
            context: RequestContext::new("network"),
            agent,
            machine,
        }
    }

    pub async fn facts(&self) -> HostFacts {
        self.client.host(&self.context).await.expect("facts")
    }

    /// Starts a guest that serves a page with its name.
    pub async fn create(&self, name: &str, group: Option<&str>) -> Uuid {
        self.create_for(name, group, false).await
    }

    /// The same, for the whole network where its port is to be `open`.
    pub async fn create_for(&self, name: &str, group: Option<&str>, open: bool) -> Uuid {
        self.create_as(name, |spec| {
            spec.placement.group = group.map(str::to_owned);
            spec.ports[0].open = open;
        })
        .await
    }

    /// The same, with whatever else it is to be.
    pub async fn create_as(&self, name: &str, change: impl FnOnce(&mut InstanceSpec)) -> Uuid {
        let mut spec = InstanceSpec::new(name, "tiny-linux", 1, Mib(128));
        spec.ports = vec![PortRequest {
            guest: 80,
            host: None,
            open: false,
        }];
        change(&mut spec);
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

    pub async fn until_ready(&self, id: Uuid) -> Instance {
        let mut last = None;
        let waited = wait_until_async("the guest shows its login prompt", BOOT_DEADLINE, async || {
            last = self.client.instance(&self.context, id).await.ok();
            last.clone().filter(|seen| seen.progress == Some(Progress::Ready))
        });
        let outcome = waited.await;
        outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\nagent's log:\n{}", self.agent.log()))
    }

    pub async fn shell(&self, id: Uuid) -> GuestStream {
        let mut console = self.client.console(&self.context, id).await.expect("a console");
        log_in(&mut console).await;
        console
    }

    /// What a program prints that runs on the machine itself; empty where it fails.
    pub fn there(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = self.machine.command(program);
        run(command.args(arguments)).unwrap_or_default()
    }

    pub fn page(&self, address: &str) -> String {
        self.there("curl", &["-s", "-m", "5", &format!("http://{address}/")])
    }
}

/// A client for a machine's agent.
pub fn connect(machine: &Machine) -> Client {
    let socket = machine.run_path("host-runner/api.sock");
    Client::new(Arc::new(LocalConnector { socket }))
}

/// Gives machines one storage, as a NAS is that they have all mounted: its folder, and its name.
pub async fn share(scenes: &[&Scene]) -> (TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut name = String::new();
    for scene in scenes {
        let order = AddStorage {
            path: folder.path().display().to_string(),
            name: Some("nas".to_owned()),
        };
        let added = scene.client.add_storage(&scene.context, &order).await;
        name = added.expect("it has the storage").name;
    }
    (folder, name)
}

/// Writes a file onto a server's disk.
pub async fn write(scene: &Scene, server: Uuid, text: &str) {
    let mut guest = scene.shell(server).await;
    // Twice: Tiny Linux's file system has no journal, and one `sync` may write the inode after it has had the disk's cache flushed.
    let written = output(
        &mut guest,
        &format!("echo {text} > /data/file; sync; sync; cat /data/file"),
    )
    .await;
    assert!(written.contains(text), "{written}");
}

/// What is in that file.
pub async fn read(scene: &Scene, server: Uuid) -> String {
    output(&mut scene.shell(server).await, "cat /data/file").await
}

/// A page as it is read in a guest; a wall lets the question vanish.
pub async fn page_in(guest: &mut GuestStream, address: &str) -> String {
    let command = format!("timeout 5 wget -q -O - http://{address}/ || echo $((6*7)) is no page");
    output(guest, &command).await
}
