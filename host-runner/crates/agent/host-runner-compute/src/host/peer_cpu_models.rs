//! The CPU models that the pool's other hosts have announced.
//!
//! They are persisted, so that a host that is powered off still counts when a guest's model is chosen.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use uuid::Uuid;

use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "peer-cpu-models.json";
/// Limits for what a peer announces. QEMU 10 has about 200 models.
const MODELS_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 64;

type ModelsByHost = BTreeMap<Uuid, Vec<String>>;

#[derive(Debug)]
pub struct PeerCpuModels {
    file: StateFile<ModelsByHost>,
    models: Mutex<ModelsByHost>,
}

impl PeerCpuModels {
    pub fn load(state_dir: &Path) -> Self {
        let file = StateFile::declare(
            state_dir.join(FILE_NAME),
            1,
            OnCorruption::Discard,
            BackupClass::Derived,
        );
        let models = Mutex::new(file.load_or_log().unwrap_or_default());
        Self { file, models }
    }

    /// Records a host's models. A host that announces none does not restrict the choice.
    pub fn record(&self, host: Uuid, mut announced: Vec<String>) {
        announced.retain(|model| model.len() <= NAME_BYTES_MAX);
        announced.truncate(MODELS_MAX);
        let mut models = self.models.lock().unwrap_or_else(PoisonError::into_inner);
        if *models.entry(host).or_default() == announced {
            return;
        }
        models.insert(host, announced);
        if let Err(error) = self.file.save(&models) {
            tracing::warn!(%error, "cannot persist the CPU models of the other hosts");
        }
    }

    /// Returns the models of each host that is still a member of the pool.
    pub fn of_members(&self, is_member: impl Fn(Uuid) -> bool) -> Vec<Vec<String>> {
        let models = self.models.lock().unwrap_or_else(PoisonError::into_inner);
        models
            .iter()
            .filter(|(host, models)| is_member(**host) && !models.is_empty())
            .map(|(_, models)| models.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_of_members_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let [member, emulating, removed] = [1, 2, 3].map(Uuid::from_u128);
        let peers = PeerCpuModels::load(dir.path());
        peers.record(member, vec!["EPYC-v3".into(), "x".repeat(100)]);
        peers.record(emulating, Vec::new());
        peers.record(removed, vec!["Haswell-v4".into()]);
        let reloaded = PeerCpuModels::load(dir.path());
        assert_eq!(reloaded.of_members(|host| host != removed), [["EPYC-v3"]]);
    }
}
