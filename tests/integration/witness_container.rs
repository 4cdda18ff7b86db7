//! A NAS that runs the witness's real image in runc, and a pool of two hosts that it completes.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use api::{HaState, InviteWitness, WitnessState, WitnessStatus};
use serde_json::{Value, json};
use support::{TestHost, cache_dir, host_runner, run, wait_until_async};
use tempfile::TempDir;

use crate::agent_host::AgentHost;
use crate::cluster_setup::{form_cluster, wait_for_peers};

/// The third port of the switch.
const NAS_ADDRESS: &str = "198.19.7.3";
/// Covers the alert's delay, and a restart of each member in turn.
pub const WITNESS_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns true, and reports the skip, if the image cannot be built or run here.
#[cfg(test)]
pub fn lacks_container_tools() -> bool {
    ["mmdebstrap", "umoci", "skopeo", "runc"]
        .into_iter()
        .any(prerequisites::lacks_program)
}

/// Builds the image from the tests' `host-runner`, unless it is newer than that and its script.
fn build_image() -> PathBuf {
    let dir = cache_dir("witness").expect("directory is created");
    let lock = File::create(dir.join("lock")).expect("lock file is created");
    lock.lock().expect("the directory is locked");

    let script = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../host-runner/crates/shared/packages/build-witness-image.sh");
    let build = r#"[ image.tar -nt "$1" ] && [ image.tar -nt "$2" ] && exit
        strip -o host-runner "$2"
        "$1" host-runner "$(dpkg --print-architecture)" test new.tar
        mv new.tar image.tar"#;
    let agent = host_runner().expect("the agent is built");
    run(Command::new("sh")
        .args(["-ec", build, "sh"])
        .arg(script)
        .arg(agent)
        .current_dir(&dir))
    .expect("the image is built");
    dir.join("image.tar")
}

/// A computer with a container runtime, the witness's image and one volume.
pub struct Nas {
    pub netns: TestHost,
    dir: TempDir,
    runc: Option<Child>,
}

impl Nas {
    /// Imports the image.
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("directory is created");
        let import = r#"skopeo --insecure-policy copy --quiet "docker-archive:$1" oci:images:witness
            umoci unpack --image images:witness bundle
            mv bundle/config.json image.json"#;
        run(Command::new("sh")
            .args(["-ec", import, "sh"])
            .arg(build_image())
            .current_dir(dir.path()))
        .expect("the image is imported");

