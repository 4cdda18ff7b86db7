//! The pool's settings for the sources of images: container registries and the proxy.
//!
//! A host keeps using `registries.json`, which follows the pool's records. What it had there before it shared them
//! becomes the pool's setting for hosts that have none, and is overwritten only by a user's edit.

use api::{ApiError, PROXY_RECORD, PoolRecord, ProxySettings, REGISTRY_RECORDS, Registry};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::PoolImages;
use crate::cluster::records::INHERITED_VERSION;
use crate::images::proxy;

/// A removal stays on record, so that a host that was down does not bring its own copy back.
#[derive(Debug, Serialize, Deserialize)]
struct RegistryRecord {
    settings: Option<Registry>,
}

impl PoolImages {
    /// Replaces the pool's settings for a registry, or removes them.
    pub async fn set_registry(&self, name: &str, settings: Option<Registry>) -> Result<(), ApiError> {
        let _permit = self.publishing.acquire().await;

        // The store checks the settings, and completes them with the password that it has.
        let subject = name.to_owned();
        let stored = self.with_store(move |store| {
            let registries = store.registries();
            Ok(registries
                .set(&subject, settings)
                .and_then(|()| registries.list()))
        });
        let settings = stored.await??.into_iter().find(|registry| registry.name == name);

        let key = format!("{REGISTRY_RECORDS}{name}");
        self.mesh
            .publish(vec![
                self.mesh.records.edit(&key, json!(RegistryRecord { settings })),
            ])
            .await
    }

    /// Returns the pool's proxy, with its password.
    pub fn proxy(&self) -> Option<ProxySettings> {
        self.mesh.records.get(PROXY_RECORD)
    }

    /// Replaces or removes the pool's proxy.
    pub async fn set_proxy(&self, mut settings: Option<ProxySettings>) -> Result<(), ApiError> {
        if let Some(settings) = &mut settings {
            // The password must not go to another server.
            let previous = self
                .proxy()
                .filter(|previous| (&previous.url, &previous.user) == (&settings.url, &settings.user));
            settings.password = settings.password.take().or_else(|| previous?.password);
            proxy::resolve(settings)?;
        }

        self.mesh
            .publish(vec![self.mesh.records.edit(PROXY_RECORD, json!(settings))])
            .await?;
        self.follow_sources().await
    }

    /// Applies the pool's settings to this host, and offers the pool those that only this host has.
    pub async fn follow_sources(&self) -> Result<(), ApiError> {
        let _permit = self.publishing.acquire().await;
        self.instances
            .admission
            .images
            .registries()
            .set_proxy(self.proxy());

        let records = self.mesh.records.list(REGISTRY_RECORDS);
        let unshared = self.with_store(move |store| {
            let registries = store.registries();
            Ok(registries.list().and_then(|own| {
                let (changes, unshared) = compare(own, &records);
                for (name, settings) in changes {
                    registries.set(&name, settings)?;
                }
                Ok(unshared)
            }))
        });

        let inherit = |registry: Registry| PoolRecord {
            key: format!("{REGISTRY_RECORDS}{}", registry.name),
            version: INHERITED_VERSION,
            value: json!(RegistryRecord {
                settings: Some(registry)
            }),
            expires_at: None,
            field_versions: None,
        };
        self.mesh
            .publish(unshared.await??.into_iter().map(inherit).collect())
            .await
    }
}

/// Returns the settings that a host must change, and those of its own that the pool lacks.
fn compare(
    mut own: Vec<Registry>,
    records: &[PoolRecord],
) -> (Vec<(String, Option<Registry>)>, Vec<Registry>) {
    let mut changes = Vec::new();
    for record in records {
        let name = record.key.strip_prefix(REGISTRY_RECORDS);
        let Some((name, RegistryRecord { settings })) = name.zip(record.parse()) else {
            continue;
        };

        let local = own
            .iter()
            .position(|registry| registry.name == name)
            .map(|index| own.remove(index));
        if local != settings && (local.is_none() || record.version > INHERITED_VERSION) {
            changes.push((name.to_owned(), settings));
        }
    }
    (changes, own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(name: &str, mirror: &str) -> Registry {
        Registry {
            name: name.to_owned(),
            mirrors: vec![mirror.to_owned()],
            ..Registry::default()
        }
    }

    fn record(name: &str, version: i64, mirror: Option<&str>) -> PoolRecord {
        let settings = mirror.map(|mirror| registry(name, mirror));
        PoolRecord {
            key: format!("{REGISTRY_RECORDS}{name}"),
            version,
            value: json!(RegistryRecord { settings }),
            expires_at: None,
            field_versions: None,
        }
    }

    #[test]
    fn only_an_edit_overwrites_what_a_host_has() {
        let own = ["edited", "inherited", "removed", "unshared"].map(|name| registry(name, "own"));
        let records = [
            record("edited", 7, Some("pool")),
            record("inherited", INHERITED_VERSION, Some("pool")),
            record("lacking", INHERITED_VERSION, Some("pool")),
            record("removed", 7, None),
        ];

        let (changes, unshared) = compare(own.to_vec(), &records);
        let from_pool = |name: &str| (name.to_owned(), Some(registry(name, "pool")));
        assert_eq!(
            changes,
            [
                from_pool("edited"),
                from_pool("lacking"),
                ("removed".to_owned(), None)
            ]
        );
        assert_eq!(unshared, [registry("unshared", "own")]);
    }
}
