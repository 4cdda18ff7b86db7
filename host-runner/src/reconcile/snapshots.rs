//! What is done to an instance's disks between their guest's steps: they grow, snapshots are taken and given up, and disks go back to one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use api::{ApiError, Consistency, Failure, Mib};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{GuestSeen, World};
use crate::apart::{Apart, apart};
use crate::disks::{Disk, DiskFile};
use crate::engines::{Guest, GuestDisk, GuestStatus, has_open};
use crate::files::{FileError, failed, remove_if_there};
use crate::instance_error::InstanceError;
use crate::instance_files::InstanceFiles;
use crate::ledger::{self, HeldSnapshot, Record};

/// The next thing to do to an instance's disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskStep {
    /// Make them as large and as many as was asked for.
    Fit,
    /// Take a snapshot that was asked for.
    Take(Uuid),
    /// Remove the files of one that is given up.
    GiveUp(Uuid),
    /// Go back to one.
    Revert(Uuid),
}

/// Decides it. Pure. What was asked for first comes first, and no disk goes back while its guest lives. `may_fit`: disks can grow under this guest, as far
/// as is known.
pub fn next(record: &Record, guest: GuestSeen, may_fit: bool) -> Option<DiskStep> {
    // Its disks are still written to from the machine that it is on.
    if record.intent.deleting || record.is_expected() {
        return None;
    }
    let is_settled = matches!(
        guest,
        GuestSeen::Absent | GuestSeen::Alive(GuestStatus::Running | GuestStatus::Paused)
    );
    if record.intent.disks_before.is_some() && is_settled && may_fit {
        return Some(DiskStep::Fit);
    }
    let asked = record
        .snapshots
        .iter()
        .find(|snapshot| snapshot.deleting || snapshot.is_asked_for());
    match asked {
        Some(snapshot) if snapshot.deleting => Some(DiskStep::GiveUp(snapshot.shown.id)),
        Some(snapshot) => is_settled.then_some(DiskStep::Take(snapshot.shown.id)),
        None => record
            .intent
            .revert_to
            .filter(|_| guest == GuestSeen::Absent)
            .map(DiskStep::Revert),
    }
}

/// Why a step was not done.
#[derive(Debug)]
pub struct Undone {
    /// The cause.
    pub error: ApiError,
    /// Whether it has to go on before the guest starts: the disks are of two moments.
    pub is_half_done: bool,
}

impl From<ApiError> for Undone {
    fn from(error: ApiError) -> Self {
        Self {
            error,
            is_half_done: false,
        }
    }
}

/// The file that is there for as long as a guest may write to others than the tops of its disks: from the moment at which they get new ones, until its engine
/// has changed over to them. It is in the folder of what a running guest needs.
const CHANGING: &str = "changing-tops";

fn changing(files: &InstanceFiles, id: Uuid) -> PathBuf {
    files.runtime_dir(id).join(CHANGING)
}

/// A new guest has its disks as they are.
///
/// # Errors
/// Where that cannot be written down.
pub fn settle(files: &InstanceFiles, id: Uuid) -> Result<(), FileError> {
    remove_if_there(&changing(files, id))
}

/// The sealed files that snapshots keep, other than one of them.
fn kept(record: &Record, other_than: Option<Uuid>) -> BTreeSet<String> {
    let others = record
        .snapshots
        .iter()
        .filter(|snapshot| Some(snapshot.shown.id) != other_than);
    others.flat_map(|snapshot| snapshot.sealed.clone()).collect()
}

