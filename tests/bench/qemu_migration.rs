//! Baseline for the migration benchmark: a live migration with storage, driven directly through QMP.
//!
//! Source: the QEMU manuals "Live Block Device Operations" and "Migration".

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::run;

use crate::agent_host::AgentHost;
use crate::qmp::{Qmp, connect};

type BenchResult<T> = Result<T, Box<dyn Error>>;

/// Ports that the firewall leaves open between hosts.
const DISK_PORT: u16 = 7775;
const MEMORY_PORT: u16 = 7776;

/// Returns the paths of the Tiny Linux kernel and initramfs in an agent's image directory.
pub fn tiny_boot_files(images: &Path) -> BenchResult<[PathBuf; 2]> {
    let manifest = std::fs::read(images.join("manifests/tiny-linux.json"))?;
    let manifest: Value = serde_json::from_slice(&manifest)?;
    let blob = |member: &str| {
        let digest = manifest[member]["sha256"]
            .as_str()
            .ok_or("the image manifest lacks a kernel or initramfs")?;
        Ok::<_, Box<dyn Error>>(images.join(format!("blobs/sha256-{digest}")))
    };
    Ok([blob("kernel")?, blob("initrd")?])
}

/// A QEMU process that no agent manages.
struct QemuGuest {
    process: Child,
    qmp: Qmp,
    console: UnixStream,
}

impl QemuGuest {
    fn start(host: &AgentHost, [kernel, initrd]: &[PathBuf; 2], is_destination: bool) -> BenchResult<Self> {
        let dir = host.netns.dir();
        let (disk, qmp) = (dir.join("by-hand.raw"), dir.join("by-hand.sock"));
        let console = dir.join("by-hand-console.sock");
        let mut create_disk = host.netns.command("sh");
        // The same amount of data as the instance that the agent migrates.
        let data_mib = if is_destination { 0 } else { 64 };
        run(create_disk.args([
            "-ec",
            &format!(
                "dd if=/dev/urandom of={0} bs=1M count={data_mib} 2>&1; truncate -s 1G {0}",
                disk.display()
            ),
        ]))?;
        let mut command = host.netns.command("qemu-system-x86_64");
        command
            .args([
                "-nodefaults",
                "-display",
                "none",
                "-machine",
                "q35,accel=tcg",
                "-m",
                "128",
                "-append",
                "console=ttyS0 quiet",
            ])
            .arg("-kernel")
            .arg(kernel)
            .arg("-initrd")
            .arg(initrd)
            .arg("-qmp")
            .arg(format!("unix:{},server=on,wait=off", qmp.display()))
            .arg("-serial")
            .arg(format!("unix:{},server=on,wait=off", console.display()))
            .arg("-blockdev")
            .arg(format!(
                "driver=raw,node-name=disk,file.driver=file,file.filename={}",
                disk.display()
            ))
            .args(["-device", "virtio-blk-pci,drive=disk"]);
        if is_destination {
            command.args(["-S", "-incoming", "defer"]);
        }
        let process = command.stdin(Stdio::null()).spawn()?;
        Ok(Self {
            qmp: Qmp::connect(&qmp)?,
            console: connect(&console)?,
            process,
        })
    }

    /// Makes the guest read its disk, so that its page cache has to be migrated too, as in the agent's
    /// migration.
    fn fill_page_cache(&mut self) -> BenchResult<()> {
        let (mut output, mut buf) = (String::new(), [0; 4096]);
        for (prompt, input) in [
            ("login:", "root\n"),
            ("# ", "head -c 64m /dev/vda >/dev/null; echo it'-'is-read\n"),
            ("it-is-read", ""),
        ] {
            while !output.contains(prompt) {
                let count = self.console.read(&mut buf)?;
                output += &String::from_utf8_lossy(buf.get(..count).unwrap_or_default());
            }
            output.clear();
            self.console.write_all(input.as_bytes())?;
        }
        Ok(())
    }
}

impl Drop for QemuGuest {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ignored = self.process.kill();
        let _ignored = self.process.wait();
    }
}

/// Migrates a guest and its disk to the host `to`, whose cluster network address is `address`. Returns the
/// elapsed time.
pub fn time_migration(
    from: &AgentHost,
    to: &AgentHost,
    address: Ipv4Addr,
    boot_files: &[PathBuf; 2],
) -> BenchResult<Duration> {
    let (mut source, mut destination) = (
        QemuGuest::start(from, boot_files, false)?,
        QemuGuest::start(to, boot_files, true)?,
    );
    source.fill_page_cache()?;
    let (started, host) = (Instant::now(), address.to_string());
    let listen_address = json!({"type": "inet", "data": {"host": host, "port": DISK_PORT.to_string()}});
    destination
        .qmp
        .execute("nbd-server-start", &json!({"addr": listen_address}))?;
    let export = json!({"type": "nbd", "id": "disk", "node-name": "disk", "writable": true});
    destination.qmp.execute("block-export-add", &export)?;
    let memory_uri = format!("tcp:{host}:{MEMORY_PORT}");
    destination
        .qmp
        .execute("migrate-incoming", &json!({"uri": memory_uri}))?;

    let server = json!({"type": "inet", "host": host, "port": DISK_PORT.to_string()});
    source.qmp.execute(
        "blockdev-add",
        &json!({"driver": "nbd", "node-name": "far", "server": server, "export": "disk"}),
    )?;
    source.qmp.execute(
        "blockdev-mirror",
        &json!({"job-id": "disk", "device": "disk", "target": "far", "sync": "full"}),
    )?;
    source
        .qmp
        .poll_until("query-block-jobs", |jobs| jobs[0]["ready"] == true)?;
    let pause = json!({"capabilities": [{"capability": "pause-before-switchover", "state": true}]});
    source.qmp.execute("migrate-set-capabilities", &pause)?;
    source.qmp.execute("migrate", &json!({"uri": memory_uri}))?;
    source
        .qmp
        .poll_until("query-migrate", |reply| reply["status"] == "pre-switchover")?;
    source
        .qmp
        .execute("block-job-cancel", &json!({"device": "disk"}))?;
    source.qmp.poll_until("query-block-jobs", |jobs| {
        jobs.as_array().is_some_and(Vec::is_empty)
    })?;
    source
        .qmp
        .execute("migrate-continue", &json!({"state": "pre-switchover"}))?;
    source
        .qmp
        .poll_until("query-migrate", |reply| reply["status"] == "completed")?;
    destination
        .qmp
        .poll_until("query-migrate", |reply| reply["status"] == "completed")?;
    destination.qmp.execute("nbd-server-stop", &json!({}))?;
    destination.qmp.execute("cont", &json!({}))?;
    Ok(started.elapsed())
}
