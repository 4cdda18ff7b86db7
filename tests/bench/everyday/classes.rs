//! The rows of classes and labs.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use api::RunState;
use support::{AgentOptions, TestHost, run, wait_until_async};

use crate::libvirt::LibvirtHost;
use crate::pool::{Cost, Pool};
use crate::{BenchResult, find_program};

const STARTED_STUDENTS: usize = 30;
const TIMEOUT: Duration = Duration::from_secs(900);
const LAB: &str = r#"version = 1
name = "one"
title = "One"

[[roles]]
name = "pc"
image = "idle"
vcpus = 1
memory_mib = 64
disk_mib = 16
"#;
const ADD_CLASS: &str = "millpondctl class add net --roster roster.txt";

pub fn assign_lab() -> BenchResult<f64> {
    let [small, large] = at_two_sizes("lab_assign", |pool| {
        fs::write(pool.dir().join("one.toml"), LAB)?;
        pool.shell(&format!(
            "millpondctl lab save one.toml; {ADD_CLASS} --no-instances"
        ))?;
        pool.measure("millpondctl lab assign one --class net --wait")
    })?;

    println!(
        "bench lab_assign_bytes_100_vs_10 {:.2} x",
        large.sent_mib / small.sent_mib
    );
    Ok(large.cpu_seconds / small.cpu_seconds)
}

pub fn enrol() -> BenchResult<f64> {
    let [small, large] = at_two_sizes("class_enrol", |pool| {
        pool.shell("millpondctl instance create model --image idle --memory 64MiB --disk 16MiB --stopped")?;
        pool.measure(&format!("{ADD_CLASS} --like model"))
    })?;
    Ok(large.cpu_seconds / small.cpu_seconds)
}

/// Returns how many times as fast as libvirt one host powers on a class's instances of an image.
pub fn start(image_mib: u64) -> BenchResult<f64> {
    let pool = Pool::start(1, &AgentOptions::default())?;
    pool.write_disk("disk.raw", image_mib)?;
    write_roster(&pool, STARTED_STUDENTS)?;
    pool.shell(&format!(
        "millpondctl image import --name big --disk disk.raw --memory-min-mib 32
        millpondctl instance create model --image big --memory 64MiB --disk {image_mib}MiB --stopped"
    ))?;

    // First, so that it does not compete with the class's guests.
    let libvirt_seconds = time_virt_clone(&pool)?;
    println!("bench class_start_virt_clone_s {libvirt_seconds:.2} s");

    let host = &pool.hosts[0];
    let are_running = async || {
        let instances = host.client.instances(&host.context).await.ok()?;
        let running = instances
            .iter()
            .filter(|instance| instance.state == RunState::Running);
        (running.count() == STARTED_STUDENTS).then_some(())
    };
    let cost = pool.measure_with(|| {
        pool.shell(&format!("{ADD_CLASS} --like model"))?;
        Ok((pool.runtime).block_on(wait_until_async("the class is powered on", TIMEOUT, are_running))?)
    })?;
    cost.print("class_start");
    Ok(libvirt_seconds / cost.seconds)
}

/// Each clone is removed outside the measured time, so that the disk needs room for only one.
fn time_virt_clone(pool: &Pool) -> BenchResult<f64> {
    let netns = TestHost::new()?;
    netns.add_veth_pair("lan", &netns, "lan-peer")?;
    let libvirt = LibvirtHost::start(netns, String::new());

    let has_kvm = libvirt.virsh(&["capabilities"]).contains("<domain type='kvm'");
    let domain = format!(
        "<domain type='{}'><name>model</name><memory unit='MiB'>64</memory><vcpu>1</vcpu>\
         <os><type machine='q35'>hvm</type></os><devices><disk type='file' device='disk'>\
         <driver name='qemu' type='raw'/><source file='{}'/><target dev='vda' bus='virtio'/></disk></devices></domain>",
        if has_kvm { "kvm" } else { "qemu" },
        pool.dir().join("disk.raw").display()
    );
    let definition = pool.dir().join("model.xml");
    fs::write(&definition, domain)?;
    libvirt.virsh(&["define", &definition.to_string_lossy()]);

    let mut total = Duration::ZERO;
    for number in 0..STARTED_STUDENTS {
        let name = format!("student{number}");
        let disk = pool.dir().join(&name);
        let mut clone = libvirt.netns.command("virt-clone");
        clone.args([
            "--connect",
            "qemu:///system",
            "--original",
            "model",
            "--name",
            &name,
            "--file",
        ]);

        let started = Instant::now();
        run(clone.arg(&disk))?;
        libvirt.virsh(&["start", &name]);
        total += started.elapsed();

        libvirt.virsh(&["destroy", &name]);
        libvirt.virsh(&["undefine", &name]);
        fs::remove_file(disk)?;
    }
    Ok(total.as_secs_f64())
}

/// Measures on a new pool of three hosts for 10 students, and on another for 100. Each has the image `idle`.
fn at_two_sizes(name: &str, measure: impl Fn(&Pool) -> BenchResult<Cost>) -> BenchResult<[Cost; 2]> {
    // A hundred guests would be all that is measured, so they end at once.
    let programs = tempfile::tempdir()?;
    let qemu_name = format!("qemu-system-{}", std::env::consts::ARCH);
    let qemu = find_program(&qemu_name).ok_or("QEMU is not installed")?;
    let stand_in = programs.path().join(qemu_name);
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in *-name*) exit 1;; esac\nexec {} \"$@\"\n",
        qemu.display()
    );
    fs::write(&stand_in, script)?;
    fs::set_permissions(&stand_in, Permissions::from_mode(0o755))?;
    fs::set_permissions(programs.path(), Permissions::from_mode(0o755))?;

    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH")?);
    let options = AgentOptions {
        environment: vec![("PATH", path.into())],
        ..AgentOptions::default()
    };

    let at_size = |students| -> BenchResult<Cost> {
        let pool = Pool::start(3, &options)?;
        write_roster(&pool, students)?;
        share_idle_image(&pool)?;

        let cost = measure(&pool)?;
        cost.print(&format!("{name}_{students}"));
        Ok(cost)
    };
    Ok([at_size(10)?, at_size(100)?])
}

fn share_idle_image(pool: &Pool) -> BenchResult<()> {
    pool.write_disk("idle.raw", 1)?;
    pool.shell(
        "millpondctl image import --name idle --disk idle.raw --memory-min-mib 32
        for host in machine-2 machine-3; do millpondctl image download idle --on $host --wait; done",
    )
}

/// Writes `roster.txt`. Names have no digits.
fn write_roster(pool: &Pool, students: usize) -> BenchResult<()> {
    let names =
        ('A'..='Z').flat_map(|first| ('a'..='z').map(move |second| format!("Student {first}{second}\n")));
    Ok(fs::write(
        pool.dir().join("roster.txt"),
        names.take(students).collect::<String>(),
    )?)
}
