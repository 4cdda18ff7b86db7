//! JSON state files: durable writes, a format version check, and explicit policies for corruption and for the
//! pool's backup.
//!
//! The format version is the top-level `version` member. A file without one is version 1. A file with a newer
//! version than this agent supports is never parsed, renamed or overwritten, so downgrading the agent loses
//! nothing.

use std::fs;
use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use api::PoolBackupPart;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::sys::fs::{FileError, file_error, rename, to_json_text, write_atomic};
use crate::sys::unsaved_state;

/// Appended to the name of a file that was set aside.
const SET_ASIDE_SUFFIX: &str = ".damaged";

static SAVED_STATE_CHANGED: LazyLock<watch::Sender<()>> = LazyLock::new(|| watch::Sender::new(()));

/// Whether the pool's backup holds a file's content, and if not, why a restored pool does without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupClass {
    /// It holds the content as this part, and is updated after every write.
    Saved(PoolBackupPart),
    /// Belongs to one instance or image, and shares its fate.
    InstanceData,
    /// Applies only to this computer: its keys, hardware and addresses, and what its root user has allowed.
    HostSpecific,
    /// The agents collect or compute it again.
    Derived,
    /// The state of an operation, which ends with its hosts.
    Operation,
    /// A record of past events or measurements.
    History,
}

/// Returns a receiver that is notified whenever this process writes a [saved](BackupClass::Saved) file. Its channel
/// never closes.
#[doc(hidden)]
pub fn subscribe_to_saved_state() -> watch::Receiver<()> {
    SAVED_STATE_CHANGED.subscribe()
}

/// What [`StateFile::load`] does with a file that exists but cannot be read or parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnCorruption {
    /// Leave the file in place and fail. For state that cannot be recreated, such as keys.
    Fail {
        /// What the administrator can do; becomes part of the error message.
        remedy: &'static str,
    },
    /// Rename the file to `NAME.damaged` and continue without it. The host reports a health problem until that file is removed.
    SetAside,
    /// Log a warning and continue without it. For data that the agent collects again.
    Discard,
}

/// Why an existing state file is unusable: the cause inside a [`FileError`].
#[derive(Debug, thiserror::Error)]
enum UnusableStateFile {
    #[error("{cause}; {remedy}")]
    Corrupt { cause: io::Error, remedy: &'static str },
    #[error(
        "it has format version {found}, and this host-runner supports up to version {supported}; upgrade host-runner"
    )]
    NewerVersion { found: u64, supported: u32 },
}

/// A JSON file that holds one `T`, readable only by the agent's user.
#[derive(Debug)]
pub struct StateFile<T> {
    path: PathBuf,
    version: u32,
    on_corruption: OnCorruption,
    backup_class: BackupClass,
    governs_access: bool,
    content: PhantomData<fn() -> T>,
}

impl<T> StateFile<T> {
    /// Describes the file at `path`. `version` is the newest format version that this agent understands.
    pub fn declare(
        path: PathBuf,
        version: u32,
        on_corruption: OnCorruption,
        backup_class: BackupClass,
    ) -> Self {
        Self {
            path,
            version,
            on_corruption,
            backup_class,
            governs_access: false,
            content: PhantomData,
        }
    }

    /// Declares that the file decides who has access. A change of it then takes effect even if it
    /// [cannot be saved yet](unsaved_state). The file must lie directly in the state directory.
    #[must_use]
    pub fn governing_access(self) -> Self {
        Self {
            governs_access: true,
            ..self
        }
    }

