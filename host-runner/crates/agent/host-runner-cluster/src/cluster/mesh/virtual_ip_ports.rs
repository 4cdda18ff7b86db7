//! Assigns ports of the pool's virtual IP to instances' port forwards.
//!
//! Each host assigns ports for its own instances and announces them to its peers. A port stays with its
//! instance across migrations, because users bookmark it. If two hosts assign the same port concurrently, the
//! older instance keeps it.

use std::collections::{BTreeMap, BTreeSet};

use api::{PortForward, RemoteInstance, Timestamp, VirtualIpPort};
use uuid::Uuid;

use super::ClusterNetwork;
use super::announcements::{PORTS_PER_INSTANCE_MAX, to_remote_instance};
use crate::cluster::names::PoolDomain;
use crate::hypervisor::candidate_ports;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;

/// Number of alternatives to try when the preferred port is in use. The next pass tries others.
const CANDIDATES_MAX: usize = 64;

/// The port forwards of each local instance, oldest instance first.
type ForwardsByInstance = BTreeMap<(Timestamp, Uuid), Vec<PortForward>>;

impl ClusterNetwork {
    /// Assigns a virtual IP port to each open port forward on this host, or clears them all if the pool has
    /// no virtual IP.
    pub(super) async fn assign_virtual_ip_ports(
        &self,
        has_virtual_ip: bool,
        remote_instances: &[RemoteInstance],
    ) {
        let before = self.registry.read(local_forwards).await;
        let mut after = before.clone();
        if has_virtual_ip {
            let services = self.services.list().into_iter().filter(|service| !service.ended);
            let of_names = PoolDomain::read(&self.records).map(|domain| domain.settings.port);
            let reserved = services
                .filter_map(|service| service.spec.port)
                .chain(of_names)
                .collect();
            assign_ports(&mut after, remote_instances, &reserved, candidate_ports());
        } else {
            after.values_mut().flatten().for_each(|port| port.pool = None);
        }
        for (((_, id), before), after) in before.into_iter().zip(after.into_values()) {
            if before != after {
                let update = |record: &mut InstanceRecord| {
                    // If the instance restarted in the meantime, leave it to the next pass.
                    if let Some(launch) = record.launch.as_mut().filter(|launch| launch.ports == before) {
                        launch.ports = after;
                    }
                };
                self.registry.record_observed(id, update).await;
            }
        }
    }

    /// Passes the load balancer's service ports to the firewall, so that guests and ingress gateways reach
    /// only those.
    pub fn set_service_ports(&self, ports: BTreeSet<u16>) {
        self.network.set_service_ports(ports);
    }

    /// Returns the virtual IP's forwarded ports, each with the name of its instance.
    pub fn virtual_ip_ports(&self) -> BTreeMap<u16, String> {
        let local = self
            .announcements
            .own
            .borrow()
            .as_ref()
            .map(|announcement| announcement.instances.clone());
        let remote_instances = self.remote_instances().into_iter().map(|(_, remote)| remote);
        let all = local.into_iter().flatten().chain(remote_instances);
        all.flat_map(|instance| {
            instance
                .ports
                .into_iter()
                .map(move |port| (port.pool, instance.name.clone()))
        })
        .collect()
    }
}

fn local_forwards(records: &InstanceRecords) -> ForwardsByInstance {
    let announced = records
        .values()
        .filter(|record| to_remote_instance(record).is_some());
    let ports = announced.filter_map(|record| {
        let launch = record.launch.as_ref().filter(|launch| launch.has_port)?;
        Some(((record.created_at, record.id), launch.ports.clone()))
    });
    ports.collect()
}

