//! Links between the machines of a pool: WireGuard from each to each, so that instances reach each other wherever they run.
//!
//! The public halves of the machines' keys are in what the pool knows of them, which desktops carry to each machine over SSH. Once two machines are
//! linked, their agents tell each other the rest: which instances there are, with their names and groups, and who has left the pool.
//!
//! ```text
//! STATE/link.json              the machine's own keys; there while it is to be linked
//! STATE/door.json              those of a machine that is a door, and no member
//! RUNTIME/neighbours.json      what the others said last: a new agent needs it before they answer
//! pond-link                    the interface
//! ```

mod device;
mod door;
mod error;
mod keys;
mod pool_ports;
mod removed_hosts;
mod search;
mod talk;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::Client;
use api::{
    DoorPort, DoorPortState, HostLinks, LinkedMachine, MEMBER_ADDRESSES_MAX, MemberLink, Neighbour,
    Neighbours, NetworkMode, OwnershipClaim, POOL_TEXT_CHARS_MAX, PoolIdentity, PoolMember, SPEC_BOUNDS,
    Timestamp,
};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use wireguard_uapi::get;

pub use self::error::LinkError;
pub use self::keys::StoreKeys;
pub use self::talk::{LinkedCaller, PeerRouters};
pub use self::tls::{Known, client_of, fingerprint};

use self::device::{Change, Other};
use self::keys::{Key, Keys, key};
use self::removed_hosts::{RemovedHost, removed_hosts};
use self::search::{Search, ordered};
use self::talk::{OverLink, answer, follow};
use crate::events::EventLog;
use crate::host::{HostError, OwnAddress, PresentFacts, own_addresses, revision};
use crate::ledger::{Record, now};
use crate::network::{
    Behind, Beyond, DoorWay, LinkEnd, MACHINE6, NETWORK6, PoolNetwork, Range, first6, has_ipv6,
};
use crate::paths::Places;
use crate::registry::Registry;
use crate::service_book::ServiceBook;
use crate::spec_rules::is_name;
use crate::state_file::{OnCorruption, StateFile};

/// How often it is looked whether the links are as they should be.
const LOOK: Duration = Duration::from_secs(3);
/// How long another agent waits for news at most.
const NEWS: Duration = Duration::from_secs(20);
/// How many changes are one piece of news: all within this time.
const NEWS_PAUSE: Duration = Duration::from_millis(300);
/// How long a name may take to become an address.
const LOOKUP: Duration = Duration::from_secs(3);

/// The machine's links.
#[derive(Debug)]
pub struct Links {
    state_dir: PathBuf,
    heard_file: StateFile<BTreeMap<Uuid, Vec<Neighbour>>>,
    facts: Arc<PresentFacts>,
    registry: Arc<Registry>,
    events: Arc<EventLog>,
    network: Arc<PoolNetwork>,
    services: Arc<ServiceBook>,
    /// Whether instances here are to have addresses; else there is nothing that links could lead to.
    is_wanted: bool,
    /// What each of the others said last of its instances.
    heard: Mutex<BTreeMap<Uuid, Vec<Neighbour>>>,
    /// When each of the others last answered.
    answered_at: Mutex<BTreeMap<Uuid, Timestamp>>,
    /// The ways to the other agents.
    ways: Mutex<BTreeMap<Uuid, Client>>,
    /// How the ports are that this machine has as a door.
    door_ports: Mutex<BTreeMap<u16, DoorPortState>>,
    /// What this machine tells the others; nothing before it is linked.
    told: watch::Sender<Option<Neighbours>>,
    /// There is something to do before the next look.
    wake: Notify,
}

