//! DNS-SD over multicast DNS. A PC announces itself only while it waits, and a pool listens only while it searches.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use api::WaitingHost;
use futures::future::join_all;
use mdns_sd::{IfKind, ServiceDaemon, ServiceEvent, ServiceInfo};
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use crate::{PORT, describe};

const SERVICE_TYPE: &str = "_millpond._tcp.local.";
/// Covers the first query and its repetition after a second.
const BROWSE_DURATION: Duration = Duration::from_millis(1_300);
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(4);
/// Anyone on the LAN can announce any number of addresses.
const ADDRESSES_MAX: usize = 256;

/// Ends its thread and closes its sockets when dropped.
struct Responder(ServiceDaemon);

impl Drop for Responder {
    fn drop(&mut self) {
        let _has_ended = self.0.shutdown();
    }
}

/// Announces a PC, on whichever addresses it has or gets, until it is dropped.
pub struct Announcement {
    _responder: Responder,
}

impl Announcement {
    pub fn start(id: Uuid) -> io::Result<Self> {
        let start = || {
            let responder = Responder(ServiceDaemon::new()?);
            responder.0.set_ip_check_interval(1)?;

            let name = id.simple().to_string();
            let host = format!("{name}.local.");
            let service = ServiceInfo::new(SERVICE_TYPE, &name, &host, (), PORT, None)?;
            responder.0.register(service.enable_addr_auto())?;
            Ok::<_, mdns_sd::Error>(responder)
        };

        let responder = start().map_err(io::Error::other)?;
        Ok(Self {
            _responder: responder,
        })
    }
}

/// Returns the PCs that wait on the LANs of these local addresses, by name.
pub async fn search(local_addresses: &[IpAddr]) -> io::Result<Vec<WaitingHost>> {
    let addresses = browse(local_addresses).await.map_err(io::Error::other)?;
    let summaries = addresses
        .into_iter()
        .map(|address| timeout(SUMMARY_TIMEOUT, describe(address)));

    // A PC with several cables answers at each address.
    let answers = join_all(summaries).await.into_iter().rev().flatten().flatten();
    let by_id: BTreeMap<Uuid, WaitingHost> = answers.map(|host| (host.id, host)).collect();

    let mut hosts: Vec<WaitingHost> = by_id.into_values().collect();
    hosts.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(hosts)
}

async fn browse(local_addresses: &[IpAddr]) -> Result<BTreeSet<IpAddr>, mdns_sd::Error> {
    // The other interfaces lead to guests, which must not learn of the search.
    let responder = Responder(ServiceDaemon::new()?);
    responder.0.disable_interface(IfKind::All)?;
    for address in local_addresses.iter().filter(|address| address.is_ipv4()) {
        responder.0.enable_interface(*address)?;
    }

    let events = responder.0.browse(SERVICE_TYPE)?;
    let deadline = Instant::now() + BROWSE_DURATION;
    let mut found = BTreeSet::new();
    while let Ok(Ok(event)) = timeout_at(deadline, events.recv_async()).await {
        let ServiceEvent::ServiceResolved(service) = event else {
            continue;
        };

        // An announcement must not make this host connect to one of its own services.
        let addresses = service.get_addresses_v4().into_iter().map(IpAddr::from);
        let addresses =
            addresses.filter(|address| !address.is_loopback() && !local_addresses.contains(address));
        let room = ADDRESSES_MAX.saturating_sub(found.len());
        found.extend(addresses.take(room));
    }
    Ok(found)
}
