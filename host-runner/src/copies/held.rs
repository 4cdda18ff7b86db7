//! Copies of other machines' instances, on this machine's disk.
//!
//! A copy is a folder like an instance's own: the sealed files of its disks, and over each disk an empty top. So it becomes the instance by another name.
//!
//! Where the instance's disks are on a storage that this machine has, too, the copy's are there as well: the same files by second names. So it costs neither
//! time nor room, and what either machine does with its own names takes nothing from the other.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use api::{CopyLacks, CopyOffer, CopyPiece, HeldCopy, Mib, MissingFile, SharedFiles};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use super::{Bases, CopyError};
use crate::apart::apart;
use crate::description::Description;
use crate::disks::{self, Disk, LENT};
use crate::files::{
    FileError, failed, private_dir, remove_dir, remove_if_there, rename, sync_dir, write_json,
};
use crate::first_boot;
use crate::instance_files::{BESIDE, InstanceFiles, UEFI_VARIABLES, storage_of_copy};
use crate::storages::{SILENT, of_instance, sign_of};

/// Says which moment a copy shows.
const FILE: &str = "copy.json";
/// The same in a backup.
pub const MOMENT: &str = "moment.json";
/// Ends the name of a file that is being received, before the boot in which that began: what a power cut has left of one may have holes that it should
/// not have.
const PART: &str = ".part-";
/// What lies beside an instance's disks, and goes with them.
pub const SMALL_FILES: [&str; 3] = [first_boot::DISK, first_boot::PASSWORD, UEFI_VARIABLES];
/// Under this name a guest's memory lies beside the disks.
pub const MEMORY: &str = "memory";
/// What stays free on the disk.
const SPARE: Mib = Mib(2048);
/// The same while files come in: guests that write meanwhile need it sooner.
const SPARE_NOW: Mib = Mib(1024);

/// A copy, as it is written down.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Held {
    version: u32,
    /// What was offered, and is here.
    #[serde(flatten)]
    pub offer: CopyOffer,
}

impl Held {
    /// What an offer is once it is here.
    pub fn of(offer: CopyOffer) -> Self {
        Self { version: 1, offer }
    }

    /// The snapshot whose memory came with it.
    pub fn memory(&self) -> Option<Uuid> {
        let file = self.offer.beside.get(MEMORY)?;
        Uuid::parse_str(file.strip_prefix(BESIDE)?).ok()
    }

    /// The instance that it is of.
    pub fn description(&self) -> Option<Description> {
        serde_json::from_value(self.offer.instance.clone()).ok()
    }
}

/// Whose turn it is to change a copy's files.
#[derive(Debug, Default)]
struct Turn {
    lock: Arc<tokio::sync::Mutex<()>>,
    waiting: AtomicU32,
}

/// All of them.
#[derive(Debug, Clone)]
pub struct HeldCopies {
    files: InstanceFiles,
    /// This boot of the host.
    pub boot_id: String,
    turns: Arc<Mutex<BTreeMap<Uuid, Arc<Turn>>>>,
}

impl HeldCopies {
    /// Those beside this machine's own instances, in this boot of the host.
    pub fn new(files: &InstanceFiles, boot_id: &str) -> Self {
        Self {
            files: files.clone(),
            boot_id: boot_id.to_owned(),
            turns: Arc::default(),
        }
    }

    /// The folder of one.
    pub fn dir(&self, id: Uuid) -> PathBuf {
        self.files.copy_dir(id)
    }

    /// The storage that has the disks of a copy, or is to have them once it comes; `None` where they are in the copy's own folder.
    pub fn storage_of(&self, id: Uuid, offer: &CopyOffer) -> Option<String> {
        let dir = self.dir(id);
        if dir.join(FILE).exists() {
            return storage_of_copy(&dir);
        }
        self.files.storage_called(offer.shared.as_ref()?.storage)
    }