impl Links {
    /// The links of the agent with these folders. Changes nothing yet.
    pub fn new(
        places: &Places,
        facts: &Arc<PresentFacts>,
        registry: &Arc<Registry>,
        events: &Arc<EventLog>,
        network: &Arc<PoolNetwork>,
        services: &Arc<ServiceBook>,
    ) -> Self {
        let heard_file = places.runtime_dir.join("neighbours.json");
        let heard_file = StateFile::new(heard_file, 1, OnCorruption::Discard);
        let heard = heard_file.load_or_log();
        Self {
            state_dir: places.state_dir.clone(),
            heard_file,
            facts: Arc::clone(facts),
            registry: Arc::clone(registry),
            events: Arc::clone(events),
            network: Arc::clone(network),
            services: Arc::clone(services),
            is_wanted: false,
            heard: Mutex::new(heard.unwrap_or_default()),
            answered_at: Mutex::default(),
            ways: Mutex::default(),
            door_ports: Mutex::default(),
            told: watch::Sender::new(None),
            wake: Notify::new(),
        }
    }

    /// Whether instances here are to have addresses; without, there are no links, either.
    #[must_use]
    pub fn wanted(self, is_wanted: bool) -> Self {
        Self { is_wanted, ..self }
    }

    /// Links the machine with the others that are linked, or will be. `hosts` is where they find it besides its own addresses.
    ///
    /// # Errors
    /// It lacks what that takes; then nothing has changed.
    pub async fn link(&self, hosts: Vec<String>) -> Result<PoolIdentity, LinkError> {
        if self.facts.now().network != NetworkMode::Pool {
            return Err(LinkError::NoAddresses);
        }
        if self.facts.now().door.is_some() {
            return Err(LinkError::IsDoor);
        }
        let hosts = checked(hosts)?;
        // Only the interface tells whether there can be one.
        device::make().await?;
        let pool = self.facts.pool()?.id;
        let keys = match Keys::read(&self.state_dir) {
            Ok(Some(keys)) if keys.pool() == pool => keys,
            // Damaged ones are worth nothing, either.
            _ => Keys::make(self.facts.now().id, pool)?,
        };
        keys.found_at(hosts).write(&self.state_dir)?;
        let pool = self.tell_pool()?;
        self.wake.notify_one();
        Ok(pool)
    }

    /// Ends the links, and forgets the machine's keys.
    ///
    /// # Errors
    /// They cannot be removed.
    pub async fn unlink(&self) -> Result<PoolIdentity, LinkError> {
        let here = self.facts.now().id;
        let is_other = |member: &PoolMember| member.machine != here && member.link.is_some();
        let others_stay = self.facts.pool()?.present().any(is_other);
        Keys::remove(&self.state_dir)?;
        device::remove().await?;
        if others_stay {
            self.services.forget()?;
        }
        let pool = self.tell_pool()?;
        self.wake.notify_one();
        Ok(pool)
    }

    /// Sees to it that the pool knows this machine's addresses and keys as they are.
    fn tell_pool(&self) -> Result<PoolIdentity, LinkError> {
        let addresses = own_addresses();
        let link = Keys::read(&self.state_dir)?.map(|keys| keys.public());
        let pool = self.facts.change_member(|member| {
            member.addresses = addresses.iter().map(|own| own.address).collect();
            member.link = link;
        })?;
        Ok(pool)
    }

    /// What this machine tells the others, once that is something else than what they know.
    ///
    /// # Errors
    /// What it knows of its pool cannot be read.
    pub async fn neighbours(&self, known: Option<&str>) -> Result<Neighbours, HostError> {
        if let Some(known) = known {
            let mut told = self.told.subscribe();
            let is_news = |now: &Option<Neighbours>| now.as_ref().is_some_and(|now| now.revision != known);
            let news = tokio::time::timeout(NEWS, told.wait_for(is_news)).await;
            if let Ok(Ok(news)) = news
                && let Some(news) = news.clone()
            {
                return Ok(news);
            }
        }
        self.now().await
    }

    /// Has news for the others as soon as anything has changed, once for all of them.
    async fn tell_forever(&self) {
        let mut events = self.events.wake_up();
        loop {
            match self.now().await {
                Ok(now) => {
                    let revision = |told: &Neighbours| told.revision.clone();
                    let is_news = |told: &mut Option<Neighbours>| {
                        let is_news = told.as_ref().map(revision) != Some(revision(&now));
                        *told = Some(now);
                        is_news
                    };
                    self.told.send_if_modified(is_news);
                }
                Err(error) => tracing::warn!(%error, "the other machines hear nothing of this one"),
            }
            tokio::time::sleep(NEWS_PAUSE).await;
            if events.changed().await.is_err() {
                return;
            }
        }
    }

