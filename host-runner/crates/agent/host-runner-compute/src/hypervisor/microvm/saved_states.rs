//! Cache of boot snapshots that new service members restore instead of booting, one per VM configuration.
//!
//! ```text
//! STATE/saved-states/KEY         empty: the next member saves it; locked: being saved; otherwise: restorable
//!                    KEY.unfit   tombstone: a restored guest failed, so these members boot normally
//! ```
//!
//! The files are the only state, so a crash at any point is safe: the VMM rejects a partly written snapshot,
//! which is then discarded. Any file may be removed at any time.

use std::fs::{File, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use api::Mib;
use microvm_api::{SavedState, VmConfig};
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_file_if_exists, write_private};
use crate::sys::periodic::Periodic;

/// Cache directory, inside the state directory.
const CACHE_DIR: &str = "saved-states";
/// Extension of the marker that replaces an invalidated state.
const TOMBSTONE_EXTENSION: &str = "unfit";
/// Cache capacity; the least recently used state is evicted.
const STATES_MAX: usize = 4;
/// Maximum memory in one state. Tiny Linux needs about 90 MiB.
const STATE_SIZE_MAX: Mib = Mib(256);
/// Free space required to save another state; instance disks take priority.
const FREE_SPACE_MIN: Mib = Mib(1024);
/// How long an unused state is retained. Long enough for a service that is busy once a week.
const RETENTION: Duration = Duration::from_secs(8 * 24 * 3600);
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
/// Read limit for a VM configuration file.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// Digest of everything that determines a guest's memory at the point where it requests its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SavedStateKey(String);

impl SavedStateKey {
    /// Computes the key from the VM configuration, image digest, VMM binary and host boot ID. After a reboot
    /// the host may have a different kernel, microcode or CPU.
    pub(super) fn new(vm: &VmConfig, image: &str, vmm: &Path, boot_id: &str) -> Result<Self, FileError> {
        let binary = std::fs::metadata(vmm).map_err(file_error("stat", vmm))?;
        let binary = (binary.ino(), binary.len(), binary.mtime(), binary.mtime_nsec());
        // At that point the guest has seen only which disks and NICs exist. The rest of the configuration
        // counts in full.
        let disks: Vec<&str> = vm.disks.iter().map(|disk| disk.id.as_str()).collect();
        let nics: Vec<&str> = vm.networks.iter().map(|nic| nic.id.as_str()).collect();
        let shared = VmConfig {
            id: String::new(),
            disks: Vec::new(),
            networks: Vec::new(),
            introduction: None,
            ..vm.clone()
        };
        let digest = Sha256::digest(format!("{:?}", (shared, disks, nics, image, binary, boot_id)));
        Ok(Self(
            digest
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<Vec<_>>()
                .concat(),
        ))
    }
}

/// This host's cache of saved states.
#[derive(Debug, Clone)]
pub struct SavedStateCache {
    dir: PathBuf,
    free_space_min: Mib,
}

impl SavedStateCache {
    /// Creates the cache for a state directory. Its subdirectory is created on first use.
    pub fn new(state_dir: &Path) -> Self {
        Self {
            dir: state_dir.join(CACHE_DIR),
            free_space_min: FREE_SPACE_MIN,
        }
    }