    /// Whether the machine that a copy came from writes nothing any more on the storage that both have: then it is off, or has lost that storage, too.
    pub async fn is_silent(&self, id: Uuid) -> bool {
        let Some(offer) = self.get(id).map(|held| held.offer) else {
            return false;
        };
        let Some(storage) = offer
            .shared
            .and_then(|shared| self.files.storage_called(shared.storage))
        else {
            return false;
        };
        let (files, from) = (self.files.clone(), offer.from);
        let sign = async || {
            let (files, storage) = (files.clone(), storage.clone());
            let read = apart(move || Ok::<_, FileError>(sign_of(&files.storages().folder(&storage)?, from)));
            read.await.ok()?.ok()
        };
        let before = sign().await;
        tokio::time::sleep(SILENT).await;
        before.is_some() && sign().await == before
    }

    /// The folder of the instance itself on a storage that both have; `None` where there is none.
    pub fn folder_shared(&self, shared: &SharedFiles) -> Option<PathBuf> {
        let (id, number) = shared.folder.split_at_checked(36)?;
        let is_number = number.len() == 9
            && number.starts_with('-')
            && number.bytes().skip(1).all(|byte| byte.is_ascii_hexdigit());
        let is_ours = Uuid::parse_str(id).is_ok() && is_number;
        let storage = self.files.storage_called(shared.storage).filter(|_| is_ours)?;
        let there = self.files.storages().folder(&storage).ok()?;
        Some(of_instance(&there, &shared.folder))
    }

    /// The folder with an instance's disks as they were last, where that is at hand.
    ///
    /// # Errors
    /// Its storage cannot be used now. That is no reason to take the older disks of a copy.
    pub fn last_disks(&self, shared: &SharedFiles) -> Result<Option<PathBuf>, FileError> {
        self.files.is_within_reach(shared.storage)?;
        let Some(last) = self.folder_shared(shared) else {
            // It may have gone out of reach just now.
            return self.files.is_within_reach(shared.storage).map(|()| None);
        };
        let is_there = last.try_exists().map_err(failed("look for", &last))?;
        Ok(is_there.then_some(last))
    }

