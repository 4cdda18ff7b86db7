//! This host's copy of the pool's settings for container registries, in `STATE/registries.json`, and of its proxy.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use api::{ApiError, ErrorCode, ProxySettings, Registry};
use container_image::RegistryAccess;
use http_client::FallbackProxy;
use pki::pem_repair::repair_authority;
use serde::{Deserialize, Serialize};

use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const REGISTRIES_MAX: usize = 64;

#[derive(Debug, Default, Serialize, Deserialize)]
struct StoredRegistries {
    registries: Vec<Registry>,
}

/// Every call reads or writes the file.
#[derive(Debug)]
pub struct RegistryStore {
    file: StateFile<StoredRegistries>,
    writer: Mutex<()>,
    proxy: Mutex<Option<ProxySettings>>,
}

impl RegistryStore {
    pub(super) fn new(state_dir: &Path) -> Self {
        let store = Self {
            file: StateFile::declare(
                state_dir.join("registries.json"),
                1,
                OnCorruption::SetAside,
                BackupClass::Saved(api::PoolBackupPart::Registries),
            ),
            writer: Mutex::default(),
            proxy: Mutex::default(),
        };
        if let Err(error) = store.repair_authorities() {
            tracing::warn!(%error, "cannot repair the certificates of the container registries");
        }
        store
    }

    /// Releases up to 0.4.0 have stored the certificates as they were pasted.
    fn repair_authorities(&self) -> Result<(), ApiError> {
        for mut registry in self.list()? {
            if registry.ca_certificate.as_mut().is_some_and(repair_authority) {
                self.set(&registry.name.clone(), Some(registry))?;
            }
        }
        Ok(())
    }

    /// Returns the pool's proxy, with its password.
    pub fn proxy(&self) -> Option<ProxySettings> {
        self.proxy.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes over the pool's proxy, which is stored among the pool's records.
    pub fn set_proxy(&self, proxy: Option<ProxySettings>) {
        *self.proxy.lock().unwrap_or_else(PoisonError::into_inner) = proxy;
    }

    /// Returns the pool's proxy if this host is to use it.
    pub(super) fn proxy_for_host(&self) -> Option<FallbackProxy> {
        super::proxy::resolve(&self.proxy()?).ok()?.unless_overridden()
    }

    pub(super) fn access(&self) -> Result<RegistryAccess, ApiError> {
        Ok(RegistryAccess {
            registries: self.list()?,
            proxy: self.proxy_for_host(),
        })
    }

    /// Returns the settings with their passwords, sorted by name.
    pub fn list(&self) -> Result<Vec<Registry>, ApiError> {
        Ok(self
            .file
            .load()
            .map_err(|error| error.to_api())?
            .unwrap_or_default()
            .registries)
    }

    /// Returns whether a pull of this container image would log in. Unreadable settings may hold a login.
    pub(super) fn has_login_for(&self, image: &str) -> bool {
        match self.list() {
            Ok(registries) => container_image::pull_logs_in(image, &registries),
            Err(_) => true,
        }
    }

    /// Replaces a registry's settings, or removes them. An unchanged user keeps the password if none is given.
    pub fn set(&self, name: &str, settings: Option<Registry>) -> Result<(), ApiError> {
        let invalid = |problem| ApiError::new(ErrorCode::MalformedRequest, problem);
        let _writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut previous, mut registries): (Vec<_>, Vec<_>) =
            self.list()?.into_iter().partition(|other| other.name == name);
        if let Some(mut registry) = settings {
            let previous = previous.pop_if(|previous| previous.user == registry.user);
            registry.password = registry.password.or_else(|| previous?.password);
            name.clone_into(&mut registry.name);
            container_image::check_registry(&registry).map_err(invalid)?;
            if registries.len() >= REGISTRIES_MAX {
                return Err(invalid(format!(
                    "a pool can have settings for at most {REGISTRIES_MAX} registries; remove one"
                )));
            }
            registries.push(registry);
            registries.sort_by(|a, b| a.name.cmp(&b.name));
        }
        self.file
            .save(&StoredRegistries { registries })
            .map_err(|error| error.to_api())
    }
}
