//! The provider for `tofu`, run by the real program against real agents. `make test-opentofu` builds it.

use std::path::{Path, PathBuf};
use std::process::Command;

use api::{CreateInstance, Instance, InstanceSpec, Mib, MigrateInstance, RunState, ServiceScale};
use serde_json::{Value, json};
use support::{
    ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions, run, wait_until_async,
};
use tempfile::TempDir;

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, read_marker, write_marker};
use crate::migration::{start_two_hosts, wait_for_instance};

const NO_CHANGES: [&str; 0] = [];

fn repository_path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(relative)
}

/// Returns the program that `variable` names, or else the one in the target directory.
fn program(variable: &str, built: &str) -> PathBuf {
    let default = || Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(built);
    let path = std::env::var_os(variable).map_or_else(default, PathBuf::from);
    assert!(
        path.exists(),
        "{} is missing; run make test-opentofu",
        path.display()
    );
    path
}

/// Returns the configuration that the documentation shows.
fn documented_example() -> String {
    let page = std::fs::read_to_string(repository_path("host-runner/docs/automation.md"));
    let page = page.expect("the page is readable");
    let (_, rest) = page.split_once("```hcl\n").expect("the page has an example");
    rest.split_once("```").expect("the example ends").0.to_owned()
}

/// A configuration directory, and a home directory in which the provider is installed.
struct Project {
    dir: TempDir,
    home: SshClientHome,
    /// The environment variable that names the agent, and its value.
    connection: (&'static str, String),
}

impl Project {
    fn local(host: &AgentHost) -> Self {
        let project = Self {
            dir: tempfile::tempdir().expect("the directory is created"),
            home: SshClientHome::new().expect("the home directory is created"),
            connection: socket_of(host),
        };
        let provider = program(
            "MILLPOND_TEST_TOFU_PROVIDER",
            "opentofu/debug/terraform-provider-millpond",
        );
        let mut install = Command::new(repository_path(
            "host-runner/integrations/opentofu/add-to-mirror.sh",
        ));
        let mirror = project.home_dir().join(".terraform.d/plugins");
        run(install.arg(provider).arg(mirror)).expect("the provider is installed");
        project.write_resources("");
        project.succeed(&["init"]);
        project
    }

    fn home_dir(&self) -> PathBuf {
        self.home.ssh_options().home.expect("there is a home directory")
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(name), content).expect("the file is written");
    }

    /// Writes a configuration with the example's `terraform` block.
    fn write_resources(&self, resources: &str) {
        let example = documented_example();
        let (requirements, _) = example
            .split_once("\n\n")
            .expect("the example has several blocks");
        self.write("main.tf", format!("{requirements}\n{resources}\n"));
    }

    /// Replaces text in the configuration.
    fn edit(&self, from: &str, to: &str) {
        let text = std::fs::read_to_string(self.dir.path().join("main.tf")).expect("main.tf is readable");
        assert!(text.contains(from), "{from} is not in {text}");
        self.write("main.tf", text.replace(from, to));
    }

