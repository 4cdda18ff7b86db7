//! End-to-end cloud-init test: downloads a cloud image from the catalogue, boots it with the user's SSH key
//! and logs in.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::{ConsoleLogin, Instance};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use support::https_server::MockHttpsServer;
use support::{
    AgentOptions, AgentProcess, ExecTarget, Process, TestError, run, wait_until_async, workspace_binary,
};
use uuid::Uuid;

use super::cloud_image::{build_cloud_image, publish};

/// An emulated guest has to start Python a dozen times.
const FIRST_BOOT_TIMEOUT: Duration = Duration::from_secs(900);

/// The desktop app's backend without a window, run as a user who has never used SSH.
struct HeadlessApp {
    _server: Process,
    address: String,
    token: String,
    home: tempfile::TempDir,
}

impl HeadlessApp {
    async fn start(agent: &AgentProcess) -> Result<Self, TestError> {
        let home = tempfile::tempdir().map_err(TestError::io("create a home directory"))?;
        // Wrap `ssh` so that it uses the test user's key and none of the real user's configuration.
        let ssh = home.path().join("ssh");
        let settings = "-F none -o UserKnownHostsFile=/dev/null -i \"$HOME/.ssh/id_ed25519\"";
        std::fs::write(&ssh, format!("#!/bin/sh\nexec /usr/bin/ssh {settings} \"$@\"\n"))
            .and_then(|()| std::fs::set_permissions(&ssh, PermissionsExt::from_mode(0o755)))
            .map_err(TestError::io("write the ssh wrapper"))?;
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(workspace_binary("millpond-dev-server")?);
        command
            .args(["--port", "0", "--data-dir"])
            .arg(home.path().join("data"))
            .env("HOME", home.path())
            .env("PATH", format!("{}:{path}", home.path().display()))
            .env("USER", "ada")
            .env("TZ", "Europe/Zurich")
            .env("MILLPOND_AGENT_SOCKET", agent.socket())
            .env_remove("SSH_AUTH_SOCK");
        let server = Process::start("millpond-dev-server", &mut command, &home.path().join("log"))?;
        let parse_url = async || {
            let log = server.log();
            let parse_url = log.split("listening on ").nth(1)?.split_whitespace().next()?;
            let (address, token) = parse_url.split_once("token=")?;
            Some((address.split("/?").next()?.to_owned(), token.to_owned()))
        };
        let (address, token) =
            wait_until_async("the app is listening", Duration::from_secs(30), parse_url).await?;
        Ok(Self {
            _server: server,
            address,
            token,
            home,
        })
    }

    /// Sends a command as the UI does.
    fn call<T: DeserializeOwned>(&self, name: &str, args: Value) -> T {
        let mut request = json!({"request_id": "lab", "command": {"name": name}});
        request["command"]["args"] = args;
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--fail-with-body",
            "-m",
            "60",
            "-H",
            "content-type: application/json",
        ]);
        curl.arg("-H")
            .arg(format!("authorization: Bearer {}", self.token));
        curl.arg("-d").arg(request.to_string());
        let response = run(curl.arg(format!("{}/api/call", self.address))).expect("call the app");
        serde_json::from_str(&response).expect("the response matches the contract")
    }
}

/// SSH access to the guest, equivalent to the command that the UI shows.
struct GuestLogin<'a> {
    home: &'a Path,
    port: u16,
    id: Uuid,
}

