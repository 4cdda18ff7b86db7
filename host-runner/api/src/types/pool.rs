use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{PoolDoor, PoolToken, Timestamp};

/// The highest number that a machine has in its pool: a byte of the addresses that it gives out.
pub const POOL_NUMBER_MAX: u32 = 254;
/// The most members that a pool remembers, those that have left included.
pub const POOL_MEMBERS_MAX: usize = 1000;
/// The longest name of a pool, a member or a site, in characters.
pub const POOL_TEXT_CHARS_MAX: usize = 100;
/// The most machines that keep a pool's store: more would only agree more slowly.
pub const STORE_MACHINES_MAX: usize = 7;
/// The fewest: of fewer none may fail.
pub const STORE_MACHINES_MIN: usize = 3;
/// The most addresses that a member has, and the most names besides.
pub const MEMBER_ADDRESSES_MAX: usize = 32;

/// What all machines of a pool know of it. Each keeps all of it, so that every desktop finds the same pool, whichever machine it reaches.
///
/// There is no first among them: two that differ are [merged](Self::merged), and come to the same whoever does it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolIdentity {
    /// The pool's id, for its whole life.
    pub id: Uuid,
    /// Grows by one with each change of what follows; the members have generations of their own.
    pub generation: u32,
    /// What people call it.
    pub name: String,
    /// The addresses of its instances, such as `10.77.0.0/16`. Machine 3 gives out those that begin with `10.77.3`.
    pub ipv4: String,
    /// The same for IPv6, such as `fd4c:91aa:7b20::/48`.
    pub ipv6: String,
    /// Its machines, by their ids; those that have left stay in the list, so that nobody brings them back by mistake.
    pub members: Vec<PoolMember>,
    /// Which of them keep the pool's store; absent where it never had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub store: Option<PoolStore>,
    /// Its doors to the Internet, by their machines; those that are closed stay in the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PoolDoor>>", optional)]
    #[schema(required = false)]
    pub doors: Vec<PoolDoor>,
    /// What the pool does by itself; absent where nobody has said anything of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub upkeep: Option<PoolUpkeep>,
    /// The keys to its interface, by their ids; those that are revoked stay in the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PoolToken>>", optional)]
    #[schema(required = false)]
    pub tokens: Vec<PoolToken>,
}

/// What a pool does by itself, whether or not a window is open.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS,
)]
pub struct PoolUpkeep {
    /// Grows by one with each change; of two that differ the greater one counts.
    pub generation: u32,
    /// Whether running instances move to other machines where that evens out the load.
    pub balance: bool,
    /// Whether machines sleep that are not needed, and are woken when they are.
    #[serde(default)]
    pub save_power: bool,
    /// An address that one of the machines has at any time, whichever are there: services and the open ports of instances are found at it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub address: Option<Ipv4Addr>,
}

/// A machine's part in keeping the pool's address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostPoolAddress {
    /// Whether the machine has the address now.
    pub is_here: bool,
    /// Why it cannot have it, in words; absent where it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// Body of `PUT /v1/upkeep`; what is absent stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetUpkeep {
    /// Whether running instances move to other machines where that evens out the load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub balance: Option<bool>,
    /// Whether machines sleep that are not needed, and are woken when they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub save_power: Option<bool>,
    /// An IPv4 address that one of the machines is to have at any time; empty for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
}

/// The machines that keep the pool's store, an etcd: what all have to agree on lies there, such as who may run an instance that starts elsewhere by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolStore {
    /// Grows by one with each change; of two that differ the greater one counts.
    pub generation: u32,
    /// The machines, by their ids; none where the pool has no store any more.
    pub machines: Vec<Uuid>,
    /// The generation in which the store began that they keep; absent where that is this one. It outlives machines that are replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub since: Option<u32>,
    /// Those of the machines that have taken the place of others since then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub joined: Vec<Uuid>,
}

impl PoolStore {
    /// The generation in which the store began.
    pub fn began(&self) -> u32 {
        self.since.unwrap_or(self.generation)
    }
}

/// A machine of a pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolMember {
    /// The machine's id, as in [`HostFacts`](super::HostFacts).
    pub machine: Uuid,
    /// Grows by one with each change of this entry.
    pub generation: u32,
    /// Whether it has left the pool.
    #[serde(default)]
    pub left: bool,
    /// Its number in the pool, 1..=254. No other member has it.
    pub number: u32,
    /// What people called it when it joined.
    pub name: String,
    /// Where it stands, such as `office` or `cellar`; absent where nobody has said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub site: Option<String>,
    /// How the desktop that added it reaches it, as one types it after `ssh`; absent for that desktop's own computer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
    /// When it joined. Where two have come to one number, the later one gets another.
    pub joined_at: Timestamp,
    /// The machine's own addresses, as it says itself. No instance of the pool reaches them.
    #[serde(default)]
    #[ts(as = "Vec<String>")]
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<IpAddr>,
    /// By what the other machines know it on a link; absent while it is not linked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub link: Option<MemberLink>,
    /// How it is woken, where a plan has sent it to sleep; absent while it is awake.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub asleep: Option<MemberAsleep>,
}

/// A machine that a plan has sent to sleep.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct MemberAsleep {
    /// Since when.
    pub since: Timestamp,
    /// The MAC addresses of its network cards, by which it is woken.
    pub wakes_on: Vec<String>,
    /// Whether it is to wake up: the machines of its network call it until it does.
    #[serde(default)]
    pub called: bool,
}

/// What the other machines need to know of one that is linked: the public halves of its keys, and where it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct MemberLink {
    /// Its WireGuard key in Base64.
    pub key: String,
    /// The SHA-256 of its agent's certificate, in hexadecimal digits.
    pub certificate: String,
    /// The UDP port that it opens. On the link its agent listens on the TCP port of the same number.
    pub port: u16,
    /// Where it is found besides its own addresses: host names or addresses.
    #[serde(default)]
    pub hosts: Vec<String>,
    /// The certificate by which the pool's store knows it, in DER and Base64; absent from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub store_certificate: Option<String>,
}

/// A machine's place in its pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolPlace {
    /// The pool's id.
    pub id: Uuid,
    /// What people call the pool.
    pub name: String,
    /// Changes with everything that the machine knows of the pool: where two machines say the same, they know the same.
    pub revision: String,
    /// The machine's number.
    pub number: u32,
    /// Where it stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub site: Option<String>,
    /// The pool's doors to the Internet that are open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PoolDoor>>", optional)]
    #[schema(required = false)]
    pub doors: Vec<PoolDoor>,
    /// What the pool does by itself; absent where nobody has said anything of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub upkeep: Option<PoolUpkeep>,
    /// The pool's machines that plans have sent to sleep.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub asleep: Vec<Uuid>,
}

/// Body of `PUT /v1/pool`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinPool {
    /// The pool, with the machine among its members. One that the machine is in already is merged with what it knows.
    pub pool: PoolIdentity,
}