/// Does a step.
///
/// # Errors
/// Why a snapshot was not taken, or its files are still there. People are told of the first; the second is tried again.
pub async fn act(
    world: &World,
    record: &Record,
    step: DiskStep,
    guest: Option<&mut Box<dyn Guest>>,
) -> Result<(), Undone> {
    let registry = &world.registry;
    let noted = match step {
        DiskStep::Fit => {
            fit(world, record, guest).await?;
            let disks = &record.spec.disks;
            let done = |record: &mut Record| {
                // They may be asked to be larger still by now.
                record.intent.disks_before = Some(disks.clone()).filter(|disks| *disks != record.spec.disks);
            };
            registry.change(record.id, done).await
        }
        DiskStep::Take(id) => {
            let asked = record.snapshots.iter().find(|snapshot| snapshot.shown.id == id);
            let with_memory = asked.is_some_and(|snapshot| snapshot.with_memory);
            let memory = with_memory.then(|| Memory {
                file: world.files.memory(record.id, id),
                stand: record.intent.asleep == Some(id),
            });
            let taken = match world.files.disks(record.id, &record.spec.disks) {
                Ok(disks) => take(disks, guest, &changing(&world.files, record.id), memory.as_ref()).await,
                Err(error) => Err(error.to_api()),
            };
            if let Err(error) = &taken {
                tracing::warn!(%error, snapshot = %id, "a snapshot was not taken");
            }
            let note = |record: &mut Record| note_taken(record, id, taken);
            registry.change(record.id, note).await
        }
        DiskStep::GiveUp(id) => {
            let kept = kept(record, Some(id));
            let given_up = record.snapshots.iter().filter(|snapshot| snapshot.shown.id == id);
            let sealed: Vec<String> = given_up.flat_map(|snapshot| snapshot.sealed.clone()).collect();
            let disks = world.files.disks(record.id, &record.spec.disks);
            let disks = disks.map_err(|error| error.to_api())?;
            let memory = world.files.memory(record.id, id);
            on_disk(move || {
                remove_if_there(&memory)?;
                let mut pairs = disks.iter().zip(&sealed);
                pairs.try_for_each(|(disk, sealed)| disk.give_up(sealed, &kept))
            })
            .await?;
            let forget = |record: &mut Record| {
                record.snapshots.retain(|snapshot| snapshot.shown.id != id);
                record.intent.remember = record.intent.remember.filter(|remembered| *remembered != id);
            };
            registry.change(record.id, forget).await
        }
        DiskStep::Revert(id) => {
            let kept = kept(record, None);
            let found = record.snapshots.iter().find(|snapshot| snapshot.shown.id == id);
            let sealed = found.map_or_else(Vec::new, |snapshot| snapshot.sealed.clone());
            let disks = world.files.disks(record.id, &record.spec.disks);
            let disks = disks.map_err(|error| error.to_api())?;
            let sizes: Vec<u64> = record
                .spec
                .disks
                .iter()
                .map(|disk| disk.size_mib.bytes())
                .collect();
            let reverted = on_disk(move || {
                let all = disks.iter().zip(&sealed).zip(&sizes);
                let mut each = all.clone().map(|((disk, sealed), size)| {
                    disk.revert(sealed, &kept)?;
                    disk.grow(*size)
                });
                let failed = each.find_map(Result::err);
                let has_begun = || all.clone().any(|((disk, sealed), _)| disk.is_over(sealed));
                Ok(failed.map(|error| Undone {
                    error: error.to_api(),
                    is_half_done: has_begun(),
                }))
            });
            if let Some(undone) = reverted.await? {
                return Err(undone);
            }
            tracing::info!(snapshot = %id, "the disks are as they were");
            let done = |record: &mut Record| {
                record.intent.revert_to = None;
                if let Some(replication) = &mut record.intent.copy {
                    // Otherwise a failover would undo the rollback.
                    replication.is_due = true;
                }
                record.intent.remember = found.filter(|found| found.goes_on_in(&record.spec)).map(|_| id);
            };
            registry.change(record.id, done).await
        }
    };
    Ok(noted.map_err(|error| error.to_api())?)
}

/// What a guest has in mind, to be kept with its disks.
struct Memory {
    file: PathBuf,
    /// Whether the guest is to stand still afterwards.
    stand: bool,
}

/// A snapshot as it was taken: the sealed files, what the guest was at, and what its memory takes.
type Taken = (Vec<String>, Consistency, Option<Mib>);

async fn take(
    disks: Vec<Disk>,
    guest: Option<&mut Box<dyn Guest>>,
    changing: &Path,
    memory: Option<&Memory>,
) -> Result<Taken, ApiError> {
    let pid = guest.as_ref().map(|guest| guest.pid());
    if pid.is_some() {
        let noted = std::fs::write(changing, "").map_err(failed("write", changing));
        noted.map_err(|error| error.to_api())?;
    }
    let seals = move || {
        disks
            .iter()
            .map(|disk| seal(disk, pid))
            .collect::<Result<Vec<_>, _>>()
    };
    let (sealed, tops): (Vec<_>, Vec<_>) = on_disk(seals).await?.into_iter().unzip();
    // A disk that was added since the guest was started is at rest.
    let tops = tops.into_iter().enumerate();
    let tops: Vec<_> = tops.filter_map(|(index, top)| Some((index, top?))).collect();
    let stand = memory.is_some_and(|memory| memory.stand);
    let Some(guest) = guest.filter(|_| !tops.is_empty() || stand) else {
        return Ok((sealed, Consistency::AtRest, None));
    };
    let changed = match memory {
        Some(memory) => guest.keep_memory(&tops, &memory.file, memory.stand).await,
        None => guest
            .change_tops(&tops)
            .await
            .map(|consistency| (consistency, None)),
    };
    let (consistency, memory) = changed.map_err(|error| error.to_api())?;
    if let Err(error) = remove_if_there(changing) {
        tracing::warn!(%error, "files of the disks are joined when the guest is off");
    }
    Ok((sealed, consistency, memory))
}