    async fn now(&self) -> Result<Neighbours, HostError> {
        let machine = self.facts.now().id;
        let pool = self.facts.pool()?;
        let instances = self.registry.read(|records| {
            let neighbours = records.values().filter_map(neighbour);
            neighbours.collect::<Vec<_>>()
        });
        let (instances, services) = (instances.await, self.services.list());
        Ok(Neighbours {
            revision: revision(&(machine, &pool, &instances, &services)).unwrap_or_default(),
            machine,
            pool,
            instances,
            services,
        })
    }

    /// What this machine is.
    pub fn facts(&self) -> &Arc<PresentFacts> {
        &self.facts
    }

    /// By what the pool's store knows this machine; `None` while it is not linked.
    pub fn store_keys(&self) -> Option<StoreKeys> {
        Keys::read(&self.state_dir).ok()??.store()
    }

    fn heard(&self) -> MutexGuard<'_, BTreeMap<Uuid, Vec<Neighbour>>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ways(&self) -> MutexGuard<'_, BTreeMap<Uuid, Client>> {
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn door_ports(&self) -> MutexGuard<'_, BTreeMap<u16, DoorPortState>> {
        self.door_ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the pool's doors lead to.
    fn ways_through_doors(&self, pool: &PoolIdentity) -> Vec<DoorWay> {
        let services = self.services.list();
        let ways = pool.open_doors().flat_map(|door| {
            let address = pool.address_of_door(door.number);
            door.ports.iter().filter_map(move |port| Some((address?, *port)))
        });
        let ways = ways.map(
            |(
                door,
                DoorPort {
                    port,
                    leads_to,
                    guest,
                },
            )| {
                let service = services
                    .iter()
                    .find(|service| service.id == leads_to && !service.ended);
                DoorWay {
                    door,
                    port,
                    leads_to: (service.and_then(|service| service.spec.port))
                        .map_or(Behind::Instance(leads_to, guest), Behind::Service),
                }
            },
        );
        ways.collect()
    }

    /// The way to another machine's agent; `None` where the two are not linked.
    pub fn client(&self, machine: Uuid) -> Option<Client> {
        self.ways().get(&machine).cloned()
    }

    /// The machine of the pool that asks; `None` for one that has left it just now.
    pub fn machine_of(&self, caller: &LinkedCaller) -> Option<Uuid> {
        let pool = self.facts.pool().ok()?;
        let is_caller = |member: &&PoolMember| {
            let link = member.link.as_ref();
            link.is_some_and(|link| link.certificate == caller.0)
        };
        pool.present().find(is_caller).map(|member| member.machine)
    }

    /// The most moves that any other machine tells of an instance.
    pub fn moves_of(&self, instance: Uuid) -> Option<u32> {
        let heard = self.heard();
        let all = heard.values().flatten().filter(|other| other.id == instance);
        all.map(|other| other.moves).max()
    }

    /// The ownership claims implied by the instances that other hosts advertise. Older agents announce no others.
    pub fn claims(&self) -> Vec<OwnershipClaim> {
        let heard = self.heard();
        let claims = heard.iter().flat_map(|(host, instances)| {
            instances.iter().map(|other| OwnershipClaim {
                instance: other.id,
                created_at: other.created_at,
                epoch: other.moves,
                host: *host,
            })
        });
        claims.collect()
    }

    /// The latest time at which a host that no longer answers may still have been up; `None` if it has not answered since this agent started.
    pub fn last_alive(&self, host: Uuid) -> Option<Timestamp> {
        let answered_at = *self.answered_at().get(&host)?;
        // It would have answered again within this time.
        Timestamp::from_unix_ms(answered_at.unix_ms() + i64::try_from(NEWS.as_millis()).ok()?)
    }

    fn answered_at(&self) -> MutexGuard<'_, BTreeMap<Uuid, Timestamp>> {
        self.answered_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The instances of the others, each with its machine.
    pub fn others(&self) -> Vec<(Uuid, Neighbour)> {
        let by_machine = self.neighbours_by_machine().into_iter();
        by_machine
            .flat_map(|(machine, said)| said.into_iter().map(move |other| (machine, other)))
            .collect()
    }

    /// The instances of the others, each where it is: one that has changed its machine may still be told of by the one before.
    fn neighbours_by_machine(&self) -> BTreeMap<Uuid, Vec<Neighbour>> {
        let mut heard = self.heard().clone();
        let mut last: BTreeMap<Uuid, (u32, Uuid)> = BTreeMap::new();
        for (machine, said) in &heard {
            for other in said {
                let known = last.entry(other.id).or_default();
                *known = (*known).max((other.moves, *machine));
            }
        }
        for (machine, said) in &mut heard {
            said.retain(|other| last.get(&other.id) == Some(&(other.moves, *machine)));
        }
        heard
    }

    /// Takes what another agent says, as far as it is its to say.
    fn hear(&self, from: Uuid, said: Neighbours) {
        let known = match self.facts.pool() {
            Ok(known) if known.id == said.pool.id && said.machine == from => known,
            _ => return,
        };
        let range = Range::of(&known, from);
        let mut instances = said.instances;
        let mut addresses = BTreeSet::new();
        instances.retain(|instance| {
            let has_right_address = |range: Range| {
                let is_its_own = range.has(instance.address);
                (is_its_own || (instance.moves > 0 && range.is_of_pool(instance.address)))
                    && (instance.ipv6.is_none() || instance.ipv6 == range.ipv6(instance.address))
            };
            is_name(&instance.name)
                && instance.ports.len() <= SPEC_BOUNDS.ports.max as usize
                && range.is_some_and(has_right_address)
                && addresses.insert(instance.address)
        });
        if let Err(error) = self.services.hear(said.services) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "what others say of services is not kept"
            );
        }
        let mut heard = self.heard();
        heard.insert(from, instances);
        let kept = self.heard_file.save(&heard);
        drop(heard);
        if let Err(error) = kept {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "what other machines say is not kept"
            );
        }
        // Who is in the pool, keeps its store and has a key to it, and nothing else: its addresses are every machine's own.
        let told = PoolIdentity {
            members: said.pool.members,
            store: said.pool.store,
            upkeep: said.pool.upkeep,
            tokens: said.pool.tokens,
            ..known
        };
        if let Err(error) = self.facts.take_pool(&told) {
            tracing::warn!(%error, "another machine knows something odd of the pool");
        }
        self.wake.notify_one();
    }

    /// Keeps the links as the pool has them until `cancel`. `routers` answer the other agents.
    pub async fn keep_up(self: Arc<Self>, routers: PeerRouters, cancel: CancellationToken) {
        let mut upkeep = Upkeep {
            links: self,
            routers,
            wanted: None,
            ends: None,
            others: BTreeMap::new(),
            doors: BTreeMap::new(),
            callers: BTreeMap::new(),
        };
        loop {
            let looked = tokio::select! {
                () = cancel.cancelled() => return,
                looked = upkeep.look() => looked,
            };
            if let Err(error) = looked {
                let error = error.to_api();
                tracing::warn!(%error, "the machine is not linked as it should be");
                upkeep.show(Some(error.message));
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                () = upkeep.links.wake.notified() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }
}

/// An instance as the others know it; `None` for one that they cannot reach.
fn neighbour(record: &Record) -> Option<Neighbour> {
    if record.intent.superseded.is_some() || record.is_expected() {
        return None;
    }
    Some(Neighbour {
        created_at: record.created_at,
        id: record.id,
        name: record.spec.name.clone(),
        group: record.spec.placement.group.clone(),
        address: record.launch.as_ref()?.address?,
        ipv6: record.launch.as_ref()?.ipv6,
        moves: record.intent.moves,
        service: record.spec.placement.service.filter(|_| record.serves()),
        revision: record.spec.placement.revision,
        ports: record.launch.as_ref()?.pool_ports(),
    })
}

/// Host names and addresses, as far as they can be ones.
fn checked(mut hosts: Vec<String>) -> Result<Vec<String>, LinkError> {
    hosts.truncate(MEMBER_ADDRESSES_MAX);
    let is_host = |host: &str| {
        let mut bytes = host.bytes();
        !host.is_empty()
            && host.len() <= POOL_TEXT_CHARS_MAX
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte))
    };
    match hosts.iter().find(|host| !is_host(host)) {
        Some(host) => Err(LinkError::Host { host: host.clone() }),
        None => Ok(hosts),
    }
}

