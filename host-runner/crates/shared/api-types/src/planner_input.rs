//! Converts the hosts and instances that agents report to the planner's inventory, on which all placement
//! decisions are based.
//!
//! Implausible values are clamped, so that one faulty host cannot block placement on the others.

mod hardware;

use std::collections::BTreeMap;
use std::net::IpAddr;

use planner::ImageAvailability;
use planner::inventory::{
    self, Activity, Affinity, AffinityKind, AffinityTarget, DiskRequirement, HostFeature, HostState,
    Mobility, PORTABLE_TAG, ReportedCapacity, Requirements, ReservedResources, Storage, UsageSeries,
};
use uuid::Uuid;

use crate::compatibility::parts_of_spec;
use crate::migration_rules::guest_obstacle;
use crate::storage_choice::is_local_disk_eligible;
use crate::{
    ApiRevision, Architecture, GuestOs, HostInfo, HostUsage, HypervisorKind, Image, ImageState, Instance,
    InstanceSpec, Mib, NetworkMode, NicAttachment, RunState,
};

pub(crate) use self::hardware::device_requirement;
/// Name of a host's local disk among its storage pools.
pub const DEFAULT_STORAGE: &str = planner::storage_choice::LOCAL_DISK;

/// Tag of hosts whose instances use the pool network. Only these hosts can give an instance a LAN address.
pub const POOL_NETWORK: &str = "pool-network";

/// Largest thread count that an inventory accepts.
const THREADS_MAX: u32 = 65_536;

/// Largest vCPU count that an inventory accepts.
const VCPUS_MAX: u32 = 1_024;

/// Returns the default name of a host: the name that it is reached by, which may be an SSH alias. Falls back
/// to `hostname` if that is absent, an IP address or `localhost`. A name that is taken gets the next free
/// number as a suffix.
pub fn default_host_name<'a>(
    reached_by: Option<&str>,
    hostname: &str,
    is_taken: impl Fn(&str) -> bool + 'a,
) -> String {
    let is_meaningful = |host: &&str| {
        let address = host.split('%').next().unwrap_or_default();
        address.parse::<IpAddr>().is_err() && *host != "localhost"
    };
    let name = reached_by.filter(is_meaningful).unwrap_or(hostname);
    let mut name: String = name.chars().filter(|character| !character.is_control()).collect();
    if name.is_empty() {
        name.push_str("machine");
    }
    let numbered = (2_u32..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.clone())
        .chain(numbered)
        .find(|name| !is_taken(name))
        .unwrap_or(name)
}

/// Builds the inventory entry of a reachable host, in the ready state and without usage history. `id` and
/// `name` identify it in the pool; `catalogue` lists the images in its catalogue.
pub fn reachable_host(
    id: Uuid,
    name: &str,
    host: &HostInfo,
    usage: Option<&HostUsage>,
    images: &[Image],
    catalogue: &[String],
) -> inventory::Host {
    inventory::Host {
        reserved: ReservedResources {
            threads: 0.0,
            memory_mib: host.memory_total_mib.saturating_sub(host.memory_offered_mib),
        },
        instance_overhead_mib: host.instance_overhead_mib,
        storages: usage.map(|usage| storages(host, usage)).unwrap_or_default(),
        reported: usage.map(|usage| ReportedCapacity {
            memory_free_mib: usage.memory_free_mib,
            disk_free_mib: (usage.storages.iter())
                .map(|storage| storage.free_mib)
                .fold(usage.disk_free_mib, Mib::saturating_add),
        }),
        hardware: Some(hardware_class(host)),
        images: images
            .iter()
            .filter(|image| image.state != ImageState::Unknown)
            .map(|image| ImageAvailability {
                name: image.name.clone(),
                state: image.state,
            })
            .collect(),
        fetches: catalogue.to_vec(),
        tags: tags(host),
        network_blocker: host.network_blocker().map(|blocker| {
            format!(
                "{}; {}",
                blocker.finding,
                blocker.remedy.as_deref().unwrap_or_default()
            )
        }),
        features: provided_features(host, usage),
        devices: (host.hardware.as_deref()).map_or_else(Vec::new, hardware::provided_devices),
        engines: host
            .engines
            .iter()
            .copied()
            .filter(|hypervisor| *hypervisor != HypervisorKind::Unknown)
            .collect(),
        ..inventory::Host::new(
            id,
            name,
            host.threads.clamp(1, THREADS_MAX),
            host.memory_total_mib,
        )
    }
}

