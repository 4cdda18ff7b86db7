//! Which of the machine's ports an instance gets for a launch.
//!
//! On the pool's network the kernel leads a port to its guest, and nobody has to bind it for that. So what the ledger has counts, and ports are chosen and
//! written down in one step: else instances that start together all find port 80 free.

use std::collections::BTreeSet;

use api::PublishedPort;

use super::LeftPorts;
use crate::engines::{EngineError, OthersPorts, candidates, choose_ports};
use crate::ledger::Record;
use crate::registry::Records;

/// The ports at which people know an instance: its own, or at its first start those of the one whose place it takes.
pub fn known(record: &Record, left: &LeftPorts) -> Vec<PublishedPort> {
    match &record.launch {
        Some(launch) => launch.ports.clone(),
        None => left.of(&record.spec),
    }
}

/// What the other instances have in this boot of the machine, and what they had when they ran last.
pub fn of_others(record: &Record, records: &Records, boot_id: &str) -> OthersPorts {
    let others = records.values().filter(|other| other.id != record.id);
    let (mut have, mut had) = (BTreeSet::new(), BTreeSet::new());
    for launch in others.filter_map(|other| other.launch.as_ref()) {
        let is_up = !launch.ended && launch.boot_id == boot_id;
        let ports = if is_up { &mut have } else { &mut had };
        ports.extend(launch.ports.iter().map(|port| port.host));
    }
    OthersPorts {
        have,
        had,
        ..OthersPorts::default()
    }
}

/// Chooses them: the `known` ones, as far as those are free. An instance that [stands in](crate::ledger::Intent::stands_in) gives up a number that is taken.
pub fn choose(
    record: &mut Record,
    known: &[PublishedPort],
    mut others: OthersPorts,
) -> Result<Vec<PublishedPort>, EngineError> {
    // Who was promised one may not have started yet.
    let given_up = record.intent.ports_given_up.iter();
    let given_up: BTreeSet<u16> = given_up.filter_map(|port| port.host).collect();
    others.had.extend(&given_up);
    // A forward that loses its host port gets a random one, not the guest's own number: whoever asked for 8443 may not be entitled to 443.
    let replaced = record.intent.ports_given_up.iter();
    others.had.extend(replaced.map(|port| port.guest));
    let mut known = known.to_vec();
    known.retain(|port| !given_up.contains(&port.host));
    let is_asked_for = |port| record.spec.ports.iter().any(|request| request.host == Some(port));
    match choose_ports(&record.spec.ports, &known, &others, candidates()) {
        Err(EngineError::PortTaken { port }) if record.intent.stands_in && is_asked_for(port) => {
            tracing::warn!(port, "the port is taken; the instance gets another one");
            record.give_up_port(port);
            choose(record, &known, others)
        }
        chosen => chosen,
    }
}

/// Whether the machine may choose another port in place of this one.
pub fn may_differ(record: &Record, port: u16) -> bool {
    record.intent.stands_in || record.spec.ports.iter().all(|request| request.host != Some(port))
}

#[cfg(test)]
mod tests {
    use api::PortRequest;

    use super::*;
    use crate::network::HeldPort;

    #[test]
    fn forward_that_loses_its_host_port_does_not_take_the_guests_number() {
        let taken = HeldPort::bind(0, true).unwrap();
        let guest = HeldPort::bind(0, true).unwrap().number().unwrap();
        let mut record = crate::admission::tests::record(128, 0);
        record.intent.stands_in = true;
        record.spec.ports = vec![PortRequest {
            guest,
            host: Some(taken.number().unwrap()),
            open: true,
        }];
        let chosen = choose(&mut record, &[], OthersPorts::default()).unwrap();
        assert_ne!(chosen[0].host, guest);
    }
}
