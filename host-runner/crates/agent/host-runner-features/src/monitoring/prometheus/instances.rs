//! Metrics of the instances: their state, size and resource usage.

use api::{BootProgress, HypervisorKind, Instance};

use super::ScrapeInputs;
use super::exposition::{Exposition, Labels, object_labels};

pub fn labels(instance: &Instance) -> Labels {
    object_labels(instance.id, &instance.spec.name)
}

pub fn collect(out: &mut Exposition, inputs: &ScrapeInputs) {
    collect_state(out, &inputs.instances);
    collect_counters(out, inputs);
}

fn collect_state(out: &mut Exposition, instances: &[Instance]) {
    let mut group = out.for_each(instances.iter().map(|instance| (labels(instance), instance)));
    group.info("instance_info", "Properties of the instance.", |instance| {
        let hypervisor = match instance.engine.as_ref().map(|engine| engine.kind) {
            Some(HypervisorKind::Qemu) => "qemu",
            Some(HypervisorKind::Microvm) => "microvm",
            Some(HypervisorKind::Unknown) | None => "",
        };
        vec![
            ("group", instance.spec.placement.group.clone().unwrap_or_default()),
            ("image", instance.spec.image.clone()),
            ("hypervisor", hypervisor.to_owned()),
        ]
    });
    group.state_set("instance_state", "Lifecycle state of the instance.", |instance| {
        Some(instance.state)
    });
    group.gauge(
        "instance_desired_running",
        "Whether the instance should be running.",
        |instance| instance.wanted_running,
    );
    group.gauge(
        "instance_ready",
        "Whether the guest has finished booting.",
        |instance| instance.progress == Some(BootProgress::Ready),
    );
    group.gauge(
        "instance_start_time_seconds",
        "When the guest was powered on.",
        |instance| instance.started_at,
    );
    group.gauge("instance_vcpus", "Number of vCPUs.", |instance| {
        instance.spec.vcpus
    });
    group.gauge("instance_memory_size_bytes", "Memory of the guest.", |instance| {
        instance.spec.memory_mib
    });
    group.gauge(
        "instance_memory_used_bytes",
        "Resident memory of the hypervisor process.",
        |instance| instance.usage.as_ref().map(|usage| usage.memory_mib),
    );
    group.gauge(
        "instance_disk_size_bytes",
        "Total size of the disks.",
        |instance| instance.spec.disk_mib(),
    );
    group.gauge("instance_snapshots", "Number of snapshots.", |instance| {
        instance.snapshots.len()
    });
}

fn collect_counters(out: &mut Exposition, inputs: &ScrapeInputs) {
    // A guest's last reading outlives it until the next sample.
    let running = inputs
        .instances
        .iter()
        .filter(|instance| instance.started_at.is_some());
    let mut group = out.for_each(running.filter_map(|instance| {
        let counters = inputs.counters.instances.get(&instance.id)?;
        Some((labels(instance), *counters))
    }));
    group.counter(
        "instance_cpu_seconds_total",
        "CPU time of the hypervisor process.",
        |counters| counters.cpu,
    );
    group.counter(
        "instance_disk_read_bytes_total",
        "Bytes that the guest has read from its disks.",
        |counters| counters.disk.map(|disk| disk.input),
    );
    group.counter(
        "instance_disk_written_bytes_total",
        "Bytes that the guest has written to its disks.",
        |counters| counters.disk.map(|disk| disk.output),
    );
    group.counter(
        "instance_network_receive_bytes_total",
        "Bytes that the guest has received.",
        |counters| counters.network.map(|network| network.input),
    );
    group.counter(
        "instance_network_transmit_bytes_total",
        "Bytes that the guest has sent.",
        |counters| counters.network.map(|network| network.output),
    );
}