    fn turn_of(&self, id: Uuid) -> Arc<Turn> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(turns.entry(id).or_default())
    }

    /// Waits until nobody else changes the files of a copy.
    pub async fn turn(&self, id: Uuid) -> OwnedMutexGuard<()> {
        let turn = self.turn_of(id);
        turn.waiting.fetch_add(1, Ordering::Relaxed);
        let held = Arc::clone(&turn.lock).lock_owned().await;
        turn.waiting.fetch_sub(1, Ordering::Relaxed);
        held
    }

    /// One of them; `None` where there is no whole one.
    pub fn get(&self, id: Uuid) -> Option<Held> {
        let text = fs::read(self.dir(id).join(FILE)).ok()?;
        let held = serde_json::from_slice(&text);
        held.inspect_err(|error| tracing::warn!(instance = %id, %error, "a copy cannot be read"))
            .ok()
    }

    /// All that are whole.
    pub fn list(&self) -> Vec<HeldCopy> {
        let entries = fs::read_dir(self.files.copies_dir())
            .into_iter()
            .flatten()
            .flatten();
        let ids = entries.filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok());
        let mut copies: Vec<HeldCopy> = ids
            .filter_map(|id| {
                let held = self.get(id)?;
                Some(HeldCopy {
                    id,
                    spec: held.description()?.spec,
                    from: held.offer.from,
                    taken_at: held.offer.taken_at,
                    occupied_mib: Mib::floor_from_bytes(disks::occupied(&self.dir(id))),
                })
            })
            .collect();
        copies.sort_by(|one, other| (&one.spec.name, one.id).cmp(&(&other.spec.name, other.id)));
        copies
    }

    /// Makes a folder with all files of an offer a copy; of a new instance where that has another name.
    ///
    /// # Errors
    /// A file is missing.
    pub fn put(
        &self,
        id: Uuid,
        mut offer: CopyOffer,
        new_name: Option<&str>,
        bases: &Bases,
    ) -> Result<(), CopyError> {
        if let Some(name) = new_name {
            let instance = &mut offer.instance;
            instance["id"] = serde_json::json!(id);
            instance["spec"]["name"] = name.into();
            // What two cannot have.
            for ports in instance["spec"]["ports"].as_array_mut().into_iter().flatten() {
                ports["host"] = serde_json::Value::Null;
            }
            instance["macs"] = serde_json::json!([]);
            instance["launch"] = serde_json::Value::Null;
            instance["created_at"] = serde_json::json!(crate::ledger::now());
        }
        bases.take_image(&offer, &self.dir(id))?;
        let (dir, held) = (self.dir(id), Held::of(CopyOffer { image: None, ..offer }));
        stand(&dir, &held)?;
        write_json(&dir.join(FILE), &held)?;
        Ok(sweep(&dir, &dir, &held)?)
    }

    /// Removes one; none there is as good.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub async fn remove(&self, id: Uuid) -> Result<(), CopyError> {
        let (dir, files, turn) = (self.dir(id), self.files.clone(), self.turn(id).await);
        let removed = apart(move || {
            let _turn = turn;
            match files.remove_folder(&dir) {
                // What is left there has only names that nobody uses.
                Err(error) if error.lost().is_some() => remove_dir(&dir),
                removed => removed,
            }
        });
        Ok(removed.await??)
    }

    /// What is missing of a copy that is offered; once that is nothing, it is kept in place of the one before. `bases` are the disks of this machine's
    /// images, by the names that they have in copies.
    ///
    /// # Errors
    /// There is no room, or it is no copy of an instance.
    pub async fn take(&self, id: Uuid, offer: CopyOffer, bases: Bases) -> Result<CopyLacks, CopyError> {
        let (this, turn) = (self.clone(), self.turn(id).await);
        let taken = apart(move || {
            let _turn = turn;
            this.take_now(id, offer, &bases)
        });
        let lacks = taken.await??;
        if lacks.missing.is_empty() {
            self.tidy(id);
        }
        Ok(lacks)
    }

    fn take_now(&self, id: Uuid, mut offer: CopyOffer, bases: &Bases) -> Result<CopyLacks, CopyError> {
        let dir = self.dir(id);
        private_dir(&self.files.copies_dir())?;
        private_dir(&dir)?;
        let names = offer.files.iter().map(|file| &file.name);
        check_names(names.chain(offer.chains.iter().flatten()).chain(&offer.sealed))?;
        check_names(offer.beside.values())?;
        if !offer
            .beside
            .keys()
            .all(|name| name == MEMORY || SMALL_FILES.contains(&name.as_str()))
        {
            return Err(malformed(
                "something lies beside its disks that does not belong there",
            ));
        }
        let storage = self.storage_of(id, &offer);
        if let Some(storage) = &storage {
            self.files.put_copy_on(id, storage)?;
        }
        let disks = self.files.disks_of_copy(&dir)?;
        if let Some(shared) = offer.shared.as_mut() {
            let there = self.folder_shared(shared).filter(|_| storage.is_some());
            let paths = std::mem::take(&mut shared.paths);
            if let Some(there) = there {
                link_all(&there, &paths, &disks);
            }
        }
        // Whoever had the turn before may have brought it.
        offer.image = offer.image.filter(|image| !bases.has_image(&image.name));
        let (mut missing, mut needed) = (Vec::new(), Mib::ZERO);
        for name in lacking(&dir, &disks, &offer, &bases.files) {
            let file = offer.files.iter().find(|file| file.name == name);
            let file = file.ok_or_else(|| malformed("a disk is made of a file that is not offered"))?;
            let part = self.part(&place(&dir, &disks, name), &file.stamp);
            let received_mib = fs::metadata(part).map_or(Mib::ZERO, |part| Mib::floor_from_bytes(part.len()));
            needed = needed.saturating_add(file.size_mib.saturating_sub(received_mib));
            missing.push(MissingFile {
                name: file.name.clone(),
                received_mib,
            });
        }
        if !missing.is_empty() {
            let free = free_at(&disks)?.min(free_at(&dir)?).saturating_sub(SPARE);
            if needed > free {
                return Err(CopyError::NoRoom { needed, free });
            }
            return Ok(CopyLacks { missing });
        }
        bases.take_image(&offer, &disks)?;
        let held = Held::of(CopyOffer { image: None, ..offer });
        stand(&disks, &held)?;
        write_json(&dir.join(FILE), &held)?;
        sweep(&dir, &disks, &held)?;
        Ok(CopyLacks::default())
    }

    fn part(&self, path: &Path, stamp: &str) -> PathBuf {
        let mut part = path.as_os_str().to_owned();
        for word in [PART, &self.boot_id, "-", stamp] {
            part.push(word);
        }
        part.into()
    }

    /// Writes a piece of a file to its place. An empty one at the end completes the file.
    ///
    /// # Errors
    /// There is no room.
    pub async fn write(&self, id: Uuid, name: &str, piece: CopyPiece, bytes: Bytes) -> Result<(), CopyError> {
        check_names([name])?;
        let is_stamp = !piece.stamp.is_empty() && piece.stamp.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_stamp || piece.stamp.len() > 32 {
            return Err(malformed("a file's stamp is none"));
        }
        if piece.at.saturating_add(bytes.len() as u64) > piece.total {
            return Err(malformed("a piece goes beyond its file's end"));
        }
        let (this, name, turn) = (self.clone(), name.to_owned(), self.turn(id).await);
        let written = apart(move || {
            let _turn = turn;
            let dir = this.dir(id);
            let path = place(&dir, &this.files.disks_of_copy(&dir)?, &name);
            write_piece(&path, &this.part(&path, &piece.stamp), &piece, &bytes)
        });
        written.await?
    }

    /// Joins the files of a copy that nobody needs apart, until somebody else wants to change it.
    fn tidy(&self, id: Uuid) {
        let (dir, files, turn) = (self.dir(id), self.files.clone(), self.turn_of(id));
        let Some(held) = self.get(id) else { return };
        let work = apart(move || {
            let _turn = turn.lock.blocking_lock();
            let Ok(dir) = files.disks_of_copy(&dir) else {
                return;
            };
            let mut watch = |_percent: u8| {
                if turn.waiting.load(Ordering::Relaxed) == 0 {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            };
            let kept: BTreeSet<String> = moments(&held).into_iter().flatten().collect();
            for index in 0..held.offer.sealed.len() {
                let disk = Disk::in_folder(&dir, index);
                while disk.tidy(&kept, false, &mut watch).unwrap_or(false) {}
            }
        });
        // It goes on by itself, and with the next copy where it does not end.
        drop(work);
    }
}

