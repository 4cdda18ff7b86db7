//! The pool's rules for its named LAN networks and for fixed addresses. Performs no I/O.

use std::net::Ipv4Addr;

use api::{
    ApiError, ApiRevision, ClusterConfig, ErrorCode, HostInfo, HostSnapshot, LanNetwork, LanNetworkSettings,
    Presence, RegisteredInstance, RunState,
};
use uuid::Uuid;

use crate::state::validation::ValidationError;

pub const LAN_NETWORKS_MAX: u32 = 64;
/// How many of a network's instances a refusal names.
const NAMES_MAX: usize = 10;

/// Why a network cannot be changed, or an instance cannot have an address.
#[derive(Debug, thiserror::Error)]
pub enum LanError {
    #[error(transparent)]
    Invalid(#[from] ValidationError),
    #[error("cannot add a LAN network: a pool has at most {LAN_NETWORKS_MAX}; remove one")]
    TooMany,
    #[error("cannot choose an interface for the host {0}, which is not in this pool")]
    UnknownHost(Uuid),
    #[error("cannot use {interface} on {host}: it is not among that host's NICs, bonds and bridges ({})", available.join(", "))]
    UnknownInterface {
        host: String,
        interface: String,
        available: Vec<String>,
    },
    #[error("cannot choose an interface for {0}, whose agent is too old for LAN networks; upgrade it")]
    AgentTooOld(String),
    #[error(
        "cannot remove the LAN network {network}, which is used by {instances}; put them on another network first"
    )]
    RemovalInUse { network: String, instances: String },
    #[error(
        "cannot change the LAN network {network}: {instances} could be cut off, or moved to another LAN, at their next start or migration; use --force if that is intended"
    )]
    ChangeInUse { network: String, instances: String },
    #[error("cannot use the fixed address {address}: {holder} has it; choose another address")]
    AddressTaken { address: Ipv4Addr, holder: String },
    #[error("cannot use the fixed address {0}: it is the pool's virtual IP; choose another address")]
    AddressIsVirtualIp(Ipv4Addr),
}

impl From<LanError> for ApiError {
    fn from(error: LanError) -> Self {
        let message = error.to_string();
        let with_code = |code| Self::new(code, message.as_str());
        let in_use = |network: String, instances: String| {
            with_code(ErrorCode::LanNetworkInUse)
                .with("network", network)
                .with("instances", instances)
        };
        let taken =
            |address: Ipv4Addr| with_code(ErrorCode::AddressTaken).with("address", address.to_string());

        match error {
            LanError::Invalid(error) => error.to_api(),
            LanError::TooMany => with_code(ErrorCode::OutOfRange)
                .with("field", "networks")
                .with("value", LAN_NETWORKS_MAX + 1)
                .with("min", 0_u32)
                .with("max", LAN_NETWORKS_MAX),
            LanError::UnknownHost(id) => with_code(ErrorCode::MachineNotFound).with("id", id.to_string()),
            LanError::UnknownInterface { .. } | LanError::AgentTooOld(_) => {
                with_code(ErrorCode::MalformedRequest).with("field", "settings.hosts")
            }
            LanError::RemovalInUse { network, instances } => in_use(network, instances),
            LanError::ChangeInUse { network, instances } => in_use(network, instances).with("why", "change"),
            LanError::AddressTaken { address, holder } => taken(address).with("name", holder),
            LanError::AddressIsVirtualIp(address) => taken(address).with("why", "virtual_ip"),
        }
    }
}

/// An instance, and the LANs that it is on.
#[derive(Debug)]
struct LanUser {
    id: Uuid,
    name: String,
    lans: Vec<LanNetwork>,
}

/// What is known of the pool's use of LANs at one moment.
#[derive(Debug)]
pub struct LanSurvey<'a> {
    pool: ClusterConfig,
    /// The hosts that have responded.
    hosts: Vec<&'a HostInfo>,
    users: Vec<LanUser>,
}

impl<'a> LanSurvey<'a> {
    /// The `register` speaks only for the hosts without a snapshot. For the others it may be a moment behind.
    pub fn new(
        pool: ClusterConfig,
        snapshots: &'a [HostSnapshot],
        register: Vec<RegisteredInstance>,
    ) -> Self {
        let reported = snapshots
            .iter()
            .flat_map(|snapshot| &snapshot.instances)
            .filter(|instance| instance.state != RunState::Deleting)
            .map(|instance| LanUser {
                id: instance.id,
                name: instance.spec.name.clone(),
                lans: instance.present_and_pending_lans().cloned().collect(),
            });

        let is_silent = |host: Uuid| snapshots.iter().all(|snapshot| snapshot.host.id != host);
        let registered = register
            .into_iter()
            .filter(|entry| entry.presence == Presence::Existing && is_silent(entry.host))
            .map(|entry| LanUser {
                id: entry.id,
                name: entry.name,
                lans: entry.lans,
            });

        Self {
            pool,
            hosts: snapshots.iter().map(|snapshot| &snapshot.host).collect(),
            users: reported.chain(registered).collect(),
        }
    }