/// What it takes to be linked, while the machine is.
struct Ends {
    keys: Keys,
    end: LinkEnd,
    /// Who may connect: members, and removed hosts.
    known: Arc<Known>,
    members: Arc<Known>,
    _answering: AbortOnDropHandle<()>,
    _telling: AbortOnDropHandle<()>,
}

/// Another machine that is linked.
struct Peer {
    member: PoolMember,
    search: Search,
    _following: AbortOnDropHandle<()>,
}

/// The work of keeping the links up, and what it needs from one look to the next.
struct Upkeep {
    links: Arc<Links>,
    routers: PeerRouters,
    /// Where the machine is to be on its links.
    wanted: Option<LinkEnd>,
    ends: Option<Ends>,
    others: BTreeMap<Uuid, Peer>,
    /// The pool's doors, as they are looked for; and the machines that call this one, where it is a door itself.
    doors: BTreeMap<Uuid, Search>,
    callers: BTreeMap<Uuid, Search>,
}

impl Upkeep {
    async fn look(&mut self) -> Result<(), LinkError> {
        if let Some(door) = self.door()? {
            let is_door = self.be_door(&door).await;
            if let Err(error) = &is_door {
                self.show_trouble_of_door(&door, error.to_api().message);
            }
            return is_door;
        }
        let facts = self.links.facts.now();
        let pool = self.links.tell_pool()?;
        let own = own_addresses();
        let machines = machines(&pool, facts.id, &own);
        let beyond = Beyond {
            networks: networks(&machines),
            machines: machines.iter().copied().filter_map(ipv4).collect(),
            ..Beyond::default()
        };
        let keys = Keys::read(&self.links.state_dir)?.filter(|_| self.links.is_wanted);
        let (Some(keys), Some(range)) = (keys, Range::of(&pool, facts.id)) else {
            return self.end(beyond).await;
        };
        if keys.pool() != pool.id {
            // Nobody in this pool was asked whether they are to be known here.
            Keys::remove(&self.links.state_dir)?;
            self.links.services.forget()?;
            return self.end(beyond).await;
        }
        let end = LinkEnd {
            address: range.on_link(),
            ipv6: range.ipv6(range.on_link()).filter(|_| has_ipv6()),
            port: keys.port(),
        };
        if !keys.are_of_store(end.address) {
            // The others hear of it with the next look.
            keys.clone()
                .with_store(facts.id, end.address)?
                .write(&self.links.state_dir)?;
            self.links.wake.notify_one();
        }
        // What another certificate changes is no reason to meet everybody anew.
        let keys = keys.of_links();
        let linked: Vec<&PoolMember> = (pool.present())
            .filter(|member| member.machine != facts.id && member.link.is_some())
            .collect();
        (self.links.heard()).retain(|machine, _| linked.iter().any(|member| member.machine == *machine));
        let neighbours = self.links.neighbours_by_machine();
        let removed = removed_hosts(&pool, facts.id);
        self.wanted = Some(end);
        // The walls before the way in.
        let beyond = Beyond {
            end: Some(end),
            neighbours: neighbours.values().flatten().cloned().collect(),
            removed_hosts: removed.iter().map(|host| host.address).collect(),
            doors: self.links.ways_through_doors(&pool),
            address: pool.upkeep.and_then(|upkeep| upkeep.address),
            ..beyond
        };
        (self.links)
            .number_pool_ports(beyond.address.is_some(), &beyond.neighbours)
            .await;
        self.links.network.set_beyond(beyond).await?;
        device::make().await?;
        device::place(end).await?;
        self.answer(&keys, end, &linked, &removed).await?;
        self.meet(&pool, &keys, (&linked, &removed), &own, &neighbours)
            .await?;
        self.show(None);
        Ok(())
    }

