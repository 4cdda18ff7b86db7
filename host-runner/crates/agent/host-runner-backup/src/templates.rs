//! The desktop apps' templates, which a host keeps only for the pool's backup.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;

use api::{DesktopTemplates, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::{BackupError, BackupManager, lock};
use crate::sys::clock::now;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// State file with the templates that desktop apps have uploaded.
const TEMPLATES_FILE: &str = "backups-templates.json";
/// Maximum number of desktops whose templates are stored. The one with the oldest upload is evicted first.
const DESKTOPS_MAX: usize = 20;
/// Maximum number of templates per desktop.
const TEMPLATES_MAX: usize = 200;

/// The last upload from one desktop.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TemplateUpload {
    #[serde(rename = "told_at")]
    uploaded_at: Timestamp,
    templates: Vec<Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct TemplatesByDesktop {
    version: u32,
    desktops: BTreeMap<Uuid, TemplateUpload>,
}

/// Templates uploaded by desktop apps.
#[derive(Debug)]
pub struct TemplateStore {
    file: StateFile<TemplatesByDesktop>,
    cached: Mutex<TemplatesByDesktop>,
}

impl TemplateStore {
    /// Loads the templates from the state directory.
    pub fn open(state_dir: &Path) -> Self {
        // Desktops send their templates again whenever they connect.
        let file = StateFile::declare(
            state_dir.join(TEMPLATES_FILE),
            1,
            OnCorruption::Discard,
            BackupClass::Saved(api::PoolBackupPart::Templates),
        );
        Self {
            cached: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    /// Replaces the templates of one desktop.
    pub fn replace(&self, request: DesktopTemplates) -> Result<(), BackupError> {
        if request.templates.len() > TEMPLATES_MAX {
            return Err(BackupError::InvalidField {
                field: "templates",
                rule: format!("must have at most {TEMPLATES_MAX} entries"),
            });
        }
        let mut desktops = lock(&self.cached);
        let mut changed = desktops.clone();
        changed.version = 1;
        let upload = TemplateUpload {
            uploaded_at: now(),
            templates: request.templates,
        };
        changed.desktops.insert(request.desktop, upload);
        while changed.desktops.len() > DESKTOPS_MAX {
            let oldest = changed
                .desktops
                .iter()
                .min_by_key(|(_, upload)| upload.uploaded_at);
            let Some(oldest) = oldest.map(|(desktop, _)| *desktop) else {
                break;
            };
            changed.desktops.remove(&oldest);
        }
        self.file.save(&changed)?;
        *desktops = changed;
        Ok(())
    }

    /// Returns the templates of all desktops, deduplicated by ID.
    pub fn all(&self) -> Vec<Value> {
        let desktops = lock(&self.cached);
        let mut all: BTreeMap<String, Value> = BTreeMap::new();
        for template in desktops.desktops.values().flat_map(|upload| &upload.templates) {
            let id = template.get("id").and_then(Value::as_str).unwrap_or_default();
            all.insert(id.to_owned(), template.clone());
        }
        all.into_values().collect()
    }
}

impl BackupManager {
    /// Stores a desktop's templates for the pool's backup.
    pub fn store_templates(&self, request: DesktopTemplates) -> Result<(), BackupError> {
        self.templates.replace(request)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn upload_replaces_only_that_desktops_templates() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = [Uuid::now_v7(), Uuid::now_v7()];
        let upload = |desktop: Uuid, ids: &[&str]| {
            let templates = ids.iter().map(|id| json!({"id": id})).collect();
            TemplateStore::open(dir.path()).replace(DesktopTemplates { desktop, templates })
        };
        upload(first, &["a", "b"]).unwrap();
        upload(second, &["c"]).unwrap();
        upload(first, &["b"]).unwrap();
        let all = TemplateStore::open(dir.path()).all();
        assert_eq!(all, [json!({"id": "b"}), json!({"id": "c"})]);
        assert!(upload(first, &["x"; TEMPLATES_MAX + 1]).is_err());
        for _ in 0..DESKTOPS_MAX {
            upload(Uuid::now_v7(), &["d"]).unwrap();
        }
        assert!(
            !TemplateStore::open(dir.path())
                .all()
                .contains(&json!({"id": "c"}))
        );
    }
}