/// Removes what neither the copy needs nor its instance's snapshots, from its own folder and from that of its disks.
fn sweep(dir: &Path, disks: &Path, held: &Held) -> Result<(), FileError> {
    let needed = needed(disks, held)?;
    for folder in BTreeSet::from([dir, disks]) {
        for entry in fs::read_dir(folder).map_err(failed("read", folder))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_part = name.contains(PART);
            let is_file = disks::is_sealed(&name) || name.starts_with(BESIDE) || name.starts_with(MEMORY);
            if is_part || (is_file && !needed.contains(&name)) {
                remove_if_there(&entry.path())?;
            }
        }
        sync_dir(folder)?;
    }
    Ok(())
}

/// Where a file of a copy goes: what its disks are made of to them, all else beside them.
fn place(dir: &Path, disks: &Path, name: &str) -> PathBuf {
    if disks::is_sealed(name) { disks } else { dir }.join(name)
}

/// Gives files of a storage second names in a folder there. What has none is sent like any other.
fn link_all(there: &Path, paths: &BTreeMap<String, String>, to: &Path) {
    for (name, path) in paths {
        let is_plain = |part: &str| !part.starts_with('.') && !part.contains(['/', '\0']);
        let is_there = match path.split_once('/') {
            Some((folder, file)) => folder.starts_with(LENT) && is_plain(folder) && file == name,
            None => path == name,
        };
        if is_there && check_names([name]).is_ok() && disks::is_sealed(name) {
            disks::link(&there.join(path), &to.join(name));
        }
    }
}