    /// Returns the file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn check_version(&self, bytes: &[u8]) -> io::Result<()> {
        match parse_version(bytes) {
            Some(found) if found > u64::from(self.version) => {
                let supported = self.version;
                let cause = UnusableStateFile::NewerVersion { found, supported };
                Err(io::Error::new(io::ErrorKind::Unsupported, cause))
            }
            _ => Ok(()),
        }
    }

    fn apply_corruption_policy(&self, cause: io::Error) -> Result<(), FileError> {
        let path = self.path.display();
        match self.on_corruption {
            OnCorruption::Fail { remedy } => {
                let err = io::Error::new(cause.kind(), UnusableStateFile::Corrupt { cause, remedy });
                return Err(file_error("read", &self.path)(err));
            }
            OnCorruption::SetAside => {
                let damaged_path = self.unused_set_aside_path();
                rename(&self.path, &damaged_path)?;
                tracing::error!(%path, %cause, moved_to = %damaged_path.display(), "state file is unreadable; continuing without it");
            }
            OnCorruption::Discard => tracing::warn!(%path, %cause, "discarding unreadable state file"),
        }
        Ok(())
    }

    fn unused_set_aside_path(&self) -> PathBuf {
        let with_suffix = |suffix: &str| {
            let mut name = self.path.clone().into_os_string();
            name.push(suffix);
            PathBuf::from(name)
        };
        let (mut path, mut number) = (with_suffix(SET_ASIDE_SUFFIX), 1_u32);
        while path.exists() {
            number += 1;
            path = with_suffix(&format!("{SET_ASIDE_SUFFIX}-{number}"));
        }
        path
    }
}

impl<T: DeserializeOwned> StateFile<T> {
    /// Reads the file. Returns `None` if it does not exist, or if the corruption policy says to continue without it.
    ///
    /// # Errors
    /// The file has a newer format version, or it is unreadable and the policy is [`OnCorruption::Fail`].
    pub fn load(&self) -> Result<Option<T>, FileError> {
        let read = if self.governs_access {
            unsaved_state::read(&self.path)
        } else {
            fs::read(&self.path)
        };
        let cause = match read {
            Ok(bytes) => {
                self.check_version(&bytes)
                    .map_err(file_error("read", &self.path))?;
                match serde_json::from_slice(&bytes) {
                    Ok(content) => return Ok(Some(content)),
                    Err(error) => io::Error::new(io::ErrorKind::InvalidData, error),
                }
            }
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) => err,
        };
        self.apply_corruption_policy(cause).map(|()| None)
    }

    /// Like [`load`](Self::load), for components that must start regardless. A failure is logged as an error, which the host's health reports.
    pub fn load_or_log(&self) -> Option<T> {
        self.load().unwrap_or_else(|error| {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "continuing without a state file");
            None
        })
    }
}

impl<T: Serialize> StateFile<T> {
    /// Replaces the file atomically. The new content survives a power failure once this returns, unless the file
    /// [governs access](Self::governing_access) and its disk cannot be written.
    ///
    /// # Errors
    /// The existing file has a newer format version, or writing fails.
    pub fn save(&self, content: &T) -> Result<(), FileError> {
        self.write(content)
    }

    fn write(&self, content: &impl Serialize) -> Result<(), FileError> {
        if let Ok(existing) = fs::read(&self.path) {
            self.check_version(&existing)
                .map_err(file_error("replace", &self.path))?;
        }

        let text = to_json_text(&self.path, content)?;
        if self.governs_access {
            unsaved_state::write(&self.path, text)?;
        } else {
            write_atomic(&self.path, &text)?;
        }

        if matches!(self.backup_class, BackupClass::Saved(_)) {
            SAVED_STATE_CHANGED.send_replace(());
        }
        Ok(())
    }

    /// Like [`save`](Self::save), for content that has no `version` member of its own.
    pub fn save_with_version(&self, content: &T) -> Result<(), FileError> {
        #[derive(Serialize)]
        struct Versioned<'a, T> {
            version: u32,
            #[serde(flatten)]
            content: &'a T,
        }
        let version = self.version;
        self.write(&Versioned { version, content })
    }
}

/// Returns the top-level `version` member. Skips the rest, because every save calls this, and a tree of the whole
/// document is several times as large as its text.
fn parse_version(bytes: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Header {
        version: u64,
    }
    // serde would also read the struct from an array of one number.
    if !bytes.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let header: Header = serde_json::from_slice(bytes).ok()?;
    Some(header.version)
}

