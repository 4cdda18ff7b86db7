//! A copy becomes the instance itself: where that moves here, and where its own machine is lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{ApiError, Instance, KeepCopy, Mib, Recovered, RunState};
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use super::held::{Held, HeldCopies, MEMORY, stand};
use super::{CopyError, give_up_copies};
use crate::apart::apart;
use crate::disks::{Disk, occupied};
use crate::files::{FileError, failed, remove_if_there};
use crate::instance_error::InstanceError;
use crate::instance_files::{memory_file, sent_memory};
use crate::instances::Instances;
use crate::ledger::{CopyOrder, Intent, Live, Record, Status, now};
use crate::registry::Addition;
use crate::starts::{AdmissionInputs, could_start, give_up_promised_ports, has_room_for_disk, may_start};

/// Where a copy becomes the instance.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    /// This machine.
    pub machine: Uuid,
    /// How often the instance had changed its machine, as far as others have told: more often than this copy knows, if it is an old one.
    pub moves_heard: u32,
    /// How it comes here, where the pool does that by itself.
    pub recovered: Option<Recovered>,
    /// The machine that gives it away, where one does.
    pub given_by: Option<Uuid>,
    /// Whether nobody writes to its disks any more where they were.
    pub is_over: bool,
}

/// Makes a copy the instance itself, with its name, its addresses and its disks as they were at the copy's moment. `turn` is that to change the copy.
pub async fn take_over(
    instances: &Arc<Instances>,
    copies: &HeldCopies,
    id: Uuid,
    start: bool,
    place_of: Place,
    turn: OwnedMutexGuard<()>,
) -> Result<Instance, CopyError> {
    if let Some(record) = instances.registry.get(id).await
        && record.intent.superseded.is_none()
    {
        // It has happened, and the answer was lost.
        return Ok(record.to_api());
    }
    let held = copies.get(id).ok_or(CopyError::NoCopy { id })?;
    let mut record = instance(copies, &held, start).ok_or_else(malformed)?;
    record.intent.moves = record.intent.moves.max(place_of.moves_heard).saturating_add(1);
    keep_elsewhere(&mut record, place_of.machine, place_of.given_by);
    // What the pool has started it may start elsewhere again.
    (record.intent.recovered, record.intent.guarded) = (place_of.recovered, place_of.recovered.is_some());
    record.intent.stands_in = start && place_of.given_by.is_none();
    // Where its disks are at hand, nothing is missing.
    let shared = held.offer.shared.as_ref().filter(|_| place_of.is_over);
    let last = match shared {
        Some(shared) => copies.last_disks(shared)?,
        None => None,
    };
    if let Some(recovered) = record.intent.recovered.as_mut().filter(|_| last.is_some()) {
        recovered.copied_at = now();
    }
    let record = put_in_place(instances, copies, (&held, last), record, start).await?;
    drop(turn);
    tracing::info!(instance = %id, name = record.spec.name, taken_at = %held.offer.taken_at, "taken over");
    instances.reconciler.wake(id);
    Ok(record.to_api())
}

/// Has the machine hold a copy's instance, with the copy's folder as its own. Its disks are as the copy has them, or as they are in the `last` folder where
/// there is one. Whose turn it is to change the copy sees to it that nobody else does.
pub async fn put_in_place(
    instances: &Arc<Instances>,
    copies: &HeldCopies,
    (held, last): (&Held, Option<PathBuf>),
    mut record: Record,
    start: bool,
) -> Result<Record, CopyError> {
    let id = record.id;
    if let Some(launch) = &mut record.launch {
        // Whoever takes it over has been told that it runs nowhere else.
        launch.boot_id.clone_from(&copies.boot_id);
    }
    let inputs = inputs(instances, copies, &record).await?;
    let (dir, files) = (copies.dir(id), instances.files.clone());
    let place = |record: &Record| {
        let (dir, files, held, record) = (dir.clone(), files.clone(), held.clone(), record.clone());
        let last = last.clone();
        async move {
            let placed = apart(move || {
                prepare(
                    &dir,
                    &files.disks_of_copy(&dir)?,
                    (&held, last.as_deref()),
                    &record,
                )?;
                files.adopt(&dir, record.id)
            });
            Ok::<_, InstanceError>(placed.await??)
        }
    };
    let added = instances.registry.add(
        |records| {
            if let Some(held) = records.get(&id) {
                return Err(crate::instances::wrong_state(held, "take over"));
            }
            instances.name_is_free(id, &record.spec.name, records)?;
            let mut record = record.clone();
            give_up_promised_ports(&mut record, records);
            if start {
                may_start(id, &record.spec, records, &inputs)?;
            } else {
                has_room_for_disk(id, &record.spec, records, &inputs)?;
            }
            for mac in &mut record.macs {
                if records.values().any(|other| other.macs.contains(mac)) {
                    *mac = instances.new_mac(records);
                }
            }
            while record.macs.len() < record.spec.networks.len() {
                record.macs.push(instances.new_mac(records));
            }
            Ok(Addition::New(record))
        },
        place,
        |_| {
            if let Err(error) = files.give_back(id, &dir) {
                tracing::warn!(instance = %id, %error, "a copy is where an instance would be");
            }
        },
    );
    match added.await {
        Ok((record, _)) => Ok(record),
        Err(error) => Err(instances.starts.explained(error).await.into()),
    }
}

/// Has the next copies of an instance that comes here be elsewhere: the one that was here is itself by now. Where it comes from there is room for it, if that
/// machine is there.
pub fn keep_elsewhere(record: &mut Record, here: Uuid, from: Option<Uuid>) {
    let keep = record.intent.copy.take().and_then(|copy| {
        let machine = if copy.keep.machine == here {
            from?
        } else {
            copy.keep.machine
        };
        Some(KeepCopy { machine, ..copy.keep })
    });
    record.intent.copy = keep.map(CopyOrder::new);
}