/// Puts a new top over the disk; also returns that, where a guest has the disk. One that an agent had put there which then died before the guest
/// wrote to it is as good.
fn seal(disk: &Disk, pid: Option<u32>) -> Result<(String, Option<DiskFile>), FileError> {
    let chain = disk.chain()?;
    if let [top, sealed, ..] = chain.as_slice()
        && is_open(pid, sealed)
        && !is_open(pid, top)
    {
        return Ok((sealed.name(), Some(top.clone())));
    }
    let is_in_use = chain.first().is_some_and(|top| is_open(pid, top));
    let sealed = disk.seal()?;
    let top = disk.top()?;
    Ok((sealed, Some(top).filter(|_| is_in_use)))
}

/// Whether a guest has a file of a disk open. Where that cannot be told, it has.
fn is_open(pid: Option<u32>, file: &DiskFile) -> bool {
    pid.is_some_and(|pid| has_open(pid, &file.path) != Some(false))
}

/// Makes disks as large and as many as was asked for. Those that a guest has are its engine's to change; another one is plugged into it, or is there from
/// its next start on.
async fn fit(world: &World, record: &Record, guest: Option<&mut Box<dyn Guest>>) -> Result<(), ApiError> {
    let pid = guest.as_ref().map(|guest| guest.pid());
    let (files, id, disks) = (world.files.clone(), record.id, record.spec.disks.clone());
    let (in_use, beside) = on_disk(move || {
        let (mut in_use, mut beside) = (Vec::new(), Vec::new());
        for (index, disk) in disks.iter().enumerate() {
            let own = files.disk(id, index, disk);
            if own.and_then(|own| own.top()).is_ok_and(|top| is_open(pid, &top)) {
                in_use.push((index, disk.size_mib));
            } else {
                files.fit_disk(id, index, disk)?;
                let chain = files.disk(id, index, disk)?.chain()?;
                let limit = disk.limit;
                beside.push((index, GuestDisk { chain, limit }));
            }
        }
        Ok((in_use, beside))
    })
    .await?;
    let Some(guest) = guest else { return Ok(()) };
    for (index, size) in in_use {
        let grown = guest.grow_disk(index, size).await;
        grown.map_err(|error| error.to_api())?;
    }
    for (index, disk) in beside {
        match guest.add_disk(index, &disk).await {
            Ok(true) => tracing::info!(index, "a disk was plugged in"),
            Ok(false) => {}
            Err(error) => tracing::warn!(index, %error, "the guest has its new disk with its next start"),
        }
    }
    Ok(())
}

fn note_taken(record: &mut Record, id: Uuid, taken: Result<Taken, ApiError>) {
    let is_peoples = |held: &HeldSnapshot| held.shown.id == id && !held.is_for_copy;
    // What was asked for after it counted on it.
    if taken.is_err() && record.snapshots.iter().any(is_peoples) {
        record.intent.revert_to = None;
    }
    let Some(snapshot) = record
        .snapshots
        .iter_mut()
        .find(|snapshot| snapshot.shown.id == id)
    else {
        return;
    };
    let HeldSnapshot { shown, sealed, .. } = snapshot;
    shown.taken_at = ledger::now();
    match taken {
        Ok((files, consistency, memory)) => {
            *sealed = files;
            shown.consistency = Some(consistency);
            shown.memory_mib = memory;
        }
        Err(error) => {
            shown.failure = Some(Failure {
                code: error.code,
                message: error.message,
                log: String::new(),
                at: shown.taken_at,
            });
        }
    }
}

/// Works on files, which may take a moment and may panic on a damaged one.
pub async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, ApiError> {
    match apart(work).await {
        Ok(done) => done.map_err(|error| error.to_api()),
        Err(error) => Err(InstanceError::from(error).to_api()),
    }
}

/// Files of a disk that are being joined, beside whatever its guest does.
#[derive(Debug)]
pub struct Tidying {
    task: Apart<()>,
    broken_off: CancellationToken,
}