    /// Decides whether a new member's VMM restores the state, saves it, or does neither.
    pub(super) fn plan(&self, key: &SavedStateKey, now: SystemTime) -> Result<Option<SavedState>, FileError> {
        create_private_dir(&self.dir)?;
        let path = self.dir.join(&key.0);
        if path.with_extension(TOMBSTONE_EXTENSION).exists() || !(path.exists() || self.has_free_space()?) {
            return Ok(None);
        }
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path);
        let file = file.map_err(file_error("open", &path))?;
        match file.try_lock_shared() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(err)) => return Err(file_error("lock", &path)(err)),
        }
        let bytes = file.metadata().map_err(file_error("stat", &path))?.len();
        // Unlock explicitly: a concurrently forked child may share the descriptor and would keep the lock.
        file.unlock().map_err(file_error("unlock", &path))?;
        file.set_modified(now).map_err(file_error("touch", &path))?;
        self.prune(now)?;
        if bytes > 0 {
            return Ok(Some(SavedState::Restore { path }));
        }
        let mib_max = STATE_SIZE_MAX.0;
        Ok(self
            .has_free_space()?
            .then_some(SavedState::Save { path, mib_max }))
    }

    fn has_free_space(&self) -> Result<bool, FileError> {
        let stats = rustix::fs::statvfs(&self.dir);
        let stats = stats.map_err(|err| file_error("check free space in", &self.dir)(err.into()))?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize) >= self.free_space_min.bytes())
    }

    /// Replaces the state that the given VM configuration restored with a tombstone, which blocks saving a
    /// new one: the file was complete, so another would fail too. A tombstone expires like a state.
    pub(super) fn invalidate(&self, config_path: &Path) -> Result<(), FileError> {
        let read = || -> io::Result<VmConfig> {
            let mut text = Vec::new();
            File::open(config_path)?
                .take(CONFIG_BYTES_MAX)
                .read_to_end(&mut text)?;
            Ok(serde_json::from_slice(&text)?)
        };
        let introduction = read().map_err(file_error("read", config_path))?.introduction;
        match introduction.and_then(|introduction| introduction.state) {
            Some(SavedState::Restore { path }) if path.parent() == Some(&self.dir) => {
                remove_file_if_exists(&path)?;
                write_private(&path.with_extension(TOMBSTONE_EXTENSION), b"")
            }
            _ => Ok(()),
        }
    }

    /// Removes expired entries and the least recently used ones beyond the capacity.
    fn prune(&self, now: SystemTime) -> Result<(), FileError> {
        let entries = match std::fs::read_dir(&self.dir) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries.map_err(file_error("read", &self.dir))?,
        };
        let with_age = |entry: std::fs::DirEntry| {
            let last_used = entry
                .metadata()
                .ok()
                .filter(std::fs::Metadata::is_file)?
                .modified()
                .ok()?;
            // Use the absolute difference, so that entries still expire after the clock is set back.
            let age = now
                .duration_since(last_used)
                .unwrap_or_else(|ahead| ahead.duration());
            Some((age, entry.path()))
        };
        let mut files: Vec<(Duration, PathBuf)> = entries.flatten().filter_map(with_age).collect();
        files.sort();
        for (rank, (age, path)) in files.iter().enumerate() {
            if rank >= STATES_MAX || *age > RETENTION {
                remove_file_if_exists(path)?;
            }
        }
        Ok(())
    }

    /// Prunes the cache periodically until cancelled.
    pub async fn prune_periodically(self, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_delay(PRUNE_INTERVAL, &cancel);
        while schedule.next_pass().await {
            let cache = self.clone();
            let pruning = spawn_blocking_thread(move || cache.prune(SystemTime::now()));
            if let Some(Ok(Err(error))) = cancel.run_until_cancelled(pruning).await {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot prune saved states"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::super::vm_config::build_vm_config;
    use super::*;
    use crate::hypervisor::LaunchConfig;
    use crate::hypervisor::tests::{new_member_config, raw_disk};

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn new_cache() -> (tempfile::TempDir, SavedStateCache) {
        let dir = tempfile::tempdir().unwrap();
        let cache = SavedStateCache {
            free_space_min: Mib(0),
            ..SavedStateCache::new(dir.path())
        };
        (dir, cache)
    }

    fn key(name: &str) -> SavedStateKey {
        SavedStateKey(name.to_owned())
    }

    /// Simulates a member saving its state.
    fn save(cache: &SavedStateCache, name: &str, now: SystemTime) -> PathBuf {
        let Some(SavedState::Save { path, .. }) = cache.plan(&key(name), now).unwrap() else {
            panic!("expected {name} to be saved");
        };
        std::fs::write(&path, "state").unwrap();
        File::open(&path).unwrap().set_modified(now).unwrap();
        path
    }

    fn file_names(cache: &SavedStateCache) -> Vec<String> {
        let entries = std::fs::read_dir(&cache.dir).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    fn vm_config(config: &LaunchConfig) -> VmConfig {
        build_vm_config(config, config.boot.kernel.as_ref().unwrap())
    }

    #[test]
    fn key_depends_only_on_guest_visible_configuration() {
        let vmm = tempfile::NamedTempFile::new().unwrap();
        let key = |change: fn(&mut LaunchConfig), boot_id: &str| {
            let mut config = new_member_config();
            config.disks = vec![raw_disk("/one/disk.raw")];
            change(&mut config);
            SavedStateKey::new(&vm_config(&config), &config.boot.digest, vmm.path(), boot_id).unwrap()
        };
        let first = key(|_| {}, "boot");
        let another_member = |config: &mut LaunchConfig| {
            (config.id, config.name) = (uuid::Uuid::from_u128(8), "web-2".into());
            config.nics[0].mac = "52:00:00:00:00:02".parse().unwrap();
            config.disks = vec![raw_disk("/other/disk.raw")];
        };
        assert_eq!(key(another_member, "boot"), first);
        let others: [fn(&mut LaunchConfig); 6] = [
            |config| config.vcpus = 1,
            |config| config.memory = Mib(256),
            |config| config.disks.clear(),
            |config| config.nics.clear(),
            |config| config.boot.digest = "01".into(),
            |config| config.boot.kernel.as_mut().unwrap().command_line += " debug",
        ];
        for other in others {
            assert_ne!(key(other, "boot"), first);
        }
        assert_ne!(key(|_| {}, "next boot"), first);
        std::fs::write(vmm.path(), "a newer one").unwrap();
        assert_ne!(key(|_| {}, "boot"), first);
    }

    #[test]
    fn first_member_saves_concurrent_boots_later_restores() {
        let ((_dir, cache), now) = (new_cache(), SystemTime::now());
        let plan = || cache.plan(&key("a"), now).unwrap();
        let Some(SavedState::Save { path, .. }) = plan() else {
            panic!("first member should save");
        };
        assert!(
            matches!(plan(), Some(SavedState::Save { .. })),
            "the first member has not started saving"
        );
        let vmm = File::open(&path).unwrap();
        vmm.try_lock().unwrap();
        std::fs::write(&path, "half of it").unwrap();
        assert_eq!(plan(), None);
        vmm.unlock().unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&cache.dir), mode(&path)), (0o700, 0o600));
        assert_eq!(plan(), Some(SavedState::Restore { path }));
    }

    #[test]
    fn low_disk_space_blocks_saving_but_not_restoring() {
        let ((_dir, mut cache), now) = (new_cache(), SystemTime::now());
        let path = save(&cache, "a", now);
        cache.free_space_min = Mib(u32::MAX);
        assert_eq!(cache.plan(&key("b"), now).unwrap(), None);
        assert_eq!(
            cache.plan(&key("a"), now).unwrap(),
            Some(SavedState::Restore { path })
        );
        assert_eq!(file_names(&cache), ["a"]);
    }

    #[test]
    fn least_recently_used_states_are_evicted() {
        let ((_dir, cache), start) = (new_cache(), SystemTime::now());
        cache.prune(start).unwrap();
        for (day, name) in (0..).zip(["a", "b", "c", "d"]) {
            save(&cache, name, start + DAY * day);
        }
        cache.plan(&key("a"), start + DAY * 4).unwrap();
        save(&cache, "e", start + DAY * 5);
        assert_eq!(file_names(&cache), ["a", "c", "d", "e"]);
        cache.prune(start + DAY * 12).unwrap();
        assert_eq!(file_names(&cache), ["a", "e"]);
        cache.prune(start - DAY * 100).unwrap();
        assert_eq!(file_names(&cache), [""; 0]);
    }

    #[test]
    fn failed_state_is_blocked_until_tombstone_expires() {
        let ((dir, cache), now) = (new_cache(), SystemTime::now());
        let invalidate = |path: PathBuf| {
            let mut vm = vm_config(&new_member_config());
            vm.introduction.as_mut().unwrap().state = Some(SavedState::Restore { path });
            let config_path = dir.path().join("config.json");
            std::fs::write(&config_path, serde_json::to_vec(&vm).unwrap()).unwrap();
            cache.invalidate(&config_path).unwrap();
        };
        invalidate(save(&cache, "a", now));
        assert_eq!(file_names(&cache), ["a.unfit"]);
        assert_eq!(cache.plan(&key("a"), now).unwrap(), None);
        cache.prune(now + DAY * 9).unwrap();
        save(&cache, "a", now);

        let other = dir.path().join("ledger.sqlite");
        std::fs::write(&other, "no state").unwrap();
        invalidate(other.clone());
        assert!(other.exists());
    }
}
