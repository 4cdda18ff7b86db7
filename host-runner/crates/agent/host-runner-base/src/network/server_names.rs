//! Keeps the addresses of servers that are known by name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How long a change of the firewall waits for the first lookup of a name.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Replaces [`REFRESH_INTERVAL`] while a name has no address, as early in the host's boot.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The addresses of servers, by their names.
pub(super) type ServerAddresses = BTreeMap<String, BTreeSet<IpAddr>>;

#[derive(Debug)]
struct Entry {
    /// The last answer. A failed lookup keeps it, so that an outage of DNS neither opens nor closes a server.
    addresses: BTreeSet<IpAddr>,
    /// When the last lookup ended, or `None` while one is running.
    looked_up_at: Option<Instant>,
}

impl Entry {
    fn is_due(&self) -> bool {
        let interval = if self.addresses.is_empty() {
            RETRY_INTERVAL
        } else {
            REFRESH_INTERVAL
        };
        self.looked_up_at.is_some_and(|at| at.elapsed() >= interval)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct ServerNames(Arc<Mutex<BTreeMap<String, Entry>>>);

impl ServerNames {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the addresses of `names`, which may be addresses themselves, and forgets all other names. Only a new
    /// name is waited for.
    pub(super) async fn resolve(&self, names: &BTreeSet<String>) -> ServerAddresses {
        let first_lookups = futures::future::join_all(self.start_lookups(names));
        // A slow lookup goes on, and a later call has its result.
        drop(tokio::time::timeout(FIRST_LOOKUP_TIMEOUT, first_lookups).await);

        self.entries()
            .iter()
            .map(|(name, entry)| (name.clone(), entry.addresses.clone()))
            .collect()
    }

    /// Starts the lookups that are due, and returns those of new names.
    fn start_lookups(&self, names: &BTreeSet<String>) -> Vec<JoinHandle<()>> {
        let mut entries = self.entries();
        entries.retain(|name, _| names.contains(name));

        let mut first_lookups = Vec::new();
        for name in names {
            let look_up = || tokio::spawn(self.clone().look_up(name.clone()));
            match entries.get_mut(name) {
                Some(entry) if entry.is_due() => {
                    entry.looked_up_at = None;
                    drop(look_up());
                }
                Some(_) => {}
                None => {
                    let entry = Entry {
                        addresses: BTreeSet::new(),
                        looked_up_at: None,
                    };
                    entries.insert(name.clone(), entry);
                    first_lookups.push(look_up());
                }
            }
        }
        first_lookups
    }

    async fn look_up(self, name: String) {
        let answer = tokio::net::lookup_host((name.trim_matches(['[', ']']), 0)).await;
        let addresses = answer.map(|found| found.map(|socket| socket.ip().to_canonical()).collect());

        if let Some(entry) = self.entries().get_mut(&name) {
            entry.looked_up_at = Some(Instant::now());
            match addresses {
                Ok(addresses) => entry.addresses = addresses,
                Err(error) => tracing::debug!(name, %error, "cannot resolve a storage server"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn first_call_has_the_addresses_of_names_and_of_literals() {
        let servers = [
            ("localhost", "127.0.0.1"),
            ("192.0.2.5", "192.0.2.5"),
            ("[2001:db8::5]", "2001:db8::5"),
            ("::ffff:192.0.2.6", "192.0.2.6"),
        ];
        let names = ServerNames::default();

        let found = names
            .resolve(&servers.map(|(name, _)| name.to_owned()).into())
            .await;
        for (name, address) in servers {
            assert!(
                found[name].contains(&address.parse::<IpAddr>().unwrap()),
                "{found:?}"
            );
        }
        assert!(names.resolve(&BTreeSet::new()).await.is_empty());
    }
}
