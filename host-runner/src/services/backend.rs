//! The ports of this machine, and who is behind each: what the balancer is to serve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use api::{Progress, Service};
use uuid::Uuid;

use crate::ledger::Record;

/// A member, wherever it is.
#[derive(Debug, Clone)]
pub struct Known {
    /// Whose member it is.
    pub service: Uuid,
    /// The instance.
    pub instance: Uuid,
    /// Its name.
    pub name: String,
    /// The machine that it is on.
    pub machine: Uuid,
    /// Which revision of its service it is.
    pub revision: u32,
    /// Where it is reached from here; `None` until it has started.
    pub address: Option<IpAddr>,
    /// The port of this machine that leads to its own, where it has no address.
    pub published: BTreeMap<u16, u16>,
    /// Whether its guest is known to be booting. Always false for a member on another host.
    pub is_booting: bool,
}

/// A member of this machine, as the others know theirs.
pub fn own_member(record: &Record, here: Uuid) -> Option<Known> {
    let service = record.spec.placement.service.filter(|_| record.serves())?;
    let launch = record.launch.as_ref().filter(|launch| !launch.ended);
    let published = launch.into_iter().flat_map(|launch| &launch.ports);
    Some(Known {
        service,
        instance: record.id,
        name: record.spec.name.clone(),
        machine: here,
        revision: record.spec.placement.revision,
        address: launch
            .filter(|launch| launch.has_port)
            .and_then(|launch| launch.address)
            .map(IpAddr::from),
        published: published.map(|port| (port.guest, port.host)).collect(),
        is_booting: launch.is_none_or(|launch| launch.progress != Progress::Ready),
    })
}

/// A port of this machine, and who answers there: a service's members, or the machines behind a door.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Backend {
    /// The service's id, or what stands for a door's port.
    pub id: Uuid,
    /// What people call it.
    pub name: String,
    /// The port; `None` where its members are only asked whether they answer.
    pub port: Option<u16>,
    /// Whether the port is also served on the host's IPv6 addresses.
    pub listens_on_ipv6: bool,
    /// Whether what is spoken there is HTTP.
    pub is_http: bool,
    /// What members are asked for by HTTP; `None` where it is enough that they take connections.
    pub check_path: Option<String>,
    /// What the one member answers well that gets all the work; `None` where they share it.
    pub primary_path: Option<String>,
    /// Who has answered that last.
    pub primary: Option<Uuid>,
    /// Whether whoever was answered by one stays with it.
    pub is_sticky: bool,
    /// What is shown who asks over TLS, with its key; `None` for what speaks plainly.
    pub certificate: Option<String>,
    /// Who answers.
    pub members: Vec<Server>,
    /// Whether it has no members while nobody asks for it.
    pub sleeps: bool,
    /// Where those wait then who ask.
    pub waiting_room: Option<PathBuf>,
}

/// One who answers behind a port, as HAProxy calls it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// The instance, or the machine.
    pub id: Uuid,
    /// Where it gets its work from here.
    pub place: SocketAddr,
    /// Where it is asked whether it answers.
    pub asked_at: SocketAddr,
    /// Whether it gets work only while none answers that is nearer.
    pub is_far: bool,
}

impl Server {
    /// One that is asked where it gets its work.
    pub fn at(id: Uuid, place: SocketAddr) -> Self {
        Self {
            id,
            place,
            asked_at: place,
            is_far: false,
        }
    }
}

impl Backend {
    /// Plain TCP, with nobody behind it yet.
    pub fn new(id: Uuid, name: &str, port: Option<u16>) -> Self {
        Self {
            id,
            name: name.to_owned(),
            port,
            ..Self::default()
        }
    }

    /// That of a service, with those of all `members` that are its own and have started. `far` are the machines at other sites.
    pub fn of_service(Service { id, spec, .. }: &Service, members: &[Known], far: &BTreeSet<Uuid>) -> Self {
        let place = |known: &Known, port: u16| match known.address {
            Some(address) => Some(SocketAddr::new(address, port)),
            None => Some(SocketAddr::from((
                Ipv4Addr::LOCALHOST,
                *known.published.get(&port)?,
            ))),
        };
        let server = |known: &Known| {
            Some(Server {
                id: known.instance,
                place: place(known, spec.member_port)?,
                asked_at: place(known, spec.check_port.unwrap_or(spec.member_port))?,
                is_far: spec.sites.nearest_first && far.contains(&known.machine),
            })
        };
        let own = members.iter().filter(|known| known.service == *id);
        let mut members: Vec<Server> = own.filter_map(server).collect();
        members.sort_unstable();
        Self {
            listens_on_ipv6: true,
            is_http: spec.is_http(),
            check_path: spec.check_path.clone(),
            primary_path: spec.primary_path.clone(),
            is_sticky: spec.sticky,
            certificate: spec.certificate.clone(),
            members,
            sleeps: spec.scale.members_min == 0,
            ..Self::new(*id, &spec.name, spec.port)
        }
    }

    /// A port of this machine as a door: any of the pool's machines may answer there, and those that have what is behind it do.
    pub fn of_door((port, machines): (u16, Vec<(Uuid, Ipv4Addr)>)) -> Self {
        let server = |(machine, address)| Server::at(machine, SocketAddr::from((address, port)));
        Self {
            members: machines.into_iter().map(server).collect(),
            ..Self::new(Uuid::from_u128(port.into()), "a door", Some(port))
        }
    }
}
