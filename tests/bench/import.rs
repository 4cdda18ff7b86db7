//! Benchmarks the import of a VM against `qemu-img convert` followed by `fsync`, which leaves an equally durable
//! raw disk. Prints each result as `bench NAME VALUE UNIT`.
//!
//! Run with `make bench SUITE=import`. It temporarily writes about 4 GiB.

use std::error::Error;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::{Client, LocalConnector, RequestContext};
use api::{AfterImport, ImportSource, ImportSourceKind, StartImport, TaskState};
use support::{AgentOptions, AgentProcess, ExecTarget, run, wait_until_async};
use uuid::Uuid;

type BenchResult<T> = Result<T, Box<dyn Error>>;

const MIB: u64 = 1 << 20;
const DISK_MIB: u64 = 4096;
/// Of every 64 MiB of the disk, this much is data.
const RUN_MIB: u64 = 16;
/// The median of this many measurements is reported.
const ROUNDS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(600);
/// Name in the results, format, and options of `qemu-img convert`.
const CASES: [(&str, &str, &[&str]); 4] = [
    ("raw", "raw", &[]),
    ("qcow2", "qcow2", &[]),
    ("stream_vmdk", "vmdk", &["-o", "subformat=streamOptimized"]),
    ("vhdx", "vhdx", &[]),
];

#[tokio::main]
async fn main() -> BenchResult<()> {
    let agent = AgentProcess::start(ExecTarget::Local, AgentOptions::default())?;
    let client = Client::new(Arc::new(LocalConnector {
        socket: agent.socket(),
    }));
    let folder = tempfile::tempdir()?;
    let [original, disk, definition, output] =
        ["original", "disk", "vm.xml", "output"].map(|name| folder.path().join(name));
    write_original(&original)?;
    let mut worst: f64 = 0.0;
    for (name, format, options) in CASES {
        convert(("raw", &original), (format, &disk), options)?;
        fs::write(&definition, domain(format, &disk))?;
        let (mut imports, mut baselines) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let started = Instant::now();
            convert((format, &disk), ("raw", &output), &[])?;
            baselines.push(started.elapsed().as_secs_f64());
            fs::remove_file(&output)?;
            imports.push(time_import(&client, &definition).await?);
        }
        let (import, baseline) = (median(imports), median(baselines));
        println!("bench import_{name}_s {import:.2} s");
        println!("bench import_{name}_qemu_img_s {baseline:.2} s");
        worst = worst.max(import / baseline);
    }
    println!("bench import_vs_qemu_img {worst:.2} ratio");
    Ok(())
}

/// Writes a sparse disk whose data compresses to about half, like that of a system disk.
fn write_original(path: &Path) -> BenchResult<()> {
    let file = File::create(path)?;
    file.set_len(DISK_MIB * MIB)?;
    let mut chunk = vec![0; 1 << 20];
    std::io::Read::read_exact(&mut File::open("/dev/urandom")?, &mut chunk)?;
    for byte in &mut chunk {
        *byte &= 0x0f;
    }
    for mib in (0..DISK_MIB).filter(|mib| mib % 64 < RUN_MIB) {
        file.write_all_at(&chunk, mib * MIB)?;
    }
    Ok(file.sync_all()?)
}

fn convert(
    (from_format, from): (&str, &Path),
    (to_format, to): (&str, &Path),
    options: &[&str],
) -> BenchResult<()> {
    let mut command = Command::new("qemu-img");
    run(command
        .args(["convert", "-f", from_format, "-O", to_format])
        .args(options)
        .args([from, to]))?;
    Ok(File::open(to)?.sync_all()?)
}

fn domain(format: &str, disk: &Path) -> String {
    format!(
        "<domain type='kvm'><name>bench</name><memory unit='MiB'>128</memory><vcpu>1</vcpu>\
         <os><type arch='x86_64' machine='q35'>hvm</type></os><devices><disk type='file' device='disk'>\
         <driver name='qemu' type='{format}'/><source file='{}'/><target dev='vda' bus='virtio'/></disk></devices></domain>",
        disk.display()
    )
}

/// Returns the seconds from the request until the instance exists, and deletes the instance.
async fn time_import(client: &Client, definition: &Path) -> BenchResult<f64> {
    let (context, id) = (RequestContext::new("bench"), Uuid::now_v7());
    let request = StartImport {
        source: ImportSource {
            kind: ImportSourceKind::Files,
            server: None,
            path: Some(definition.display().to_string()),
            upload: None,
        },
        vm: "vm.xml".to_owned(),
        spec: None,
        then: AfterImport::StayStopped,
    };
    let started = Instant::now();
    let mut task = client.start_import(&context, id, &request).await?;
    while task.state == TaskState::Running && started.elapsed() < TIMEOUT {
        tokio::time::sleep(Duration::from_millis(10)).await;
        task = client.task(&context, task.id).await?;
    }
    let seconds = started.elapsed().as_secs_f64();
    if task.state != TaskState::Succeeded {
        return Err(format!("the import did not succeed: {task:?}").into());
    }
    client.delete(&context, id).await?;
    wait_until_async("the instance is purged", TIMEOUT, async || {
        client.instance(&context, id).await.err()?;
        client.remove_deleted(&context, id).await.ok()
    })
    .await?;
    Ok(seconds)
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().unwrap_or_default()
}
