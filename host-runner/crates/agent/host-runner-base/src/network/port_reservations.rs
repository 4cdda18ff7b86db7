//! Reserves the host ports of port forwards by listening on them, so that no other program binds one.
//!
//! The firewall's DNAT rule bypasses any listener, so a program that bound the port would get neither
//! connections nor an error.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{TcpListener, UdpSocket};

use api::PortForward;
use rustix::net::{Shutdown, shutdown};
use uuid::Uuid;

use super::forward_listen_address;
use crate::state::port_forwards::Transport;

/// Exclusive hold on a port. Dropping it frees a TCP port immediately.
#[derive(Debug)]
pub struct PortReservation(Socket);

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

impl PortReservation {
    /// Reserves the TCP `port`, or an ephemeral port if it is 0.
    ///
    /// # Errors
    /// Fails if the port is in use or this user may not bind it.
    pub fn bind(port: u16, open: bool) -> io::Result<Self> {
        Self::bind_for(Transport::Tcp, port, open)
    }

    /// Reserves a port of either protocol, like [`Self::bind`].
    pub fn bind_for(transport: Transport, port: u16, open: bool) -> io::Result<Self> {
        let address = (forward_listen_address(open), port);
        Ok(Self(match transport {
            Transport::Tcp => Socket::Tcp(TcpListener::bind(address)?),
            Transport::Udp => Socket::Udp(UdpSocket::bind(address)?),
        }))
    }

    /// Returns the reserved port.
    pub fn port(&self) -> io::Result<u16> {
        let address = match &self.0 {
            Socket::Tcp(listener) => listener.local_addr(),
            Socket::Udp(socket) => socket.local_addr(),
        };
        Ok(address?.port())
    }
}

impl Drop for PortReservation {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is spawning has a copy of the socket until its
        // `exec`.
        if let Socket::Tcp(listener) = &self.0
            && let Err(error) = shutdown(listener, Shutdown::Read)
        {
            tracing::debug!(%error, "cannot shut down the listener; its port may stay in use briefly");
        }
    }
}

/// The instance that holds a port, and whether it is bound on all addresses.
type Holder = (Uuid, bool);

/// The reserved ports, each with its holder.
#[derive(Debug, Default)]
pub(super) struct PortReservationTable(BTreeMap<(Transport, u16), (Holder, PortReservation)>);

impl PortReservationTable {
    pub fn udp_ports(&self) -> BTreeSet<u16> {
        let udp = self
            .0
            .keys()
            .filter(|(transport, _)| *transport == Transport::Udp);
        udp.map(|(_, port)| *port).collect()
    }

    /// Reserves the `wanted` ports that are free, and releases all others.
    pub fn set(&mut self, wanted: impl Iterator<Item = (Uuid, Transport, PortForward)>) {
        let wanted: BTreeMap<_, _> = wanted
            .map(|(id, transport, port)| ((transport, port.host), (id, port.open)))
            .collect();
        (self.0).retain(|port, (holder, _)| wanted.get(port) == Some(holder));
        for (port, (instance, open)) in wanted {
            if !self.0.contains_key(&port)
                && let Ok(reservation) = PortReservation::bind_for(port.0, port.1, open)
            {
                self.0.insert(port, ((instance, open), reservation));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_frees_port_despite_inherited_socket() {
        let reservation = PortReservation::bind(0, true).unwrap();
        let port = reservation.port().unwrap();
        let Socket::Tcp(listener) = &reservation.0 else {
            panic!("expected a TCP socket");
        };
        let _child_copy = listener.try_clone().unwrap();
        assert!(PortReservation::bind(port, true).is_err());
        drop(reservation);
        PortReservation::bind(port, true).unwrap();
    }

    #[test]
    fn udp_port_of_another_program_does_not_count_as_reserved() {
        let bind = || PortReservation::bind_for(Transport::Udp, 0, false).unwrap();
        let foreign = bind();
        let free = bind().port().unwrap();
        let wanted = [free, foreign.port().unwrap()].map(|host| {
            let forward = PortForward {
                guest: 53,
                host,
                open: false,
                pool: None,
            };
            (Uuid::nil(), Transport::Udp, forward)
        });
        let mut reservations = PortReservationTable::default();
        reservations.set(wanted.into_iter());
        assert_eq!(reservations.udp_ports(), BTreeSet::from([free]));
    }

    #[test]
    fn port_stays_reserved_while_an_instance_needs_it() {
        let host_port = PortReservation::bind(0, false).unwrap().port().unwrap();
        let forward = PortForward {
            guest: 80,
            host: host_port,
            open: false,
            pool: None,
        };
        let mut reservations = PortReservationTable::default();
        for instance in [1, 2].map(Uuid::from_u128) {
            reservations.set([(instance, Transport::Tcp, forward)].into_iter());
            assert!(PortReservation::bind(host_port, false).is_err());
        }
        reservations.set(std::iter::empty());
        PortReservation::bind(host_port, false).unwrap();
    }
}
