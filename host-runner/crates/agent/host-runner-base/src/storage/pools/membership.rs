//! Adds and removes storage pools. Nothing is saved until the storage has been shown to work.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::{AddStorage, AttachCeph, MountShare, STORAGES_MAX, ShareProtocol};
use uuid::Uuid;

use super::layout::{self, PreparedStorage, UnsuitableDirectory};
use super::probe::Measurement;
use super::secrets::SecretStore;
use super::{StorageConfig, StorageEntry, StorageError, StoragePools};
use crate::storage::ceph::{self, AttachError, CephKey, CephPool, CephSettings, PoolStatus};
use crate::storage::share::{self, Credentials, MountPoint, Share};
use crate::sys::blocking::spawn_blocking_thread;

/// Timeout for preparing a new storage pool's directory.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(15);

/// A verified storage pool that is about to be saved.
pub(super) struct Candidate<'a> {
    pub config: StorageConfig,
    /// The name to derive from if another storage pool has the one in `config`.
    fallback_name: Option<String>,
    secret: Option<&'a str>,
    measurement: Measurement,
}

impl Candidate<'_> {
    pub fn from_directory(directory: PreparedStorage, fallback_name: Option<String>) -> Self {
        Self {
            config: StorageConfig {
                id: directory.id,
                name: directory.name,
                path: directory.path,
                share: None,
                ceph: None,
                disk: None,
                is_default: false,
                is_evacuated: false,
            },
            fallback_name,
            secret: None,
            measurement: Measurement::of_directory(directory.space, directory.local_space),
        }
    }
}

/// A storage pool that is no longer configured.
#[derive(Debug)]
pub struct RemovedStorage(pub(super) Option<MountPoint>);

impl RemovedStorage {
    /// Unmounts it, if the agent has mounted it.
    pub async fn release(self) -> Result<(), StorageError> {
        let Some(mount_point) = self.0 else {
            return Ok(());
        };
        Ok(spawn_blocking_thread(move || mount_point.release()).await??)
    }
}

impl StoragePools {
    /// Adds a directory as a storage pool and returns its name. A storage pool that other hosts already use
    /// keeps its name, unless that name is taken on this host. Idempotent.
    ///
    /// # Errors
    /// Returns `Unsuitable` if the directory cannot hold disks or does not respond, and `TooMany` at the
    /// limit.
    pub async fn add(&self, request: AddStorage) -> Result<String, StorageError> {
        let path = PathBuf::from(&request.path);
        let name = request
            .name
            .clone()
            .unwrap_or_else(|| layout::default_name(&path));
        let directory = self.prepare(&path, name).await;
        let directory = directory.map_err(|unfit| StorageError::Unsuitable { path, unfit })?;
        if let Some(known) =
            self.find_config(|config| config.id == directory.id && config.path == directory.path)
        {
            return Ok(known.name);
        }
        let (name, replaced) = self.register(Candidate::from_directory(directory, request.name))?;
        release_or_log(replaced).await;
        Ok(name)
    }

    /// Mounts a share, and adds it like a directory. For a share that is already added, this replaces the
    /// version and credentials, which take effect when it is next mounted.
    pub async fn mount_share(&self, request: MountShare) -> Result<String, StorageError> {
        let (share, credentials) = Share::from_request(&request)?;
        share::install_client(&share).await?;
        let secret = credentials.as_ref().map(Credentials::expose);
        // A separate mount verifies the settings even if the share is already mounted, and reveals which
        // storage pool it holds.
        let trial = MountPoint::temporary();
        let directory = self
            .prepare_share(&trial, &share, secret, request.name.clone())
            .await;
        release_or_log(RemovedStorage(Some(trial))).await;
        let directory = directory?;
        let mount_point = MountPoint::for_storage(&directory.name, directory.id);
        let mut candidate = Candidate::from_directory(directory, request.name);
        mount_point.path().clone_into(&mut candidate.config.path);
        (candidate.config.share, candidate.secret) = (Some(share.clone()), secret);
        let added = self.add_share(&mount_point, &share, candidate).await;
        if self
            .find_config(|config| config.path == mount_point.path())
            .is_none()
        {
            release_or_log(RemovedStorage(Some(mount_point))).await;
        }
        added
    }

    async fn prepare_share(
        &self,
        mount_point: &MountPoint,
        share: &Share,
        secret: Option<&str>,
        name: Option<String>,
    ) -> Result<PreparedStorage, StorageError> {
        self.mount(mount_point, share, secret).await?;
        let name = name.unwrap_or_else(|| share.default_name().to_owned());
        let directory = self.prepare(mount_point.path(), name).await;
        directory.map_err(|unfit| StorageError::Unsuitable {
            path: share.source().into(),
            unfit: match share.protocol {
                ShareProtocol::Nfs => unfit.on_nfs(),
                ShareProtocol::Smb => unfit.on_smb(),
            },
        })
    }