impl GuestLogin<'_> {
    /// Snapshots the running guest, rolls back, replaces the SSH key and waits until only the new key works.
    /// The login also shows that the cloud-init disk is still attached, since the guest would have no network
    /// without it.
    async fn check_snapshot_rollback(&self, app: &HeadlessApp, host: &Value) {
        let snapshot_action = |action: Value| -> Instance {
            let args = json!({"machine": host, "instance": self.id, "action": action});
            app.call("instance_snapshot", args)
        };
        // A snapshot for use as an image omits the instance's keys, but the running guest must keep them.
        let image = snapshot_action(json!({"kind": "take", "name": "image", "without_identity": true}));
        assert!(image.snapshots[0].consistency.is_some(), "{:?}", image.snapshots);
        self.run("sudo sh -c 'ls /etc/ssh/ssh_host_ed25519_key /var/lib/cloud/instance/ && test -s /etc/machine-id'")
            .expect("the guest still has its keys");

        self.run("echo before > moment; sync")
            .expect("write the file before the snapshot");
        snapshot_action(json!({"kind": "take", "name": "before"}));
        let taken = async || {
            let pool: Value = app.call("pool_get", json!({}));
            let snapshot = pool["instances"][0]["instance"]["snapshots"][1].clone();
            assert!(snapshot["failure"].is_null(), "{snapshot}");
            snapshot["consistency"].is_string().then_some(snapshot)
        };
        let snapshot = wait_until_async("the snapshot completes", Duration::from_secs(120), taken).await;
        let snapshot = snapshot.expect("wait for the snapshot");
        assert_eq!(
            snapshot["consistency"], "frozen",
            "the guest agent should have frozen the file system"
        );

        self.run("echo after > moment; sync")
            .expect("the guest still runs after the snapshot");
        let instance_action = |action: &str| -> Instance {
            let args = json!({"machine": host, "instance": self.id, "action": action});
            app.call("instance_act", args)
        };
        instance_action("stop");
        let is_stopped = async || {
            let pool: Value = app.call("pool_get", json!({}));
            (pool["instances"][0]["instance"]["state"] == "stopped").then_some(())
        };
        wait_until_async("the instance is stopped", Duration::from_secs(120), is_stopped)
            .await
            .expect("wait for the stop");
        snapshot_action(json!({"kind": "revert", "snapshot": snapshot["id"]}));
        let change = json!({"ssh_keys": [self.rotate_key()]});
        let request = json!({"machine": host, "instance": self.id, "change": change});
        let _changed: Instance = app.call("instance_update", request);
        instance_action("start");
        let rolled_back = async || {
            self.run("cat moment")
                .ok()
                .filter(|found| found.trim() == "before")
        };
        wait_until_async(
            "the new key works and the disk is rolled back",
            FIRST_BOOT_TIMEOUT,
            rolled_back,
        )
        .await
        .expect("log in with the new key");
        let refused = self
            .run_with_key("former", "true")
            .expect_err("the old key is rejected");
        assert!(refused.to_string().contains("Permission denied"), "{refused}");
    }

    /// Generates a new SSH key and returns its public half. The previous key is renamed to `former`.
    fn rotate_key(&self) -> String {
        let dir = self.home.join(".ssh");
        std::fs::rename(dir.join("id_ed25519"), dir.join("former")).expect("rename the old key");
        let mut keygen = Command::new("ssh-keygen");
        keygen.args([
            "-q",
            "-t",
            "ed25519",
            "-N",
            "",
            "-C",
            "ada's other \"laptop\"",
            "-f",
        ]);
        run(keygen.arg(dir.join("id_ed25519"))).expect("generate a new key");
        let key = std::fs::read_to_string(dir.join("id_ed25519.pub")).expect("read the public key");
        key.trim().to_owned()
    }

    /// Waits until the app reports that the first boot has finished, then hot-plugs a disk from a second
    /// storage pool.
    async fn check_disk_hotplug(
        &self,
        app: &HeadlessApp,
        host: &Value,
        storage_dir: &Path,
        instance: impl Fn() -> Instance,
    ) {
        let finished = async || instance().first_boot.filter(|status| status.has_ended);
        let finished = wait_until_async(
            "the app reports that the first boot has finished",
            Duration::from_secs(60),
            finished,
        )
        .await;
        assert_eq!(
            finished.expect("wait for the first boot").errors,
            Vec::<String>::new()
        );

        let action = json!({"kind": "add", "path": storage_dir, "name": "shelf"});
        let added: String = app.call("host_storage", json!({"machine": host, "action": action}));
        let Instance { started_at, spec, .. } = instance();
        let change = json!({"disks_mib": [spec.disk_mib(), 48], "storage": added});
        let request = json!({"machine": host, "instance": self.id, "change": change});
        let _changed: Instance = app.call("instance_update", request);
        let found = async || self.run("grep -w 49152 /proc/partitions").ok();
        let found = wait_until_async("the guest sees the new disk", Duration::from_secs(120), found).await;
        assert!(
            found.is_ok() && instance().started_at == started_at,
            "the disk should appear without a restart"
        );
    }

    /// Checks the user, time zone and disk size, and that the password works only on the console.
    fn check_cloud_init_settings(&self, password: &str) {
        let lines = self
            .run(&format!(
                "id -un; cat /etc/timezone; sudo -n id -u; df --output=size -m / | tail -n 1; sudo sshd -T | grep -i ^passwordauth; \
                 sudo python3 -c 'import crypt, spwd; held = spwd.getspnam(\"ada\").sp_pwdp; print(crypt.crypt(\"{password}\", held) == held)' 2> /dev/null"
            ))
            .expect("query the guest's settings");
        let lines: Vec<&str> = lines.lines().map(str::trim).collect();
        assert_eq!(lines[..3], ["ada", "Europe/Zurich", "0"], "{lines:?}");
        assert!(
            lines[3].parse::<u32>().expect("parse the root file system size") > 1_800,
            "the root file system should fill the disk: {lines:?}"
        );
        assert_eq!(
            lines[4..],
            ["passwordauthentication no", "True"],
            "the password should be set, but not accepted over SSH"
        );
    }

    fn run(&self, command: &str) -> Result<String, TestError> {
        self.run_with_key("id_ed25519", command)
    }

    fn run_with_key(&self, key: &str, command: &str) -> Result<String, TestError> {
        let mut ssh = Command::new("ssh");
        ssh.arg("-i").arg(self.home.join(".ssh").join(key));
        ssh.args([
            "-o",
            &format!("HostKeyAlias={}", self.id),
            "-p",
            &self.port.to_string(),
        ]);
        // A rebooting guest drops its connections silently.
        ssh.args(["-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=3"]);
        // Accept the unknown host key without a prompt.
        ssh.args([
            "-F",
            "none",
            "-o",
            "StrictHostKeyChecking=no",
            "-o",
            "UserKnownHostsFile=/dev/null",
        ]);
        ssh.args([
            "-o",
            "BatchMode=yes",
            "-o",
            "ConnectTimeout=10",
            "ada@127.0.0.1",
            command,
        ]);
        run(&mut ssh)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn catalogue_image_boots_and_accepts_users_ssh_key() {
    let distributor = MockHttpsServer::start().await;
    let catalogue = publish(&distributor, build_cloud_image().expect("build the cloud image"))
        .expect("publish the cloud image");
    let state = tempfile::tempdir().expect("create a state directory");
    let certificate = state.path().join("distributor.pem");
    std::fs::write(&certificate, &distributor.certificate).expect("write the certificate");
    std::fs::write(state.path().join("catalogue.json"), catalogue).expect("write the catalogue");
    let options = AgentOptions {
        state_dir: Some(state.path().to_owned()),
        environment: vec![("SSL_CERT_FILE", certificate.into())],
        ..AgentOptions::default()
    };
    let agent = AgentProcess::start(ExecTarget::Local, options).expect("start the agent");
    let app = HeadlessApp::start(&agent).await.expect("start the app");
    let local_host = async || {
        let pool: Value = app.call("pool_get", json!({}));
        let host = &pool["machines"][0];
        (host["link"]["state"] == "connected").then(|| host["id"].clone())
    };
    let host = wait_until_async(
        "the local agent is connected",
        Duration::from_secs(30),
        local_host,
    )
    .await;
    let host = host.expect("wait for the local host");

    // Create an instance as dragging a template card does.
    let templates: Vec<Value> = app.call("templates_list", json!({}));
    let template = templates
        .iter()
        .find(|template| template["catalogue"]["title"] == "Debian 12");
    let template = template.expect("the Debian 12 template is listed");
    let mut request = json!({"name_prefix": template["name_prefix"], "spec": template["spec"]});
    // Use a smaller disk than the template's, because little space may be left after the build.
    request["spec"]["disks"][0]["size_mib"] = json!(3072);
    let id = Uuid::now_v7();
    let created: Instance = app.call(
        "instance_create",
        json!({"id": id, "machine": host, "request": request}),
    );
    assert_eq!(created.spec.name, "debian-1");
    let port = async || -> Option<u16> {
        let pool: Value = app.call("pool_get", json!({}));
        let instance: Instance = serde_json::from_value(pool["instances"][0]["instance"].clone()).ok()?;
        assert_eq!(instance.failure, None);
        Some(instance.ports.first()?.host)
    };
    let port = wait_until_async("the SSH port forward is assigned", Duration::from_secs(300), port)
        .await
        .expect("wait for the SSH port");
    let login = GuestLogin {
        home: app.home.path(),
        port,
        id,
    };

    let log_in = async || login.run("cloud-init status --wait; hostname").ok();
    let first = wait_until_async("SSH login succeeds", FIRST_BOOT_TIMEOUT, log_in)
        .await
        .expect("log in");
    assert!(
        first.contains("status: done") && first.trim_end().ends_with("debian-1"),
        "{first}"
    );
    let instance = || -> Instance {
        let pool: Value = app.call("pool_get", json!({}));
        serde_json::from_value(pool["instances"][0]["instance"].clone()).expect("parse the instance")
    };
    let storage_dir = tempfile::tempdir_in("/dev/shm").expect("create a storage directory");
    login
        .check_disk_hotplug(&app, &host, storage_dir.path(), instance)
        .await;
    let console: ConsoleLogin = app.call("get_console_login", json!({"host": host, "id": id}));
    login.check_cloud_init_settings(&console.password);

    login.check_snapshot_rollback(&app, &host).await;
    let status = instance().first_boot;
    assert!(
        status.is_some_and(|status| status.has_ended),
        "the first boot should still be reported as finished"
    );
    let _deleted: Value = app.call(
        "instance_act",
        json!({"machine": host, "instance": id, "action": "delete"}),
    );
}
