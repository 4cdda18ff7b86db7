//! Binds each CD of an instance to the version of its image that was inserted.
//!
//! Whoever has the instance can read its CDs. An image that later takes the same name may be private.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::record::InstanceRecord;

/// Key of the [`CdBindings`] in [`InstanceRecord::hardware`].
const BINDINGS_KEY: &str = "cds";

/// The digest of each inserted image, by its name.
pub type CdBindings = BTreeMap<String, String>;

/// Reads the bindings from the stored hardware of a record or a manifest.
pub fn cd_bindings(hardware: &BTreeMap<String, Value>) -> CdBindings {
    let stored = hardware.get(BINDINGS_KEY);
    stored
        .and_then(|stored| CdBindings::deserialize(stored).ok())
        .unwrap_or_default()
}

impl InstanceRecord {
    /// Returns the images in the drives, and those that wait for the next start. The instance's own image has its own
    /// binding.
    pub fn inserted_cds(&self) -> BTreeSet<&str> {
        let pending = self.intent.pending_hardware.iter();
        let pending = pending.flat_map(|config| config.hardware.cd_images());
        let all = self.spec.hardware().cd_images().chain(pending);
        all.filter(|name| *name != self.spec.image).collect()
    }

    pub fn cd_bindings(&self) -> CdBindings {
        cd_bindings(&self.hardware)
    }

    /// Stores those of `bindings` whose CD is inserted.
    pub fn bind_cds(&mut self, mut bindings: CdBindings) {
        let inserted = self.inserted_cds();
        bindings.retain(|name, _| inserted.contains(name.as_str()));

        if bindings.is_empty() {
            self.hardware.remove(BINDINGS_KEY);
        } else {
            self.hardware.insert(BINDINGS_KEY.to_owned(), json!(bindings));
        }
    }
}