    /// Takes down what there is of links.
    async fn end(&mut self, beyond: Beyond) -> Result<(), LinkError> {
        self.wanted = None;
        self.ends = None;
        self.others.clear();
        self.doors.clear();
        self.links.ways().clear();
        self.links.heard().clear();
        self.links.number_pool_ports(false, &[]).await;
        device::remove().await?;
        self.links.network.set_beyond(beyond).await?;
        self.links.facts.show_links(None);
        Ok(())
    }

    /// Has the other agents find this one.
    async fn answer(
        &mut self,
        keys: &Keys,
        end: LinkEnd,
        linked: &[&PoolMember],
        removed: &[RemovedHost],
    ) -> Result<(), LinkError> {
        let certificates = linked.iter().filter_map(|member| member.link.as_ref());
        let of_members: BTreeSet<String> = certificates.map(|link| link.certificate.clone()).collect();
        let mut certificates = of_members.clone();
        certificates.extend(removed.iter().map(|host| host.certificate.clone()));
        if let Some(ends) = &self.ends
            && ends.keys == *keys
            && ends.end == end
        {
            ends.members.set(of_members);
            ends.known.set(certificates);
            return Ok(());
        }
        // Whom it knows under its former keys or address is met anew.
        self.ends = None;
        self.others.clear();
        let (known, members) = (Known::new(certificates), Known::new(of_members));
        let tls = tls::server(keys, Arc::clone(&known))?;
        let listener = TcpListener::bind((end.address, end.port)).await;
        let listener = listener.map_err(|error| LinkError::PortTaken {
            port: end.port,
            said: error.to_string(),
        })?;
        let links = Arc::clone(&self.links);
        let telling = async move { links.tell_forever().await };
        let answering = tokio::spawn(answer(listener, tls, self.routers.clone(), Arc::clone(&members)));
        self.ends = Some(Ends {
            keys: keys.clone(),
            end,
            known,
            members,
            _answering: AbortOnDropHandle::new(answering),
            _telling: AbortOnDropHandle::new(tokio::spawn(telling)),
        });
        Ok(())
    }

