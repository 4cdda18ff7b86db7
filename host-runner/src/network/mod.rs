//! The pool's network on this machine: each instance has an address of its own, and keeps it.
//!
//! There is no bridge. The machine's end of each guest's cable, its port, is itself the guest's gateway, with the same address and MAC on every
//! port of every machine. So all that a guest sends passes the machine's own filters under its port's name, no guest can pose as another, and what
//! it has learnt of its gateway stays true wherever it runs.
//!
//! ```text
//! pond77-1-3                    the port of 10.77.1.3, a tap interface
//! table inet millpond           who reaches whom, and the published ports
//! RUNTIME/network/leases        the addresses that dnsmasq gives out
//!                 given         whom it has given one
//!                 names         the names that it knows them by
//!                 dnsmasq.pid   its process
//!                 enabled-*     which IP forwarding switches Millpond turned on
//! ```
//!
//! What leads to the pool's other machines is made by [`links`](crate::links), which says what is [beyond](Beyond) this one.
//!
//! All of it is there while guests are, and outlives the agent as they do.

mod address;
mod beyond;
pub(crate) mod command;
mod filter_verdicts;
mod filters;
#[cfg(test)]
mod firewall_tests;
mod forwarding;
mod generation;
mod held_ports;
mod interfaces;
mod isolation;
mod lan;
mod names;
mod others;
mod port;
mod routing_rules;
mod walls;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{EngineKind, PoolIdentity, PoolPort, PublishedPort, Timestamp};
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::address::{LINK, MACHINE6, NETWORK6, PoolAddress, Range, first6, network as pool_of};
pub use self::beyond::{Behind, Beyond, DoorWay, LinkEnd};
pub use self::held_ports::HeldPort;
pub use self::interfaces::is_container_interface;
pub use self::lan::{LanCard, lan_mtu};
pub use self::names::NAMES_PORT;
pub use self::others::Standing;
pub use self::port::has_ipv6;

use self::address::leads_elsewhere;
use self::forwarding::IpFamily;
use self::held_ports::HeldPorts;
use self::interfaces::HostInterface;
use crate::files::FileError;
use crate::ledger::Record;
use crate::mac_address::MacAddress;
use crate::registry::{Records, Registry};

/// The TCP port at which the pool's store answers on the links.
pub const STORE_CLIENTS: u16 = 7775;
/// The one at which its machines reach each other.
pub const STORE_PEERS: u16 = 7776;

/// How often it is looked whether a guest has gone, and whether the walls are there.
const LOOK: Duration = Duration::from_secs(3);
/// How many such looks there are for one at all that others may have changed.
const LOOKS: u32 = 5;
/// The kernel's routes.
const ROUTES: &str = "/proc/net/route";

/// How long a guest's frames may be: what fits into a packet between two machines of a pool, with its address and its seal.
pub const MTU: u32 = 1420;

/// An instance's network card, at its port.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each opens or closes something else"
)]
struct Card {
    instance: Uuid,
    created_at: Timestamp,
    /// The instance's name.
    name: String,
    /// Whom it may reach: the others of its group.
    group: Option<String>,
    address: Ipv4Addr,
    ipv6: Option<Ipv6Addr>,
    mac: MacAddress,
    /// Whether a guest may be there.
    is_up: bool,
    /// Whether another machine has the instance: whoever is at this port is cut off.
    is_cut: bool,
    /// Whether its guest is still on its way from another machine: until it is here its packets go there.
    is_expected: bool,
    /// The ports that the machine publishes for it.
    ports: Vec<PublishedPort>,
    /// The ports of the pool's address that are its instance's.
    pool_ports: Vec<PoolPort>,
    /// Its instance's card on the machine's own network.
    lan: Option<LanCard>,
    /// Whether it works for a service: then the pool's other machines reach its published ports.
    is_member: bool,
}

