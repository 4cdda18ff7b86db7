//! Keeps every guest but the owner's from writing to an image, by blocklisting its Ceph client.
//!
//! The exclusive lock is not a fence: clients hand it to each other on request, and one that was frozen before
//! its first write takes it when it continues. Nor does the list of watchers suffice, because a frozen client
//! drops off it after 30 seconds. Each host therefore records its guest's client addresses in the image's
//! metadata before the guest runs.
//!
//! A host records its clients and then checks that it is still the owner. A new owner claims the image and then
//! blocklists the recorded clients. Whichever way the two interleave, one sees the other's write.
//!
//! Metadata is written through the holder of the exclusive lock, so blocklisting always comes before a write.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::reference::{ImageOwner, OWNER_KEY};
use super::{RbdVolume, not_owner};
use crate::storage::rbd_image::RbdImage;
use crate::sys::fs::FileError;

/// Followed by a host's ID, the metadata key that holds that host's [`GuestClients`].
const CLIENTS_KEY_PREFIX: &str = "millpond.clients.";
/// Metadata key that holds the ownership epoch of the latest failover, from before its claim.
const FAILOVER_KEY: &str = "millpond.failover";
/// How long the client of a failed host is blocklisted. Its guest may be frozen, and continue much later.
const FAILED_CLIENT_BAN: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How long a client is blocklisted whose guest never runs again. Every entry enlarges Ceph's OSD map.
const RETIRED_CLIENT_BAN: Duration = Duration::from_secs(60 * 60);

/// The Ceph clients through which one hypervisor process has an image open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct GuestClients {
    /// Identifies the process on its host.
    process: String,
    addresses: BTreeSet<String>,
}

/// Who owns and who may write to an image, from one reading of its metadata.
#[derive(Debug, Default, PartialEq, Eq)]
struct ImageAccess {
    owner: Option<ImageOwner>,
    failover_epoch: u32,
    /// By host.
    clients: BTreeMap<Uuid, GuestClients>,
}

impl ImageAccess {
    fn read(image: &RbdImage) -> Result<Self, FileError> {
        Self::parse(&image.metadata()?).map_err(|err| image.error("read the clients of", err))
    }

    /// Fails on a malformed entry, because skipping it would leave a client unfenced.
    fn parse(metadata: &BTreeMap<String, String>) -> io::Result<Self> {
        let mut access = Self::default();
        for (key, value) in metadata {
            if key == OWNER_KEY {
                access.owner = Some(serde_json::from_str(value)?);
            } else if key == FAILOVER_KEY {
                access.failover_epoch = serde_json::from_str(value)?;
            } else if let Some(host) = key.strip_prefix(CLIENTS_KEY_PREFIX) {
                let host = Uuid::parse_str(host).map_err(io::Error::other)?;
                access.clients.insert(host, serde_json::from_str(value)?);
            }
        }
        Ok(access)
    }

    fn claimed_epoch(&self) -> u32 {
        self.owner.map_or(0, |owner| owner.epoch)
    }

    /// Returns the recorded addresses of the hosts that `include` accepts.
    fn addresses(&self, include: impl Fn(Uuid) -> bool) -> BTreeSet<String> {
        let included = self.clients.iter().filter(|(host, _)| include(**host));
        included
            .flat_map(|(_, clients)| clients.addresses.clone())
            .collect()
    }

    /// Blocklists every client that is recorded or has the image open, except those of the host `spared`.
    fn evict(&self, image: &RbdImage, spared: Option<Uuid>, ban: Duration) -> Result<(), FileError> {
        let all = &self.addresses(|_| true) | &attached_clients(image)?;
        cut_off(image, &(&all - &self.addresses(|host| Some(host) == spared)), ban)?;
        self.forget_clients(image, spared)
    }

    /// Cleans up after the owner's guest on `host` has exited.
    fn release(&self, image: &RbdImage, host: Uuid) -> Result<(), FileError> {
        if self.clients.is_empty() {
            return Ok(());
        }
        // These remain from an aborted migration, or from a takeover that was interrupted after its claim.
        cut_off(image, &self.addresses(|other| other != host), FAILED_CLIENT_BAN)?;
        // A killed guest keeps the lock for 30 seconds, which would stall its successor.
        let killed = &self.addresses(|own| own == host) & &attached_clients(image)?;
        cut_off(image, &killed, RETIRED_CLIENT_BAN)?;
        self.forget_clients(image, None)
    }

    fn forget_clients(&self, image: &RbdImage, spared: Option<Uuid>) -> Result<(), FileError> {
        let mut hosts = self.clients.keys().filter(|host| Some(**host) != spared);
        hosts.try_for_each(|host| image.remove_metadata(&clients_key(*host)))
    }
}

fn clients_key(host: Uuid) -> String {
    format!("{CLIENTS_KEY_PREFIX}{host}")
}

/// Returns the addresses of the clients that watch the image or hold a lock on it.
fn attached_clients(image: &RbdImage) -> Result<BTreeSet<String>, FileError> {
    let mut addresses = image.watchers()?;
    addresses.extend(image.locks()?.into_iter().map(|lock| lock.address));
    Ok(addresses)
}