    /// Has WireGuard know the other machines, look for those that are silent, and forget who has gone.
    async fn meet(
        &mut self,
        pool: &PoolIdentity,
        keys: &Keys,
        (linked, removed): (&[&PoolMember], &[RemovedHost]),
        own: &[OwnAddress],
        neighbours: &BTreeMap<Uuid, Vec<Neighbour>>,
    ) -> Result<(), LinkError> {
        let seen = device::read().await?;
        if seen.private_key != Some(keys.wireguard()) || seen.listen_port != keys.port() {
            device::identify(keys.wireguard(), keys.port()).await?;
        }
        let now = Instant::now();
        let seen: BTreeMap<Key, &get::Peer> =
            (seen.peers.iter()).map(|peer| (peer.public_key, peer)).collect();
        let mut gone: BTreeSet<Key> = seen.keys().copied().collect();
        let mut changes = Vec::new();
        let mut attempts = Vec::new();
        self.others
            .retain(|machine, _| linked.iter().any(|member| member.machine == *machine));
        (self.links.ways()).retain(|machine, _| self.others.contains_key(machine));
        for member in linked {
            let Some((link, key, range)) = reachable(pool, member) else {
                continue;
            };
            gone.remove(&key);
            let is_known = (self.others.get(&member.machine)).is_some_and(|known| {
                known.member.link == member.link && known.member.number == member.number
            });
            if !is_known {
                let following = self.follow(keys, member.machine, link, range.on_link())?;
                let peer = Peer {
                    member: PoolMember::clone(member),
                    search: Search::begin(now),
                    _following: following,
                };
                self.others.insert(member.machine, peer);
            }
            let Some(peer) = self.others.get_mut(&member.machine) else {
                continue;
            };
            peer.member.addresses.clone_from(&member.addresses);
            let there = neighbours.get(&member.machine).map_or(&[][..], Vec::as_slice);
            let networks = networks_of(range, there);
            let attempt = match seen.get(&key) {
                // An agent that has just begun finds links as the one before has left them.
                Some(seen) => {
                    if !leads_to(seen, &networks) {
                        // An instance has come or gone there. The link stays as it is: after a failover the pool's store has no other.
                        let networks = networks.clone();
                        changes.push(Change::Set(Other {
                            key,
                            place: None,
                            networks,
                        }));
                    }
                    peer.search.note(seen.rx_bytes, now);
                    peer.search.next(now)
                }
                None => Some(0),
            };
            if let Some(attempt) = attempt {
                attempts.push(Attempt {
                    key,
                    networks,
                    addresses: &member.addresses,
                    port: link.port,
                    hosts: &link.hosts,
                    number: attempt,
                });
            }
        }
        for host in removed {
            gone.remove(&host.key);
            let peer = host.peer();
            if !seen
                .get(&host.key)
                .is_some_and(|seen| leads_to(seen, &peer.networks))
            {
                // Anew, to forget its endpoint: it is never called, only answered.
                changes.extend([Change::Remove(host.key), Change::Set(peer)]);
            }
        }
        attempts.extend(self.attempts_at_doors(pool, &seen, &mut gone, now));
        let attempts = attempts.into_iter().map(|attempt| attempt.find(own));
        for other in futures::future::join_all(attempts).await {
            // Anew: WireGuard refuses whose clock has gone back since it was last heard.
            changes.extend([Change::Remove(other.key), Change::Set(other)]);
        }
        changes.extend(gone.into_iter().map(Change::Remove));
        if changes.is_empty() {
            return Ok(());
        }
        device::change(changes).await
    }

