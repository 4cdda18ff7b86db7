//! Decides how a starting guest's NICs are connected: by tap devices, or by user-mode networking if the host is
//! configured for that. User mode has no firewall, so it never stands in for pool networking that fails.

use std::path::Path;

use api::{
    ApiError, ErrorCode, HostInfo, HostLanNetwork, InstanceSpec, NetworkMode, NetworkSpec, NicAttachment,
};

use super::ReconcilerContext;
use crate::compute::error::InstanceError;
use crate::compute::start_checks::check_network_available;
use crate::hypervisor::{GuestNic, TapDevice};
use crate::network::{InstanceAddress, MTU, SwitchPort, port_mtu, tap_name_for};
use crate::state::db::InstanceRecord;
use crate::state::mac_address::MacAddress;

const VHOST_NET_DEVICE: &str = "/dev/vhost-net";

/// The host's network resources for one launch.
#[derive(Debug, Default)]
pub struct GuestNetwork {
    /// The pool address, if the first NIC is attached to the pool network.
    pub address: Option<InstanceAddress>,
    /// Names the tap devices of the NICs outside the pool network, if they get any.
    pub tap_number: Option<u16>,
    /// The named networks that its NICs are on.
    pub lan_networks: Vec<HostLanNetwork>,
}

impl GuestNetwork {
    /// Allocates what the instance's NICs need.
    ///
    /// # Errors
    /// Fails if the host cannot provide it.
    pub async fn allocate(context: &ReconcilerContext, record: &InstanceRecord) -> Result<Self, ApiError> {
        let facts = context.start_checks.facts.current();
        check_network_available(&record.spec, &facts).map_err(|error| error.to_api())?;

        if facts.network == NetworkMode::Pool {
            let lan_networks = facts.lan_networks_for(&record.spec, &facts.hostname);
            Ok(Self {
                lan_networks: lan_networks.map_err(|error| error.to_api())?,
                ..Self::with_taps(context, record).await?
            })
        } else {
            Self::in_user_mode(context, &record.spec)
        }
    }

    async fn with_taps(context: &ReconcilerContext, record: &InstanceRecord) -> Result<Self, ApiError> {
        let (spec, mut network) = (&record.spec, Self::default());
        if spec.is_on_pool_network() {
            let facts = &context.start_checks.facts;
            let config = facts.cluster_config();
            let config = config.map_err(|error| setup_error(record, &error))?;
            let host = facts.current().id;
            let address = context.network.allocate_address(record, &config, host).await;
            network.address =
                Some(address.map_err(|error| blocked(record, error.to_string(), error.remedy()))?);
        }
        if !spec.is_on_pool_network() || spec.networks.len() > 1 {
            let number = context.network.allocate_tap_number(record.id).await;
            network.tap_number = Some(number.map_err(|error| setup_error(record, &error))?);
        }
        Ok(network)
    }

    /// Fails if a NIC outside the pool network is connected, or if the instance or its group has firewall rules.
    fn in_user_mode(context: &ReconcilerContext, spec: &InstanceSpec) -> Result<Self, ApiError> {
        let unsupported = |subject: &str| {
            let remedy = "start its agent with `--network pool`, or use another host";
            let message =
                format!("{subject} needs pool networking, but this host uses user-mode networking; {remedy}");
            ApiError::new(ErrorCode::NoNetwork, message).with("remedy", remedy)
        };

        if needs_taps(spec) {
            return Err(unsupported("a NIC on the LAN or on an isolated network"));
        }
        if context.network.needs_filtering(spec) {
            let error = unsupported("an instance with firewall rules, its own or its group's,");
            return Err(error.with("why", "firewall"));
        }
        Ok(Self::default())
    }

    pub fn has_taps(&self) -> bool {
        self.address.is_some() || self.tap_number.is_some()
    }

    /// Describes the instance's NICs for the hypervisor. `is_accelerated` is whether it uses KVM.
    pub fn nics(&self, record: &InstanceRecord, is_accelerated: bool) -> Vec<GuestNic> {
        let ports = (self.tap_number).map_or(Vec::new(), |number| {
            SwitchPort::numbered(record, number, &self.lan_networks)
        });
        let can_use_vhost = is_accelerated && Path::new(VHOST_NET_DEVICE).exists();
        let nic = |(index, (mac, network)): (usize, (&MacAddress, &NetworkSpec))| {
            let is_on_pool_network = index == 0 && record.spec.is_on_pool_network();
            let tap = if is_on_pool_network {
                self.address.map(|address| TapDevice {
                    name: tap_name_for(address.ipv4),
                    mtu: MTU,
                })
            } else {
                let port = ports.iter().find(|port| port.index == index);
                port.map(|port| TapDevice {
                    name: port.tap_name(),
                    mtu: port_mtu(port),
                })
            };
            GuestNic {
                mac: *mac,
                limit: network.limit,
                tap,
                is_on_pool_network,
                can_use_vhost,
            }
        };
        let macs = record.guest_macs();
        let nics = macs.iter().zip(&record.spec.networks);
        nics.enumerate().map(nic).collect()
    }
}

/// Returns the error for a step that failed to set up a guest's network.
pub fn setup_error(record: &InstanceRecord, error: &dyn std::error::Error) -> ApiError {
    let cause = match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    };
    blocked(
        record,
        cause,
        "fix that on the host (`millpondctl doctor` checks it)",
    )
}

fn blocked(record: &InstanceRecord, cause: String, remedy: &str) -> ApiError {
    let error = InstanceError::NetworkBlocked {
        name: record.spec.name.clone(),
        cause,
        remedy: remedy.to_owned(),
    };
    error.to_api()
}

/// Returns whether the spec has a connected NIC that only a tap device can serve.
fn needs_taps(spec: &InstanceSpec) -> bool {
    let mut nics = spec.nic_attachments().enumerate();
    nics.any(|(index, attachment)| {
        attachment != NicAttachment::Pool && !spec.hardware().nic(index).disconnected
    })
}

/// Returns the warning for a running guest that started in user mode, and now should have tap devices. The host's
/// configuration has changed since, or an older agent has started it.
pub fn user_mode_warning(record: &InstanceRecord, facts: &HostInfo) -> Option<ApiError> {
    (record.launch.as_ref()).filter(|launch| !launch.has_port && launch.tap_number.is_none())?;

    let wants_pool_network = facts.network == NetworkMode::Pool || facts.network_blocker().is_some();
    let effect = if needs_taps(&record.spec) {
        "its NIC on the LAN or on an isolated network has no connection"
    } else if wants_pool_network && record.spec.is_on_pool_network() {
        "it has no pool address and no firewall"
    } else {
        return None;
    };

    let message = format!(
        "the instance started in user-mode networking, so {effect}; check the host with `millpondctl doctor`, then restart the instance"
    );
    Some(ApiError::new(ErrorCode::NoNetwork, message))
}
