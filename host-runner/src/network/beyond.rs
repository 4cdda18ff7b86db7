//! What of the pool lies beyond this machine.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use api::Neighbour;
use uuid::Uuid;

/// What instances meet there, as far as the walls and the names have to know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Beyond {
    /// The machine's own end of its links; `None` while it is not linked.
    pub end: Option<LinkEnd>,
    /// The instances of the machines that it is linked with.
    pub neighbours: Vec<Neighbour>,
    /// Addresses of the pool's other machines, which no instance reaches.
    pub machines: BTreeSet<Ipv4Addr>,
    /// Cluster network addresses of hosts that were removed from the pool. They reach the agent's port and nothing else.
    pub removed_hosts: BTreeSet<Ipv4Addr>,
    /// The pool's address, which any of its machines may have.
    pub address: Option<Ipv4Addr>,
    /// What the pool's doors to the Internet lead to, as far as it may be here.
    pub doors: Vec<DoorWay>,
    /// The first addresses of the IPv6 networks that those are in. No instance reaches anything there: machines change their addresses by the day.
    pub networks: BTreeSet<Ipv6Addr>,
}

/// A port of a door, and where it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DoorWay {
    /// The door's address on the links.
    pub door: Ipv4Addr,
    /// Its port.
    pub port: u16,
    /// Behind it.
    pub leads_to: Behind,
}

/// What is behind a door's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behind {
    /// A port of an instance, on whichever machine that is.
    Instance(Uuid, u16),
    /// A service, which every machine answers for at this port.
    Service(u16),
}

/// Where a machine is on its links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkEnd {
    /// Its address.
    pub address: Ipv4Addr,
    /// The other one, where it has IPv6.
    pub ipv6: Option<Ipv6Addr>,
    /// The TCP port at which its agent talks to the others.
    pub port: u16,
}