fn tags(host: &HostInfo) -> Vec<String> {
    let tags = [
        host.portable.then_some(PORTABLE_TAG),
        (host.network == NetworkMode::Pool).then_some(POOL_NETWORK),
    ];
    tags.into_iter().flatten().map(str::to_owned).collect()
}

/// Returns the local disk and the additional storage pools. The host's default comes first.
fn storages(host: &HostInfo, usage: &HostUsage) -> Vec<Storage> {
    let default_storage = |capacity_mib| Storage::new(DEFAULT_STORAGE, capacity_mib);
    if usage.storages.is_empty() && host.thin_provisioning(DEFAULT_STORAGE).is_none() {
        // Use the whole file system. The free space that the agent reports already excludes other files and
        // the owner's reserve.
        return vec![default_storage(usage.disk_total_mib)];
    }
    // The total free space does not show which storage pool is short, so size each one by what the agent
    // would allocate on it.
    let local_disk = Storage {
        only_by_name: !is_local_disk_eligible(&usage.storages),
        ..default_storage(usage.disk_promised_mib.saturating_add(usage.disk_free_mib))
    };

    let mut storages = vec![local_disk];
    for storage in &usage.storages {
        let entry = Storage {
            only_by_name: !storage.is_local,
            ..Storage::new(
                &storage.name,
                storage.promised_mib.saturating_add(storage.free_mib),
            )
        };
        storages.insert(if storage.is_default { 0 } else { storages.len() }, entry);
    }
    storages
}

/// Builds the inventory entry of a host that has never responded, of which only the name is known.
pub fn unreachable_host(id: Uuid, name: &str) -> inventory::Host {
    inventory::Host {
        state: HostState::Unreachable,
        engines: Vec::new(),
        ..inventory::Host::new(id, name, 1, Mib::ZERO)
    }
}

/// Builds the inventory entry of an instance on a host. `host_ids` maps agent IDs to inventory host IDs.
pub fn placed_instance(
    instance: &Instance,
    host: Uuid,
    host_ids: &BTreeMap<Uuid, Uuid>,
    usage: Option<UsageSeries>,
) -> inventory::Instance {
    let mut needs = needs_of(&instance.spec, host_ids);
    require_architecture(&mut needs, instance.architecture);
    for disk in &mut needs.disks {
        // The destination of a migration chooses among its own storage pools.
        disk.may_leave = true;
    }
    inventory::Instance {
        id: instance.id,
        name: instance.spec.name.clone(),
        machine: Some(host),
        activity: activity(instance),
        needs: Requirements {
            memory_mib: instance.spec.reserved_memory(instance.loan()),
            is_disposable: instance.rehearsal.is_some(),
            mobility: match needs.mobility {
                Mobility::Live if !supports_live_migration(instance) => Mobility::Cold,
                other => other,
            },
            ..needs
        },
        usage,
        moved_at_s: None,
    }
}

/// Restricts an instance to the hosts that can run the programs on its disks.
pub fn require_architecture(needs: &mut Requirements, name: Architecture) {
    needs
        .features
        .retain(|feature| !matches!(feature, HostFeature::Architecture { .. }));
    needs.features.insert(0, HostFeature::Architecture { name });
}

/// Drops the image requirement of an instance that has disks. Migration and replication transfer the image
/// with the disks, so the destination does not need to have it.
pub fn without_image_requirement(mut instance: inventory::Instance) -> inventory::Instance {
    instance.needs.image.take_if(|_| !instance.needs.disks.is_empty());
    instance
}

/// Restricts an instance with disks on Ceph to the hosts that have that storage, because no migration copies such
/// a disk. `storages` are those of the instance's host.
pub fn bind_to_ceph(mut instance: inventory::Instance, storages: &[crate::Storage]) -> inventory::Instance {
    let is_ceph = |name: &String| {
        (storages.iter()).any(|storage| storage.name == *name && storage.kind == crate::StorageKind::Ceph)
    };
    for disk in &mut instance.needs.disks {
        if disk.storage.as_ref().is_some_and(is_ceph) {
            disk.may_leave = false;
            // The image still travels with the instance.
            instance.needs.image = None;
        }
    }
    instance
}

