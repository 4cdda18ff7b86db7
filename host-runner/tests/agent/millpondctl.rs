//! What `millpondctl` does differently from `host-runner`, and the commands for tags, owners, templates and classes.

use std::process::Stdio;

use api::{Instance, Mib};
use serde_json::{Value, json};

use crate::cli_verbs::{NOT_FOUND, REFUSED, USAGE, agent_with_instance};
use crate::support::{TestAgent, millpondctl};

struct Shell {
    agent: TestAgent,
    home: tempfile::TempDir,
}

impl Shell {
    async fn new() -> Self {
        Self {
            agent: agent_with_instance().await,
            home: tempfile::tempdir().unwrap(),
        }
    }

    async fn run(&self, line: &str) -> (Option<i32>, String, String) {
        let mut command = tokio::process::Command::new(millpondctl());
        command
            .args(line.split(' '))
            .current_dir(self.home.path())
            .stdin(Stdio::null());
        command
            .env("HOST_RUNNER_SOCKET", self.agent.socket())
            .env("XDG_CONFIG_HOME", self.home.path());
        let output = command.env_remove("MILLPOND_HOST").output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code(), text(output.stdout), text(output.stderr))
    }

    async fn json(&self, line: &str) -> Value {
        let (status, stdout, stderr) = self.run(&format!("{line} --json")).await;
        assert_eq!(status, Some(0), "{line}: {stderr}");
        serde_json::from_str(&stdout).expect(line)
    }

    async fn names(&self, line: &str) -> Vec<String> {
        let instances: Vec<Instance> = serde_json::from_value(self.json(line).await).unwrap();
        instances.into_iter().map(|instance| instance.spec.name).collect()
    }

    async fn fail(&self, line: &str, expected: i32, cause: &str) {
        let (status, _, stderr) = self.run(line).await;
        assert!(
            status == Some(expected) && stderr.contains(cause),
            "{line}: {status:?} {stderr}"
        );
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, contents).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_refused_with_their_exit_status() {
    let shell = Shell::new().await;
    shell.json("token create ci").await;
    for (line, status, cause) in [
        ("user add mei --memory 4", USAGE, "such as 4MiB or 4GiB"),
        ("ls --on nowhere", NOT_FOUND, "millpondctl: "),
        ("ls --owner nobody", NOT_FOUND, "nobody"),
        ("create web --image boot", REFUSED, "already exists"),
        ("token add ci", REFUSED, "a token named ci exists"),
        ("instance wait web", REFUSED, "nothing is starting it"),
        ("instance edit web --tag a\tb", USAGE, "without spaces"),
        ("rm --all", USAGE, "add --yes to delete web"),
        ("remote switch office", NOT_FOUND, "no remote named office"),
        ("serve", USAGE, "unrecognized subcommand"),
    ] {
        shell.fail(line, status, cause).await;
    }
    assert_eq!(shell.json("token rm ci --yes").await, json!({"succeeded": true}));
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_select_by_tag_owner_and_text() {
    let shell = Shell::new().await;
    shell.json("user add mei").await;
    shell
        .json("create mei-1 --image boot --disk 8MiB --stopped --owner mei --tag test,课程")
        .await;
    shell
        .json("instance edit web --tag Prod,old --description Invoices\nsecond-line --disk-iops 0=500")
        .await;
    let web = shell.json("instance edit web --untag OLD --note shop").await;
    assert_eq!(
        (&web["spec"]["tags"], &web["spec"]["description"]),
        (&json!(["Prod"]), &json!("Invoices\nsecond-line"))
    );
    assert_eq!(web["spec"]["disks"][0]["limit"]["requests_per_second"], 500);
    assert_eq!(shell.names("ls").await, ["mei-1", "web"]);
    assert_eq!(shell.names("ls --tag prod").await, ["web"]);
    assert_eq!(shell.names("ls invoice").await, ["web"]);
    assert_eq!(shell.names("ls --owner mei --tag 课程").await, ["mei-1"]);
    assert!(shell.names("ls --owner mei --state running").await.is_empty());
    assert!(
        shell
            .run("instance edit web --group mei")
            .await
            .2
            .contains("use --owner mei")
    );
    assert_eq!(shell.names("rm --all --tag test --yes --wait").await, ["mei-1"]);
    assert_eq!(shell.names("ls").await, ["web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_skips_no_instance() {
    let shell = Shell::new().await;
    shell.json("create db --image boot --disk 8MiB").await;
    shell.json("start web").await;
    // Neither guest has a system that would respond to the power button.
    shell.fail("stop db web --timeout 0", 8, "timed out").await;
    let instances: Vec<Instance> = serde_json::from_value(shell.json("ls").await).unwrap();
    assert!(instances.iter().all(|instance| !instance.wanted_running));
    assert_eq!(shell.names("stop --all --force").await, ["db", "web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn class_is_created_from_a_roster_once() {
    let shell = Shell::new().await;
    let spec = json!({"name": "", "image": "boot", "memory_mib": 256, "disks": [{"size_mib": 8}], "ports": [{"guest": 80}]});
    shell.write(
        "lab.json",
        json!({"millpond_template": 1, "title": "Lab", "name_prefix": "lab", "spec": spec}).to_string(),
    );
    shell.write(
        "roster.csv",
        "\u{feff}Name;ID number\r\nAnna Müller;1001\r\n张伟;1002\r\n",
    );
    let line = "class add 7b --roster roster.csv --template lab.json";
    shell.json(&format!("{line} --dry-run")).await;
    assert_eq!(shell.json("user ls").await, json!([]));
    assert!(shell.json(line).await[1]["secret"].is_string());
    let again = shell.json(line).await;
    assert!(
        again[1]["secret"].is_null() && again[1]["instance"].is_null(),
        "{again}"
    );
    assert!(shell.run(line).await.2.contains("`millpondctl user secret NAME`"));
    assert_eq!(shell.names("ls 7b").await, ["annamuller-7b", "zhangwei-7b"]);
    assert_eq!(shell.names("ls --owner zhangwei").await, ["zhangwei-7b"]);

    let model = shell
        .json("create model --template lab.json --vcpus 2 --stopped")
        .await;
    let spec = serde_json::from_value::<Instance>(model).unwrap().spec;
    assert_eq!((spec.vcpus, spec.memory_mib, spec.ports.len()), (2, Mib(256), 1));
    let report = shell.run("ha report").await.1;
    assert!(
        report
            .lines()
            .any(|row| row.contains("model") && row.contains("everything")),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn explicit_socket_wins_over_the_default_remote_and_a_damaged_file_is_named() {
    let shell = Shell::new().await;
    shell.write(
        "millpond/remotes.json",
        r#"{"default": "office", "remotes": {"office": "root@127.0.0.1:1"}}"#,
    );
    assert_eq!(shell.names("ls").await, ["web"]);
    shell.fail("ls --host office", 6, "root@127.0.0.1:1").await;
    shell.json("remote rm office").await;
    assert_eq!(
        shell.json("remote ls").await,
        json!({"default": null, "remotes": {}})
    );
    shell.write("millpond/remotes.json", "{");
    shell.fail("ls", USAGE, "remotes.json").await;
}