        Self {
            netns: TestHost::new().expect("the NAS is created"),
            dir,
            runc: None,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn runc_command(&self) -> Command {
        let mut command = Command::new("runc");
        command.arg("--root").arg(self.path("runc"));
        command
    }

    /// Creates and starts a container as the Compose file says. A `volume` that does not exist yet is created.
    pub fn start(&mut self, compose: &str, volume: &str) {
        let setting = |key: &str| {
            let value = compose
                .lines()
                .find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": "));
            value
                .unwrap_or_else(|| panic!("no {key} in {compose}"))
                .trim_matches('"')
        };
        assert_eq!(setting("cap_drop"), "[ALL]");
        assert_eq!(setting("ports"), r#"["7777:7777"]"#);
        let (uid, gid) = setting("user").split_once(':').expect("the user has a group");
        let [uid, gid] = [uid, gid].map(|id| id.parse::<u32>().expect("the ID is a number"));

        // As in Docker, a new volume has the owner of the image's directory.
        let volume = self.path(volume);
        let template = fs::metadata(self.path("bundle/rootfs/data")).expect("the image has the directory");
        fs::create_dir_all(&volume).expect("the volume is created");
        chown(&volume, Some(template.uid()), Some(template.gid())).expect("the volume is handed over");

        let image = fs::read(self.path("image.json")).expect("the image has a configuration");
        let mut config: Value = serde_json::from_slice(&image).expect("the configuration is JSON");
        config["root"]["readonly"] = json!(setting("read_only") == "true");
        let process = &mut config["process"];
        process["terminal"] = json!(false);
        process["user"] = json!({"uid": uid, "gid": gid});
        process["capabilities"] = json!({});
        process["noNewPrivileges"] = json!(true);
        let code = format!("MILLPOND_WITNESS_CODE={}", setting("MILLPOND_WITNESS_CODE"));
        process["env"]
            .as_array_mut()
            .expect("there are variables")
            .push(json!(code));

        let mounts = config["mounts"].as_array_mut().expect("there are mounts");
        mounts.retain(|mount| mount["destination"] != "/data");
        mounts.push(json!({"destination": "/data", "type": "bind", "source": volume, "options": ["rbind"]}));
        let namespaces = config["linux"]["namespaces"]
            .as_array_mut()
            .expect("there are namespaces");
        namespaces.retain(|namespace| namespace["type"] != "network");
        namespaces.push(json!({"type": "network", "path": format!("/run/netns/{}", self.netns.namespace())}));
        fs::write(self.path("bundle/config.json"), config.to_string()).expect("the configuration is written");

        let log = File::options().append(true).create(true).open(self.path("log"));
        let runc = self
            .runc_command()
            .args(["run", "--bundle"])
            .arg(self.path("bundle"))
            .arg(self.netns.namespace())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("the log is opened"))
            .spawn();
        self.runc = Some(runc.expect("runc starts"));
    }

    /// Sends a signal to the container, and waits until it is gone. Returns whether it has ended in order.
    pub fn stop(&mut self, signal: &str) -> bool {
        let Some(mut runc) = self.runc.take() else {
            return false;
        };
        if run(self
            .runc_command()
            .args(["kill", &self.netns.namespace(), signal]))
        .is_err()
        {
            let _already_gone = runc.kill();
        }
        runc.wait().is_ok_and(|status| status.success())
    }

    /// Returns the resident memory of the container's two processes.
    pub fn memory_mib(&self) -> u64 {
        let pids = ["host-runner\0witness\0", "etcd\0"].map(|program| self.netns.find_processes(program));
        let resident_kib = pids.into_iter().map(|pids| {
            let pid = pids.first().expect("the process runs");
            let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the status is readable");
            let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            let kib = resident.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
            kib.expect("the status has the resident size")
        });
        resident_kib.sum::<u64>().div_ceil(1024)
    }

    /// Waits until `host` reports the witness in `state`.
    pub async fn wait_for_state(&self, host: &AgentHost, state: WitnessState) {
        self.wait_for(host, |status| status.state == state).await;
    }

    /// Waits until the witness's status on `host` meets `condition`.
    pub async fn wait_for(&self, host: &AgentHost, condition: impl Fn(&WitnessStatus) -> bool) {
        let mut last = None;
        let reached = wait_until_async("the witness changes its state", WITNESS_TIMEOUT, async || {
            last = host.client.witness_container(&host.context).await.ok().flatten();
            last.clone().filter(&condition)
        });
        let outcome = reached.await;
        if let Err(err) = outcome {
            let log = fs::read_to_string(self.path("log")).unwrap_or_default();
            panic!("{err}; last seen: {last:?}\n{log}\n{}", host.agent.log());
        }
    }
}

impl Drop for Nas {
    fn drop(&mut self) {
        self.stop("KILL");
    }
}

/// Returns the Compose file of a new witness on the NAS.
pub async fn invite(host: &AgentHost) -> String {
    let request = InviteWitness {
        address: NAS_ADDRESS.to_owned(),
    };
    let invitation = host.client.invite_witness_container(&host.context, request).await;
    invitation.expect("the witness is invited").compose
}

/// Two hosts with HA, whose third voter is on the NAS, with the volume `first`.
pub struct Office {
    pub hosts: [AgentHost; 2],
    pub nas: Nas,
    pub compose: String,
    pub switch: TestHost,
}

impl Office {
    pub async fn start() -> Self {
        Self::form([AgentHost::new(), AgentHost::new()]).await
    }

    /// Like [`start`](Self::start), for hosts that are already running.
    pub async fn form(hosts: [AgentHost; 2]) -> Self {
        let mut nas = Nas::new();
        let [atlas, borea] = &hosts;
        let switch = TestHost::new().expect("switch is created");
        let connected = switch.act_as_switch([&atlas.netns, &borea.netns, &nas.netns]);
        connected.expect("all are connected to the switch");
        form_cluster(&[atlas, borea]).await;
        let mut voters = vec![
            wait_for_peers(atlas, 1).await.id,
            wait_for_peers(borea, 1).await.id,
        ];

        let compose = invite(atlas).await;
        nas.start(&compose, "first");
        nas.wait_for_state(borea, WitnessState::Standby).await;

        voters.extend(atlas.info().await.joined_witness());
        let enabled = atlas.client.enable_ha(&atlas.context, voters).await;
        enabled.expect("HA is enabled");
        for host in &hosts {
            nas.wait_for_state(host, WitnessState::Voting).await;
            let ready = wait_until_async("all three vote", WITNESS_TIMEOUT, async || {
                let ha = host.info().await.failover?;
                (ha.state == HaState::Ready && ha.voting?.len() == 3).then_some(())
            });
            ready.await.expect("HA is ready");
        }

        Self {
            hosts,
            nas,
            compose,
            switch,
        }
    }
}