/// Returns whether the instance can be live migrated, judging by the source host alone. A LAN NIC also needs a
/// destination on the same LAN, which is assumed here.
fn supports_live_migration(instance: &Instance) -> bool {
    let hypervisor = instance.engine.as_ref().map(|hypervisor| hypervisor.kind);
    // An agent of 0.4.0 reports no blocker, and restarts such a guest without asking.
    let (spec, hardware) = (&instance.spec, instance.spec.hardware());
    let may_have_clipboard = instance.has_screen
        && spec.first_boot.is_none()
        && spec.image().is_some()
        && !hardware.tpm
        && hardware.os != Some(GuestOs::Windows);
    hypervisor == Some(HypervisorKind::Qemu) && !may_have_clipboard && guest_obstacle(instance).is_none()
}

fn provided_features(host: &HostInfo, usage: Option<&HostUsage>) -> Vec<HostFeature> {
    let mut features = (host.hardware.as_deref()).map_or_else(Vec::new, hardware::provided_features);
    features.extend(host.supports_containers.then_some(HostFeature::Containers));

    let has_storages = usage.is_some_and(|usage| !usage.storages.is_empty());
    features.extend(has_storages.then_some(HostFeature::StorageChoice));

    let newest = host.revision().min(ApiRevision::CURRENT);
    let revisions = ApiRevision::OLDEST_SUPPORTED.0 + 1..=newest.0;
    features.extend(revisions.map(|revision| HostFeature::ApiRevision { revision }));

    let name = host.architecture();
    features.extend((!name.is_default()).then_some(HostFeature::Architecture { name }));
    features
}

fn required_features(spec: &InstanceSpec) -> Vec<HostFeature> {
    let mut features = hardware::required_features(spec);
    features.extend(spec.lan_network_names().map(|name| HostFeature::LanNetwork {
        name: name.to_owned(),
    }));
    features.extend(spec.is_container().then_some(HostFeature::Containers));

    let needed = parts_of_spec(spec).into_iter().map(|part| part.since).max();
    features.extend(needed.map(|ApiRevision(revision)| HostFeature::ApiRevision { revision }));
    features
}

/// Returns whether a connected NIC has firewall rules, or is on a LAN or an isolated network. User-mode
/// networking provides none of these.
fn needs_tap_networking(spec: &InstanceSpec) -> bool {
    let is_filtered = spec.firewall().is_active();
    (spec.nic_attachments().enumerate()).any(|(index, network)| {
        (is_filtered || network != NicAttachment::Pool) && !spec.hardware().nic(index).disconnected
    })
}

/// Converts a spec to placement requirements. `host_ids` maps agent IDs to inventory host IDs.
pub fn needs_of(spec: &InstanceSpec, host_ids: &BTreeMap<Uuid, Uuid>) -> Requirements {
    let placement = &spec.placement;
    let in_pool = |host: Option<Uuid>| host_ids.get(&host?).copied();
    let pin = in_pool(placement.pin);
    let disks = spec.disks.iter().map(|disk| DiskRequirement {
        size_mib: disk.size_mib,
        storage: disk.storage.clone(),
        may_leave: false,
    });
    // Never migrate an instance whose placement rules this version does not understand.
    let is_unknown = |affinity: &&Affinity| affinity.target == AffinityTarget::Unknown;
    let is_understood = placement.mobility != Mobility::Unknown
        && !placement.affinities.iter().any(|affinity| is_unknown(&affinity));
    // An instance pinned to a host outside this pool also stays where it is.
    let is_tied_to_host =
        (placement.pin.is_some() && pin.is_none()) || spec.hardware().device_address().is_some();
    let network = needs_tap_networking(spec).then(|| Affinity {
        kind: AffinityKind::Together,
        target: AffinityTarget::Tag {
            name: POOL_NETWORK.to_owned(),
        },
        hard: true,
    });
    Requirements {
        disks: disks.collect(),
        image: spec
            .image()
            .filter(|name| !crate::is_pullable_image(name))
            .map(str::to_owned),
        features: required_features(spec),
        devices: spec.hardware().devices.iter().map(device_requirement).collect(),
        engine: spec.hypervisor_needed().kind(),
        group: placement.group.clone(),
        affinities: placement
            .affinities
            .iter()
            .filter(|affinity| !is_unknown(affinity))
            .cloned()
            .chain(network)
            .collect(),
        hint: in_pool(placement.hint),
        pin,
        priority: placement.priority,
        mobility: if !is_understood || is_tied_to_host {
            Mobility::Fixed
        } else if placement.mobility == Mobility::Live && spec.hardware().has_passthrough() {
            Mobility::Cold
        } else {
            placement.mobility
        },
        ..Requirements::new(spec.vcpus.clamp(1, VCPUS_MAX), spec.guaranteed_memory())
    }
}