    /// The pool's doors that are to be looked for now. None of them is `gone`.
    fn attempts_at_doors<'a>(
        &mut self,
        pool: &'a PoolIdentity,
        seen: &BTreeMap<Key, &get::Peer>,
        gone: &mut BTreeSet<Key>,
        now: Instant,
    ) -> Vec<Attempt<'a>> {
        let mut attempts = Vec::new();
        self.doors
            .retain(|machine, _| pool.open_doors().any(|door| door.machine == *machine));
        for door in pool.open_doors() {
            let (Some(key), Some(address)) = (key(&door.key), pool.address_of_door(door.number)) else {
                continue;
            };
            gone.remove(&key);
            let networks = vec![(address.into(), 32)];
            let search = self
                .doors
                .entry(door.machine)
                .or_insert_with(|| Search::begin(now));
            let attempt = match seen.get(&key) {
                Some(seen) if leads_to(seen, &networks) => {
                    search.note(seen.rx_bytes, now);
                    search.next(now)
                }
                _ => Some(0),
            };
            attempts.extend(attempt.map(|number| Attempt {
                key,
                networks,
                addresses: &[],
                port: door.port,
                hosts: &door.hosts,
                number,
            }));
        }
        attempts
    }

    fn follow(
        &self,
        keys: &Keys,
        machine: Uuid,
        link: &MemberLink,
        address: Ipv4Addr,
    ) -> Result<AbortOnDropHandle<()>, LinkError> {
        let way = OverLink {
            place: (address, link.port).into(),
            tls: tls::client(keys, Known::new(BTreeSet::from([link.certificate.clone()])))?,
        };
        (self.links.ways()).insert(machine, Client::new(Arc::new(way.clone())));
        let links = Arc::clone(&self.links);
        let following = follow(way, move |news| {
            links.answered_at().insert(machine, now());
            if let Some(news) = news {
                links.hear(machine, news);
            }
        });
        Ok(AbortOnDropHandle::new(tokio::spawn(following)))
    }

    fn show(&self, trouble: Option<String>) {
        let now = Instant::now();
        let machines = self.others.values().map(|peer| LinkedMachine {
            machine: peer.member.machine,
            name: peer.member.name.clone(),
            state: peer.search.state(now),
        });
        self.links.facts.show_links(self.wanted.map(|end| HostLinks {
            address: end.address,
            port: end.port,
            machines: machines.collect(),
            trouble,
        }));
    }
}