    fn host(&self, id: Uuid) -> Option<&HostInfo> {
        self.hosts.iter().copied().find(|host| host.id == id)
    }

    /// Checks that nothing but the instance `id` has the fixed address of `lan`, if that has one.
    pub fn check_address_free(&self, id: Uuid, lan: &LanNetwork) -> Result<(), LanError> {
        let Some(address) = lan.fixed_address.as_ref().map(|fixed| fixed.address) else {
            return Ok(());
        };

        // Which networks these are on is unknown, so they count on all.
        if self.pool.upkeep.as_ref().and_then(|settings| settings.address) == Some(address) {
            return Err(LanError::AddressIsVirtualIp(address));
        }
        let host = self
            .pool
            .active_members()
            .find(|member| member.addresses.contains(&address.into()));
        let witness = self
            .pool
            .witness_container()
            .filter(|witness| witness.address.starts_with(&format!("{address}:")));

        let has_address = |user: &&LanUser| {
            user.lans
                .iter()
                .any(|other| lan.duplicate_address(other).is_some())
        };
        let instance = self.users.iter().filter(|user| user.id != id).find(has_address);

        let holder = host.map(|host| &host.name).or(instance.map(|user| &user.name));
        match holder.or(witness.map(|witness| &witness.address)) {
            Some(holder) => Err(LanError::AddressTaken {
                address,
                holder: holder.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Checks that no instance on any LAN has a fixed address that the pool wants for itself.
    pub fn check_no_instance_has(&self, address: Ipv4Addr) -> Result<(), LanError> {
        let has_it = |lan: &LanNetwork| {
            lan.fixed_address
                .as_ref()
                .is_some_and(|fixed| fixed.address == address)
        };

        match self.users.iter().find(|user| user.lans.iter().any(has_it)) {
            Some(user) => Err(LanError::AddressTaken {
                address,
                holder: user.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Checks the interfaces that `settings` newly choose for single hosts, and drops those of hosts that have left.
    pub fn settle_hosts(
        &self,
        settings: &mut LanNetworkSettings,
        stored: Option<&LanNetworkSettings>,
    ) -> Result<(), LanError> {
        for (id, interface) in &settings.hosts {
            if stored.and_then(|stored| stored.hosts.get(id)) == Some(interface) {
                continue;
            }
            let member = self.pool.member(*id).ok_or(LanError::UnknownHost(*id))?;

            // A host that is off gets the network once it is back, if it has the interface.
            let Some(host) = self.host(*id) else { continue };
            if host.revision() < ApiRevision::V0_5 {
                return Err(LanError::AgentTooOld(member.name.clone()));
            }
            let available = host
                .hardware
                .as_deref()
                .map(|support| support.lan_interfaces.clone());
            let available = available.unwrap_or_default();
            if !available.contains(interface) {
                return Err(LanError::UnknownInterface {
                    host: member.name.clone(),
                    interface: interface.clone(),
                    available,
                });
            }
        }

        settings.hosts.retain(|id, _| self.pool.member(*id).is_some());
        Ok(())
    }

    /// Checks that a change takes no instance off its LAN. Giving the network to a host that lacks it never does.
    ///
    /// Every host that has the network counts, because an instance can migrate or fail over to it.
    pub fn check_change(
        &self,
        name: &str,
        stored: &LanNetworkSettings,
        wanted: &LanNetworkSettings,
    ) -> Result<(), LanError> {
        let may_have_network = |id: Uuid| match self.host(id) {
            Some(host) => host.lan_network(name).is_some(),
            None => stored.interface_on(id).is_some(),
        };
        let mut members = self.pool.active_members().map(|member| member.machine);
        let changes_interface =
            members.any(|id| may_have_network(id) && stored.interface_on(id) != wanted.interface_on(id));

        match self.users_of(name) {
            Some(instances) if changes_interface || stored.vlan != wanted.vlan => {
                Err(LanError::ChangeInUse {
                    network: name.to_owned(),
                    instances,
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks that no instance is on a network.
    pub fn check_removal(&self, name: &str) -> Result<(), LanError> {
        self.users_of(name).map_or(Ok(()), |instances| {
            Err(LanError::RemovalInUse {
                network: name.to_owned(),
                instances,
            })
        })
    }

    /// Names the instances on a network, if there are any.
    fn users_of(&self, network: &str) -> Option<String> {
        let is_on_network = |user: &&LanUser| {
            user.lans
                .iter()
                .any(|lan| lan.network.as_deref() == Some(network))
        };
        let mut names = self
            .users
            .iter()
            .filter(is_on_network)
            .map(|user| user.name.as_str());

        let mut listed: Vec<&str> = names.by_ref().take(NAMES_MAX).collect();
        listed.extend(names.next().map(|_| "…"));
        (!listed.is_empty()).then(|| listed.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use api::Timestamp;
    use api::membership::JoiningHost;
    use serde_json::{Value, from_value, json};

    use super::*;

    const ATLAS: Uuid = Uuid::from_u128(1);
    const DC: Uuid = Uuid::from_u128(10);

    fn nic(network: &str, address: &str) -> LanNetwork {
        from_value(json!({"network": network, "fixed_address": {"address": address, "prefix_len": 24}}))
            .unwrap()
    }

    /// Surveys a pool whose only host is off. Its instance is on the network `office`.
    fn survey(presence: Presence) -> LanSurvey<'static> {
        let empty = json!({"id": Uuid::nil(), "generation": 1, "name": "pond", "ipv4": "", "ipv6": "", "members": []});
        let atlas = JoiningHost {
            machine: ATLAS,
            name: "atlas".to_owned(),
            address: None,
        };
        let mut pool = from_value::<ClusterConfig>(empty)
            .unwrap()
            .with_host(&atlas, Timestamp::default());
        pool.members[0].addresses = vec![Ipv4Addr::new(192, 0, 2, 2).into()];

        let entry = RegisteredInstance {
            id: DC,
            epoch: 0,
            revision: 0,
            presence,
            host: ATLAS,
            name: "dc".to_owned(),
            group: None,
            is_disposable: false,
            created_at: Timestamp::default(),
            deleted_at: None,
            lans: vec![nic("office", "192.0.2.7")],
        };
        LanSurvey::new(pool, &[], vec![entry])
    }

    #[test]
    fn addresses_stay_taken_while_their_host_is_off() {
        let holder = |presence, id, lan: LanNetwork| match survey(presence).check_address_free(id, &lan) {
            Err(LanError::AddressTaken { holder, .. }) => Some(holder),
            other => other.map(|()| None).unwrap(),
        };
        let (existing, new) = (Presence::Existing, Uuid::nil());

        assert_eq!(holder(existing, new, nic("office", "192.0.2.7")).unwrap(), "dc");
        assert_eq!(
            holder(existing, new, nic("office", "192.0.2.2")).unwrap(),
            "atlas"
        );
        assert_eq!(holder(existing, new, nic("dmz", "192.0.2.7")), None);
        assert_eq!(holder(existing, DC, nic("office", "192.0.2.7")), None);
        assert_eq!(holder(Presence::Lost, new, nic("office", "192.0.2.7")), None);
    }

    #[test]
    fn address_of_the_witness_container_is_taken() {
        let mut survey = survey(Presence::Existing);
        let witness = json!({
            "id": Uuid::nil(),
            "address": "192.0.2.50:7777",
            "invited_by": ATLAS,
            "invited_at": Timestamp::default(),
            "code_digest": "",
        });
        survey.pool.store =
            Some(from_value(json!({"generation": 1, "machines": [], "witness": witness})).unwrap());
        let is_free = |address| survey.check_address_free(DC, &nic("office", address)).is_ok();

        assert!(!is_free("192.0.2.50"));
        assert!(is_free("192.0.2.5"));
    }

    #[test]
    fn network_in_use_can_only_be_given_to_more_hosts() {
        let survey = survey(Presence::Existing);
        let is_allowed = |name, stored: Value, wanted: Value| {
            let (stored, wanted) = (from_value(stored).unwrap(), from_value(wanted).unwrap());
            survey.check_change(name, &stored, &wanted).is_ok()
        };
        let on = |interface: &str| json!({"interface": interface});

        assert!(is_allowed("office", json!({}), on("eno1")));
        assert!(is_allowed(
            "office",
            on("eno1"),
            json!({"hosts": {ATLAS.to_string(): "eno1"}})
        ));
        assert!(!is_allowed("office", on("eno1"), on("eno2")));
        assert!(!is_allowed("office", on("eno1"), json!({})));
        assert!(!is_allowed("office", json!({}), json!({"vlan": 20})));
        assert!(is_allowed("dmz", on("eno1"), on("eno2")));

        assert!(survey.check_removal("office").is_err());
        assert!(survey.check_removal("dmz").is_ok());
    }

    #[test]
    fn interface_of_a_host_that_has_left_is_dropped_and_never_added() {
        let stored: LanNetworkSettings =
            from_value(json!({"hosts": {Uuid::max().to_string(): "eno2"}})).unwrap();
        let survey = survey(Presence::Existing);

        let mut settings = stored.clone();
        assert!(matches!(
            survey.settle_hosts(&mut settings, None),
            Err(LanError::UnknownHost(_))
        ));

        survey.settle_hosts(&mut settings, Some(&stored)).unwrap();
        assert!(settings.hosts.is_empty());
    }
}
