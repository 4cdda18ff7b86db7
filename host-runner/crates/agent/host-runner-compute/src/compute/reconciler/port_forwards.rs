//! Applies changed port forwards to a running guest.
//!
//! The instance database is updated first, because it decides which instance owns a host port. In pool
//! networking the firewall follows the database; in user-mode networking the hypervisor is reconfigured.

use std::collections::BTreeSet;

use api::{ApiError, ErrorCode, InstanceSpec, PortForward, PortForwardSpec};

use super::ports::Unfiltered;
use super::{ReconcilerContext, ports};
use crate::hypervisor::{Guest, HypervisorError, PortReservations, allocate_ports, candidate_ports};
use crate::state::db::{InstanceDbError, InstanceRecord, LaunchRecord};
use crate::state::port_forwards::{PortForwards, Transport};
use crate::state::registry::InstanceRecords;

/// Bounds the search for a host port when the hypervisor refuses every one.
const MAX_REFUSED_PORTS: usize = 32;

/// Keeps one guest's port forwards in line with its spec.
#[derive(Debug, Default)]
pub struct PortForwarder {
    /// The forwards that the hypervisor is known to have.
    applied: Option<PortForwards>,
    /// Whether the hypervisor's forwards have been compared with the database since attaching to the guest.
    is_checked: bool,
    /// Host ports that the hypervisor could not bind, and the spec generation for which it tried.
    refused: BTreeSet<u16>,
    generation: u32,
    problem: Option<ApiError>,
}

impl PortForwarder {
    /// Returns why a requested forward is not in effect.
    pub fn problem(&self) -> Option<&ApiError> {
        self.problem.as_ref()
    }

    /// Takes one step. Returns whether the record changed, in which case another step is due immediately.
    pub async fn step(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) -> bool {
        self.problem = None;
        self.try_step(context, record, guest)
            .await
            .unwrap_or_else(|error| {
                self.problem = Some(error.to_api());
                false
            })
    }

    async fn try_step(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
        guest: &mut dyn Guest,
    ) -> Result<bool, InstanceDbError> {
        let Some(launch) = &record.launch else {
            return Ok(false);
        };
        if self.generation != record.generation {
            self.generation = record.generation;
            self.refused.clear();
        }
        let unfiltered = Unfiltered::find(&record.spec, launch);
        self.problem = unfiltered.error(&record.spec, None).map(|error| error.to_api());

        let is_satisfied = |transport| {
            satisfies(
                launch.forwards(transport),
                &unfiltered.requests(&record.spec, transport),
            )
        };
        if !Transport::ALL.into_iter().all(is_satisfied) && self.update_record(context, record).await? {
            return Ok(true);
        }
        let forwards = launch.port_forwards();
        if launch.has_port || self.applied.as_ref() == Some(&forwards) {
            return Ok(false);
        }
        self.applied = None;
        let is_first_check = !std::mem::replace(&mut self.is_checked, true);
        match guest.set_port_forwards(&forwards).await {
            Ok(()) => self.applied = Some(forwards),
            Err(HypervisorError::PortTaken { port }) if self.refused.len() < MAX_REFUSED_PORTS => {
                self.refused.insert(port);
                return self.update_record(context, record).await;
            }
            // The first check only covers a change that an earlier agent left unfinished.
            Err(error) if is_first_check => {
                tracing::debug!(%error, "cannot check the guest's port forwards");
                self.applied = Some(forwards);
            }
            Err(error) => self.problem = Some(not_applied(&error.to_api())),
        }
        Ok(false)
    }

