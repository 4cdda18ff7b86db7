//! What a host remembers about its notifications, so that a restart neither repeats nor loses one.

use api::NotificationTarget;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::alerts::SentAlert;
use super::outbox::Outbox;

/// The content of `notifications.json`. Has secrets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredState {
    pub(super) version: u32,
    /// The default target that a release up to 0.4.0 has stored here. Empty once it is in the pool's list.
    #[serde(flatten)]
    pub(super) inherited_target: NotificationTarget,
    /// The alerts that such a release has sent to that target.
    #[serde(default, skip_serializing, deserialize_with = "deserialize_known")]
    told: Vec<SentAlert>,
    #[serde(
        rename = "other_targets",
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "deserialize_known"
    )]
    targets: Vec<TargetState>,
    #[serde(default, deserialize_with = "deserialize_outbox")]
    pub(super) outbox: Outbox,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TargetState {
    address: String,
    #[serde(deserialize_with = "deserialize_known")]
    sent: Vec<SentAlert>,
}

impl StoredState {
    /// Files the alerts of the inherited target under its address, so that none is sent again.
    pub(super) fn upgrade(&mut self) {
        let told = std::mem::take(&mut self.told);
        if let Some(address) = self.inherited_target.target.clone()
            && !told.is_empty()
        {
            self.set_sent(&address, told);
        }
    }

    /// Returns the alerts that an address has received and that are not resolved yet.
    pub(super) fn sent(&self, address: &str) -> &[SentAlert] {
        let target = self.targets.iter().find(|target| target.address == address);
        target.map_or(&[], |target| &target.sent)
    }

    pub(super) fn set_sent(&mut self, address: &str, sent: Vec<SentAlert>) {
        self.targets.retain(|target| target.address != address);

        if !sent.is_empty() {
            let address = address.to_owned();
            self.targets.push(TargetState { address, sent });
        }
    }

    pub(super) fn all_sent_mut(&mut self) -> impl Iterator<Item = &mut SentAlert> {
        self.targets.iter_mut().flat_map(|target| &mut target.sent)
    }

    /// Forgets the alerts of the pool's former targets, and returns whether there were any.
    pub(super) fn retain_targets(&mut self, is_current: impl Fn(&str) -> bool) -> bool {
        let count = self.targets.len();
        self.targets.retain(|target| is_current(&target.address));
        self.targets.len() < count
    }
}

/// Skips the items that another version wrote in a different format, rather than making the whole file unreadable.
fn deserialize_known<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let values = Vec::<serde_json::Value>::deserialize(deserializer)?;
    Ok(values
        .into_iter()
        .filter_map(|value| serde_json::from_value(value).ok())
        .collect())
}

fn deserialize_outbox<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Outbox, D::Error> {
    deserialize_known(deserializer).map(Outbox)
}