impl Card {
    fn of(record: &Record) -> Option<Self> {
        let launch = record.launch.as_ref()?;
        let has_moved = record.moves_to().is_some_and(|moving| moving.is_taken);
        let is_cut = record.intent.superseded.is_some() || has_moved;
        let is_up = launch.has_port && !launch.ended && !is_cut;
        Some(Self {
            instance: record.id,
            created_at: record.created_at,
            name: record.spec.name.clone(),
            group: record.spec.placement.group.clone(),
            address: launch.address?,
            ipv6: launch.ipv6,
            mac: *record.macs.first()?,
            is_up,
            is_cut: is_cut && launch.has_port && !launch.ended,
            is_expected: record.is_expected(),
            ports: if is_up { launch.ports.clone() } else { Vec::new() },
            pool_ports: if is_cut { Vec::new() } else { launch.pool_ports() },
            lan: lan_card(record),
            is_member: record.spec.placement.service.is_some(),
        })
    }
}

/// Why an instance does not get its place on the network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A program cannot be run.
    #[error("cannot run {program}")]
    Spawn {
        /// The program.
        program: &'static str,
        /// What the system said.
        #[source]
        err: std::io::Error,
    },
    /// A program did not do what it was told.
    #[error("{program} did not do what it was told: {said}")]
    Refused {
        /// The program.
        program: &'static str,
        /// What it wrote.
        said: String,
    },
    /// Instances can have no addresses of the machine's own network.
    #[error("instances here get no addresses of the machine's own network: {reason}")]
    NoLan {
        /// Why.
        reason: String,
    },
    /// A program took too long.
    #[error("{program} did not answer within {} s", command::DEADLINE.as_secs())]
    Late {
        /// The program.
        program: &'static str,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Why an instance gets no address in the pool network.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The pool assigns this host no range.
    #[error("this host has no address range in the pool network {network}")]
    NoRange {
        /// The pool network.
        network: String,
    },
    /// The host routes the pool network elsewhere.
    #[error("another route on this host overlaps the pool network {network}")]
    RouteConflict {
        /// The pool network.
        network: String,
    },
    /// Every address is in use.
    #[error("all of this host's addresses in the pool network are in use")]
    Exhausted,
}

impl AddressError {
    /// What the administrator can do about it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::NoRange { .. } => "add the host to the pool again",
            Self::RouteConflict { .. } => "remove or narrow that route (see `ip route`)",
            Self::Exhausted => "delete an instance, or use another host",
        }
    }
}

/// The network, and the only one that changes it.
#[derive(Debug)]
pub struct PoolNetwork {
    folder: PathBuf,
    registry: Arc<Registry>,
    /// Addresses of launches that the ledger may not have yet.
    promised: Mutex<BTreeMap<Uuid, Ipv4Addr>>,
    held: Mutex<HeldPorts>,
    /// Host interfaces that the administrator exempted from isolation.
    allowed_interfaces: BTreeSet<String>,
    service_ports: Mutex<Option<BTreeSet<u16>>>,
    /// Not known before the links have spoken: until then the walls stay as the last agent has left them.
    beyond: Mutex<Option<Beyond>>,
    /// What was last made of it; `None` where that is not known. Changes take turns: each is made of several programs' work.
    made: tokio::sync::Mutex<Option<Plan>>,
    /// There is something to do before the next look.
    wake: Notify,
}

/// What the machine's network is to be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Plan {
    cards: Vec<Card>,
    interfaces: Vec<HostInterface>,
    /// The families that the host forwards only because Millpond needs it.
    owned_forwarding: BTreeSet<IpFamily>,
    /// The ports on which the load balancer serves services; `None` until it has reported them.
    service_ports: Option<BTreeSet<u16>>,
    beyond: Beyond,
}

impl Plan {
    fn up(&self) -> impl Iterator<Item = &Card> {
        self.cards.iter().filter(|card| card.is_up)
    }

    fn lan_cards(&self) -> BTreeSet<LanCard> {
        self.up().filter_map(|card| card.lan).collect()
    }

    fn has_guests(&self) -> bool {
        self.up().next().is_some()
    }