    /// Assigns host ports for the current spec. Returns whether that changed the record.
    async fn update_record(
        &mut self,
        context: &ReconcilerContext,
        record: &InstanceRecord,
    ) -> Result<bool, InstanceDbError> {
        let mut changed = false;
        let update = |records: &InstanceRecords| {
            let Some(mut current) = records.get(&record.id).cloned() else {
                return Ok::<_, InstanceDbError>(None);
            };
            let Some(launch) = &current.launch else {
                return Ok(None);
            };
            let unfiltered = Unfiltered::find(&current.spec, launch);
            let [(tcp, tcp_error), (udp, udp_error)] = Transport::ALL.map(|transport| {
                let others = ports::used_by_others(&current, transport, records, &context.boot_id);
                assign(
                    &unfiltered.requests(&current.spec, transport),
                    launch,
                    others,
                    &self.refused,
                )
            });
            self.problem = tcp_error.or(udp_error).map(|error| self.explain(&error));
            changed = tcp != launch.ports || udp != launch.udp_ports;
            if !changed {
                return Ok(None);
            }
            // A removed port must be free by the time the API reports the removal.
            context.network.release_ports(record.id, records);
            if let Some(launch) = &mut current.launch {
                (launch.ports, launch.udp_ports) = (tcp, udp);
            }
            Ok(Some(current))
        };
        context.registry.transact(record.id, update).await?;
        if changed {
            context.network.request_reconcile();
        }
        Ok(changed)
    }

    fn explain(&self, error: &HypervisorError) -> ApiError {
        match error {
            HypervisorError::PortTaken { port } if self.refused.contains(port) => {
                not_applied(&ApiError::new(
                    ErrorCode::PortTaken,
                    format!(
                        "the running hypervisor cannot bind host port {port} (it has dropped the root privileges that ports below 1024 need, or the port is in use)"
                    ),
                ))
            }
            _ => {
                let cause = error.to_api();
                let message = format!("cannot add a port forward: {}", cause.message);
                ApiError { message, ..cause }
            }
        }
    }
}

fn not_applied(cause: &ApiError) -> ApiError {
    let message = format!(
        "cannot apply the changed port forwards: {}; restart the instance to apply them",
        cause.message
    );
    ApiError::new(cause.code, message)
}

/// Checks that a running guest can get the host ports of a new `spec`, so that a refused change leaves its
/// current forwards intact.
///
/// # Errors
/// Fails if a requested host port is in use or cannot be bound, or if the Internet would reach a port meant for the LAN.
pub fn check_port_change(
    record: &InstanceRecord,
    spec: &InstanceSpec,
    records: &InstanceRecords,
) -> Result<(), HypervisorError> {
    let Some(launch) = record.launch.as_ref().filter(|launch| !launch.ended) else {
        return Ok(());
    };
    let unfiltered = Unfiltered::find(spec, launch);
    if let Some(error) = unfiltered.error(spec, Some(&record.spec)) {
        return Err(error);
    }

    Transport::ALL.into_iter().try_for_each(|transport| {
        let others = ports::used_by_others(record, transport, records, &launch.boot_id);
        let (_, error) = assign(
            &unfiltered.requests(spec, transport),
            launch,
            others,
            &BTreeSet::new(),
        );
        error.map_or(Ok(()), Err)
    })
}

fn fulfils(port: PortForward, request: PortForwardSpec) -> bool {
    port.guest == request.guest
        && port.open == request.open
        && request.host.is_none_or(|host| host == port.host)
}

fn satisfies(ports: &[PortForward], requests: &[PortForwardSpec]) -> bool {
    let is_fulfilled = |request: &PortForwardSpec| ports.iter().any(|port| fulfils(*port, *request));
    ports.len() == requests.len() && requests.iter().all(is_fulfilled)
}

