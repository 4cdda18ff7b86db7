//! Assigns host ports to an instance's port forwards at launch.
//!
//! In pool networking the kernel forwards a port without any socket being bound to it, so the instance
//! database is the authority on which ports are taken. Ports are chosen and recorded in one transaction;
//! otherwise instances that start concurrently would all find port 80 free.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::{InstanceSpec, PortForward, PortForwardSpec};

use super::ReleasedPorts;
use crate::host::public_ipv4_address;
use crate::hypervisor::{HypervisorError, PortReservations, allocate_ports, candidate_ports};
use crate::network::RESERVED_UDP_PORTS;
use crate::state::db::{InstanceRecord, LaunchRecord};
use crate::state::port_forwards::Transport;
use crate::state::registry::InstanceRecords;

/// The public address at which the Internet would reach a guest's open ports, if nothing can filter their clients.
///
/// In user-mode networking the hypervisor itself listens, on all addresses, and admits everyone. A port that is meant
/// for the LAN therefore stays on 127.0.0.1 for as long as the host has such an address.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unfiltered(Option<IpAddr>);

impl Unfiltered {
    pub fn find(spec: &InstanceSpec, launch: &LaunchRecord) -> Self {
        let is_at_risk = !launch.has_port && lan_only_ports(spec).next().is_some();
        Self(is_at_risk.then(public_ipv4_address).flatten())
    }

    /// Returns the forwards that the guest can have.
    pub fn requests(self, spec: &InstanceSpec, transport: Transport) -> Vec<PortForwardSpec> {
        let mut requests = transport.requests(spec).to_vec();
        if self.0.is_some() {
            for request in &mut requests {
                request.open &= request.public;
            }
        }
        requests
    }

    /// Returns why a port of `spec` is not opened, leaving out those that `known` has too.
    pub fn error(self, spec: &InstanceSpec, known: Option<&InstanceSpec>) -> Option<HypervisorError> {
        let address = self.0?;
        let known: Vec<_> = known.into_iter().flat_map(lan_only_ports).collect();
        let (_, guest) = lan_only_ports(spec).find(|port| !known.contains(port))?;
        Some(HypervisorError::PortWouldBePublic { guest, address })
    }
}

fn lan_only_ports(spec: &InstanceSpec) -> impl Iterator<Item = (Transport, u16)> {
    Transport::ALL.into_iter().flat_map(|transport| {
        let requests = transport.requests(spec).iter();
        let lan_only = requests.filter(|request| request.open && !request.public);
        lan_only.map(move |request| (transport, request.guest))
    })
}

/// Returns the ports that users last reached the instance on. Before its first launch, these are the TCP ports of
/// the deleted instance that it replaces.
pub fn previous_ports(
    record: &InstanceRecord,
    transport: Transport,
    released: &ReleasedPorts,
) -> Vec<PortForward> {
    match (&record.launch, transport) {
        (Some(launch), _) => launch.forwards(transport).to_vec(),
        (None, Transport::Tcp) => released.lookup(&record.spec),
        (None, Transport::Udp) => Vec::new(),
    }
}

/// Collects the host ports that other instances hold in this boot, and those they held when they last ran.
pub fn used_by_others(
    record: &InstanceRecord,
    transport: Transport,
    records: &InstanceRecords,
    boot_id: &str,
) -> PortReservations {
    let others = records.values().filter(|other| other.id != record.id);
    let (mut in_use, mut last_used) = (BTreeSet::new(), BTreeSet::new());
    for launch in others.filter_map(|other| other.launch.as_ref()) {
        let is_running = !launch.ended && launch.boot_id == boot_id;
        let ports = if is_running { &mut in_use } else { &mut last_used };
        ports.extend(launch.forwards(transport).iter().map(|port| port.host));
    }
    if transport == Transport::Udp {
        in_use.extend(RESERVED_UDP_PORTS);
    }
    PortReservations {
        transport,
        assigned: in_use,
        previously_assigned: last_used,
        ..PortReservations::default()
    }
}

