//! Where the backups of a machine are: in a folder, or with another machine of the pool. Either has a repository and the same few notes beside it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::HeldBackups;
use api::client::{ClientError, RequestContext};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::settings::Owner;
use super::way::Way;
use super::{BackupError, Backups, answers};
use crate::copies::CopyError;
use crate::files::{failed, write_atomic};

/// The folder of all machines, in one that people name.
pub const BACKUPS: &str = "millpond-backups";
/// Whose the backups are.
pub const OWNER: &str = "machine.json";
/// What opens them, for whoever has the recovery key.
pub const PASSWORD: &str = "password.age";
/// What is known of the pool, for the same.
pub const KNOWLEDGE: &str = "pool.age";
/// The longest note that is read, in bytes: templates may have long texts.
const NOTE_BYTES_MAX: u64 = 32 << 20;

/// Where a machine's backups are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shelf {
    /// In a folder of their own.
    Folder(PathBuf),
    /// With another machine of the pool.
    Machine {
        /// That machine.
        holder: Uuid,
        /// Whose they are.
        owner: Uuid,
    },
}

/// What there is on a shelf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stock {
    /// The disk or the share is not there.
    NoFolder,
    /// No repository has been begun.
    Empty,
    /// There is one.
    Repository,
}

/// A repository with the notes beside it, as it was found.
#[derive(Debug)]
pub struct Found {
    /// Where.
    pub shelf: Shelf,
    /// Whose.
    pub owner: Owner,
    /// Its password, sealed.
    pub password: Vec<u8>,
}

fn read(path: &Path) -> Option<Vec<u8>> {
    let length = fs::metadata(path).ok()?.len();
    (length <= NOTE_BYTES_MAX).then(|| fs::read(path).ok()).flatten()
}

impl Shelf {
    /// A machine's own, in a folder that people name.
    pub fn in_folder(folder: &Path, owner: Uuid) -> Self {
        Self::Folder(folder.join(BACKUPS).join(owner.to_string()))
    }
}

impl Backups {
    /// Whether a shelf is known to be on the file system of the state directory.
    pub(super) async fn is_on_own_disk(&self, shelf: &Shelf) -> bool {
        let Shelf::Folder(place) = shelf else {
            return false;
        };
        let folders = [place.clone(), self.state_dir.clone()];
        let devices = answers(move || folders.map(|folder| fs::metadata(folder).map(|found| found.dev())));
        matches!(devices.await, Ok([Ok(shelf), Ok(own)]) if shelf == own)
    }

    /// What there is on a shelf.
    ///
    /// # Errors
    /// It does not answer, or its machine is not linked.
    pub(super) async fn stock(&self, shelf: &Shelf) -> Result<Stock, BackupError> {
        match shelf {
            Shelf::Folder(place) => {
                let place = place.clone();
                let stock = move || {
                    // The folder that somebody has named: MACHINE and the one for all machines are made in it.
                    let named = place.parent().and_then(Path::parent);
                    match named {
                        Some(named) if named.is_dir() => {
                            if place.join("repository/config").exists() {
                                Stock::Repository
                            } else {
                                Stock::Empty
                            }
                        }
                        _ => Stock::NoFolder,
                    }
                };
                answers(stock).await
            }
            Shelf::Machine { holder, owner } => {
                let held = self.held_by(*holder).await?;
                let has_begun = held.iter().any(|one| one.machine == *owner && one.has_begun);
                Ok(if has_begun {
                    Stock::Repository
                } else {
                    Stock::Empty
                })
            }
        }
    }

    /// All that another machine holds.
    pub(super) async fn held_by(&self, holder: Uuid) -> Result<Vec<HeldBackups>, BackupError> {
        let client = self.copies.client(holder)?;
        let held = client.held_backups(&RequestContext::generate()).await;
        held.map_err(too_old)
    }