/// Returns the forwards for `requests` in request order, and the first error if some get no host port.
/// Unchanged forwards keep their numbers.
fn assign(
    requests: &[PortForwardSpec],
    launch: &LaunchRecord,
    mut others: PortReservations,
    refused: &BTreeSet<u16>,
) -> (Vec<PortForward>, Option<HypervisorError>) {
    // An automatically chosen number yields to a request for exactly that number.
    let is_requested_by_another = |port: &PortForward| {
        (requests.iter()).any(|request| request.host == Some(port.host) && request.guest != port.guest)
    };
    let is_unchanged = |port: &PortForward| {
        requests.iter().any(|request| fulfils(*port, *request))
            && !refused.contains(&port.host)
            && !is_requested_by_another(port)
    };
    let (mut assigned, released): (Vec<_>, Vec<_>) = launch
        .forwards(others.transport)
        .iter()
        .copied()
        .partition(is_unchanged);
    others.assigned.extend(refused);
    others.assigned.extend(assigned.iter().map(|port| port.host));
    others.releasing.extend(released.iter().map(|port| port.host));

    let mut missing = requests.to_vec();
    missing.retain(|request| !assigned.iter().any(|port| port.guest == request.guest));
    missing.sort_by_key(|request| request.host.is_none());
    let mut first_error = None;
    for request in missing {
        match allocate_ports(&[request], &[], &others, candidate_ports()) {
            Ok(chosen) => {
                // The number on the virtual IP outlives a change of the host port.
                let previous = released
                    .iter()
                    .find(|port| port.guest == request.guest && request.open);
                let pool = previous.and_then(|port| port.pool);
                others.assigned.extend(chosen.iter().map(|port| port.host));
                assigned.extend(chosen.into_iter().map(|port| PortForward { pool, ..port }));
            }
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    assigned.sort_by_key(|port| requests.iter().position(|request| request.guest == port.guest));
    (assigned, first_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::PortReservation;

    fn request(guest: u16, host: Option<u16>, open: bool) -> PortForwardSpec {
        PortForwardSpec {
            guest,
            host,
            open,
            public: false,
        }
    }

    /// Returns a launch that forwards guest port 80, and a listener that stands in for its guest.
    fn running(open: bool, pool: Option<u16>) -> (LaunchRecord, PortReservation) {
        let listener = PortReservation::bind(0, open).unwrap();
        let mut launch = crate::state::testing::launch(1, false);
        launch.ports = vec![PortForward {
            guest: 80,
            host: listener.port().unwrap(),
            open,
            pool,
        }];
        (launch, listener)
    }

    fn assigned(requests: &[PortForwardSpec], launch: &LaunchRecord) -> Vec<PortForward> {
        let (ports, error) = assign(requests, launch, PortReservations::default(), &BTreeSet::new());
        assert!(
            error.is_none() && satisfies(&ports, requests),
            "{error:?} {ports:?}"
        );
        ports
    }

    #[test]
    fn unchanged_forward_keeps_its_host_port() {
        let (launch, _listener) = running(false, None);
        let ports = assigned(&[request(22, None, false), request(80, None, false)], &launch);
        assert_eq!(ports[1], launch.ports[0]);
        assert_eq!(assigned(&[], &launch), []);
    }

    #[test]
    fn host_port_that_the_guest_holds_can_be_reused() {
        let (launch, _listener) = running(false, None);
        let host = Some(launch.ports[0].host);
        assigned(&[request(80, host, true)], &launch);
        let ports = assigned(&[request(80, None, false), request(22, host, false)], &launch);
        assert_ne!(ports[0].host, ports[1].host);
    }

    #[test]
    fn virtual_ip_port_survives_a_new_host_port_but_not_closing() {
        let (launch, _listener) = running(true, Some(8080));
        let free = PortReservation::bind(0, true).unwrap().port().unwrap();
        assert_eq!(
            assigned(&[request(80, Some(free), true)], &launch)[0].pool,
            Some(8080)
        );
        assert_eq!(assigned(&[request(80, None, false)], &launch)[0].pool, None);
    }

    #[test]
    fn refused_port_is_replaced_unless_it_was_requested() {
        let (launch, _listener) = running(false, None);
        let host = launch.ports[0].host;
        let retry = |wanted| {
            assign(
                &[request(80, wanted, false)],
                &launch,
                PortReservations::default(),
                &[host].into(),
            )
        };
        assert_ne!(retry(None).0[0].host, host);
        let (ports, error) = retry(Some(host));
        assert!(
            ports.is_empty() && matches!(error, Some(HypervisorError::PortTaken { port }) if port == host)
        );
    }
}
