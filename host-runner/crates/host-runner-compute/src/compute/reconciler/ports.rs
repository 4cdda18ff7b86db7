//! Assigns host ports to an instance's port forwards at launch.
//!
//! In pool networking the kernel forwards a port without any socket being bound to it, so the instance
//! database is the authority on which ports are taken. Ports are chosen and recorded in one transaction;
//! otherwise instances that start concurrently would all find port 80 free.

use std::collections::BTreeSet;

use api::PortForward;

use super::ReleasedPorts;
use crate::hypervisor::{HypervisorError, PortReservations, allocate_ports, candidate_ports};
use crate::network::RESERVED_UDP_PORTS;
use crate::state::db::InstanceRecord;
use crate::state::port_forwards::Transport;
use crate::state::registry::InstanceRecords;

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
    let requests = transport.requests(&record.spec).to_vec();
    let is_requested = |port| requests.iter().any(|request| request.host == Some(port));
    match allocate_ports(&requests, &previous, &others, candidate_ports()) {
        Err(HypervisorError::PortTaken { port })
            if record.intent.may_reassign_ports && is_requested(port) =>
        {
            tracing::warn!(port, "the requested host port is taken; assigning another");
            record.release_fixed_port(transport, port);
            choose(record, &previous, others)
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
    use api::PortForwardSpec;

    use super::*;
    use crate::network::PortReservation;

    #[test]
    fn failover_replaces_a_taken_udp_port_and_leaves_tcp_alone() {
        let taken = PortReservation::bind_for(Transport::Udp, 0, false).unwrap();
        let request = PortForwardSpec {
            guest: 53,
            host: Some(taken.port().unwrap()),
            open: false,
        };
        let mut record = crate::state::testing::record(128, 0);
        (record.spec.ports, record.spec.udp_ports) = (vec![request], Some(vec![request]));
        let udp = || PortReservations {
            transport: Transport::Udp,
            ..PortReservations::default()
        };
        choose(&mut record, &[], udp()).unwrap_err();
        record.intent.may_reassign_ports = true;
        assert_ne!(
            Some(choose(&mut record, &[], udp()).unwrap()[0].host),
            request.host
        );
        assert_eq!(
            (record.spec.ports[0], record.spec.udp_ports()[0].host),
            (request, None)
        );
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
        }];
        let chosen = choose(&mut record, &[], PortReservations::default()).unwrap();
        assert_ne!(chosen[0].host, guest);
    }
}