/// Lists the files in `dir` that were [set aside](OnCorruption::SetAside), sorted by name.
pub fn set_aside_files(dir: &Path) -> Vec<PathBuf> {
    let marker = format!(".json{SET_ASIDE_SUFFIX}");
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries
        .filter(|entry| entry.file_name().to_string_lossy().contains(&marker))
        .map(|entry| entry.path())
        .collect();
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const FAIL: OnCorruption = OnCorruption::Fail { remedy: "restore it" };
    const POLICIES: [OnCorruption; 3] = [FAIL, OnCorruption::SetAside, OnCorruption::Discard];
    const CORRUPT: [&str; 4] = ["", "\0\0\0\0", r#"{"version": 2, "cou"#, r#"{"version": 2}"#];

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Counter {
        count: u32,
    }

    fn counter_file(dir: &Path, policy: OnCorruption) -> StateFile<Counter> {
        StateFile::declare(dir.join("counter.json"), 2, policy, BackupClass::Derived)
    }

    #[test]
    fn saved_content_is_private_and_loads_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = counter_file(dir.path(), FAIL);
        assert_eq!(file.load().unwrap(), None);
        for count in [1, 2] {
            file.save(&Counter { count }).unwrap();
            assert_eq!(file.load().unwrap(), Some(Counter { count }));
        }
        let mode = fs::metadata(file.path()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn write_to_a_saved_file_reaches_every_subscriber() {
        let dir = tempfile::tempdir().unwrap();
        let class = BackupClass::Saved(PoolBackupPart::Services);
        let file = StateFile::declare(dir.path().join("counter.json"), 2, FAIL, class);
        let subscribers = [subscribe_to_saved_state(), subscribe_to_saved_state()];

        file.save(&Counter { count: 1 }).unwrap();

        for subscriber in subscribers {
            assert!(subscriber.has_changed().unwrap());
        }
    }

    #[test]
    fn current_and_older_versions_load() {
        let dir = tempfile::tempdir().unwrap();
        let file = counter_file(dir.path(), FAIL);
        for version in [1, 2] {
            fs::write(file.path(), format!(r#"{{"version": {version}, "count": 7}}"#)).unwrap();
            assert_eq!(file.load().unwrap(), Some(Counter { count: 7 }));
        }
    }

    #[test]
    fn version_is_only_a_number_in_the_top_level_object() {
        assert_eq!(
            parse_version(br#" {"tasks": [{"version": 9}], "version": 3}"#),
            Some(3)
        );
        for text in ["[3]", "3", r#"{"agent": {"version": 3}}"#, r#"{"version": "3"}"#] {
            assert_eq!(parse_version(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn newer_version_is_never_loaded_renamed_or_overwritten() {
        for policy in POLICIES {
            for newer in [r#"{"version": 3, "count": 7}"#, r#"{"version": 3, "total": []}"#] {
                let dir = tempfile::tempdir().unwrap();
                let file = counter_file(dir.path(), policy);
                fs::write(file.path(), newer).unwrap();
                let message = file.load().unwrap_err().to_api().message;
                assert!(message.contains("format version 3"), "{message}");
                assert!(file.save(&Counter { count: 1 }).is_err());
                assert_eq!(fs::read_to_string(file.path()).unwrap(), newer);
            }
        }
    }

    #[test]
    fn fail_policy_keeps_the_file_and_names_the_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let file = counter_file(dir.path(), FAIL);
        for text in CORRUPT {
            fs::write(file.path(), text).unwrap();
            let message = file.load().unwrap_err().to_api().message;
            assert!(message.contains("counter.json") && message.ends_with("restore it"));
            assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
        }
    }

    #[test]
    fn read_error_is_not_mistaken_for_a_missing_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = counter_file(dir.path(), FAIL);
        fs::create_dir(file.path()).unwrap();
        assert!(file.load().is_err());
    }

    #[test]
    fn set_aside_policy_keeps_every_damaged_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = counter_file(dir.path(), OnCorruption::SetAside);
        for text in CORRUPT {
            fs::write(file.path(), text).unwrap();
            assert_eq!(file.load().unwrap(), None);
        }
        let kept = set_aside_files(dir.path()).into_iter();
        let kept: Vec<String> = kept.map(|path| fs::read_to_string(path).unwrap()).collect();
        assert_eq!(kept, CORRUPT);
    }

    #[test]
    fn discard_policy_continues_without_a_health_problem() {
        let dir = tempfile::tempdir().unwrap();
        let file = counter_file(dir.path(), OnCorruption::Discard);
        fs::write(file.path(), "{").unwrap();
        assert_eq!(file.load().unwrap(), None);
        assert!(set_aside_files(dir.path()).is_empty());
    }
}
