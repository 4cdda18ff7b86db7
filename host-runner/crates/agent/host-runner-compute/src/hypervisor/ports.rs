//! Allocates host ports for port forwards, bound to loopback or, on request, to all addresses.

use std::collections::BTreeSet;
use std::io;

use api::{PortForward, PortForwardSpec};

use super::HypervisorError;
use crate::network::PortReservation;
use crate::state::port_forwards::Transport;

/// Range for automatic allocation. It lies below Linux's ephemeral ports, which outgoing connections could
/// take while the instance is stopped.
const AUTO_PORT_RANGE: std::ops::RangeInclusive<u16> = 20_000..=29_999;
/// Number of candidates to try before falling back to a kernel-assigned port.
const CANDIDATES_MAX: usize = 64;
/// Never chosen unasked. While it is free, the host's SSH server may only be restarting, and its users would then reach
/// the guest instead.
const SSH_PORT: u16 = 22;

/// Returns random candidate ports. Two hosts then rarely pick the same port, so one desktop can forward both.
pub fn candidate_ports() -> impl Iterator<Item = u16> {
    std::iter::repeat_with(|| rand::random_range(AUTO_PORT_RANGE))
}

/// Port reservations to respect during allocation.
#[derive(Debug, Default)]
pub struct PortReservations {
    /// The protocol whose ports these are.
    pub transport: Transport,
    /// Assigned to other instances, even if not yet bound.
    pub assigned: BTreeSet<u16>,
    /// Free, but previously used by other instances, which will want them back.
    pub previously_assigned: BTreeSet<u16>,
    /// Still bound by this instance's own guest or by the agent, which is about to release them. Treated as free.
    pub releasing: BTreeSet<u16>,
}

