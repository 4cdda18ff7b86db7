//! The saved memory of a user's snapshots, which travels with a migration.
//!
//! A migration deletes the source's files, so it takes the memory along. Replicas and backups leave the original in
//! place, and do without. The memory also goes to a host whose CPU cannot resume it: a rollback boots there, and
//! resumes again once the instance is back on a suitable host.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use api::cpu_compatibility::MigrationCpus;
use api::{HardwareSupport, HostInfo, HypervisorKind};
use uuid::Uuid;

use crate::hypervisor::instance_dir::{memory_file_name, replica_memory_file_name};
use crate::state::db::{InstanceRecord, MemoryOrigin, SnapshotRecord};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// Returns whether a snapshot is a user's, and has saved memory.
pub fn has_memory(snapshot: &SnapshotRecord) -> bool {
    snapshot.is_user_snapshot() && snapshot.info.memory_mib.is_some()
}

/// Removes the saved memory from a record that is about to be offered.
pub fn omit(record: &mut InstanceRecord) {
    for snapshot in record
        .snapshots
        .iter_mut()
        .filter(|snapshot| has_memory(snapshot))
    {
        snapshot.info.memory_mib = None;
    }
}

/// Notes `host` as the origin of the memory that leaves it for the first time.
pub fn record_origin(record: &mut InstanceRecord, host: &HostInfo) {
    let is_accelerated = host.hardware_virtualization.available;
    let origin = MemoryOrigin {
        host_cpu: is_accelerated.then(|| host.cpu_model.clone()),
        guest_cpu: guest_cpu(record),
    };

    for snapshot in record
        .snapshots
        .iter_mut()
        .filter(|snapshot| has_memory(snapshot))
    {
        snapshot.memory_origin.get_or_insert_with(|| origin.clone());
    }
}

/// Decides for each snapshot of an instance that arrives on `host` whether its memory can be resumed there.
pub fn judge_on(record: &mut InstanceRecord, host: &HostInfo) {
    // A start on a host that lacked the model has given the guest another one.
    let present_cpu = guest_cpu(record);
    let fits = |origin: &MemoryOrigin| origin.guest_cpu == present_cpu && can_continue(origin, host);

    for snapshot in &mut record.snapshots {
        snapshot.info.memory_is_unfit = !snapshot.memory_origin.as_ref().is_none_or(fits);
    }
}

/// Returns the CPU model that QEMU shows the guest. A microVM sees its host's.
fn guest_cpu(record: &InstanceRecord) -> Option<String> {
    let hypervisor = record.launch.as_ref().map(|launch| launch.hypervisor.kind);
    record
        .pinned_cpu_model()
        .filter(|_| hypervisor == Some(HypervisorKind::Qemu))
}

/// Applies the rule of a live migration.
fn can_continue(origin: &MemoryOrigin, host: &HostInfo) -> bool {
    let is_accelerated = host.hardware_virtualization.available;
    let Some(source) = &origin.host_cpu else {
        return !is_accelerated;
    };

    let models = (host.hardware.as_deref()).map_or_else(Vec::new, HardwareSupport::cpu_models_and_features);
    let cpus = MigrationCpus {
        source,
        destination: &host.cpu_model,
        guest_model: origin.guest_cpu.as_deref(),
        destination_models: &models,
    };
    is_accelerated && cpus.obstacle().is_none()
}

/// Hard-links the memory files of `snapshots` from the instance's directory into `pin_dir`, so that deleting a
/// snapshot does not break the transfer. Returns the links by snapshot.
pub fn pin(
    snapshots: &mut [SnapshotRecord],
    instance_dir: &Path,
    pin_dir: &Path,
) -> Result<BTreeMap<Uuid, PathBuf>, FileError> {
    let mut pinned = BTreeMap::new();
    for snapshot in snapshots.iter_mut().filter(|snapshot| has_memory(snapshot)) {
        let id = snapshot.info.id;
        let file = instance_dir.join(memory_file_name(id));
        let link = pin_dir.join(replica_memory_file_name(id));

        match fs::hard_link(&file, &link) {
            Ok(()) => _ = pinned.insert(id, link),
            // What is gone already must not tie the instance to its host.
            Err(err) if err.kind() == ErrorKind::NotFound => snapshot.info.memory_mib = None,
            Err(err) => return Err(file_error("hard-link", &file)(err)),
        }
    }
    Ok(pinned)
}

/// Returns the snapshot whose memory an offer's sidecar holds, if any. Its name is that of the instance's file.
pub fn snapshot_of_sidecar(name: &str) -> Option<Uuid> {
    let id = Uuid::parse_str(name.split_once('-')?.1).ok()?;
    (name == memory_file_name(id)).then_some(id)
}