pub fn malformed() -> CopyError {
    CopyError::Malformed {
        problem: "what describes it breaks a rule".to_owned(),
    }
}

/// What is asked of the machine; the room that the copy has already is needed no second time.
async fn inputs(
    instances: &Instances,
    copies: &HeldCopies,
    record: &Record,
) -> Result<AdmissionInputs, CopyError> {
    let mut inputs = instances.starts.inputs(&record.spec).await?;
    let dir = copies.dir(record.id);
    inputs.count_copy_as_free(apart(move || Mib::floor_from_bytes(occupied(&dir))).await?);
    // What is there already by other names takes no more room.
    let shared = record.spec.disks.iter().filter_map(|disk| disk.storage.clone());
    let shared = shared.map(|storage| {
        let size = record.spec.disk_mib_on(Some(&storage));
        (storage, size)
    });
    inputs.count_as_free(&shared.collect());
    Ok(inputs)
}

/// The instance that a copy becomes.
pub fn instance(copies: &HeldCopies, held: &Held, start: bool) -> Option<Record> {
    let mut record = held.description()?.into_record()?;
    // Its disks are where the copy has them, wherever they were.
    let storage = copies.storage_of(record.id, &held.offer);
    for disk in &mut record.spec.disks {
        disk.storage.clone_from(&storage);
    }
    let mut intent = Intent {
        run: record.intent.run,
        moves: record.intent.moves,
        copy: record.intent.copy.take(),
        ..Intent::at_rest()
    };
    if start {
        intent.power_on();
    }
    record.intent = intent;
    give_up_copies(&mut record, None);
    if let Some(launch) = &mut record.launch {
        launch.ended = true;
        launch.power_cut_after_ms = None;
    }
    record.status = Status {
        state: if start {
            RunState::Starting
        } else {
            RunState::Stopped
        },
        failure: None,
    };
    record.live = Live::default();
    Some(record)
}

/// Makes a copy's folder what an instance's own is.
fn prepare(
    dir: &Path,
    disks: &Path,
    (held, last): (&Held, Option<&Path>),
    record: &Record,
) -> Result<(), FileError> {
    stand(disks, held)?;
    for (index, disk) in record.spec.disks.iter().enumerate() {
        let own = Disk::in_folder(disks, index);
        if let Some(last) = last {
            own.become_as(&Disk::in_folder(last, index))?;
        }
        if disk.size_mib > Mib::ZERO {
            own.grow(disk.size_mib.bytes())?;
        }
    }
    if let Some(memory) = record.intent.remember {
        // A second name is enough, and at hand at once.
        let (from, to) = (dir.join(sent_memory(memory)), dir.join(memory_file(memory)));
        remove_if_there(&to)?;
        std::fs::hard_link(&from, &to).map_err(failed("name", &from))?;
    } else if let Some(memory) = held.memory() {
        // It is started from its disks.
        remove_if_there(&dir.join(sent_memory(memory)))?;
    }
    for (name, file) in held.offer.beside.iter().filter(|(name, _)| *name != MEMORY) {
        let from = dir.join(file);
        let to = dir.join(name);
        std::fs::copy(&from, &to).map_err(failed("copy", &from))?;
        // Where it comes from it is about to be removed.
        let written = std::fs::File::open(&to).and_then(|file| file.sync_all());
        written.map_err(failed("write", &to))?;
    }
    crate::description::Description::of(record).write(dir)
}

/// Whether a copy can take the place of the instance that is here, which then rests beside it.
pub async fn could_replace(
    instances: &Instances,
    copies: &HeldCopies,
    id: Uuid,
    held: &Held,
) -> Result<(), CopyError> {
    let record = instance(copies, held, true).ok_or_else(malformed)?;
    let inputs = inputs(instances, copies, &record).await?;
    let could = instances.registry.read(|records| {
        let mut after = records.clone();
        if let Some(mut left) = after.remove(&id) {
            left.id = Uuid::nil();
            left.spec.ports.clear();
            (left.intent, left.launch, left.live) = (Intent::at_rest(), None, Live::default());
            after.insert(left.id, left);
        }
        may_start(id, &record.spec, &after, &inputs)
    });
    Ok(could.await?)
}

/// What keeps a machine from running an instance of which it is offered a copy: better said before it is sent.
///
/// # Errors
/// Why it could not.
pub async fn could_run(
    instances: &Instances,
    copies: &HeldCopies,
    id: Uuid,
    held: &Held,
) -> Result<(), CopyError> {
    let runs_there = held.offer.runs_there;
    let record = instance(copies, held, runs_there).ok_or_else(malformed)?;
    let mut inputs = inputs(instances, copies, &record).await?;
    if let Some(image) = &held.offer.image {
        inputs.count_image_as_there(&image.name);
    }
    let could = instances
        .registry
        .read(|records| {
            if let Some(own) = records.get(&id) {
                let name = own.spec.name.clone();
                return Err(CopyError::IsHere { name });
            }
            instances.name_is_free(id, &record.spec.name, records)?;
            let could = if runs_there { may_start } else { could_start };
            Ok(could(id, &record.spec, records, &inputs)?)
        })
        .await;
    could.map_err(|error| match error {
        CopyError::Instance(error) => {
            let error = error.to_api();
            CopyError::Refused(ApiError {
                message: format!("the other machine could not run it: {}", error.message),
                ..error
            })
        }
        error => error,
    })
}