/// Chooses the host ports, reusing the `previous` ones if they are free. An instance that [replaces a failed
/// one](crate::state::db::InstanceIntent::may_reassign_ports) accepts another port if a requested one is taken.
pub fn choose(
    record: &mut InstanceRecord,
    previous: &[PortForward],
    mut others: PortReservations,
    unfiltered: Unfiltered,
) -> Result<Vec<PortForward>, HypervisorError> {
    let transport = others.transport;
    let reassigned = match transport {
        Transport::Tcp => &record.intent.reassigned_ports,
        Transport::Udp => &record.intent.reassigned_udp_ports,
    };
    // A relinquished port may be allocated to an instance that has not started yet.
    let relinquished: BTreeSet<u16> = reassigned.iter().filter_map(|port| port.host).collect();
    others.previously_assigned.extend(&relinquished);
    // A forward that loses its host port gets a random one, not the guest's own number: a user who requested
    // 8443 may not be entitled to 443.
    others
        .previously_assigned
        .extend(reassigned.iter().map(|port| port.guest));
    let mut previous = previous.to_vec();
    previous.retain(|port| !relinquished.contains(&port.host));
    let requests = unfiltered.requests(&record.spec, transport);
    let is_requested = |port| requests.iter().any(|request| request.host == Some(port));
    match allocate_ports(&requests, &previous, &others, candidate_ports()) {
        Err(HypervisorError::PortTaken { port })
            if record.intent.may_reassign_ports && is_requested(port) =>
        {
            tracing::warn!(port, "the requested host port is taken; assigning another");
            record.release_fixed_port(transport, port);
            choose(record, &previous, others, unfiltered)
        }
        chosen => chosen,
    }
}

/// Returns whether the agent may choose another host port instead of `port`.
pub fn is_reassignable(record: &InstanceRecord, port: u16) -> bool {
    let mut requests = record.spec.ports.iter().chain(record.spec.udp_ports());
    record.intent.may_reassign_ports || requests.all(|request| request.host != Some(port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::PortReservation;

    #[test]
    fn failover_replaces_a_taken_udp_port_and_leaves_tcp_alone() {
        let taken = PortReservation::bind_for(Transport::Udp, 0, false).unwrap();
        let request = PortForwardSpec {
            guest: 53,
            host: Some(taken.port().unwrap()),
            open: false,
            public: false,
        };
        let mut record = crate::state::testing::record(128, 0);
        (record.spec.ports, record.spec.udp_ports) = (vec![request], Some(vec![request]));
        let udp = || PortReservations {
            transport: Transport::Udp,
            ..PortReservations::default()
        };
        choose(&mut record, &[], udp(), Unfiltered::default()).unwrap_err();
        record.intent.may_reassign_ports = true;
        assert_ne!(
            Some(choose(&mut record, &[], udp(), Unfiltered::default()).unwrap()[0].host),
            request.host
        );
        assert_eq!(
            (record.spec.ports[0], record.spec.udp_ports()[0].host),
            (request, None)
        );
    }

    #[test]
    fn lan_port_stays_on_loopback_where_the_internet_would_reach_it() {
        let request = |guest, public| PortForwardSpec {
            guest,
            host: None,
            open: true,
            public,
        };
        let mut record = crate::state::testing::record(128, 0);
        let before = record.spec.clone();
        record.spec.ports = vec![request(8080, false), request(8443, true)];
        let exposed = Unfiltered(Some([203, 0, 113, 10].into()));

        for (unfiltered, expected) in [(Unfiltered::default(), [true, true]), (exposed, [false, true])] {
            let chosen = choose(&mut record, &[], PortReservations::default(), unfiltered).unwrap();
            assert_eq!([chosen[0].open, chosen[1].open], expected);
        }

        let refusal = exposed.error(&record.spec, Some(&before));
        assert!(matches!(
            refusal,
            Some(HypervisorError::PortWouldBePublic { guest: 8080, .. })
        ));
        assert!(exposed.error(&record.spec, Some(&record.spec)).is_none());
    }

    #[test]
    fn displaced_forward_does_not_take_guest_port_number() {
        let taken = PortReservation::bind(0, true).unwrap();
        let guest = PortReservation::bind(0, true).unwrap().port().unwrap();
        let mut record = crate::state::testing::record(128, 0);
        record.intent.may_reassign_ports = true;
        record.spec.ports = vec![PortForwardSpec {
            guest,
            host: Some(taken.port().unwrap()),
            open: true,
            public: false,
        }];
        let chosen = choose(
            &mut record,
            &[],
            PortReservations::default(),
            Unfiltered::default(),
        )
        .unwrap();
        assert_ne!(chosen[0].host, guest);
    }
}