/// The sealed files that are to stay apart, disk by disk: of the copy's moment, and of its instance's snapshots.
fn moments(held: &Held) -> Vec<Vec<String>> {
    let snapshots = held.description().map_or(Vec::new(), |kept| kept.snapshots);
    let of_disk = |(index, sealed): (usize, &String)| {
        let snapshots = snapshots.iter().filter_map(|snapshot| snapshot.sealed.get(index));
        snapshots.chain([sealed]).cloned().collect()
    };
    held.offer.sealed.iter().enumerate().map(of_disk).collect()
}

/// The files that are not here, those first that others lie over: who has one has all below it.
fn lacking<'a>(
    dir: &Path,
    disks: &Path,
    offer: &'a CopyOffer,
    bases: &BTreeMap<String, PathBuf>,
) -> Vec<&'a str> {
    let disk = Disk::in_folder(disks, 0);
    let mut lacking: Vec<&str> = Vec::new();
    for chain in &offer.chains {
        for name in chain {
            let path = disks.join(name);
            let links = |base: &PathBuf| fs::hard_link(base, &path).is_ok();
            let is_whole = disk.chain_of(name).is_ok();
            if is_whole || lacking.contains(&name.as_str()) || bases.get(name).is_some_and(links) {
                break;
            }
            if !path.exists() {
                lacking.push(name);
            }
        }
    }
    lacking.reverse();
    let beside = offer.beside.values().map(String::as_str);
    lacking.extend(beside.filter(|name| !dir.join(name).exists()));
    let image = offer
        .image
        .iter()
        .flat_map(|image| &image.files)
        .map(String::as_str);
    for name in image {
        if !lacking.contains(&name) && !bases.contains_key(name) && !disks.join(name).exists() {
            lacking.push(name);
        }
    }
    lacking
}

fn needed(dir: &Path, held: &Held) -> Result<BTreeSet<String>, FileError> {
    let mut needed: BTreeSet<String> = held.offer.beside.values().cloned().collect();
    for (index, moments) in moments(held).iter().enumerate() {
        let disk = Disk::in_folder(dir, index);
        for sealed in moments {
            needed.extend(disk.chain_of(sealed)?.iter().map(disks::DiskFile::name));
        }
    }
    Ok(needed)
}

/// Puts an empty top over each disk as it was at the copy's moment.
///
/// # Errors
/// A file of it is missing, or is none of a disk's.
pub fn stand(dir: &Path, held: &Held) -> Result<(), FileError> {
    needed(dir, held)?;
    let mut disks = held.offer.sealed.iter().enumerate();
    disks.try_for_each(|(index, sealed)| Disk::in_folder(dir, index).stand_on(sealed))
}

fn malformed(problem: &str) -> CopyError {
    CopyError::Malformed {
        problem: problem.to_owned(),
    }
}

/// Another machine's words lead to no other place than the copy's own folder.
fn check_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<(), CopyError> {
    for name in names {
        let name = name.as_ref();
        let is_plain = |character: char| character.is_ascii_alphanumeric() || "-.".contains(character);
        let is_ours = disks::is_sealed(name) || name.starts_with(BESIDE);
        if !is_ours || name.len() > 200 || !name.chars().all(is_plain) || name.contains(PART) {
            return Err(malformed("a file has a name that none of its files has"));
        }
    }
    Ok(())
}

fn free_at(path: &Path) -> Result<Mib, FileError> {
    let stats = rustix::fs::statvfs(path).map_err(|err| failed("measure", path)(err.into()))?;
    Ok(Mib::floor_from_bytes(
        stats.f_bavail.saturating_mul(stats.f_frsize),
    ))
}

