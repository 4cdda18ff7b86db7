//! Several pools in one window. Each has its own [`App`], and so its own database, sessions and sync loop.
//!
//! ```text
//! DATA/millpond.sqlite             the first pool, and the settings of the window
//!      pool-name                   its name, once it has been renamed
//!      pools/ID/millpond.sqlite    a further pool
//!               pool-name          its name; a directory without one is not a pool
//! ```

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use api::POOL_TEXT_CHARS_MAX;
use uuid::Uuid;

use super::App;
use crate::dial::Dialer;
use crate::dial::serving_host::ServingHost;
use crate::error::AppError;
use crate::history::{History, HistoryError};
use crate::sessions::boundaries::PoolBoundaries;

/// Id of the pool that every installation has.
pub const FIRST_POOL: Uuid = Uuid::nil();

const NAME_FILE: &str = "pool-name";
const POOLS_DIR: &str = "pools";

/// The registry of the app's pools.
pub struct Pools {
    data_dir: PathBuf,
    pub(crate) dialer: Arc<dyn Dialer>,
    /// Set in the web console.
    pub(crate) serving_host: Option<Arc<ServingHost>>,
    pub(crate) boundaries: Arc<PoolBoundaries>,
    /// Spawns the background tasks of a pool's backend, also for a pool that is created later.
    pub(super) spawn_background: fn(&Arc<App>),
    /// The first pool's database.
    pub(crate) settings: History,
    /// Weak, because the first pool's backend is the handle by which the program owns all of this.
    first: OnceLock<Weak<App>>,
    /// Oldest first. Emptied at shutdown.
    further: Mutex<Vec<Arc<App>>>,
    /// Serializes creating, renaming and forgetting.
    changes: tokio::sync::Mutex<()>,
}

impl Pools {
    /// Starts the backends of all pools in `data_dir`, and returns that of the first.
    pub(crate) async fn start(
        data_dir: &Path,
        dialer: Arc<dyn Dialer>,
        serving_host: Option<Arc<ServingHost>>,
        spawn_background: fn(&Arc<App>),
    ) -> Result<Arc<App>, HistoryError> {
        let history = History::open(data_dir).await?;
        let pools = Arc::new(Self {
            data_dir: data_dir.to_owned(),
            dialer,
            serving_host,
            boundaries: Arc::default(),
            spawn_background,
            settings: history.clone(),
            first: OnceLock::new(),
            further: Mutex::default(),
            changes: tokio::sync::Mutex::default(),
        });
        let first = App::start_pool(&pools, FIRST_POOL, history).await?;
        pools.first.get_or_init(|| Arc::downgrade(&first));
        for id in pools.stored_ids() {
            if let Err(error) = pools.start_further(id).await {
                first.shut_down().await;
                return Err(error);
            }
        }
        Ok(first)
    }

    fn stored_ids(&self) -> Vec<Uuid> {
        let entries = std::fs::read_dir(self.data_dir.join(POOLS_DIR))
            .into_iter()
            .flatten()
            .flatten();
        let mut ids: Vec<Uuid> = entries
            .filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok())
            .filter(|id| *id != FIRST_POOL && self.name(*id).is_some())
            .collect();
        ids.sort();
        ids
    }

    async fn start_further(self: &Arc<Self>, id: Uuid) -> Result<(), HistoryError> {
        let history = History::open(&self.dir(id)).await?;
        let app = App::start_pool(self, id, history).await?;
        self.further().push(app);
        Ok(())
    }

    fn further(&self) -> MutexGuard<'_, Vec<Arc<App>>> {
        self.further.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the data directory of a pool.
    pub(crate) fn dir(&self, id: Uuid) -> PathBuf {
        if id == FIRST_POOL {
            return self.data_dir.clone();
        }
        self.data_dir.join(POOLS_DIR).join(id.to_string())
    }

    /// Returns the backends of all pools, the first pool's first.
    pub(crate) fn all(&self) -> Vec<Arc<App>> {
        let first = self.first.get().and_then(Weak::upgrade);
        first.into_iter().chain(self.further().clone()).collect()
    }

    /// Returns the backend of a pool.
    pub fn get(&self, id: Uuid) -> Result<Arc<App>, AppError> {
        let found = self.all().into_iter().find(|app| app.pool_id() == id);
        found.ok_or(AppError::UnknownPool)
    }

    pub(crate) fn name(&self, id: Uuid) -> Option<String> {
        std::fs::read_to_string(self.dir(id).join(NAME_FILE)).ok()
    }

    /// Creates a pool without hosts, and returns its id.
    pub(crate) async fn create(self: &Arc<Self>, name: &str) -> Result<Uuid, AppError> {
        let _guard = self.changes.lock().await;
        let id = Uuid::now_v7();
        let name = self.check_name(id, name)?;
        self.start_further(id).await?;
        if let Err(error) = self.write_name(id, name) {
            self.discard(id).await;
            return Err(error);
        }
        Ok(id)
    }

    pub(crate) async fn rename(&self, id: Uuid, name: &str) -> Result<(), AppError> {
        let _guard = self.changes.lock().await;
        self.get(id)?;
        self.write_name(id, self.check_name(id, name)?)
    }

    /// Deletes what this app knows of a pool. Nothing changes on its hosts.
    pub(crate) async fn forget(&self, id: Uuid) -> Result<(), AppError> {
        let _guard = self.changes.lock().await;
        if self.get(id)?.pool_id() == FIRST_POOL {
            return Err(AppError::CannotForgetFirstPool);
        }
        let path = self.dir(id).join(NAME_FILE);
        std::fs::remove_file(&path).map_err(|err| AppError::file("remove", path, err))?;
        self.discard(id).await;
        Ok(())
    }

    async fn discard(&self, id: Uuid) {
        if let Ok(app) = self.get(id) {
            self.further().retain(|other| other.pool_id() != id);
            app.shut_down_pool().await;
        }
        if let Err(error) = tokio::fs::remove_dir_all(self.dir(id)).await {
            tracing::warn!(pool = %id, %error, "cannot remove the data of a forgotten pool");
        }
    }

    /// Returns the name without surrounding blanks.
    fn check_name<'a>(&self, id: Uuid, name: &'a str) -> Result<&'a str, AppError> {
        let name = name.trim();
        if name.is_empty() || name.chars().count() > POOL_TEXT_CHARS_MAX || name.contains(char::is_control) {
            let rule = "must be 1 to 100 characters on one line";
            return Err(AppError::InvalidText { field: "name", rule });
        }
        let others = self.all().into_iter().filter(|app| app.pool_id() != id);
        let mut taken = others.filter_map(|app| self.name(app.pool_id()));
        if taken.any(|taken| taken.to_lowercase() == name.to_lowercase()) {
            return Err(AppError::PoolNameTaken {
                name: name.to_owned(),
            });
        }
        Ok(name)
    }

    fn write_name(&self, id: Uuid, name: &str) -> Result<(), AppError> {
        let (dir, path) = (self.dir(id), self.dir(id).join(NAME_FILE));
        let write = || -> std::io::Result<()> {
            let mut staged = tempfile::NamedTempFile::new_in(&dir)?;
            staged.write_all(name.as_bytes())?;
            staged.as_file().sync_all()?;
            staged.persist(&path).map(drop).map_err(|err| err.error)
        };
        write().map_err(|err| AppError::file("write", &path, err))
    }

    /// Shuts down every pool but the first.
    pub(crate) async fn shut_down_further(&self) {
        let _guard = self.changes.lock().await;
        let further = std::mem::take(&mut *self.further());
        for app in further {
            app.shut_down_pool().await;
        }
    }
}