/// Assigns a virtual IP port to each open port forward in `local`. In order of preference, a forward gets its
/// current port, its host port, or one of `candidates`. Does no I/O.
fn assign_ports(
    local: &mut ForwardsByInstance,
    remote_instances: &[RemoteInstance],
    reserved: &BTreeSet<u16>,
    mut candidates: impl Iterator<Item = u16>,
) {
    let mut holders: BTreeMap<u16, (Timestamp, Uuid)> = BTreeMap::new();
    // An instance restarted from an old replica may lack ports that its failed host had announced.
    let mut announced = BTreeMap::new();
    for remote in remote_instances {
        let age_key = (remote.created_at, remote.id);
        for VirtualIpPort { pool, guest, .. } in &remote.ports {
            if local.contains_key(&age_key) {
                announced.insert((age_key, *guest), *pool);
            } else {
                let holder = holders.entry(*pool).or_insert(age_key);
                *holder = age_key.min(*holder);
            }
        }
    }
    for (age_key, ports) in local.iter_mut() {
        let mut open_ports = 0;
        for port in ports {
            open_ports += usize::from(port.open);
            let is_eligible = port.open && open_ports <= PORTS_PER_INSTANCE_MAX;

            let previous = port
                .pool
                .or_else(|| announced.get(&(*age_key, port.guest)).copied());
            let can_keep = |number: &u16| {
                !reserved.contains(number) && holders.get(number).is_none_or(|holder| age_key < holder)
            };
            port.pool = previous.filter(|_| is_eligible).filter(can_keep);
            holders.extend(port.pool.map(|number| (number, *age_key)));
        }
    }
    for (age_key, ports) in local {
        let eligible = ports
            .iter_mut()
            .filter(|port| port.open)
            .take(PORTS_PER_INSTANCE_MAX);
        for port in eligible.filter(|port| port.pool.is_none()) {
            let mut numbers = std::iter::once(port.host).chain(candidates.by_ref().take(CANDIDATES_MAX));
            port.pool = numbers.find(|number| !reserved.contains(number) && !holders.contains_key(number));
            holders.extend(port.pool.map(|number| (number, *age_key)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const OLDER: u128 = 1;
    const THIS_INSTANCE: u128 = 2;
    const YOUNGER: u128 = 3;
    const FIRST_CANDIDATE: u16 = 20_000;

    /// Returns the virtual IP port assigned to an open forward of port 80, given its previous port, other
    /// instances' ports and the ports `reserved` for services.
    fn assigned_port(
        previous: Option<u16>,
        remote_instances: &[(u128, u16)],
        reserved: &[u16],
    ) -> Option<u16> {
        let remote_instance = |(id, pool): &(u128, u16)| RemoteInstance {
            created_at: Timestamp::default(),
            id: Uuid::from_u128(*id),
            name: String::new(),
            group: None,
            address: Ipv4Addr::UNSPECIFIED,
            ipv6: None,
            moves: 0,
            service: None,
            revision: 0,
            ports: vec![VirtualIpPort {
                pool: *pool,
                guest: 80,
                public: false,
            }],
        };
        let open = PortForward {
            guest: 80,
            host: 80,
            open: true,
            pool: previous,
        };
        let closed = PortForward {
            guest: 22,
            host: 2222,
            open: false,
            pool: Some(2222),
        };
        let age_key = (Timestamp::default(), Uuid::from_u128(THIS_INSTANCE));
        let mut local = ForwardsByInstance::from([(age_key, vec![open, closed])]);
        let remote_instances: Vec<RemoteInstance> = remote_instances.iter().map(remote_instance).collect();
        assign_ports(
            &mut local,
            &remote_instances,
            &reserved.iter().copied().collect(),
            FIRST_CANDIDATE..,
        );
        assert_eq!(
            local[&age_key][1].pool, None,
            "a closed port forward gets no virtual IP port"
        );
        local[&age_key][0].pool
    }

    #[test]
    fn host_port_is_preferred_unless_in_use() {
        assert_eq!(assigned_port(None, &[], &[]), Some(80));
        assert_eq!(assigned_port(None, &[(YOUNGER, 80)], &[]), Some(FIRST_CANDIDATE));
        assert_eq!(
            assigned_port(None, &[(OLDER, FIRST_CANDIDATE)], &[80]),
            Some(FIRST_CANDIDATE + 1)
        );
    }

    #[test]
    fn assigned_port_survives_restart_and_failover() {
        assert_eq!(assigned_port(Some(8080), &[], &[]), Some(8080));
        assert_eq!(assigned_port(None, &[(THIS_INSTANCE, 8080)], &[]), Some(8080));
    }

    #[test]
    fn older_instance_wins_port_conflict() {
        assert_eq!(assigned_port(Some(80), &[(YOUNGER, 80)], &[]), Some(80));
        assert_eq!(
            assigned_port(Some(80), &[(YOUNGER, 80), (OLDER, 80)], &[]),
            Some(FIRST_CANDIDATE)
        );
    }
}
