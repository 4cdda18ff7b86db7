//! The Ansible collection: its unit tests, and Debian's `ansible-core` against a real agent.

use std::path::{Path, PathBuf};
use std::process::Command;

fn collection_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("integrations/ansible")
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn succeed(command: &mut Command) -> String {
    let output = command
        .output()
        .expect("cannot run the command; run host-runner/tools/setup.sh test-long");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    stdout
}

#[test]
fn collection_passes_its_unit_tests() {
    let mut python = Command::new("python3");
    python.args(["-B", "-m", "unittest", "tests/unit/test_module_utils.py"]);
    succeed(python.current_dir(collection_dir()));
}

mod long {
    use std::fs;

    use ::support::{ExecTarget, KeyKind, SshKey, SshServer, SshServerOptions};
    use api::Instance;
    use serde_json::Value;

    use super::*;
    use crate::console::Console;
    use crate::support::{AgentOptions, TestAgent, manual_example, millpondctl};

    fn example(marker: &str) -> &'static str {
        manual_example(include_str!("../../docs/automation.md"), marker)
    }

    fn binary_dir() -> String {
        Path::new(&millpondctl()).parent().unwrap().display().to_string()
    }

    /// A user's home directory with the collection installed, and their environment.
    struct Controller {
        home: tempfile::TempDir,
        environment: Vec<(&'static str, String)>,
    }

    impl Controller {
        /// Follows the manual's installation steps.
        fn install(agent: &TestAgent) -> Self {
            let home = tempfile::tempdir().unwrap();
            let path = format!("{}:{}", binary_dir(), std::env::var("PATH").unwrap());
            let environment = vec![
                ("HOME", home.path().display().to_string()),
                ("PATH", path),
                ("LC_ALL", "C.UTF-8".to_owned()),
                (
                    "ANSIBLE_REMOTE_TMP",
                    home.path().join("remote").display().to_string(),
                ),
                ("ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED", "true".to_owned()),
                ("HOST_RUNNER_SOCKET", agent.socket().display().to_string()),
            ];
            let mut controller = Self { home, environment };
            let script = format!("{}echo \"$MILLPOND_TOKEN\"", example("ansible-galaxy"));
            let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
            let output = succeed(controller.shell(&script).current_dir(repository));
            let token = output.lines().last().unwrap().to_owned();
            controller.environment.push(("MILLPOND_TOKEN", token));
            controller
        }

        /// Starts an SSH server with the alias `atlas`, through which all later commands reach the agent.
        fn connect_over_ssh(&mut self) -> (SshServer, u16) {
            let key = SshKey::generate(&self.home.path().join("key"), KeyKind::Ed25519, "").unwrap();
            let port = SshServer::free_port().unwrap();
            let options = SshServerOptions {
                port,
                // A guest connects too, which cannot reach 127.0.0.1.
                listen: "0.0.0.0",
                authorized_keys: vec![key.public.clone()],
                config: format!("SetEnv PATH={}:/usr/bin:/bin\n", binary_dir()),
                ..SshServerOptions::default()
            };
            let server = SshServer::start(ExecTarget::Local, &options).unwrap();
            let home = self.home.path().display();
            let config = format!(
                "IdentityFile {home}/key\nUserKnownHostsFile {home}/known_hosts\nStrictHostKeyChecking accept-new\n\
                 Host atlas\nHostName 127.0.0.1\nPort {port}\n"
            );
            self.write("ssh_config", &config);
            let arguments = format!("-F {home}/ssh_config");
            self.environment.extend([
                ("MILLPOND_HOST", "atlas".to_owned()),
                ("MILLPOND_SSH_ARGS", arguments.clone()),
                // This also replaces ControlPersist, whose process would outlive the test.
                ("ANSIBLE_SSH_ARGS", arguments),
            ]);
            (server, port)
        }

        fn write(&self, name: &str, content: &str) {
            fs::write(self.home.path().join(name), content).unwrap();
        }

        fn shell(&self, script: &str) -> Command {
            let mut shell = Command::new("sh");
            shell.args(["-ec", script]).current_dir(&self.home);
            shell.env_clear().envs(self.environment.iter().cloned());
            shell
        }

        #[track_caller]
        fn run(&self, script: &str) -> String {
            succeed(&mut self.shell(script))
        }
    }

    #[tokio::test]
    async fn module_takes_a_local_instance_through_every_state() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let controller = Controller::install(&agent);
        let playbook = collection_dir().join("tests/integration/lifecycle.yml");
        controller.run(&format!("ansible-playbook '{}'", playbook.display()));
        assert_eq!(agent.get::<Vec<Instance>>("/v1/instances").await, []);
        assert!(
            controller
                .run("ansible-doc millpond.pool.instance")
                .contains("MILLPOND_TOKEN")
        );
    }

    #[tokio::test]
    async fn manual_works_over_ssh_and_the_inventory_reaches_a_guest() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let mut controller = Controller::install(&agent);
        let (_server, ssh_port) = controller.connect_over_ssh();
        controller.write("instances.yml", example("hosts: localhost"));
        let output = controller.run(example("ansible-playbook"));
        assert_eq!(output.matches("changed=1").count(), 2, "{output}");
        assert!(
            controller
                .run("ansible-playbook instances.yml")
                .contains("changed=0")
        );

        controller.write("pool.millpond.yml", example("plugin:"));
        let graph = controller.run(example("ansible-inventory"));
        for group in [
            "millpond",
            "millpond_group_web",
            "millpond_state_running",
            "small",
            "image_tiny_linux",
        ] {
            assert!(
                graph.contains(&format!("@{group}:\n  |  |--web-1\n  |  |--web-2\n")),
                "{graph}"
            );
        }
        assert!(graph.contains("@millpond_host_"), "{graph}");

        let web: Instance = agent
            .get::<Vec<Instance>>("/v1/instances?name=web-1")
            .await
            .remove(0);
        let mut spec = web.spec.clone();
        spec.note = Some("{{ 6 * 7 }}".to_owned());
        let update = api::CreateInstance {
            generation: 2,
            spec,
            start: false,
        };
        agent.create(web.id, &update).await;
        let output =
            controller.run("ansible web-1 -i pool.millpond.yml -m debug -a 'msg={{ millpond_note }}'");
        assert!(
            output.contains("{{ 6 * 7 }}"),
            "the note must stay text: {output}"
        );
        let variables = controller.run("ansible-inventory -i pool.millpond.yml --host web-1");
        let variables: Value = serde_json::from_str(&variables).unwrap();
        let http = web.ports.iter().find(|port| port.guest == 80).unwrap();
        assert_eq!(
            variables["http_port"].to_string().trim_matches('"'),
            http.host.to_string()
        );
        assert!(
            variables["ansible_ssh_common_args"]
                .to_string()
                .contains("-- atlas"),
            "{variables}"
        );

        // Tiny Linux has no SSH server, so web-1 relays its port 22 to the test's server.
        let host = agent.lan_address().await;
        let mut console = Console::open_shell(&agent, web.id).await;
        console
            .run(&format!(
                "(busybox nc -ll -p 22 -e busybox nc {host} {ssh_port} &)"
            ))
            .await;
        let output = controller.run("ansible web-1 -i pool.millpond.yml -m raw -a 'echo reached-$((6 * 7))'");
        assert!(output.contains("reached-42"), "{output}");
    }
}
