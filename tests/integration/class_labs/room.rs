//! A pool with a class, and what its teacher and its students do.

use api::client::{Client, RequestContext};
use api::{ApiError, ClassLab, LabAction, LabCheckOutcome, LabInstanceState, StopInstance, StudentLab};
use serde_json::Value;
use support::{TestHost, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::cluster_setup::connect_pool;
use crate::guest_console::{log_in, run_in_guest};
use crate::updates::stand_ins::{cli, cli_error, cli_ok};

pub const CLASS: &str = "计科 1/2";
pub const ROUTER_SOLUTION: [(&str, &str); 3] = [
    ("client", "ip route add default via 10.0.1.1"),
    ("router", "sysctl -w net.ipv4.ip_forward=1"),
    ("server", "ip route add default via 10.0.2.1"),
];

pub struct Room<const HOSTS: usize> {
    pub students: Vec<Student>,
    pub hosts: [AgentHost; HOSTS],
    _switch: Option<TestHost>,
}

/// A student, whose requests go to the first host.
pub struct Student {
    pub client: Client,
    pub context: RequestContext,
}

pub fn cable(node: &str, interface: u32, is_connected: bool) -> LabAction {
    LabAction::SetCable {
        node: node.to_owned(),
        interface,
        is_connected,
    }
}

impl<const HOSTS: usize> Room<HOSTS> {
    pub async fn with_students(names: &[&str]) -> Self {
        Self::on_hosts(std::array::from_fn(|_| AgentHost::new()), names).await
    }

    pub async fn on_hosts(hosts: [AgentHost; HOSTS], names: &[&str]) -> Self {
        let switch = if HOSTS > 1 {
            Some(connect_pool(&hosts).await)
        } else {
            None
        };
        let mut room = Self {
            students: Vec::new(),
            hosts,
            _switch: switch,
        };

        room.students = room.enroll(names);
        room
    }

    pub fn enroll(&self, names: &[&str]) -> Vec<Student> {
        let roster = self.write("roster.txt", &names.join("\n"));
        let rows = self.teach(&[
            "class",
            "add",
            CLASS,
            "--roster",
            &roster,
            "--no-instances",
            "--json",
        ]);

        let rows: Vec<Value> = serde_json::from_str(&rows).expect("output is JSON");
        let to_student = |row: &Value| Student {
            client: self.hosts[0]
                .client
                .as_user(row["secret"].as_str().expect("student is new")),
            context: RequestContext::new("student"),
        };
        rows.iter().map(to_student).collect()
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        let path = self.hosts[0].netns.dir().join(name);
        std::fs::write(&path, text).expect("file is written");
        path.display().to_string()
    }

    /// Saves a lab with one instance, `box`, on the network `inside`.
    pub fn save_lab(&self, name: &str, memory_mib: u32, checks: &str) {
        let text = format!(
            "version = 1\nname = '{name}'\n[[roles]]\nname = 'box'\nimage = 'tiny-linux'\nvcpus = 1\n\
             memory_mib = {memory_mib}\ndisk_mib = 64\ninterfaces = [{{ network = 'inside' }}]\n{checks}"
        );
        self.teach(&["lab", "save", &self.write("lab.toml", &text)]);
    }

    pub fn teach(&self, arguments: &[&str]) -> String {
        cli_ok(&self.hosts[0], arguments)
    }

    /// Returns what a command says on its standard error.
    pub fn notices(&self, arguments: &[&str]) -> String {
        String::from_utf8_lossy(&cli(&self.hosts[0], arguments).stderr).into_owned()
    }

    pub fn refusal(&self, arguments: &[&str]) -> String {
        cli_error(&self.hosts[0], arguments)
    }

    /// Asks the last host, so that in a pool the answer has been through the gossip.
    pub async fn class(&self) -> ClassLab {
        let host = &self.hosts[HOSTS - 1];
        host.client
            .class_labs(&host.context)
            .await
            .expect("classes are listed")
            .remove(0)
    }
}

impl Student {
    pub async fn lab(&self) -> StudentLab {
        self.client
            .own_lab(&self.context)
            .await
            .expect("lab is read")
            .expect("the class has a lab")
    }

    pub async fn act(&self, action: LabAction) -> Result<(), ApiError> {
        Ok(self.client.act_on_own_lab(&self.context, &action).await?)
    }

    pub async fn wait_for(&self, what: &str, is_reached: impl Fn(&StudentLab) -> bool) -> StudentLab {
        let mut last = None;
        let reached = wait_until_async(what, BOOT_TIMEOUT, async || {
            last = Some(self.lab().await);
            last.clone().filter(&is_reached)
        });
        let reached = reached.await;
        reached.unwrap_or_else(|error| {
            panic!(
                "{error}; last seen: {:#?}",
                last.map(|lab| (lab.instances, lab.problem))
            )
        })
    }

    pub async fn wait_until_idle(&self) -> StudentLab {
        self.wait_for("the work on the lab ends", |lab| lab.activity.is_none())
            .await
    }

    pub async fn wait_until_running(&self) {
        let is_running = |lab: &StudentLab| {
            lab.instances
                .iter()
                .all(|node| node.state == LabInstanceState::Running)
        };
        self.wait_for("the lab has booted", |lab| {
            lab.activity.is_none() && is_running(lab)
        })
        .await;
    }

    pub async fn check(&self) -> Vec<LabCheckOutcome> {
        self.act(LabAction::Check).await.expect("checks start");
        let lab = self.wait_until_idle().await;
        assert_eq!(lab.problem, None);

        let checks = lab.result.expect("result is stored").checks;
        println!("{checks:?}");
        checks.iter().map(|check| check.outcome).collect()
    }

    pub async fn id(&self, node: &str) -> Uuid {
        let mut instances = self.lab().await.instances.into_iter();
        instances
            .find(|instance| instance.node == node)
            .and_then(|instance| instance.id)
            .expect("node exists")
    }

    /// Types a command into a console, and returns its output.
    pub async fn run(&self, node: &str, command: &str) -> String {
        let console = self.client.console(&self.context, self.id(node).await).await;
        let mut console = console.expect("console opens");

        log_in(&mut console).await;
        run_in_guest(&mut console, command).await
    }

    pub async fn run_all(&self, commands: &[(&str, &str)]) {
        for (node, command) in commands {
            let output = self.run(node, &format!("{command} && echo status $?")).await;
            assert!(output.contains("status 0"), "{command}: {output}");
        }
    }

    pub async fn can_ping(&self, node: &str, address: &str) -> bool {
        let output = self
            .run(
                node,
                &format!("ping -c 3 -W 2 {address} >/dev/null; echo status $?"),
            )
            .await;
        output.contains("status 0")
    }

    pub async fn cut_power(&self, node: &str) {
        let id = self.id(node).await;
        self.client
            .stop(&self.context, id, &StopInstance::force())
            .await
            .expect("power is cut");

        let is_off = async || {
            let instance = self.client.instance(&self.context, id).await.ok()?;
            (instance.state == api::RunState::Stopped).then_some(())
        };
        wait_until_async("the instance is off", BOOT_TIMEOUT, is_off)
            .await
            .expect("instance stops");
    }

    pub async fn start(&self, node: &str) {
        self.client
            .start(&self.context, self.id(node).await)
            .await
            .expect("instance starts");
        self.wait_until_running().await;
    }
}
