//! Decides which ports HAProxy can listen on. A single port that it cannot bind would prevent it from serving
//! any.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use uuid::Uuid;

use crate::cluster::service_registry::ServiceError;
use crate::network::PortReservation;
use crate::services::backend::Backend;

/// Each family has its own frontend, so that one can work without the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpFamily {
    /// All IPv4 addresses of the host.
    V4,
    /// All IPv6 addresses of the host.
    V6,
}

/// Returns the name of a backend's frontend. The name identifies the sockets that a running HAProxy already
/// holds.
pub fn frontend_name(backend: Uuid, port: u16, family: IpFamily) -> String {
    match family {
        IpFamily::V4 => format!("f-{backend}-{port}"),
        IpFamily::V6 => format!("f6-{backend}-{port}"),
    }
}

/// Removes the backends whose port is taken, and the IPv6 listeners that cannot be bound. Returns the conflicts.
///
/// `running` names the frontends of the running HAProxy.
pub fn retain_bindable(
    backends: &mut Vec<Backend>,
    running: &BTreeSet<String>,
) -> BTreeMap<Uuid, ServiceError> {
    let (mut owners, mut conflicts) = (BTreeMap::new(), BTreeMap::new());
    backends.retain_mut(|backend| {
        let (id, Some(port)) = (backend.id, backend.port) else {
            return true;
        };
        let is_bound = |family| running.contains(&frontend_name(id, port, family));
        // Two hosts may have concurrently accepted the same port for different services.
        if let Some(owner) = owners.get(&port).cloned() {
            conflicts.insert(id, ServiceError::PortAssigned { port, owner });
            return false;
        }
        if !is_bound(IpFamily::V4) && PortReservation::bind(port, true).is_err() {
            conflicts.insert(id, ServiceError::PortInUse { port });
            return false;
        }
        owners.insert(port, backend.name.clone());
        if backend.listens_on_ipv6
            && !is_bound(IpFamily::V6)
            && let Err(error) = try_bind_ipv6(port)
        {
            backend.listens_on_ipv6 = false;
            // Any other error means that the host has no IPv6.
            if error == Errno::ADDRINUSE {
                conflicts.insert(id, ServiceError::Ipv6PortInUse { port });
            }
        }
        true
    });
    conflicts
}

/// Binds as HAProxy would. The socket never listens, so it does not prevent HAProxy from binding.
fn try_bind_ipv6(port: u16) -> Result<(), Errno> {
    let socket = socket_with(
        AddressFamily::INET6,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    sockopt::set_ipv6_v6only(&socket, true)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    fn backend(id: u128, port: u16) -> Backend {
        Backend {
            listens_on_ipv6: true,
            ..Backend::new(Uuid::from_u128(id), &format!("web-{id}"), Some(port))
        }
    }

    #[test]
    fn taken_port_affects_only_its_own_service() {
        let taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let [port, other] = [&taken, &free].map(|listener| listener.local_addr().unwrap().port());
        drop(free);
        let all = vec![backend(1, port), backend(2, other), backend(3, other)];

        let mut served = all.clone();
        let conflicts = retain_bindable(&mut served, &BTreeSet::new());
        assert_eq!(
            served.iter().map(|backend| backend.id).collect::<Vec<_>>(),
            [Uuid::from_u128(2)]
        );
        assert_eq!(
            conflicts.values().map(ToString::to_string).collect::<Vec<_>>(),
            [
                format!("port {port} is in use by another program on this host"),
                format!("port {other} is already used by web-2")
            ]
        );

        let mut served = all;
        let running = BTreeSet::from([frontend_name(Uuid::from_u128(1), port, IpFamily::V4)]);
        retain_bindable(&mut served, &running);
        assert_eq!(served.len(), 2, "HAProxy itself holds the port");
    }

    #[test]
    fn port_taken_on_ipv6_is_still_served_on_ipv4() {
        let taken = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).unwrap();
        let mut served = vec![backend(1, taken.local_addr().unwrap().port())];
        let conflicts = retain_bindable(&mut served, &BTreeSet::new());
        assert!(!served[0].listens_on_ipv6);
        assert!(matches!(
            conflicts[&served[0].id],
            ServiceError::Ipv6PortInUse { .. }
        ));
    }
}