/// By what another machine is known on a link, where it says what makes sense.
fn reachable<'a>(pool: &PoolIdentity, member: &'a PoolMember) -> Option<(&'a MemberLink, Key, Range)> {
    let link = member.link.as_ref()?;
    Some((link, key(&link.key)?, Range::of(pool, member.machine)?))
}

/// Whether WireGuard sends these networks' packets there, and no others.
fn leads_to(seen: &get::Peer, networks: &[(IpAddr, u8)]) -> bool {
    let known = seen.allowed_ips.iter();
    let known: BTreeSet<_> = known.map(|network| (network.ipaddr, network.cidr_mask)).collect();
    known == networks.iter().copied().collect()
}

/// The addresses of the pool's other machines that this one has not as well.
fn machines(pool: &PoolIdentity, machine: Uuid, own: &[OwnAddress]) -> BTreeSet<IpAddr> {
    let others = pool.present().filter(|member| member.machine != machine);
    let addresses = others.flat_map(|member| member.addresses.iter().copied());
    addresses
        .filter(|address| !own.iter().any(|own| own.address == *address))
        .collect()
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// The first addresses of the IPv6 networks that these are in.
fn networks(machines: &BTreeSet<IpAddr>) -> BTreeSet<Ipv6Addr> {
    let networks = machines.iter().filter_map(|address| match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(first6(*address, NETWORK6)),
    });
    networks.collect()
}

/// The networks whose packets come from a machine and go there: its instances', and itself.
fn networks_of(range: Range, there: &[Neighbour]) -> Vec<(IpAddr, u8)> {
    let (instances, machine) = (range.first(), range.on_link());
    let mut networks = vec![(instances.into(), 24), (machine.into(), 32)];
    if let (Some(instances), Some(machine)) = (range.ipv6(instances), range.ipv6(machine)) {
        networks.extend([(instances.into(), MACHINE6), (machine.into(), 128)]);
    }
    for moved in there.iter().filter(|other| !range.has(other.address)) {
        networks.push((moved.address.into(), 32));
        networks.extend(moved.ipv6.map(|ipv6| (ipv6.into(), 128)));
    }
    networks
}

/// Another machine that is to be looked for, once more.
struct Attempt<'a> {
    key: Key,
    networks: Vec<(IpAddr, u8)>,
    /// The machine's own addresses, and where others have found it.
    addresses: &'a [IpAddr],
    port: u16,
    hosts: &'a [String],
    /// Which attempt it is.
    number: usize,
}

impl Attempt<'_> {
    async fn find(self, own: &[OwnAddress]) -> Other {
        Other {
            key: self.key,
            place: self.place(own).await,
            networks: self.networks,
        }
    }

    /// Where it is looked for, the likeliest place first: at its own addresses, and then where others have found it.
    async fn place(&self, own: &[OwnAddress]) -> Option<SocketAddr> {
        let addresses = self.addresses.iter();
        let addresses = addresses.map(|address| SocketAddr::new(*address, self.port));
        let known = ordered(addresses.collect(), own);
        let index = self.number % (known.len() + self.hosts.len()).max(1);
        if let Some(place) = known.get(index) {
            return Some(*place);
        }
        let host = self.hosts.get(index - known.len())?;
        let lookup = tokio::net::lookup_host((host.as_str(), self.port));
        let found = tokio::time::timeout(LOOKUP, lookup).await.ok()?.ok()?;
        ordered(found.collect(), own).first().copied()
    }
}