    /// Writes a disk whose boot sector halts. `version` only changes its checksum.
    fn write_disk(&self, version: u8) {
        let mut disk = vec![0; 3 << 20];
        disk[..4].copy_from_slice(&[0xf4, 0xeb, 0xfd, version]);
        disk[510..512].copy_from_slice(&[0x55, 0xaa]);
        self.write("appliance.raw", disk);
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program("MILLPOND_TEST_TOFU", "tools/opentofu/bin/tofu"));
        command.args(arguments).current_dir(self.dir.path()).env_clear();
        command.env("HOME", self.home_dir()).env("PATH", "/usr/bin:/bin");
        command.env("TF_CLI_ARGS", "-no-color").env("TF_INPUT", "0");
        command.env(self.connection.0, &self.connection.1);
        command
    }

    fn succeed(&self, arguments: &[&str]) -> String {
        run(&mut self.command(arguments)).unwrap_or_else(|error| panic!("{error}"))
    }

    fn assert_fails(&self, arguments: &[&str], message: &str) {
        let error = run(&mut self.command(arguments))
            .expect_err("tofu fails")
            .to_string();
        // Diagnostics are wrapped.
        let words: Vec<&str> = error.split_whitespace().collect();
        assert!(words.join(" ").contains(message), "{error}");
    }

    /// Plans, and returns the changes, such as `update millpond_instance.web`.
    fn plan(&self) -> Vec<String> {
        self.succeed(&["plan", "-out=plan"]);
        let plan: Value =
            serde_json::from_str(&self.succeed(&["show", "-json", "plan"])).expect("valid JSON");
        let text = |value: &Value| value.as_str().expect("the value is a string").to_owned();
        let changes = plan["resource_changes"].as_array().into_iter().flatten();
        let changes = changes.flat_map(|resource| {
            let actions = resource["change"]["actions"].as_array().into_iter().flatten();
            let actions = actions.filter(|action| *action != "no-op");
            actions.map(move |action| format!("{} {}", text(action), text(&resource["address"])))
        });
        changes.collect()
    }

    /// Asserts that exactly `changes` are planned, applies them, and asserts that nothing remains to do.
    fn converge(&self, changes: &[&str]) {
        assert_eq!(self.plan(), changes);
        self.succeed(&["apply", "plan"]);
        assert_eq!(self.plan(), NO_CHANGES);
    }

    fn reimport(&self, address: &str, name: &str) {
        self.succeed(&["state", "rm", address]);
        self.succeed(&["import", address, name]);
    }

    fn output(&self, name: &str) -> Value {
        serde_json::from_str(&self.succeed(&["output", "-json", name])).expect("valid JSON")
    }
}

fn socket_of(host: &AgentHost) -> (&'static str, String) {
    let socket = host.netns.run_path("host-runner/api.sock");
    ("HOST_RUNNER_SOCKET", socket.display().to_string())
}

async fn instances(host: &AgentHost) -> Vec<Instance> {
    host.client
        .instances(&host.context)
        .await
        .expect("instances are listed")
}

async fn instance(host: &AgentHost, name: &str) -> Instance {
    let mut all = instances(host).await.into_iter();
    all.find(|instance| instance.spec.name == name)
        .expect("the instance exists")
}

async fn image_digest(host: &AgentHost) -> Option<String> {
    let images = host
        .client
        .images(&host.context)
        .await
        .expect("images are listed");
    let image = images.into_iter().find(|image| image.name == "appliance");
    image.map(|image| image.digest)
}

/// Changes an instance as the console would.
async fn change_spec(host: &AgentHost, name: &str, change: impl FnOnce(&mut InstanceSpec)) {
    let Instance {
        id,
        generation,
        mut spec,
        ..
    } = instance(host, name).await;
    change(&mut spec);
    let request = CreateInstance {
        generation: generation + 1,
        spec,
        start: false,
    };
    host.client
        .create(&host.context, id, &request)
        .await
        .expect("the change is accepted");
}

mod long {
    use super::*;

    const APPLY: [&str; 2] = ["apply", "-auto-approve"];
    const DESTROY: [&str; 2] = ["destroy", "-auto-approve"];

