//! Decides how the guest publishes each port, and which port forwards the instance needs.

use std::collections::BTreeSet;
use std::rc::Rc;

use api::SPEC_BOUNDS;

use super::{ComposePort, Reviewer};
use crate::ports::{PortMapping, Reach};
use crate::problem::ComposeProblemKind as Kind;
use crate::variables::UNKNOWN;
use crate::yaml::Node;

const SSH_PORT: u16 = 22;
const FIRST_SSH_SUBSTITUTE: u16 = 2222;

struct Entry<'a> {
    service: &'a str,
    node: &'a Node,
    text: String,
    mapping: PortMapping,
}

impl Reviewer<'_> {
    pub(super) fn check_ports(&mut self, services: &[(&String, &Rc<Node>)]) {
        let mut entries = Vec::new();
        for (name, service) in services {
            for node in service.list("ports") {
                let text = PortMapping::text_of(node);
                match PortMapping::parse(&text) {
                    Some(mapping) => entries.push(Entry {
                        service: name,
                        node,
                        text,
                        mapping,
                    }),
                    None if text.contains(UNKNOWN) => {}
                    None => self.problems.report(node, Kind::BadPort, &text),
                }
            }
        }

        // A long range must not use up the forwards that a single port needs.
        entries.sort_by_key(|entry| entry.mapping.published.as_ref().map(ExactSizeIterator::len));

        let ssh_substitute = first_free_port(&entries);
        let mut forwarded = BTreeSet::new();
        for entry in &entries {
            let mapping = self.adapt_port(entry, ssh_substitute);
            self.forward_port(entry, &mapping, &mut forwarded);

            if let Some(details) = self.analysis.services.get_mut(entry.service) {
                details.are_ports_changed |= mapping != entry.mapping;
                details.ports.push(mapping);
            }
        }
    }

    pub(super) fn find_web_port(&mut self, services: &[(&String, &Rc<Node>)]) {
        let declared = self
            .model
            .root
            .find(&["x-millpond", "web_port"])
            .and_then(|node| node.text.parse().ok());
        let declared = declared.filter(|port| ![0, SSH_PORT].contains(port));
        let review = &mut self.analysis.review;

        // Such a service publishes nothing, so only the declaration tells which port needs a forward.
        let on_host_network = services
            .iter()
            .find(|(_, service)| service.text_of("network_mode") == "host");
        if let Some((number, service)) =
            declared.zip(on_host_network.and_then(|(name, _)| review.services.get_mut(*name)))
        {
            service.ports.insert(ComposePort {
                number,
                is_udp: false,
            });
        }

        let published = review
            .services
            .values()
            .flat_map(|service| service.ports.iter().chain(&service.private_ports));
        let tcp = published.filter(|port| !port.is_udp).map(|port| port.number);
        let mut candidates: Vec<_> = tcp
            .filter(|&port| declared.map_or(port != FIRST_SSH_SUBSTITUTE, |declared| port == declared))
            .collect();
        candidates.dedup();

        review.web_port = candidates.first().copied().filter(|_| candidates.len() == 1);
    }

    /// Returns the mapping that the guest can publish.
    fn adapt_port(&mut self, entry: &Entry<'_>, ssh_substitute: u16) -> PortMapping {
        let mut mapping = entry.mapping.clone().with_guest_address();
        let mut report = |kind| self.problems.report(entry.node, kind, &entry.text);

        let Some(published) = mapping.published.clone() else {
            report(Kind::PortNotForwarded);
            return mapping;
        };
        match entry.mapping.reach() {
            Reach::Everywhere => {}
            Reach::Lan => report(Kind::LanAddressPort),
            Reach::Private => report(Kind::PrivatePort),
        }

        // A forward to port 22 would open the instance's own SSH server to the LAN.
        if !mapping.is_udp && published.contains(&SSH_PORT) {
            report(if published.len() == 1 {
                Kind::SshPort
            } else {
                Kind::BadPort
            });
            mapping.published = Some(ssh_substitute..=ssh_substitute);
        }
        mapping
    }

    fn forward_port(
        &mut self,
        entry: &Entry<'_>,
        mapping: &PortMapping,
        forwarded: &mut BTreeSet<ComposePort>,
    ) {
        let limit = SPEC_BOUNDS.ports.max as usize;
        let is_udp = mapping.is_udp;
        let numbers = mapping.published.clone().into_iter().flatten().take(limit + 1);
        let ports: BTreeSet<_> = numbers.map(|number| ComposePort { number, is_udp }).collect();

        if forwarded
            .union(&ports)
            .filter(|port| port.is_udp == is_udp)
            .count()
            > limit
        {
            return self.problems.report(entry.node, Kind::TooManyPorts, &entry.text);
        }
        forwarded.extend(&ports);

        if let Some(service) = self.analysis.review.services.get_mut(entry.service) {
            match mapping.reach() {
                Reach::Private => service.private_ports.extend(ports),
                Reach::Everywhere | Reach::Lan => service.ports.extend(ports),
            }
        }
    }
}

/// Returns the first TCP port from [`FIRST_SSH_SUBSTITUTE`] on that no entry publishes.
fn first_free_port(entries: &[Entry<'_>]) -> u16 {
    let tcp = entries.iter().filter(|entry| !entry.mapping.is_udp);
    let mut ranges: Vec<_> = tcp.filter_map(|entry| entry.mapping.published.as_ref()).collect();
    ranges.sort_by_key(|range| range.start());

    ranges.into_iter().fold(FIRST_SSH_SUBSTITUTE, |port, range| {
        if range.contains(&port) {
            range.end().saturating_add(1)
        } else {
            port
        }
    })
}
