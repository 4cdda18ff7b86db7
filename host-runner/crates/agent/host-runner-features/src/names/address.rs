//! Points `*.DOMAIN` at the pool, through its DNS provider.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use api::{DomainSettings, PoolRecord};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::certificates::dns::{AddressOutcome, DnsZone};
use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::records::RecordStore;
use crate::host::local_addresses;

/// One record for each domain that the pool has had, because what it wrote stays in the zone.
const RECORD_PREFIX: &str = "domain/addresses/";
const RETRY_DELAY: Duration = Duration::from_mins(10);

/// What the pool has done to the zone.
#[derive(Debug, Default, Serialize, Deserialize)]
struct AddressRecord {
    /// The address that it last wrote. Only a record with this address is its own to change.
    written: Option<Ipv4Addr>,
    /// Why its last attempt failed.
    failure: Option<String>,
}

impl AddressRecord {
    fn read(records: &RecordStore, domain: &str) -> Self {
        records
            .get(&format!("{RECORD_PREFIX}{domain}"))
            .unwrap_or_default()
    }

    fn edit(&self, records: &RecordStore, domain: &str) -> PoolRecord {
        records.note(&format!("{RECORD_PREFIX}{domain}"), json!(self))
    }
}

fn virtual_ip(mesh: &ClusterNetwork) -> Option<Ipv4Addr> {
    mesh.host_info().cluster_config().ok()?.upkeep.as_ref()?.address
}

/// Returns whether the names fail with one host although the pool has others.
pub(super) fn needs_virtual_ip(mesh: &ClusterNetwork) -> bool {
    let pool = mesh.host_info().cluster_config();
    virtual_ip(mesh).is_none() && pool.is_ok_and(|pool| pool.active_members().count() > 1)
}

/// Returns the address at which clients find the names. Every host serves them, so without a virtual IP that is the
/// host that the pool has put into the zone, or else this one.
pub(super) fn current(mesh: &ClusterNetwork, settings: Option<&DomainSettings>) -> Option<Ipv4Addr> {
    let is_kept = |settings: &&DomainSettings| settings.dns.as_ref().is_some_and(|dns| dns.sets_address);
    let record = settings
        .filter(is_kept)
        .map(|settings| AddressRecord::read(&mesh.records, &settings.name))
        .unwrap_or_default();

    let in_zone = record.written.filter(|_| record.failure.is_none());
    virtual_ip(mesh)
        .or(in_zone)
        .or_else(|| own_address(record.written))
}

/// Returns one of this host's addresses. Clients that have reached `former` reach its subnet, so that is preferred.
fn own_address(former: Option<Ipv4Addr>) -> Option<Ipv4Addr> {
    let mut addresses = local_addresses();
    addresses.sort_by_key(|local| former.is_none_or(|former| !local.is_same_subnet(former.into())));

    addresses.into_iter().find_map(|local| match local.address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    })
}

/// Returns whether the record points at `address`, or why not. `None` if the pool has not tried.
pub(super) fn outcome(
    records: &RecordStore,
    settings: &DomainSettings,
    address: Option<Ipv4Addr>,
) -> Option<Result<(), String>> {
    settings.dns.as_ref().filter(|dns| dns.sets_address)?;

    let record = AddressRecord::read(records, &settings.name);
    if address.is_some() && record.written == address {
        return Some(Ok(()));
    }
    record.failure.map(Err)
}

/// Returns the record that makes the pool try again at once, if its last attempt has failed.
pub(super) fn retry(records: &RecordStore, domain: &str) -> Option<PoolRecord> {
    let mut record = AddressRecord::read(records, domain);
    record.failure.take().map(|_| record.edit(records, domain))
}

#[derive(Debug, Default)]
pub(super) struct AddressKeeper {
    last_attempt: Option<(Ipv4Addr, Instant)>,
}

impl AddressKeeper {
    /// Changes the zone if that is due, and returns the record of the outcome.
    pub(super) async fn update(
        &mut self,
        mesh: &ClusterNetwork,
        settings: &DomainSettings,
    ) -> Option<PoolRecord> {
        let dns = settings.dns.as_ref().filter(|dns| dns.sets_address)?;
        let record = AddressRecord::read(&mesh.records, &settings.name);
        // Without a virtual IP, any host that is up serves the names better than an address that is gone.
        let address = virtual_ip(mesh).or_else(|| own_address(record.written))?;

        let has_just_failed = record.failure.is_some()
            && self
                .last_attempt
                .is_some_and(|(tried, at)| tried == address && at.elapsed() < RETRY_DELAY);
        if record.written == Some(address) || has_just_failed {
            return None;
        }
        self.last_attempt = Some((address, Instant::now()));

        let name = settings.host_name("*");
        let set = async {
            DnsZone::open(dns, &settings.name)
                .await?
                .set_address(&name, address, record.written)
                .await
        };
        let failure = match set.await {
            Ok(AddressOutcome::Set) => None,
            Ok(AddressOutcome::Foreign) => Some(format!(
                "the zone already has another record for {name}; change or delete it"
            )),
            Err(error) => Some(error),
        };

        let record = AddressRecord {
            written: if failure.is_none() {
                Some(address)
            } else {
                record.written
            },
            failure,
        };
        Some(record.edit(&mesh.records, &settings.name))
    }
}