    #[tokio::test(flavor = "multi_thread")]
    async fn documented_example_is_applied_updated_imported_and_destroyed() {
        let host = AgentHost::new();
        let project = Project::local(&host);
        project.write("main.tf", documented_example());
        project.write_disk(1);
        project.converge(&[
            "create millpond_image.appliance",
            "create millpond_instance.app",
            "create millpond_service.web",
        ]);
        let app = instance(&host, "app").await;
        assert_eq!(project.output("ssh_port"), json!(app.ports[0].host));
        assert!(host.http_get("127.0.0.1:8080").contains("web-"));

        // A new image version leaves the instance alone, and new member settings are rolled out.
        let first_version = image_digest(&host).await;
        project.write_disk(2);
        project.edit("memory_mib  = 128", "memory_mib  = 160");
        project.converge(&["update millpond_image.appliance", "update millpond_service.web"]);
        assert_ne!(image_digest(&host).await, first_version);
        for member in instances(&host).await.iter().filter(|other| other.id != app.id) {
            assert_eq!(member.spec.memory_mib, Mib(160));
        }

        project.edit("tiny-linux", "missing");
        project.assert_fails(&APPLY, "rolled the update of web back");
        project.edit("missing", "tiny-linux");
        assert_eq!(project.plan(), NO_CHANGES);

        let service = host.client.services(&host.context).await.unwrap().remove(0);
        let scaled = host
            .client
            .scale_service(&host.context, service.id, ServiceScale::of(1, 1));
        scaled.await.unwrap();
        project.converge(&["update millpond_service.web"]);

        project.succeed(&["state", "rm", "millpond_service.web"]);
        project.assert_fails(&APPLY, "already has the service web; import it");
        project.succeed(&["import", "millpond_service.web", "web"]);
        project.reimport("millpond_instance.app", "app");
        assert_eq!(project.plan(), NO_CHANGES);
        project.reimport("millpond_image.appliance", "appliance");
        project.converge(&["update millpond_image.appliance"]);

        host.client
            .delete_service(&host.context, service.id)
            .await
            .unwrap();
        assert_eq!(project.plan(), ["create millpond_service.web"]);
        let only_app = wait_until_async("the members are gone", SETTLE_TIMEOUT, async || {
            (instances(&host).await.len() == 1).then_some(())
        });
        only_app.await.unwrap();
        project.converge(&["create millpond_service.web"]);

        project.succeed(&DESTROY);
        assert_eq!(instances(&host).await, []);
        assert_eq!(host.client.services(&host.context).await.unwrap(), []);
        assert_eq!(image_digest(&host).await, None);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_keeps_its_disk_through_updates_over_ssh() {
        const UPDATE: [&str; 1] = ["update millpond_instance.web"];
        let host = AgentHost::new();
        let mut project = Project::local(&host);
        let key = SshKey::generate(&project.home.ssh_path("id_ed25519"), KeyKind::Ed25519, "").unwrap();
        project.write("key.pub", format!("{}\n", key.public));
        let options = SshServerOptions {
            authorized_keys: vec![key.public],
            ..SshServerOptions::default()
        };
        let server = SshServer::start(ExecTarget::TestHost(&host.netns), &options).unwrap();
        let address = host.netns.address().to_string();
        project.connection = ("MILLPOND_HOST", format!("root@{address}"));
        project.write_resources(
            r##"resource "millpond_instance" "web" {
              name       = "web"
              image      = "tiny-linux"
              memory_mib = 128
              disks_mib  = [64]
              ports      = [{ guest = 80, open = false }]
              user       = "ada"
              ssh_keys   = [file("key.pub")]
              user_data  = "#!/bin/sh\necho hunter2"
            }"##,
        );
        let plan = project.succeed(&["plan"]);
        assert!(
            plan.contains("(sensitive value)") && !plan.contains("hunter2"),
            "{plan}"
        );
        project.assert_fails(&APPLY, "connect with `ssh` once");
        project.home.trust_host_keys(&address, &server).unwrap();
        project.converge(&["create millpond_instance.web"]);
        let created = host.wait_until_ready(instance(&host, "web").await.id).await;
        write_marker(&host, created.id, "precious").await;

        // Drift is undone without a restart, and a setting without an argument is kept.
        change_spec(&host, "web", |spec| {
            (spec.note, spec.autostart.priority) = (Some("drift".to_owned()), 7);
        })
        .await;
        project.edit("[64]", "[128]");
        project.converge(&UPDATE);
        let Instance { spec, started_at, .. } = instance(&host, "web").await;
        assert_eq!(
            (spec.disk_mib(), spec.note, spec.autostart.priority),
            (Mib(128), None, 7)
        );
        assert_eq!(started_at, created.started_at);

        project.edit("memory_mib = 128", "memory_mib = 160");
        assert!(project.succeed(&["plan"]).contains("The instance will restart"));
        project.converge(&UPDATE);
        assert_eq!(host.wait_until_ready(created.id).await.spec.memory_mib, Mib(160));

        project.edit("memory_mib = 160", "memory_mib = 160\nvcpus = 100000");
        project.assert_fails(&APPLY, "vcpus");
        assert_eq!(instance(&host, "web").await.state, RunState::Running);
        project.edit("\nvcpus = 100000", "");
        project.edit("[128]", "[32]");
        project.assert_fails(&APPLY, "cannot shrink or remove a disk of web");
        host.wait_until_ready(created.id).await;
        assert!(read_marker(&host, created.id).await.contains("precious"));

        project.succeed(&["apply", "-auto-approve", "-replace=millpond_instance.web"]);
        let replaced = instance(&host, "web").await;
        assert_eq!(replaced.spec.disk_mib(), Mib(32));
        host.client.delete(&host.context, replaced.id).await.unwrap();
        let gone = wait_until_async("the instance is gone", SETTLE_TIMEOUT, async || {
            instances(&host).await.is_empty().then_some(())
        });
        gone.await.unwrap();
        project.edit("[32]", "[32]\nrunning = false");
        project.converge(&["create millpond_instance.web"]);
        assert_eq!(instance(&host, "web").await.state, RunState::Stopped);

        project.edit("\"ada\"", "\"bob\"");
        project.converge(&["delete millpond_instance.web", "create millpond_instance.web"]);
        project.succeed(&DESTROY);
        assert_eq!(instances(&host).await, []);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn migration_is_no_drift_and_an_unreachable_instance_is_not_forgotten() {
        let (atlas, mut borea) = start_two_hosts().await;
        let mut project = Project::local(&atlas);
        project.write_disk(1);
        let (atlas_id, borea_id) = (atlas.info().await.id, borea.info().await.id);
        project.write_resources(&format!(
            r#"data "millpond_hosts" "all" {{}}
            output "hosts" {{ value = toset(data.millpond_hosts.all.hosts[*].id) }}
            resource "millpond_image" "appliance" {{
              name = "appliance"
              file = "appliance.raw"
            }}
            resource "millpond_instance" "web" {{
              name       = "web"
              image      = "tiny-linux"
              memory_mib = 128
              disks_mib  = [64]
              running    = false
              host       = "{borea_id}"
            }}"#
        ));
        project.converge(&["create millpond_image.appliance", "create millpond_instance.web"]);
        assert_eq!(
            project.output("hosts"),
            json!([atlas_id.min(borea_id), atlas_id.max(borea_id)])
        );

        borea
            .client
            .remove_image(&borea.context, "appliance")
            .await
            .unwrap();
        project.converge(&["update millpond_image.appliance"]);
        assert!(image_digest(&borea).await.is_some());

        let id = instance(&borea, "web").await.id;
        let request = MigrateInstance { machine: atlas_id };
        borea
            .client
            .migrate_instance(&borea.context, id, &request)
            .await
            .unwrap();
        wait_for_instance(&atlas, id, "the instance has arrived", |arrived| {
            arrived.moving.is_none()
        })
        .await;
        assert_eq!(project.plan(), NO_CHANGES);

        // Naming the host that it is already on does nothing, and naming another one migrates it.
        for (from, to, host) in [(borea_id, atlas_id, &atlas), (atlas_id, borea_id, &borea)] {
            project.edit(&from.to_string(), &to.to_string());
            project.converge(&["update millpond_instance.web"]);
            assert_eq!(instance(host, "web").await.id, id);
        }

        let stranger = AgentHost::new();
        project.connection = socket_of(&stranger);
        project.assert_fails(&["plan"], "has never been in this pool");
        project.connection = socket_of(&atlas);

        borea.agent.kill();
        project.assert_fails(&["plan"], "which may have the instance web");

        // The remaining host can still be used, and placement finds it.
        let survivor = Project::local(&atlas);
        survivor.write_resources(
            r#"resource "millpond_instance" "spare" {
              name       = "spare"
              image      = "tiny-linux"
              memory_mib = 128
              running    = false
            }"#,
        );
        survivor.succeed(&APPLY);
        assert_eq!(instances(&atlas).await.len(), 1);
        survivor.succeed(&DESTROY);
        assert_eq!(instances(&atlas).await, []);
    }
}