    async fn add_share(
        &self,
        mount_point: &MountPoint,
        share: &Share,
        candidate: Candidate<'_>,
    ) -> Result<String, StorageError> {
        check_not_duplicate(&self.entries(), &candidate.config, Instant::now())?;
        let known = self.find_config(|config| config.id == candidate.config.id);
        if known.is_none_or(|known| known.location() != candidate.config.location()) {
            // The share's previous location may still be mounted there.
            RemovedStorage(Some(mount_point.clone())).release().await?;
        }
        self.mount(mount_point, share, candidate.secret).await?;
        let (name, replaced) = self.register(candidate)?;
        release_or_log(replaced).await;
        Ok(name)
    }

    async fn mount(
        &self,
        mount_point: &MountPoint,
        share: &Share,
        secret: Option<&str>,
    ) -> Result<(), StorageError> {
        let staged = self.secrets.stage(secret.unwrap_or_default())?;
        let (mount_point, share) = (mount_point.clone(), share.clone());
        Ok(spawn_blocking_thread(move || mount_point.ensure_mounted(&share, staged.path())).await??)
    }

    /// Adds an RBD pool and returns its name. For a pool that is already attached, this replaces the monitors,
    /// user and key.
    pub async fn attach_ceph(&self, request: AttachCeph) -> Result<String, StorageError> {
        let settings = CephSettings::from_request(&request)?;
        let (pool, status) = self.verify_ceph(&settings).await?;
        let name = request.name.unwrap_or_else(|| pool.pool.clone());
        self.register_ceph(
            layout::unique_name(name, &BTreeSet::new()),
            pool,
            status,
            &settings.key,
        )
    }

    /// Replaces a Ceph storage pool's key with the one in `text`, if that works.
    pub async fn replace_ceph_key(&self, name: &str, text: &str) -> Result<(), StorageError> {
        let known = self.find_config(|config| config.name == name);
        let Some(StorageConfig {
            id, ceph: Some(pool), ..
        }) = known
        else {
            return Err(StorageError::NotCeph {
                name: name.to_owned(),
            });
        };
        let settings = CephSettings {
            key: CephKey::find(text, &pool.user)?,
            fsid: Some(pool.fsid),
            monitors: pool.monitors,
            pool: pool.pool,
            user: pool.user,
        };
        let (pool, status) = self.verify_ceph(&settings).await?;
        if status.storage_id != id {
            return Err(StorageError::Ceph {
                pool: pool.pool,
                error: AttachError::OtherPool,
            });
        }
        self.register_ceph(name.to_owned(), pool, status, &settings.key)
            .map(drop)
    }

    async fn verify_ceph(&self, settings: &CephSettings) -> Result<(CephPool, PoolStatus), StorageError> {
        let unusable = |error| StorageError::Ceph {
            pool: settings.pool.clone(),
            error,
        };
        ceph::install_client().await.map_err(unusable)?;
        let (staged, to_verify) = (self.secrets.stage(settings.key.expose())?, settings.clone());
        let verified = spawn_blocking_thread(move || ceph::verify(&to_verify, staged.path())).await?;
        verified.map_err(unusable)
    }

    fn register_ceph(
        &self,
        name: String,
        pool: CephPool,
        status: PoolStatus,
        key: &CephKey,
    ) -> Result<String, StorageError> {
        let id = status.storage_id;
        let config = StorageConfig {
            id,
            name,
            path: format!("rbd:{}", pool.pool).into(),
            share: None,
            disk: None,
            is_default: false,
            is_evacuated: false,
            ceph: Some(CephPool {
                key_file: self.secrets.ceph_key(id, &pool.user),
                ..pool
            }),
        };
        let candidate = Candidate {
            config,
            fallback_name: None,
            secret: Some(key.expose()),
            measurement: status.into(),
        };
        self.register(candidate).map(|(name, _)| name)
    }

    /// Makes a storage pool the default, or the local disk for `None`.
    pub fn set_default(&self, name: Option<&str>) -> Result<(), StorageError> {
        if let Some(name) = name.map(str::to_owned) {
            let Some(config) = self.find_config(|config| config.name == name) else {
                return Err(StorageError::Unknown { name });
            };

            let is_smb = config
                .share
                .is_some_and(|share| share.protocol == ShareProtocol::Smb);
            if is_smb || config.ceph.is_some() {
                return Err(StorageError::UnfitForDefault { name });
            }
            if config.is_evacuated {
                return Err(StorageError::Evacuated { name });
            }
        }

        self.update_configs(|config| config.is_default = Some(config.name.as_str()) == name)
    }

