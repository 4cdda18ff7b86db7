//! Looks up the volumes that a container image declares, without pulling it.

use std::time::Duration;

use api::{ApiError, ContainerSettings, ErrorCode};

use super::ImageStore;
use crate::sys::fs::file_error;

/// Well within the time limit of the request that waits for the answer.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

impl ImageStore {
    /// Returns the paths of the volumes of this host's version of an image, or else of the registry's.
    #[doc(hidden)]
    pub async fn declared_volumes(&self, name: &str) -> Result<Vec<String>, ApiError> {
        let settings = match self.describe(name).await {
            Ok(boot) => boot.container.map(|image| image.settings).unwrap_or_default(),
            Err(_) if api::is_pullable_image(name) => self.settings_in_registry(name).await?,
            Err(error) => return Err(error.to_api()),
        };
        Ok(settings.volumes.into_keys().collect())
    }

    async fn settings_in_registry(&self, name: &str) -> Result<ContainerSettings, ApiError> {
        let registries = self.registries().access()?;
        let parent = std::env::temp_dir();
        let dir = tempfile::tempdir_in(&parent)
            .map_err(|err| file_error("create a directory in", &parent)(err).to_api())?;

        let pull = Box::pin(registries.pull_settings(name, dir.path()));
        match tokio::time::timeout(REGISTRY_TIMEOUT, pull).await {
            Ok(settings) => settings.map_err(|error| error.to_api()),
            Err(_) => Err(ApiError::new(
                ErrorCode::PullFailed,
                "the registry does not respond",
            )),
        }
    }
}