/// Allocates a host port for each request. If a request names no host port, the first free one of these is
/// used:
///
/// 1. the port it had in `previous`;
/// 2. the guest's port number, for a new forward on all addresses, unless that is the port of SSH;
/// 3. a port from `candidates`.
///
/// The last two skip ports previously assigned to other instances. Another program can still bind a port
/// before the hypervisor does; the hypervisor reports that, and the launch is retried with other ports.
pub fn allocate_ports(
    requests: &[PortForwardSpec],
    previous: &[PortForward],
    reservations: &PortReservations,
    candidates: impl Iterator<Item = u16>,
) -> Result<Vec<PortForward>, HypervisorError> {
    // Keep the listeners open until the end so that no port is allocated twice.
    let mut listeners = Vec::with_capacity(requests.len());
    let mut forwards = Vec::with_capacity(requests.len());
    let mut candidates = candidates
        .filter(|port| !reservations.previously_assigned.contains(port))
        .take(CANDIDATES_MAX);
    for request in requests {
        let PortForwardSpec { guest, open, .. } = *request;
        let requested = request.host.unwrap_or(0);
        let bind = |port| {
            if reservations.assigned.contains(&port) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            if reservations.releasing.contains(&port) {
                return Ok((port, None));
            }
            let listener = PortReservation::bind_for(reservations.transport, port, open)?;
            Ok::<_, io::Error>((listener.port()?, Some(listener)))
        };
        let previous_forward = previous
            .iter()
            .find(|port| port.guest == guest && port.open == open);
        // Users expect the guest's port number. A forward that already had another port must not switch to
        // it, because its owner might not have been allowed to request that port.
        let same_as_guest = Some(guest)
            .filter(|_| open && previous_forward.is_none())
            .filter(|port| *port != SSH_PORT && !reservations.previously_assigned.contains(port));
        let chosen = if requested == 0 {
            previous_forward
                .and_then(|port| bind(port.host).ok())
                .or_else(|| bind(same_as_guest?).ok())
                .or_else(|| candidates.find_map(|port| bind(port).ok()))
        } else {
            None
        };
        let (host, listener) = match chosen {
            Some(chosen) => chosen,
            None => bind(requested).map_err(|err| match err.kind() {
                io::ErrorKind::AddrInUse => HypervisorError::PortTaken { port: requested },
                _ => HypervisorError::PortForward { guest, err },
            })?,
        };
        forwards.push(PortForward {
            guest,
            host,
            open,
            pool: None,
        });
        listeners.push(listener);
    }
    Ok(forwards)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use api::ErrorCode;

    use super::*;

    fn allocate(
        requests: &[PortForwardSpec],
        previous: &[PortForward],
    ) -> Result<Vec<PortForward>, HypervisorError> {
        allocate_ports(
            requests,
            previous,
            &PortReservations::default(),
            candidate_ports(),
        )
    }

    #[test]
    fn guest_gets_the_port_of_ssh_only_on_request() {
        // Counts as free, whatever this computer runs there.
        let reservations = PortReservations {
            releasing: [SSH_PORT].into(),
            ..PortReservations::default()
        };

        for host in [None, Some(SSH_PORT)] {
            let request = PortForwardSpec {
                guest: SSH_PORT,
                host,
                open: true,
                public: false,
            };
            let forwards = allocate_ports(&[request], &[], &reservations, candidate_ports()).unwrap();
            assert_eq!(forwards[0].host == SSH_PORT, host.is_some());
        }
    }

    #[test]
    fn allocated_ports_are_free_and_distinct() {
        let requests = [80, 22].map(|guest| PortForwardSpec {
            guest,
            host: None,
            open: false,
            public: false,
        });
        let forwards = allocate(&requests, &[]).unwrap();
        assert_eq!(forwards.len(), 2);
        assert_ne!(forwards[0].host, forwards[1].host);
        for port in forwards {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port.host)).unwrap();
        }
    }

    #[test]
    fn forward_keeps_previous_port_while_it_is_free() {
        let requests = [80, 22].map(|guest| PortForwardSpec {
            guest,
            host: None,
            open: false,
            public: false,
        });
        let first = allocate(&requests, &[]).unwrap();
        let reversed = [requests[1], requests[0]];
        let again = allocate(&reversed, &first).unwrap();
        assert_eq!(again, [first[1], first[0]]);
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, first[0].host)).unwrap();
        let other = allocate(&requests, &first).unwrap();
        assert_ne!(other[0], first[0]);
        assert_eq!(other[1], first[1]);
    }

    #[test]
    fn previous_port_of_another_instance_is_skipped() {
        let requests = [PortForwardSpec {
            guest: 80,
            host: None,
            open: false,
            public: false,
        }];
        let two = allocate(
            &[
                requests[0],
                PortForwardSpec {
                    guest: 22,
                    host: None,
                    open: false,
                    public: false,
                },
            ],
            &[],
        )
        .unwrap();
        let [first, second] = [two[0].host, two[1].host];
        let reserved = PortReservations {
            previously_assigned: BTreeSet::from([first]),
            ..PortReservations::default()
        };
        let chosen = allocate_ports(&requests, &[], &reserved, [first, second].into_iter()).unwrap();
        assert_eq!(chosen[0].host, second);
        let chosen = allocate_ports(&requests, &[], &reserved, [first].into_iter()).unwrap();
        assert_ne!(chosen[0].host, first);
    }

    #[test]
    fn assigned_port_is_unavailable_even_if_unbound() {
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let guest = free.local_addr().unwrap().port();
        drop(free);
        let reservations = PortReservations {
            assigned: BTreeSet::from([guest]),
            ..PortReservations::default()
        };
        let previous = [PortForward {
            guest,
            host: guest,
            open: true,
            pool: None,
        }];
        let allocate_with = |host| {
            allocate_ports(
                &[PortForwardSpec {
                    guest,
                    host,
                    open: true,
                    public: false,
                }],
                &previous,
                &reservations,
                [guest].into_iter(),
            )
        };
        assert_ne!(allocate_with(None).unwrap()[0].host, guest);
        assert_eq!(
            allocate_with(Some(guest)).unwrap_err().to_api().code,
            ErrorCode::PortTaken
        );
    }

    #[test]
    fn error_names_requested_port_in_use() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let host = taken.local_addr().unwrap().port();
        let requests = [PortForwardSpec {
            guest: 80,
            host: Some(host),
            open: false,
            public: false,
        }];
        let error = allocate(&requests, &[]).unwrap_err().to_api();
        assert_eq!(error.code, ErrorCode::PortTaken);
        assert_eq!(error.details["port"], u32::from(host).into());
    }

    #[test]
    fn public_forward_prefers_guest_port_number() {
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let guest = free.local_addr().unwrap().port();
        drop(free);
        let requests = [PortForwardSpec {
            guest,
            host: None,
            open: true,
            public: false,
        }];
        let chosen = allocate(&requests, &[]).unwrap()[0];
        assert_eq!((chosen.host, chosen.open), (guest, true));
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, guest)).unwrap();
        assert_ne!(allocate(&requests, &[]).unwrap()[0].host, guest);
    }

    #[test]
    fn displaced_forward_does_not_take_guest_port_number() {
        let taken = PortReservation::bind(0, true).unwrap();
        let guest = PortReservation::bind(0, true).unwrap().port().unwrap();
        let previous = PortForward {
            guest,
            host: taken.port().unwrap(),
            open: true,
            pool: None,
        };
        let request = PortForwardSpec {
            guest,
            host: None,
            open: true,
            public: false,
        };
        assert_ne!(allocate(&[request], &[previous]).unwrap()[0].host, guest);
    }

    #[test]
    fn bind_error_names_port_and_remedy() {
        for (kind, remedy) in [
            (io::ErrorKind::AddrNotAvailable, "lo up"),
            (io::ErrorKind::PermissionDenied, "1024"),
        ] {
            let err = kind.into();
            let message = HypervisorError::PortForward { guest: 80, err }.to_api().message;
            assert!(
                message.contains("port 80") && message.contains(remedy),
                "{message}"
            );
        }
    }
}
