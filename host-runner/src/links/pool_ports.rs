//! Which port of the pool's address leads to which instance.
//!
//! Each machine numbers the open ports of its own instances, and tells the others. A number stays with its instance wherever that goes: people have it in
//! their bookmarks. Where two machines have given out one number at once, the older instance keeps it.

use std::collections::{BTreeMap, BTreeSet};

use api::{Neighbour, PoolPort, PublishedPort, Timestamp};
use uuid::Uuid;

use super::{Links, neighbour};
use crate::engines::candidates;
use crate::ledger::Record;
use crate::registry::Records;

/// How many numbers are tried for a port whose own is taken. The next look tries others.
const TRIES: usize = 64;

/// The published ports of a machine's instances, the oldest first.
type Published = BTreeMap<(Timestamp, Uuid), Vec<PublishedPort>>;

impl Links {
    /// Gives each open port of this machine's instances a number at the pool's address, or takes them back where it has none.
    pub(super) async fn number_pool_ports(&self, has_address: bool, others: &[Neighbour]) {
        let before = self.registry.read(published).await;
        let mut after = before.clone();
        if has_address {
            let services = self.services.list().into_iter().filter(|service| !service.ended);
            let reserved = services.filter_map(|service| service.spec.port).collect();
            number(&mut after, others, &reserved, candidates());
        } else {
            after.values_mut().flatten().for_each(|port| port.pool = None);
        }
        for (((_, id), before), after) in before.into_iter().zip(after.into_values()) {
            if before != after {
                let note = |record: &mut Record| {
                    // One that has started anew meanwhile is seen to by the next look.
                    if let Some(launch) = record.launch.as_mut().filter(|launch| launch.ports == before) {
                        launch.ports = after;
                    }
                };
                self.registry.note(id, note).await;
            }
        }
    }

    /// Tells the firewall on which ports the load balancer serves services, so that guests and ingress gateways reach those and no others.
    pub fn set_service_ports(&self, ports: BTreeSet<u16>) {
        self.network.set_service_ports(ports);
    }

    /// The ports of the pool's address that lead to instances, with their names.
    pub fn pool_ports(&self) -> BTreeMap<u16, String> {
        let own = self.told.borrow().as_ref().map(|told| told.instances.clone());
        let others = self.others().into_iter().map(|(_, other)| other);
        let all = own.into_iter().flatten().chain(others);
        all.flat_map(|one| {
            one.ports
                .into_iter()
                .map(move |port| (port.pool, one.name.clone()))
        })
        .collect()
    }
}

fn published(records: &Records) -> Published {
    let here = records.values().filter(|record| neighbour(record).is_some());
    let ports = here.filter_map(|record| {
        let launch = record.launch.as_ref().filter(|launch| launch.has_port)?;
        Some(((record.created_at, record.id), launch.ports.clone()))
    });
    ports.collect()
}

/// Numbers the open ones of `own` ports. Each keeps the number that it has, or gets the one that it has on its machine, or else one of `candidates`. Pure.
fn number(
    own: &mut Published,
    others: &[Neighbour],
    reserved: &BTreeSet<u16>,
    mut candidates: impl Iterator<Item = u16>,
) {
    let mut holders: BTreeMap<u16, (Timestamp, Uuid)> = BTreeMap::new();
    // One that was started from an old copy knows less of itself than its lost machine has told.
    let mut told = BTreeMap::new();
    for other in others {
        let who = (other.created_at, other.id);
        for PoolPort { pool, guest } in &other.ports {
            if own.contains_key(&who) {
                told.insert((who, *guest), *pool);
            } else {
                let holder = holders.entry(*pool).or_insert(who);
                *holder = who.min(*holder);
            }
        }
    }
    for (who, ports) in own.iter_mut() {
        for port in ports {
            let had = port.pool.or_else(|| told.get(&(*who, port.guest)).copied());
            let is_its = |number: &u16| {
                !reserved.contains(number) && holders.get(number).is_none_or(|holder| who < holder)
            };
            port.pool = had.filter(|_| port.open).filter(is_its);
            holders.extend(port.pool.map(|number| (number, *who)));
        }
    }
    for (who, ports) in own {
        for port in ports.iter_mut().filter(|port| port.open && port.pool.is_none()) {
            let mut numbers = std::iter::once(port.host).chain(candidates.by_ref().take(TRIES));
            port.pool = numbers.find(|number| !reserved.contains(number) && !holders.contains_key(number));
            holders.extend(port.pool.map(|number| (number, *who)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const OLDER: u128 = 1;
    const ITSELF: u128 = 2;
    const YOUNGER: u128 = 3;
    const BY_CHANCE: u16 = 20_000;

    /// The number that an open port 80 gets which `had` one, where `others` tell of theirs and services have the `reserved` ones.
    fn numbered(had: Option<u16>, others: &[(u128, u16)], reserved: &[u16]) -> Option<u16> {
        let other = |(id, pool): &(u128, u16)| Neighbour {
            created_at: Timestamp::default(),
            id: Uuid::from_u128(*id),
            name: String::new(),
            group: None,
            address: Ipv4Addr::UNSPECIFIED,
            ipv6: None,
            moves: 0,
            service: None,
            revision: 0,
            ports: vec![PoolPort {
                pool: *pool,
                guest: 80,
            }],
        };
        let open = PublishedPort {
            guest: 80,
            host: 80,
            open: true,
            pool: had,
        };
        let closed = PublishedPort {
            guest: 22,
            host: 2222,
            open: false,
            pool: Some(2222),
        };
        let who = (Timestamp::default(), Uuid::from_u128(ITSELF));
        let mut own = Published::from([(who, vec![open, closed])]);
        let others: Vec<Neighbour> = others.iter().map(other).collect();
        number(
            &mut own,
            &others,
            &reserved.iter().copied().collect(),
            BY_CHANCE..,
        );
        assert_eq!(own[&who][1].pool, None, "nothing leads to a closed port");
        own[&who][0].pool
    }

    #[test]
    fn a_port_gets_the_number_that_it_has_on_its_machine_unless_anybody_has_that() {
        assert_eq!(numbered(None, &[], &[]), Some(80));
        assert_eq!(numbered(None, &[(YOUNGER, 80)], &[]), Some(BY_CHANCE));
        assert_eq!(numbered(None, &[(OLDER, BY_CHANCE)], &[80]), Some(BY_CHANCE + 1));
    }

    #[test]
    fn it_keeps_its_number_also_where_only_its_lost_machine_knew_that() {
        assert_eq!(numbered(Some(8080), &[], &[]), Some(8080));
        assert_eq!(numbered(None, &[(ITSELF, 8080)], &[]), Some(8080));
    }

    #[test]
    fn of_two_with_one_number_the_older_keeps_it() {
        assert_eq!(numbered(Some(80), &[(YOUNGER, 80)], &[]), Some(80));
        assert_eq!(
            numbered(Some(80), &[(YOUNGER, 80), (OLDER, 80)], &[]),
            Some(BY_CHANCE)
        );
    }
}