/// Gives received memory the name under which a launch finds it. The replica's name stays, because an aborted
/// migration turns `dir` into a replica again.
pub fn install(dir: &Path, snapshot: Uuid) -> Result<(), FileError> {
    let from = dir.join(replica_memory_file_name(snapshot));
    let to = dir.join(memory_file_name(snapshot));

    remove_file_if_exists(&to)?;
    fs::hard_link(&from, &to).map_err(file_error("hard-link", &from))
}

#[cfg(test)]
mod tests {
    use api::{Mib, Timestamp};

    use super::*;
    use crate::state::testing::{facts, record};

    fn snapshot(number: u128) -> SnapshotRecord {
        let mut snapshot =
            SnapshotRecord::requested(Uuid::from_u128(number), String::new(), Timestamp::default());
        snapshot.layers = vec!["layer-1.raw".to_owned()];
        snapshot.info.memory_mib = Some(Mib(1));
        snapshot
    }

    fn host(cpu: &str, is_accelerated: bool) -> HostInfo {
        let mut host = facts();
        cpu.clone_into(&mut host.cpu_model);
        host.hardware_virtualization.available = is_accelerated;
        host
    }

    /// Returns whether a rollback resumes the guest on the last of `hosts`, after migrations along all of them.
    fn resumes_after(hosts: &[&HostInfo]) -> bool {
        let mut record = record(512, 64);
        record.snapshots.push(snapshot(1));
        for pair in hosts.windows(2) {
            record_origin(&mut record, pair[0]);
            judge_on(&mut record, pair[1]);
        }

        let resumes = record.snapshots[0].can_resume_with(&record.spec);
        assert_eq!(record.to_api().snapshots[0].memory_is_unfit, !resumes);
        resumes
    }

    #[test]
    fn memory_is_resumed_only_on_a_cpu_like_the_one_that_saved_it() {
        let (amd, intel) = (host("AMD EPYC", true), host("Intel Xeon", true));
        let (emulated_amd, emulated_intel) = (host("AMD EPYC", false), host("Intel Xeon", false));

        assert!(resumes_after(&[&amd, &amd]));
        assert!(resumes_after(&[&emulated_amd, &emulated_intel]));
        assert!(resumes_after(&[&amd, &intel, &amd]));

        assert!(!resumes_after(&[&amd, &intel]));
        assert!(!resumes_after(&[&amd, &intel, &intel]));
        assert!(!resumes_after(&[&amd, &emulated_amd]));
        assert!(!resumes_after(&[&emulated_amd, &amd]));
    }

    #[test]
    fn memory_of_a_replaced_cpu_model_is_not_resumed() {
        let mut record = record(512, 64);
        record.snapshots.push(SnapshotRecord {
            memory_origin: Some(MemoryOrigin {
                host_cpu: Some("AMD EPYC".to_owned()),
                guest_cpu: Some("EPYC-Milan-v1".to_owned()),
            }),
            ..snapshot(1)
        });

        judge_on(&mut record, &host("AMD EPYC", true));
        assert!(!record.snapshots[0].can_resume_with(&record.spec));
    }

    #[test]
    fn offer_without_memory_keeps_that_of_a_suspended_guest() {
        let mut record = record(512, 64);
        let checkpoint = SnapshotRecord {
            is_internal: true,
            ..snapshot(2)
        };
        record.snapshots = vec![snapshot(1), checkpoint];

        omit(&mut record);
        assert_eq!(record.snapshots[0].info.memory_mib, None);
        assert_eq!(record.snapshots[1].info.memory_mib, Some(Mib(1)));
    }

    #[test]
    fn pinned_memory_outlives_its_snapshot_and_missing_memory_is_not_offered() {
        let (source, destination) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut snapshots = [snapshot(1), snapshot(2)];
        let id = snapshots[0].info.id;
        let name = memory_file_name(id);
        fs::write(source.path().join(&name), "pages").unwrap();

        let pinned = pin(&mut snapshots, source.path(), destination.path()).unwrap();
        assert_eq!(pinned.into_keys().collect::<Vec<_>>(), [id]);
        assert_eq!(
            snapshots.map(|snapshot| snapshot.info.memory_mib),
            [Some(Mib(1)), None]
        );

        fs::remove_file(source.path().join(&name)).unwrap();
        // An adoption may be repeated.
        for _ in 0..2 {
            install(destination.path(), id).unwrap();
        }
        assert_eq!(fs::read(destination.path().join(&name)).unwrap(), b"pages");
    }

    #[test]
    fn only_a_memory_file_s_name_is_a_memory_sidecar() {
        let id = Uuid::from_u128(1);
        assert_eq!(snapshot_of_sidecar(&memory_file_name(id)), Some(id));
        for name in [
            "memory".to_owned(),
            format!("../memory-{id}"),
            format!("tpm-{id}"),
        ] {
            assert_eq!(snapshot_of_sidecar(&name), None, "{name}");
        }
    }
}
