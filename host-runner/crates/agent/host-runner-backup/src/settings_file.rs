//! Stores the backup settings. They contain the repository password, so a spare copy is kept and they are
//! never replaced by defaults.

use std::path::Path;

use super::settings::{BackupSettings, VERSION};
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

pub const FILE: &str = "backups.json";
const SPARE_FILE: &str = "backups-spare.json";

const REMEDY: &str = "rename or remove the file, and the agent continues from backups-spare.json. If that is missing too, enable backups with a new target; \
                      the existing backups can still be opened with the recovery key";
const SPARE_REMEDY: &str = "rename or remove the file and enable backups with a new target; the existing backups can still be opened with the recovery key";

/// `backups.json` and its spare copy.
#[derive(Debug)]
pub struct SettingsFile {
    main: StateFile<BackupSettings>,
    spare: StateFile<BackupSettings>,
}

impl SettingsFile {
    pub fn new(state_dir: &Path) -> Self {
        let file = |name, remedy| {
            StateFile::declare(
                state_dir.join(name),
                VERSION,
                OnCorruption::Fail { remedy },
                BackupClass::Saved(api::PoolBackupPart::HostBackupJobs),
            )
        };
        Self {
            main: file(FILE, REMEDY),
            spare: file(SPARE_FILE, SPARE_REMEDY),
        }
    }

    /// Reads the settings. Only a host that has neither file gets new ones.
    pub fn load(&self) -> Result<BackupSettings, FileError> {
        if let Some(settings) = self.main.load()? {
            return Ok(settings);
        }
        let spare = self.spare.load()?;
        if spare.is_some() {
            tracing::warn!("{FILE} is missing; continuing from {SPARE_FILE}");
        }
        Ok(spare.unwrap_or_else(BackupSettings::with_new_password))
    }

    /// Writes the settings, and the spare copy if the configuration has changed.
    pub fn save(&self, settings: &BackupSettings) -> Result<(), FileError> {
        self.main.save(settings)?;
        let configuration = settings.configuration();
        if self.spare.load().ok().flatten().as_ref() != Some(&configuration)
            && let Err(error) = self.spare.save(&configuration)
        {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot update the spare copy of the backup settings");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::settings::{OwnRepository, RepositoryState, TargetConfig};

    fn saved_settings() -> (tempfile::TempDir, SettingsFile, BackupSettings) {
        let dir = tempfile::tempdir().unwrap();
        let file = SettingsFile::new(dir.path());
        let settings = file.load().unwrap();
        file.save(&settings).unwrap();
        (dir, file, settings)
    }

    #[test]
    fn settings_survive_a_restart() {
        let (_dir, file, settings) = saved_settings();
        assert!(settings.password.len() >= 32);
        assert_eq!(file.load().unwrap(), settings);
    }

    #[test]
    fn first_of_several_repositories_is_where_0_4_0_reads_it() {
        let (dir, file, mut settings) = saved_settings();
        for (folder, sequence) in [("/a", 1), ("/b", 2)] {
            let mut state = RepositoryState::default();
            state.instances.entry(uuid::Uuid::nil()).or_default().sequence = sequence;
            let config = TargetConfig::from_job(&crate::job_rules::tests::job(1, folder));
            settings.repositories.push(OwnRepository { config, state });
        }
        file.save(&settings).unwrap();
        assert_eq!(file.load().unwrap(), settings);

        let stored: serde_json::Value =
            serde_json::from_slice(&fs::read(dir.path().join(FILE)).unwrap()).unwrap();
        assert_eq!(stored["job_target"]["destination"]["folder"], "/a");
        assert_eq!(stored["stands"][uuid::Uuid::nil().to_string()]["sequence"], 1);

        fs::remove_file(dir.path().join(FILE)).unwrap();
        assert_eq!(
            file.load().unwrap().repositories.len(),
            2,
            "the spare copy has both"
        );
    }

    #[test]
    fn corruption_never_yields_a_new_password() {
        let (dir, file, settings) = saved_settings();
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(file.load().is_err());
        fs::remove_file(dir.path().join(FILE)).unwrap();
        assert_eq!(file.load().unwrap().password, settings.password);
        fs::write(dir.path().join(SPARE_FILE), "").unwrap();
        assert!(file.load().is_err());
    }

    #[test]
    fn loads_file_that_predates_integrity_checks() {
        let dir = tempfile::tempdir().unwrap();
        let released = r#"{"version": 1, "password": "secret",
            "keep": {"folder": "/mnt/nas", "every_hours": 24, "daily": 7, "weekly": 0, "monthly": 0, "recovery_key": "key"}, "begun_at": "2026-12-20T08:00:00Z",
            "tidied_at": "2026-12-20T08:00:00Z", "known": null, "is_on_own_disk": false,
            "stands": {"0198c0de-0000-7000-8000-000000000001": {"taken_at": null, "added": 1, "size": 2, "is_due": true, "problem": null}},
            "returning": [{"id": "0198c0de-0000-7000-8000-000000000001", "name": "web", "backup": "c0ffee", "source": null, "new_name": null,
                "as_it_was": false, "asked_at": "2026-12-20T08:00:00Z", "agents": 0, "before": null, "has_way": false, "problem": null}]}"#;
        fs::write(dir.path().join(FILE), released).unwrap();
        let settings = SettingsFile::new(dir.path()).load().unwrap();
        assert_eq!(
            (
                settings.password.as_str(),
                settings.repositories[0].state.instances.len(),
                settings.restore_queue.len()
            ),
            ("secret", 1, 1)
        );
    }
}