    /// The families that the host has to forward.
    fn forwarded(&self) -> &'static [IpFamily] {
        if self.up().any(|card| card.ipv6.is_some()) {
            &[IpFamily::V4, IpFamily::V6]
        } else if self.has_guests() || self.beyond.address.is_some() {
            &[IpFamily::V4]
        } else {
            &[]
        }
    }

    /// The pool networks that are in use here, as address and prefix length.
    fn networks(&self) -> BTreeSet<(IpAddr, u8)> {
        let guests = self.up().map(|card| (card.address, card.ipv6));
        let mut networks = BTreeSet::new();
        for (ipv4, ipv6) in guests.chain(self.beyond.end.map(|end| (end.address, end.ipv6))) {
            networks.insert((pool_of(ipv4).into(), 16));
            networks.extend(ipv6.map(|ipv6| (first6(ipv6, NETWORK6).into(), NETWORK6)));
        }
        networks
    }

    /// Whether anything may come from the pool's network.
    fn needs_walls(&self) -> bool {
        self.has_guests() || self.beyond.end.is_some()
    }
}

impl PoolNetwork {
    /// The network of the agent with this runtime directory. Changes nothing yet.
    pub fn new(runtime_dir: &Path, registry: &Arc<Registry>) -> Self {
        Self {
            folder: runtime_dir.join("network"),
            registry: Arc::clone(registry),
            promised: Mutex::default(),
            held: Mutex::default(),
            allowed_interfaces: BTreeSet::new(),
            service_ports: Mutex::default(),
            beyond: Mutex::default(),
            made: tokio::sync::Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Exempts these host interfaces from isolation.
    #[must_use]
    pub fn allowing(mut self, interfaces: &[String]) -> Self {
        self.allowed_interfaces.extend(interfaces.iter().cloned());
        self
    }

    fn promised(&self) -> MutexGuard<'_, BTreeMap<Uuid, Ipv4Addr>> {
        self.promised.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn beyond(&self) -> MutexGuard<'_, Option<Beyond>> {
        self.beyond.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn service_ports(&self) -> MutexGuard<'_, Option<BTreeSet<u16>>> {
        self.service_ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the load balancer's `ports` to guests. Only ports that it really holds belong here: guests reach whatever listens on them.
    pub fn set_service_ports(&self, ports: BTreeSet<u16>) {
        let mut known = self.service_ports();
        if known.as_ref() != Some(&ports) {
            *known = Some(ports);
            self.look_soon();
        }
    }

    /// Notes what lies beyond this machine, and sees to it that the walls stand as that needs them: nothing of a link may be there before.
    ///
    /// # Errors
    /// They do not.
    pub async fn set_beyond(&self, beyond: Beyond) -> Result<(), NetworkError> {
        *self.beyond() = Some(beyond);
        let mut made = self.made.lock().await;
        let plan = self.plan().await;
        if made.as_ref() == Some(&plan) {
            return Ok(());
        }
        self.settle(&mut made, plan).await
    }

    /// The address that an instance of this machine has from now on: the one that it had, or the first that nobody has.
    ///
    /// # Errors
    /// All addresses are taken, or the host routes them elsewhere.
    pub async fn address(
        &self,
        record: &Record,
        pool: &PoolIdentity,
        machine: Uuid,
    ) -> Result<PoolAddress, AddressError> {
        let network = pool.ipv4.clone();
        let Some(range) = Range::of(pool, machine) else {
            return Err(AddressError::NoRange { network });
        };
        if is_taken(range.first()) {
            return Err(AddressError::RouteConflict { network });
        }
        let others = self
            .registry
            .read(|records| addresses_of_others(record.id, records));
        let mut others = others.await;
        if let Some(beyond) = &*self.beyond() {
            // One that was given out here may have moved away with its instance.
            let elsewhere = beyond.neighbours.iter().filter(|other| other.id != record.id);
            others.extend(elsewhere.map(|other| other.address));
        }
        let has_ipv6 = has_ipv6() && !names::dhcpv6_port_is_taken() && others::lets_ipv6_through().await;
        let mut promised = self.promised();
        if let Some(before) = record.intent.reset_of {
            promised.remove(&before.id);
        }
        let is_free = |address: &Ipv4Addr| {
            let mut given = promised.iter();
            !others.contains(address)
                && !given.any(|(id, given)| *id != record.id && given == address)
                && !port::has_guest(*address)
        };
        // Who has come from another machine keeps that one's.
        let keeps = |address: Ipv4Addr| {
            let has_come = record.intent.moves > 0 || record.intent.arrival.is_some();
            range.has(address) || (has_come && range.is_of_pool(address))
        };
        let address = (record.address())
            .filter(|address| keeps(*address) && is_free(address))
            .or_else(|| range.addresses().find(is_free))
            .ok_or(AddressError::Exhausted)?;
        promised.insert(record.id, address);
        let ipv6 = range.ipv6(address).filter(|_| has_ipv6);
        Ok(PoolAddress { ipv4: address, ipv6 })
    }

    /// Makes the port of a guest that is about to start, and has all others know of it. The ledger has its address already.
    ///
    /// # Errors
    /// A program is missing, or refuses.
    pub async fn plug(&self, instance: Uuid, engine: EngineKind) -> Result<(), NetworkError> {
        let mut made = self.made.lock().await;
        let plan = self.plan().await;
        if let Some(card) = plan.up().find(|card| card.instance == instance) {
            *made = None;
            let has_queue_pairs = engine == EngineKind::Microvm;
            let address = PoolAddress {
                ipv4: card.address,
                ipv6: card.ipv6,
            };
            port::make(address, has_queue_pairs).await?;
            if !card.is_expected {
                port::connect(address, card.mac).await?;
            }
            names::free(&self.folder, card).await;
            if let Some(card) = card.lan {
                lan::make(card, has_queue_pairs).await?;
            }
        }
        self.settle(&mut made, plan).await
    }

    /// Has a guest reached here that has come from another machine.
    ///
    /// # Errors
    /// A program is missing, or refuses.
    pub async fn connect(&self, instance: Uuid) -> Result<(), NetworkError> {
        let card = |records: &Records| records.get(&instance).and_then(Card::of);
        let Some(card) = self.registry.read(card).await.filter(|card| card.is_up) else {
            return Ok(());
        };
        let address = PoolAddress {
            ipv4: card.address,
            ipv6: card.ipv6,
        };
        port::connect(address, card.mac).await
    }

    /// Lets go of the ports that were published for an instance's last guest, and for all others that have gone since the last look, so that its next one can
    /// have them. They stay free for as long as the caller has the `records`.
    pub fn release(&self, instance: Uuid, records: &Records) {
        self.hold(records.values().filter(|record| record.id != instance));
    }

    /// Holds these instances' ports, and no others. Never by a [`Plan`], which is seconds old when it is made: by then a port may be the next guest's.
    fn hold<'a>(&self, records: impl Iterator<Item = &'a Record>) {
        let wanted = (records.filter_map(Card::of))
            .flat_map(|card| card.ports.into_iter().map(move |port| (card.instance, port)));
        (self.held.lock().unwrap_or_else(PoisonError::into_inner)).set(wanted);
    }

    /// Says that an instance has come or gone in a way that cannot wait.
    pub fn look_soon(&self) {
        self.wake.notify_one();
    }

    /// Keeps it as the ledger has it until `cancel`: ports of guests that are gone go, and what somebody else has taken away comes back.
    pub async fn keep_up(self: Arc<Self>, cancel: CancellationToken) {
        let mut ticks = interval(LOOK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut looks = 0;
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.wake.notified() => {}
                _ = ticks.tick() => {}
            }
            if self.beyond().is_none() {
                continue;
            }
            let mut made = self.made.lock().await;
            let plan = self.plan().await;
            self.note_lan_addresses(&plan).await;
            let is_as_made = made.as_ref() == Some(&plan);
            looks = (looks + 1) % LOOKS;
            if is_as_made && self.is_there(&plan, looks == 0).await {
                continue;
            }
            if is_as_made {
                tracing::warn!("somebody has taken a part of the instances' network away; it is made again");
            }
            if let Err(error) = self.settle(&mut made, plan).await {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "the instances' network is not as it should be"
                );
            }
        }
    }

    /// Tells everybody which addresses instances have got on the machine's own network.
    async fn note_lan_addresses(&self, plan: &Plan) {
        if plan.lan_cards().is_empty() {
            return;
        }
        let seen = lan::addresses().await;
        for card in plan.up() {
            let address = card.lan.and_then(|lan| seen.get(&lan.mac));
            if let Some(address) = address {
                let note = |record: &mut Record| record.live.lan_address = Some(*address);
                self.registry.note(card.instance, note).await;
            }
        }
    }

    async fn plan(&self) -> Plan {
        let (cards, known): (Vec<Card>, BTreeSet<Uuid>) = (self.registry)
            .read(|records| {
                let cards = records.values().filter_map(Card::of).collect();
                (cards, records.keys().copied().collect())
            })
            .await;
        self.promised().retain(|id, _| known.contains(id));
        let mut plan = Plan {
            cards,
            service_ports: self.service_ports().clone(),
            beyond: self.beyond().clone().unwrap_or_default(),
            ..Plan::default()
        };
        if plan.needs_walls() {
            plan.interfaces = interfaces::survey(&self.allowed_interfaces).await;
            plan.owned_forwarding = forwarding::owned(&self.folder, plan.forwarded());
        }
        plan
    }

    /// Whether what others may take away is there: the walls, and with a closer look all else.
    async fn is_there(&self, plan: &Plan, closer: bool) -> bool {
        if !plan.needs_walls() {
            return true;
        }
        let all = async {
            // systemd-networkd deletes routing rules that it did not create.
            routing_rules::sync(&plan.networks()).await;
            let is_closed = others::let_through().await.unwrap_or_else(|error| {
                tracing::warn!(%error, "guests' packets are dropped by another filter");
                false
            });
            !is_closed
                && (plan.lan_cards().is_empty()
                    || (plan.lan_cards().into_iter().all(lan::is_connected) && lan::is_joined().await))
                && (!plan.has_guests() || names::serves(&self.folder, &plan.cards))
                && plan.forwarded().iter().all(|family| family.is_forwarded())
        };
        walls::are_up().await && (!closer || all.await)
    }

    /// Makes the machine's network what is planned.
    async fn settle(&self, made: &mut Option<Plan>, plan: Plan) -> Result<(), NetworkError> {
        *made = None;
        let cut = plan.cards.iter().filter(|card| card.is_cut);
        let cut: Vec<Ipv4Addr> = cut.map(|card| card.address).collect();
        let kept = plan.up().map(|card| card.address).chain(cut.iter().copied());
        port::remove_others(&kept.collect()).await?;
        port::cut_off(&cut).await?;
        if !plan.needs_walls() && !interfaces::others_may_forward(&self.allowed_interfaces) {
            forwarding::restore(&self.folder)?;
        }
        // The walls first: they keep guests off the machine.
        if plan.needs_walls() {
            walls::raise(&plan).await?;
            others::let_through().await?;
            routing_rules::sync(&plan.networks()).await;
        } else if walls::are_up().await {
            routing_rules::sync(&BTreeSet::new()).await;
            others::let_through_no_more().await?;
            walls::remove().await?;
        }
        lan::settle(&plan.lan_cards()).await?;
        forwarding::enable(&self.folder, plan.forwarded())?;
        if plan.has_guests() {
            names::serve(&self.folder, &plan.cards, &plan.beyond.neighbours).await?;
        } else {
            names::stop(&self.folder).await;
        }
        self.registry.read(|records| self.hold(records.values())).await;
        *made = Some(plan);
        Ok(())
    }
}

