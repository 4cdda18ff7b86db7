//! Sample values for the unit tests of the agent's crates.

use std::collections::BTreeMap;

use api::{
    BootProgress, HostInfo, HypervisorChoice, HypervisorKind, Image, InstanceSpec, Mib, RunState, Timestamp,
};
use uuid::Uuid;

use super::db::{InstanceIntent, InstanceRecord, InstanceStatus, LaunchRecord, RuntimeState};

pub fn record(memory: u32, disk: u32) -> InstanceRecord {
    InstanceRecord {
        id: Uuid::now_v7(),
        generation: 1,
        spec: InstanceSpec {
            disks: if disk == 0 {
                Vec::new()
            } else {
                vec![api::DiskSpec::new(Mib(disk))]
            },
            ..InstanceSpec::new("tiny-1", "tiny-linux", 1, Mib(memory))
        },
        intent: InstanceIntent::stopped(),
        launch: None,
        status: InstanceStatus {
            state: RunState::Stopped,
            failure: None,
        },
        created_at: Timestamp::default(),
        created_by: None,
        macs: Vec::new(),
        hardware: BTreeMap::new(),
        snapshots: Vec::new(),
        runtime: RuntimeState::default(),
    }
}

pub fn launch(run: u32, ended: bool) -> LaunchRecord {
    LaunchRecord {
        run,
        boot_id: "boot-1".into(),
        hypervisor: HypervisorChoice {
            kind: HypervisorKind::Qemu,
            accelerated: false,
            reason: "no hardware virtualization".into(),
        },
        ports: Vec::new(),
        address: None,
        ipv6: None,
        has_port: false,
        tap_number: None,
        lan_networks: Vec::new(),
        started_at: None,
        progress: BootProgress::PoweredOn,
        boot_ms: None,
        guest_status: None,
        container: None,
        first_boot: None,
        udp_ports: Vec::new(),
        power_cut_after_ms: None,
        ended,
    }
}

pub fn facts() -> HostInfo {
    HostInfo {
        id: Uuid::now_v7(),
        hostname: "atlas".into(),
        os: String::new(),
        kernel: String::new(),
        arch: "x86_64".into(),
        cpu_model: String::new(),
        threads: 2,
        memory_total_mib: Mib(8_192),
        memory_offered_mib: Mib(7_000),
        memory_limit_mib: None,
        instance_overhead_mib: Mib(100),
        hardware_virtualization: api::HardwareVirtualization {
            available: false,
            reason: String::new(),
        },
        engines: vec![HypervisorKind::Qemu],
        network: api::NetworkMode::User,
        blocking_firewall: None,
        draining: Some(false),
        pool: None,
        links: None,
        failover: None,
        door: None,
        pool_address: None,
        services: Vec::new(),
        addresses: Vec::new(),
        health: None,
        wakes_on: Vec::new(),
        supports_firewall: true,
        api_revision: Some(api::ApiRevision::CURRENT),
        supports_containers: true,
        witness: false,
        overcommit: Some(api::Overcommit::default()),
        hardware: None,
        privileged: false,
        portable: false,
        capabilities: Vec::new(),
        agent_version: String::new(),
        api_version: String::new(),
    }
}

pub fn tiny_linux() -> Image {
    Image {
        name: "tiny-linux".into(),
        title: String::new(),
        summary: String::new(),
        digest: String::new(),
        size_mib: Mib(1),
        memory_min_mib: Mib(1),
        disk_min_mib: Mib::ZERO,
        has_kernel: true,
        has_lab_agent: false,
        is_installer: false,
        is_data_cd: false,
        container_digest: None,
        state: api::ImageState::Ready,
        problem: None,
        origin: None,
        created_at: Timestamp::default(),
    }
}

/// Returns the state of a copy in a rehearsal, whose original has one NIC.
pub fn rehearsal(original_name: &str, address: Option<std::net::Ipv4Addr>) -> super::db::RehearsalRecord {
    super::db::RehearsalRecord {
        copy: api::RehearsalCopy {
            rehearsal: uuid::Uuid::nil(),
            original: uuid::Uuid::nil(),
            original_name: original_name.to_owned(),
            data_at: api::Timestamp::default(),
            address,
            lan_address: None,
            expires_at: api::Timestamp::default(),
            is_expiring: false,
        },
        macs: "52:aa:00:00:00:01".parse().into_iter().collect(),
        lan_nic: None,
        fixed_addresses: Vec::new(),
        lifetime_s: 0,
    }
}
