//! Baseline for synchronous replication: a write-blocking mirror to an NBD export, set up by hand.
//!
//! Source: the QEMU manuals "Live Block Device Operations" and "QEMU Storage Daemon".

use std::error::Error;
use std::process::Command;

use serde_json::json;
use support::{Process, run};
use uuid::Uuid;

use crate::agent_host::AgentHost;
use crate::ledger::DISK_SIZE;
use crate::qmp::Qmp;

const NBD_PORT: &str = "10809";

/// A mirror of an instance's first disk that no agent knows of.
pub struct QemuMirror {
    source: Qmp,
    _export: Process,
}

impl QemuMirror {
    /// Mirrors an unreplicated instance of `from` to `to` over the cluster network, and waits until the mirror
    /// is in sync. The guest's QEMU is thus configured exactly like that of a synchronous instance.
    pub async fn start(from: &AgentHost, to: &AgentHost, id: Uuid) -> Result<Self, Box<dyn Error>> {
        let network = to.info().await.links.ok_or("the host has no cluster network")?;
        let host = network.address.to_string();
        let [disk, socket, log] =
            ["qcow2", "sock", "log"].map(|kind| to.netns.dir().join(format!("mirror.{kind}")));
        run(Command::new("qemu-img")
            .args(["create", "-f", "qcow2"])
            .arg(&disk)
            .arg(format!("{}M", DISK_SIZE.0)))?;
        let mut daemon = to.netns.command("qemu-storage-daemon");
        daemon
            .arg("--chardev")
            .arg(format!(
                "socket,id=qmp,path={},server=on,wait=off",
                socket.display()
            ))
            .args(["--monitor", "chardev=qmp"]);
        let export = Process::start("qemu-storage-daemon", &mut daemon, &log)?;

        let mut target = Qmp::connect(&socket)?;
        let file = json!({"driver": "file", "filename": disk});
        target.execute(
            "blockdev-add",
            &json!({"driver": "qcow2", "node-name": "disk", "file": file}),
        )?;
        let address = json!({"type": "inet", "data": {"host": host, "port": NBD_PORT}});
        target.execute("nbd-server-start", &json!({"addr": address}))?;
        target.execute(
            "block-export-add",
            &json!({"type": "nbd", "id": "disk", "node-name": "disk", "writable": true, "writethrough": true}),
        )?;

        // The agent's firewall admits only its own ports and etcd's. The connection outlives this rule.
        let rule = format!("insert rule inet millpond input tcp dport {NBD_PORT} accept");
        run(to.netns.command("nft").arg(rule))?;

        // The agent uses this second QMP socket only during a migration.
        let mut source = Qmp::connect(
            &from
                .netns
                .run_path(&format!("host-runner/instances/{id}/travel.sock")),
        )?;
        let server = json!({"type": "inet", "host": host, "port": NBD_PORT});
        source.execute(
            "blockdev-add",
            &json!({"driver": "nbd", "node-name": "far", "server": server, "export": "disk"}),
        )?;
        source.execute(
            "blockdev-mirror",
            &json!({"job-id": "far", "device": "disk", "target": "far", "sync": "full", "copy-mode": "write-blocking"}),
        )?;
        source.poll_until("query-block-jobs", |jobs| jobs[0]["ready"] == true)?;
        Ok(Self {
            source,
            _export: export,
        })
    }

    /// Returns whether the mirror is still running. QEMU ends it silently if the target fails.
    pub fn is_in_sync(&mut self) -> bool {
        let jobs = self.source.execute("query-block-jobs", &json!({}));
        jobs.is_ok_and(|jobs| jobs[0]["ready"] == true)
    }
}