/// Blocklists clients, and then breaks their locks.
fn cut_off(image: &RbdImage, addresses: &BTreeSet<String>, ban: Duration) -> Result<(), FileError> {
    if addresses.is_empty() {
        return Ok(());
    }
    for address in addresses {
        if !is_single_client(address) {
            let cause = io::Error::other(format!("{address:?} is not the address of a single client"));
            return Err(image.error("fence", cause));
        }
        image.blocklist(address, ban)?;
        tracing::info!(image = image.name, address, "blocklisted a Ceph client");
    }
    let locks = image.locks()?;
    let mut stale = locks.iter().filter(|lock| addresses.contains(&lock.address));
    stale.try_for_each(|lock| image.break_lock(lock))
}

/// Returns whether `address` has the form `IP:PORT/NONCE`. Without a nonce, Ceph would blocklist the whole host.
fn is_single_client(address: &str) -> bool {
    address.rsplit_once('/').is_some_and(|(socket, nonce)| {
        socket.parse::<SocketAddr>().is_ok() && nonce.parse::<u32>().is_ok_and(|nonce| nonce != 0)
    })
}

/// The ownership epochs that an image has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageEpochs {
    /// The epoch of its owner's claim.
    pub claimed: u32,
    /// The epoch of the latest failover, which may not have claimed it yet.
    pub failover: u32,
}

impl RbdVolume {
    pub fn epochs(&self) -> Result<ImageEpochs, FileError> {
        let access = ImageAccess::read(&self.image()?)?;
        Ok(ImageEpochs {
            claimed: access.claimed_epoch(),
            failover: access.failover_epoch,
        })
    }

    /// Blocklists all of the image's clients for a failover in `epoch`. The owner stays the same, so it can start
    /// its guest again if the failover goes no further.
    pub fn fence(&self, epoch: u32) -> Result<(), FileError> {
        let image = self.image()?;
        let access = ImageAccess::read(&image)?;
        if access.claimed_epoch() >= epoch {
            return Err(not_owner(&image));
        }
        access.evict(&image, None, FAILED_CLIENT_BAN)?;
        image.set_metadata(FAILOVER_KEY, &epoch.to_string())
    }

    /// Records the clients of the hypervisor `process` on `host`, which has the image open. Idempotent.
    pub fn record_clients(&self, host: Uuid, process: &str) -> Result<(), FileError> {
        let image = self.image()?;
        let access = ImageAccess::read(&image)?;
        if (access.clients.get(&host)).is_some_and(|clients| clients.process == process) {
            return Ok(());
        }
        // During a live migration, the other host's hypervisor has the image open too.
        let addresses = &image.watchers()? - &access.addresses(|other| other != host);
        if addresses.is_empty() {
            let cause = io::Error::other("Ceph does not list the guest as a client");
            return Err(image.error("record the clients of", cause));
        }
        let clients = GuestClients {
            process: process.to_owned(),
            addresses,
        };
        image.set_metadata(&clients_key(host), &serde_json::json!(clients).to_string())
    }

    /// Makes this directory the image's only user, taking the image over if `epoch` is later than its owner's.
    /// `is_open` means that the guest on `host` has it open, with its clients recorded.
    ///
    /// # Errors
    /// Fails if the image belongs to another directory in the same or a later epoch.
    pub fn secure(&self, host: Uuid, epoch: u32, is_open: bool) -> Result<(), FileError> {
        let image = self.image()?;
        let access = ImageAccess::read(&image)?;
        if epoch > access.claimed_epoch() {
            // Only a live migration changes the owner under a running guest, and its source never resumes.
            let (spared, ban) = if is_open {
                (Some(host), RETIRED_CLIENT_BAN)
            } else {
                (None, FAILED_CLIENT_BAN)
            };
            access.evict(&image, spared, ban)?;
            self.claim(epoch)?;
            let access = ImageAccess::read(&image)?;
            self.check_owner(&image, &access)?;
            return access.evict(&image, spared, ban);
        }
        self.check_owner(&image, &access)?;
        if is_open && access.failover_epoch > epoch {
            // That failover went no further, since the owner's guest runs again.
            return image.remove_metadata(FAILOVER_KEY);
        }
        if is_open {
            return Ok(());
        }
        access.release(&image, host)
    }

    /// Takes the owner from `access`, so that a later owner's clients are never mistaken for leftovers.
    fn check_owner(&self, image: &RbdImage, access: &ImageAccess) -> Result<(), FileError> {
        let token = self.reference()?.token;
        if access.owner.is_some_and(|owner| Some(owner.token) == token) {
            Ok(())
        } else {
            Err(not_owner(image))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_without_a_nonce_is_never_blocklisted() {
        for address in ["10.0.0.7:0/1809705460", "[fd00::7]:0/12"] {
            assert!(is_single_client(address), "{address}");
        }
        for address in ["10.0.0.7:0/0", "10.0.0.7", "10.0.0.0/8", "--help/1", ""] {
            assert!(!is_single_client(address), "{address}");
        }
    }

    #[test]
    fn malformed_client_record_is_an_error_and_foreign_keys_are_ignored() {
        let host = Uuid::from_u128(1);
        let record = r#"{"process": "a", "addresses": ["10.0.0.7:0/12"]}"#;
        let mut metadata = BTreeMap::from([
            (clients_key(host), record.to_owned()),
            ("conf_rbd_cache".to_owned(), "false".to_owned()),
        ]);
        let access = ImageAccess::parse(&metadata).unwrap();
        assert_eq!(
            access.addresses(|_| true),
            BTreeSet::from(["10.0.0.7:0/12".to_owned()])
        );
        assert_eq!(access.addresses(|other| other != host), BTreeSet::new());
        metadata.insert(clients_key(Uuid::from_u128(2)), "{".to_owned());
        assert!(ImageAccess::parse(&metadata).is_err());
    }
}