/// Returns the host's live migration compatibility class. Accelerated guests see the host CPU, so they can
/// migrate only to the same model. An emulated CPU is the same everywhere.
fn hardware_class(host: &HostInfo) -> String {
    if host.hardware_virtualization.available && !host.cpu_model.is_empty() {
        host.cpu_model.clone()
    } else if host.hardware_virtualization.available {
        host.arch.clone()
    } else {
        format!("emulated {}", host.arch)
    }
}

/// Treats an instance as running if it holds a memory allocation: it is running, should be running, or has
/// not stopped yet.
fn activity(instance: &Instance) -> Activity {
    let alive = match instance.state {
        RunState::Starting | RunState::Running | RunState::Paused | RunState::Stopping => true,
        RunState::Creating
        | RunState::Stopped
        | RunState::Failed
        | RunState::Deleting
        | RunState::Unreachable
        | RunState::Unknown => false,
    };
    if alive || instance.wanted_running {
        Activity::Running
    } else {
        Activity::Stopped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HypervisorKind, HypervisorRequest};

    fn spec_pinned_to(pin: Option<Uuid>) -> InstanceSpec {
        let spec = r#"{"name":"web-1","image":"tiny-linux","vcpus":1,"memory_mib":64}"#;
        let mut spec: InstanceSpec = serde_json::from_str(spec).unwrap();
        spec.placement.pin = pin;
        spec
    }

    #[test]
    fn host_name_prefers_ssh_name_over_ip_address() {
        let free = |_: &str| false;
        for (reached_by, name) in [
            (Some("atlas"), "atlas"),
            (Some("atlas.lan"), "atlas.lan"),
            (Some("10.0.0.7"), "srv-01"),
            (Some("fe80::1%eth0"), "srv-01"),
            (Some("localhost"), "srv-01"),
            (None, "srv-01"),
        ] {
            assert_eq!(
                default_host_name(reached_by, "srv-01", free),
                name,
                "{reached_by:?}"
            );
        }
        let taken = |name: &str| ["atlas", "atlas-2"].contains(&name);
        assert_eq!(default_host_name(Some("atlas"), "srv-01", taken), "atlas-3");
        assert_eq!(default_host_name(None, "\u{1b}", free), "machine");
    }

    #[test]
    fn instance_pinned_outside_pool_is_immovable() {
        let (host, in_pool) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let host_ids = BTreeMap::from([(host, in_pool)]);
        let pinned = |pin| {
            let needs = needs_of(&spec_pinned_to(pin), &host_ids);
            (needs.pin, needs.mobility)
        };
        assert_eq!(pinned(Some(host)), (Some(in_pool), Mobility::Live));
        assert_eq!(pinned(Some(Uuid::from_u128(3))), (None, Mobility::Fixed));
        assert_eq!(pinned(None), (None, Mobility::Live));
    }

    #[test]
    fn passthrough_restricts_migration() {
        let mobility = |hardware: serde_json::Value| {
            let mut spec = spec_pinned_to(None);
            spec.hardware = Some(serde_json::from_value(hardware).unwrap());
            needs_of(&spec, &BTreeMap::new()).mobility
        };
        let device = |request| mobility(serde_json::json!({ "devices": [request] }));
        assert_eq!(mobility(serde_json::json!({"tpm": true})), Mobility::Live);
        assert_eq!(
            mobility(serde_json::json!({"shared_folders": [{"name": "media"}]})),
            Mobility::Cold
        );
        assert_eq!(
            device(serde_json::json!({"bus": "pci", "model": "10de:2204"})),
            Mobility::Cold
        );
        assert_eq!(
            device(serde_json::json!({"bus": "usb", "address": "1-2"})),
            Mobility::Fixed
        );
    }

    #[test]
    fn hardware_section_requires_host_features() {
        use planner::inventory::HostFeature::{SecureBoot, Tpm};
        let mut spec = spec_pinned_to(None);
        assert!(needs_of(&spec, &BTreeMap::new()).features.is_empty());
        spec.image.clear();
        spec.hardware_mut().firmware = Some(crate::Firmware::SecureBoot);
        spec.hardware_mut().tpm = true;
        spec.hardware_mut().cpu_model = Some("host".into());
        let needs = needs_of(&spec, &BTreeMap::new());
        assert_eq!(needs.features, [SecureBoot, Tpm]);
        assert_eq!(needs.image, None);
    }

    #[test]
    fn named_network_is_required_as_the_feature_that_its_hosts_provide() {
        let mut spec = spec_pinned_to(None);
        spec.networks = serde_json::from_str(r#"[{}, {"lan": {"network": "dmz"}}]"#).unwrap();
        let support =
            serde_json::from_str(r#"{"lan_networks": [{"name": "dmz", "interface": "eno2"}]}"#).unwrap();
        let dmz = HostFeature::LanNetwork { name: "dmz".into() };

        assert!(needs_of(&spec, &BTreeMap::new()).features.contains(&dmz));
        assert_eq!(hardware::provided_features(&support), [dmz]);
    }

    #[test]
    fn public_port_requires_a_newer_agent() {
        let mut spec = spec_pinned_to(None);
        spec.ports = serde_json::from_str(r#"[{"guest": 80, "open": true, "public": true}]"#).unwrap();
        assert_eq!(
            needs_of(&spec, &BTreeMap::new()).features,
            [HostFeature::ApiRevision { revision: 6 }]
        );
    }

    #[test]
    fn lan_nic_migrates_live_only_under_qemu() {
        let mobility = |hypervisor: &str| {
            let instance = serde_json::json!({
                "id": Uuid::nil(), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
                "engine": {"kind": hypervisor, "accelerated": true, "reason": ""},
                "spec": {"name": "web-1", "image": "own", "vcpus": 1, "memory_mib": 128, "networks": [{}, {"lan": {}}]},
            });
            let instance = serde_json::from_value(instance).unwrap();
            placed_instance(&instance, Uuid::nil(), &BTreeMap::new(), None)
                .needs
                .mobility
        };
        assert_eq!(
            ["qemu", "microvm"].map(mobility),
            [Mobility::Live, Mobility::Cold]
        );
    }

    #[test]
    fn network_limit_requires_microvm() {
        let mut spec = spec_pinned_to(None);
        let needed = |spec: &InstanceSpec| needs_of(spec, &BTreeMap::new()).engine;
        assert_eq!(needed(&spec), None);
        spec.networks[0].limit.frames_per_second = Some(1_000);
        assert_eq!(needed(&spec), Some(HypervisorKind::Microvm));
        spec.engine = HypervisorRequest::Microvm;
        assert_eq!(needed(&spec), Some(HypervisorKind::Microvm));
    }

    #[test]
    fn only_disks_on_ceph_are_bound_to_their_storage() {
        let storage = |name: &str, kind: &str| {
            let storage = serde_json::json!({
                "id": Uuid::nil(), "name": name, "kind": kind, "path": "", "state": "ready",
                "total_mib": 0, "promised_mib": 0, "free_mib": 0, "available_mib": 0,
            });
            serde_json::from_value(storage).unwrap()
        };
        let disks = [Some("vms"), Some("nas"), None];
        let disks = disks.map(|storage| serde_json::json!({"size_mib": 64, "storage": storage}));
        let instance = serde_json::json!({
            "id": Uuid::nil(), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
            "spec": {"name": "db", "image": "own", "vcpus": 1, "memory_mib": 128, "disks": disks},
        });
        let instance = serde_json::from_value(instance).unwrap();
        let placed = placed_instance(&instance, Uuid::nil(), &BTreeMap::new(), None);
        let bound = bind_to_ceph(placed, &[storage("vms", "ceph"), storage("nas", "nfs")]);
        let may_leave: Vec<bool> = bound.needs.disks.iter().map(|disk| disk.may_leave).collect();
        assert_eq!(may_leave, [false, true, true]);
    }

    #[test]
    fn image_is_required_only_for_diskless_instances() {
        let needed = |disks: serde_json::Value| {
            let instance = serde_json::json!({
                "id": Uuid::nil(), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
                "spec": {"name": "web-1", "image": "own", "vcpus": 1, "memory_mib": 128, "disks": disks},
            });
            let instance = serde_json::from_value(instance).unwrap();
            without_image_requirement(placed_instance(&instance, Uuid::nil(), &BTreeMap::new(), None))
                .needs
                .image
        };
        assert_eq!(needed(serde_json::json!([{"size_mib": 64}])), None);
        assert_eq!(needed(serde_json::json!([])).as_deref(), Some("own"));
    }
}
