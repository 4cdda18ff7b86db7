//! Metrics of the host: its properties, resource usage, storage pools and health problems.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{HostInfo, HostUsage, Mib, StorageState};

use super::ScrapeInputs;
use super::exposition::Exposition;
use crate::monitoring::metrics::Counters;

pub fn collect(out: &mut Exposition, inputs: &ScrapeInputs) {
    collect_properties(out, &inputs.host);
    collect_usage(out, inputs.usage.as_ref());
    collect_counters(out, inputs.counters.host);
    collect_storage(out, inputs.usage.as_ref());
    collect_problems(out, &inputs.host);
}

fn collect_properties(out: &mut Exposition, host: &HostInfo) {
    let mut group = out.for_one(Some(host));
    group.info("host_info", "Identity and versions of the host.", |host| {
        let pool = host.pool.as_ref().map(|pool| pool.name.clone());
        vec![
            ("id", host.id.to_string()),
            ("hostname", host.hostname.clone()),
            ("pool", pool.unwrap_or_default()),
            ("version", host.agent_version.clone()),
            ("kernel", host.kernel.clone()),
        ]
    });
    group.gauge(
        "host_maintenance",
        "Whether the host refuses new instances.",
        |host| host.draining,
    );
    group.gauge("host_cpu_threads", "Number of hardware threads.", |host| {
        host.threads
    });
    group.gauge("host_memory_size_bytes", "Memory of the host.", |host| {
        host.memory_total_mib
    });
    group.gauge(
        "host_memory_allocatable_bytes",
        "Memory for instances, after the host's reserve.",
        |host| host.memory_offered_mib,
    );
}

fn collect_usage(out: &mut Exposition, usage: Option<&HostUsage>) {
    let mut group = out.for_one(usage);
    group.gauge(
        "host_memory_allocated_bytes",
        "Memory allocated to running and starting instances.",
        |usage| usage.memory_promised_mib,
    );
    group.gauge(
        "host_memory_used_bytes",
        "Memory used by all processes.",
        |usage| usage.memory_used_mib,
    );
    group.gauge("host_uptime_seconds", "Time since the host booted.", |usage| {
        Duration::from_secs(usage.uptime_s.into())
    });
    group.gauge(
        "host_sample_timestamp_seconds",
        "When memory and storage usage were last sampled.",
        |usage| usage.sampled_at,
    );
}

fn collect_counters(out: &mut Exposition, counters: Option<Counters>) {
    let mut group = out.for_one(counters);
    group.counter(
        "host_cpu_seconds_total",
        "Busy time of all hardware threads.",
        |counters| counters.cpu,
    );
    group.counter(
        "host_disk_read_bytes_total",
        "Bytes read from physical disks.",
        |counters| counters.disk.map(|disk| disk.input),
    );
    group.counter(
        "host_disk_written_bytes_total",
        "Bytes written to physical disks.",
        |counters| counters.disk.map(|disk| disk.output),
    );
    group.counter(
        "host_network_receive_bytes_total",
        "Bytes received by physical network interfaces.",
        |counters| counters.network.map(|network| network.input),
    );
    group.counter(
        "host_network_transmit_bytes_total",
        "Bytes sent by physical network interfaces.",
        |counters| counters.network.map(|network| network.output),
    );
}

/// What the default storage pool and the additional ones have in common.
struct StorageUsage {
    is_up: bool,
    size: Mib,
    available: Option<Mib>,
    allocated: Mib,
}

fn collect_storage(out: &mut Exposition, usage: Option<&HostUsage>) {
    let default = usage.map(|usage| {
        let storage = StorageUsage {
            is_up: true,
            size: usage.disk_total_mib,
            available: usage.disk_available_mib,
            allocated: usage.disk_promised_mib,
        };
        (vec![("name", "default".to_owned())], storage)
    });
    let additional = usage.into_iter().flat_map(|usage| &usage.storages).map(|pool| {
        let storage = StorageUsage {
            is_up: pool.state == StorageState::Ready,
            size: pool.total_mib,
            available: Some(pool.available_mib),
            allocated: pool.promised_mib,
        };
        (vec![("name", pool.name.clone())], storage)
    });
    let mut group = out.for_each(default.into_iter().chain(additional));
    group.gauge("storage_up", "Whether the storage pool is usable.", |storage| {
        storage.is_up
    });
    // The last measurement of a lost storage pool would pass for a current one.
    group.gauge("storage_size_bytes", "Size of the storage pool.", |storage| {
        storage.is_up.then_some(storage.size)
    });
    group.gauge(
        "storage_available_bytes",
        "Free space of the storage pool.",
        |storage| storage.available.filter(|_| storage.is_up),
    );
    group.gauge(
        "storage_allocated_bytes",
        "Space that this host has allocated to instance disks.",
        |storage| storage.allocated,
    );
}

fn collect_problems(out: &mut Exposition, host: &HostInfo) {
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for problem in host.health.iter().flat_map(|health| &health.problems) {
        let problem = serde_json::to_value(problem).unwrap_or_default();
        let kind = problem["kind"].as_str().unwrap_or_default();
        *counts.entry(kind.to_owned()).or_default() += 1;
    }
    let kinds = counts
        .into_iter()
        .map(|(kind, count)| (vec![("kind", kind)], count));
    out.for_each(kinds)
        .gauge("host_problems", "Number of current health problems.", |count| {
            *count
        });
}