/// The interface that leads out.
pub fn way_out() -> Option<String> {
    address::way_out(&std::fs::read_to_string(ROUTES).unwrap_or_default())
}

/// Whether another network of this machine has addresses of an address's pool.
pub fn is_taken(address: Ipv4Addr) -> bool {
    leads_elsewhere(&std::fs::read_to_string(ROUTES).unwrap_or_default(), address)
}

/// Where a published port is listened on.
pub fn published_at(open: bool) -> Ipv4Addr {
    if open {
        Ipv4Addr::UNSPECIFIED
    } else {
        Ipv4Addr::LOCALHOST
    }
}

/// An instance's card on the machine's own network.
pub fn lan_card(record: &Record) -> Option<LanCard> {
    let cards = record.spec.networks.iter().zip(&record.macs);
    let mut lans = cards.filter_map(|(network, mac)| {
        Some(LanCard {
            mac: *mac,
            vlan: network.lan?.vlan,
        })
    });
    lans.next()
}

/// The interface at which a guest with this address is.
pub fn port_of(address: Ipv4Addr) -> String {
    address::port(address)
}

fn addresses_of_others(id: Uuid, records: &Records) -> BTreeSet<Ipv4Addr> {
    let others = records.values().filter(|other| other.id != id);
    others.filter_map(Record::address).collect()
}