fn write_piece(path: &Path, part: &Path, piece: &CopyPiece, bytes: &[u8]) -> Result<(), CopyError> {
    if path.exists() {
        // It was completed, and the answer was lost.
        return Ok(());
    }
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(part);
    let file = file.map_err(failed("open", part))?;
    let free = free_at(part)?;
    if free < SPARE_NOW {
        // What is here of it would be in the way of the machine's own instances.
        remove_if_there(part)?;
        let needed = Mib::ceil_from_bytes(piece.total.saturating_sub(piece.before));
        return Err(CopyError::NoRoom {
            needed,
            free: Mib::ZERO,
        });
    }
    let there = file.metadata().map_err(failed("measure", part))?.len();
    if there < piece.before {
        // This machine was restarted meanwhile, or somebody has tidied up.
        return Err(CopyError::Gap);
    }
    let is_complete = bytes.is_empty() && piece.at == piece.total;
    let written = || -> io::Result<()> {
        file.write_all_at(bytes, piece.at)?;
        if is_complete {
            file.set_len(piece.total)?;
            file.sync_all()?;
        }
        Ok(())
    };
    written().map_err(failed("write", part))?;
    if is_complete {
        rename(part, path)?;
        if let Some(folder) = path.parent() {
            sync_dir(folder)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_other_machines_lead_nowhere_else() {
        assert!(check_names(["layer-1.qcow2", "image-sha256-ab", "beside-00ff"]).is_ok());
        for name in [
            "../layer-1",
            "layer-/../x",
            "disk.raw",
            "copy.json",
            "",
            "layer-1.part-ab",
        ] {
            assert!(check_names([name]).is_err(), "{name}");
        }
    }

    #[tokio::test]
    async fn a_file_comes_in_pieces_with_holes_between_and_goes_on_where_it_was() {
        let folder = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(folder.path(), folder.path()).unwrap();
        let held = HeldCopies::new(&files, "0123456789");
        let id = Uuid::from_u128(7);
        fs::create_dir_all(held.dir(id)).unwrap();
        let name = "layer-1.raw";
        let total = 4 << 20;
        let write = async |at, before, bytes: &'static [u8]| {
            let piece = CopyPiece {
                at,
                before,
                total,
                stamp: "aa".to_owned(),
            };
            held.write(id, name, piece, Bytes::from_static(bytes)).await
        };
        write(1 << 20, 0, b"some").await.unwrap();
        let offer = CopyOffer {
            from: Uuid::nil(),
            taken_at: api::Timestamp::default(),
            instance: serde_json::Value::Null,
            sealed: vec![name.to_owned()],
            chains: vec![vec![name.to_owned()]],
            files: vec![api::OfferedFile {
                name: name.to_owned(),
                size_mib: Mib(1),
                stamp: "aa".to_owned(),
            }],
            beside: BTreeMap::new(),
            image: None,
            runs_there: false,
            shared: None,
        };
        let lacks = held.take(id, offer.clone(), Bases::default()).await.unwrap();
        assert_eq!(lacks.missing[0].received_mib, Mib(1));
        assert!(write(total, 0, b"more").await.is_err());
        // What came before this piece is not here.
        let gap = write(3 << 20, 2 << 20, b"more").await;
        assert!(matches!(gap, Err(CopyError::Gap)));
        let end = (1 << 20) + 4;
        write(total, end, b"").await.unwrap();
        write(total, end, b"").await.unwrap();
        let lacks = held.take(id, offer, Bases::default()).await.unwrap();
        assert_eq!(lacks, CopyLacks::default());
        let bytes = fs::read(held.dir(id).join(name)).unwrap();
        assert!(bytes.len() == 4 << 20 && bytes[1 << 20..].starts_with(b"some\0"));
        assert!(held.dir(id).join("disk.qcow2").exists(), "it can be started from");
        held.remove(id).await.unwrap();
        assert!(held.get(id).is_none());
    }
}