    /// Applies `change` to each storage pool, unless the result cannot be saved.
    pub(super) fn update_configs(&self, change: impl Fn(&mut StorageConfig)) -> Result<(), StorageError> {
        let mut entries = self.entries();
        let mut configs: Vec<_> = entries.iter().map(|entry| entry.config.clone()).collect();
        configs.iter_mut().for_each(change);

        if let Some(config_file) = &self.config_file {
            config_file.save(&configs)?;
        }
        for (entry, config) in entries.iter_mut().zip(configs) {
            entry.config = config;
        }
        Ok(())
    }

    /// Removes a storage pool and its secret from this host. Its data is left intact, so it can be added
    /// again.
    pub fn remove(&self, name: &str) -> Result<RemovedStorage, StorageError> {
        let mut entries = self.entries();
        let Some(index) = entries.iter().position(|entry| entry.config.name == name) else {
            return Ok(RemovedStorage(None));
        };
        let removed = entries.remove(index);
        if let Err(error) = self.save(&entries) {
            entries.insert(index, removed);
            return Err(error.into());
        }
        SecretStore::remove(&self.secret_path(&removed.config));
        tracing::info!(storage = name, "removed a storage pool");
        Ok(RemovedStorage(removed.config.mount_point()))
    }

    pub(super) async fn prepare(
        &self,
        path: &Path,
        name: String,
    ) -> Result<PreparedStorage, UnsuitableDirectory> {
        let name = layout::unique_name(name, &names_except(&self.entries(), None));
        let path = path.to_owned();
        let prepared = spawn_blocking_thread(move || layout::prepare(&path, &name));
        match tokio::time::timeout(PREPARE_TIMEOUT, prepared).await {
            Ok(Ok(prepared)) => prepared,
            Ok(Err(_)) | Err(_) => Err(UnsuitableDirectory::UNRESPONSIVE),
        }
    }

    /// Saves a storage pool in place of any with the same ID. Returns its name, and what is left of the
    /// replaced one.
    pub(super) fn register(
        &self,
        candidate: Candidate<'_>,
    ) -> Result<(String, RemovedStorage), StorageError> {
        let Candidate {
            mut config,
            fallback_name,
            secret,
            measurement,
        } = candidate;
        let (now, mut entries) = (Instant::now(), self.entries());
        check_not_duplicate(&entries, &config, now)?;
        let index = entries.iter().position(|entry| entry.config.id == config.id);
        if let Some(existing) = index.and_then(|index| entries.get(index)) {
            config.name.clone_from(&existing.config.name);
            config.is_default = existing.config.is_default;
            config.is_evacuated = existing.config.is_evacuated;
        } else if entries.len() >= STORAGES_MAX {
            return Err(StorageError::TooMany);
        }
        let taken = names_except(&entries, Some(config.id));
        if taken.contains(&config.name) {
            config.name = layout::unique_name(fallback_name.unwrap_or(config.name), &taken);
        }
        let secret_path = self.secret_path(&config);
        if let Some(secret) = secret {
            self.secrets.save(&secret_path, secret)?;
        }
        let (name, path) = (config.name.clone(), config.path.clone());
        let replaced = index.map(|index| entries.remove(index));
        entries.push(StorageEntry::verified(config, measurement, now));
        if let Err(error) = self.save(&entries) {
            entries.pop();
            if replaced.is_none() {
                SecretStore::remove(&secret_path);
            }
            entries.extend(replaced);
            return Err(error.into());
        }
        tracing::info!(storage = name, "added a storage pool");
        let replaced = replaced.map(|entry| entry.config);
        let old_secret = replaced.as_ref().map(|old| self.secret_path(old));
        if let Some(old_secret) = old_secret.filter(|old| secret.is_none() || *old != secret_path) {
            SecretStore::remove(&old_secret);
        }
        let old_mount = replaced
            .filter(|old| old.path != path)
            .and_then(|old| old.mount_point());
        Ok((name, RemovedStorage(old_mount)))
    }
}

/// Refuses a directory or share whose storage pool is available at another location. If that location is
/// unavailable, the storage pool has moved.
fn check_not_duplicate(
    entries: &[StorageEntry],
    config: &StorageConfig,
    now: Instant,
) -> Result<(), StorageError> {
    let original = entries.iter().find(|entry| {
        entry.config.id == config.id
            && entry.config.location() != config.location()
            && entry.problem(now).is_none()
    });
    match original {
        Some(original) if config.ceph.is_none() => Err(StorageError::Unsuitable {
            path: config.location(),
            unfit: UnsuitableDirectory::duplicate_of(&original.config.location()),
        }),
        _ => Ok(()),
    }
}

fn names_except(entries: &[StorageEntry], id: Option<Uuid>) -> BTreeSet<String> {
    let others = entries.iter().filter(|entry| Some(entry.config.id) != id);
    others.map(|entry| entry.config.name.clone()).collect()
}

pub(super) async fn release_or_log(storage: RemovedStorage) {
    if let Err(error) = storage.release().await {
        tracing::warn!(%error, "an unused share stays mounted");
    }
}