    /// Writes notes beside a repository.
    ///
    /// # Errors
    /// They cannot be written.
    pub(super) async fn write_notes(
        &self,
        shelf: &Shelf,
        notes: Vec<(&'static str, Vec<u8>)>,
    ) -> Result<(), BackupError> {
        match shelf {
            Shelf::Folder(place) => {
                let place = place.clone();
                let written = answers(move || {
                    let mut notes = notes.iter();
                    notes.try_for_each(|(name, content)| write_atomic(&place.join(name), content))
                });
                Ok(written.await??)
            }
            Shelf::Machine { holder, .. } => {
                let client = self.copies.client(*holder)?;
                for (name, content) in notes {
                    let context = RequestContext::generate();
                    let kept = client.keep_backup_note(&context, name, content.into()).await;
                    kept.map_err(too_old)?;
                }
                Ok(())
            }
        }
    }

    /// What is known of the pool beside a repository, sealed; `None` where nobody has written that.
    ///
    /// # Errors
    /// It does not answer.
    pub(super) async fn knowledge(&self, shelf: &Shelf) -> Result<Option<Vec<u8>>, BackupError> {
        match shelf {
            Shelf::Folder(place) => {
                let path = place.join(KNOWLEDGE);
                answers(move || read(&path)).await
            }
            Shelf::Machine { holder, owner } => {
                let client = self.copies.client(*holder)?;
                let known = client.backup_knowledge(&RequestContext::generate(), *owner).await;
                let known = known.map_err(too_old)?;
                Ok(known.and_then(|known| STANDARD.decode(known).ok()))
            }
        }
    }

    /// The repositories of all machines in a folder, or with a machine.
    ///
    /// # Errors
    /// It does not answer.
    pub(super) async fn found(&self, place: FoundAt) -> Result<Vec<Found>, BackupError> {
        let holder = match place {
            FoundAt::Machine(holder) if holder != self.copies.machine() => holder,
            FoundAt::Machine(_) => return in_folder(self.others.folder().to_owned()).await,
            FoundAt::Folder(folder) => return in_folder(folder).await,
        };
        let found = self.held_by(holder).await?.into_iter().filter_map(|held| {
            let owner = STANDARD.decode(held.owner?).ok()?;
            Some(Found {
                shelf: Shelf::Machine {
                    holder,
                    owner: held.machine,
                },
                // What it says of itself is not asked for: another machine's word leads to its own backups alone.
                owner: Owner {
                    id: held.machine,
                    ..serde_json::from_slice(&owner).ok()?
                },
                password: STANDARD.decode(held.password?).ok()?,
            })
        });
        Ok(found.collect())
    }

    /// The way to a repository that another machine holds.
    pub(super) fn way(&self, holder: Uuid, owner: Uuid, password: &str) -> Way {
        Way::new(Arc::clone(&self.copies), holder, owner, password)
    }
}

/// Where repositories are looked for.
#[derive(Debug)]
pub enum FoundAt {
    /// A folder that somebody has named.
    Folder(PathBuf),
    /// What a machine holds for others; this one, too.
    Machine(Uuid),
}

async fn in_folder(folder: PathBuf) -> Result<Vec<Found>, BackupError> {
    let found = answers(move || {
        // People name the folder that they chose for the backups, or the one that was made in it.
        let is_own = folder.file_name().is_some_and(|name| name == BACKUPS);
        let all = if is_own {
            folder.clone()
        } else {
            folder.join(BACKUPS)
        };
        if !folder.is_dir() {
            let folder = folder.display().to_string();
            return Err(BackupError::NoFolder { folder });
        }
        if !all.is_dir() {
            return Err(BackupError::Nothing);
        }
        let entries = fs::read_dir(&all).map_err(failed("read", &all))?;
        let read = |entry: fs::DirEntry| {
            let place = entry.path();
            Some(Found {
                owner: serde_json::from_slice(&read(&place.join(OWNER))?).ok()?,
                password: read(&place.join(PASSWORD))?,
                shelf: Shelf::Folder(place),
            })
        };
        Ok(entries.flatten().filter_map(read).collect())
    });
    found.await?
}

/// An agent that does not know of backups from others says that there is nothing of the kind.
fn too_old(error: ClientError) -> BackupError {
    match &error {
        ClientError::Refused { error, .. } if error.code == api::ErrorCode::NoSuchEndpoint => {
            BackupError::TooOld
        }
        _ => CopyError::from(error).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_folder_without_backups_is_told_from_none() {
        let root = tempfile::tempdir().unwrap();
        let error = async |folder: &Path| in_folder(folder.to_owned()).await.unwrap_err();
        let missing = error(&root.path().join("disk")).await;
        assert!(matches!(missing, BackupError::NoFolder { .. }), "{missing}");
        let empty = error(root.path()).await;
        assert!(matches!(empty, BackupError::Nothing), "{empty}");
        let all = root.path().join(BACKUPS);
        fs::create_dir(&all).unwrap();
        for folder in [root.path(), &all] {
            assert!(in_folder(folder.to_owned()).await.unwrap().is_empty());
        }
    }
}