impl Tidying {
    /// Begins with it. `at_rest`: there is no guest, and none is started before this has ended. `None` where a guest may write to what would be joined.
    pub fn start(files: &InstanceFiles, disks: Vec<Disk>, record: &Record, at_rest: bool) -> Option<Self> {
        if !at_rest && changing(files, record.id).exists() {
            return None;
        }
        let broken_off = CancellationToken::new();
        let (kept, is_over, id) = (kept(record, None), broken_off.clone(), record.id);
        let work = move || {
            let mut watch = |_percent: u8| {
                if is_over.is_cancelled() {
                    std::ops::ControlFlow::Break(())
                } else {
                    std::ops::ControlFlow::Continue(())
                }
            };
            for disk in disks {
                loop {
                    match disk.tidy(&kept, at_rest, &mut watch) {
                        Ok(true) => tracing::info!(instance = %id, "files of a disk were joined"),
                        Ok(false) => break,
                        Err(error) => {
                            let error = &error as &dyn std::error::Error;
                            tracing::debug!(instance = %id, error, "files of a disk were not joined");
                            break;
                        }
                    }
                }
            }
        };
        Some(Self {
            task: apart(work),
            broken_off,
        })
    }

    /// Whether it has ended by itself.
    pub fn is_over(&self) -> bool {
        self.task.is_over()
    }

    /// Breaks it off, and returns when nothing of it is left. What has been joined stays so.
    pub async fn stop(mut self) {
        self.broken_off.cancel();
        // One that has panicked has ended, too.
        let _ended = (&mut self.task).await;
    }
}

impl Drop for Tidying {
    fn drop(&mut self) {
        self.broken_off.cancel();
    }
}

#[cfg(test)]
mod tests {
    use api::DiskSnapshot;

    use super::*;
    use crate::admission::tests::record;

    fn asked(name: &str) -> HeldSnapshot {
        HeldSnapshot {
            shown: DiskSnapshot {
                id: Uuid::now_v7(),
                name: name.into(),
                taken_at: ledger::now(),
                consistency: None,
                failure: None,
                without_identity: false,
                memory_mib: None,
                memory_is_unfit: false,
            },
            sealed: Vec::new(),
            deleting: false,
            is_for_copy: false,
            is_sent: false,
            with_memory: false,
            shape: None,
        }
    }

    fn taken() -> Taken {
        (vec!["layer-1.raw".into()], Consistency::AtRest, None)
    }

    #[test]
    fn no_files_are_joined_while_a_guest_may_write_to_one_below_its_disks_top() {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
        let record = record(512, 1_000);
        std::fs::create_dir_all(files.runtime_dir(record.id)).unwrap();
        std::fs::write(changing(&files, record.id), "").unwrap();
        let begins = |at_rest| Tidying::start(&files, Vec::new(), &record, at_rest).is_some();
        assert_eq!((begins(false), begins(true)), (false, true));
        settle(&files, record.id).unwrap();
        assert!(begins(false));
    }

    #[test]
    fn what_was_asked_for_first_is_done_first_and_no_disk_goes_back_under_its_guest() {
        const RUNS: GuestSeen = GuestSeen::Alive(GuestStatus::Running);
        let mut record = record(512, 1_000);
        assert_eq!(next(&record, GuestSeen::Absent, true), None);
        let (first, second) = (asked("first"), asked("second"));
        let (old, new) = (first.shown.id, second.shown.id);
        record.snapshots = vec![first, second];
        note_taken(&mut record, old, Ok(taken()));
        record.intent.revert_to = Some(old);
        assert_eq!(next(&record, RUNS, true), Some(DiskStep::Take(new)));
        assert_eq!(next(&record, GuestSeen::Alive(GuestStatus::Held), true), None);
        note_taken(&mut record, new, Ok(taken()));
        assert_eq!(next(&record, RUNS, true), None);
        assert_eq!(
            next(&record, GuestSeen::Absent, true),
            Some(DiskStep::Revert(old))
        );
        record.snapshots[1].deleting = true;
        assert_eq!(next(&record, RUNS, true), Some(DiskStep::GiveUp(new)));
        record.intent.deleting = true;
        assert_eq!(next(&record, GuestSeen::Absent, true), None);
    }

    #[test]
    fn who_goes_back_and_cannot_keep_the_present_moment_stays_there() {
        let mut record = record(512, 1_000);
        record.snapshots = vec![asked("old"), asked("now")];
        let (old, now) = (record.snapshots[0].shown.id, record.snapshots[1].shown.id);
        note_taken(&mut record, old, Ok(taken()));
        record.intent.revert_to = Some(old);
        let full = ApiError::new(api::ErrorCode::DiskFull, "the disk is full");
        note_taken(&mut record, now, Err(full));
        assert_eq!(next(&record, GuestSeen::Absent, true), None);
        let failure = record.to_api().snapshots[1].failure.clone().unwrap();
        assert_eq!(failure.message, "the disk is full");
    }
}
