//! Decides how a starting guest's NICs are connected: by tap devices if the host provides pool networking, and
//! otherwise by user-mode networking or not at all.

use std::path::Path;

use api::{ApiError, NetworkMode, NetworkSpec};

use super::ReconcilerContext;
use super::network_fallback::{self, NetworkFallback};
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
    /// Why the guest gets no tap devices on a host that is configured for pool networking.
    pub fallback: Option<NetworkFallback>,
}

impl GuestNetwork {
    /// Allocates what the instance's NICs need.
    ///
    /// # Errors
    /// Those of [`Self::without_taps`], if the host cannot provide it.
    pub async fn allocate(context: &ReconcilerContext, record: &InstanceRecord) -> Result<Self, ApiError> {
        if context.start_checks.facts.current().network != NetworkMode::Pool {
            return Self::without_taps(context, record, NetworkFallback::from_host_facts(context));
        }
        let allocated = Self::with_taps(context, record).await;
        allocated.or_else(|fallback| Self::without_taps(context, record, Some(fallback)))
    }

    async fn with_taps(
        context: &ReconcilerContext,
        record: &InstanceRecord,
    ) -> Result<Self, NetworkFallback> {
        let (spec, mut network) = (&record.spec, Self::default());
        if spec.is_on_pool_network() {
            let facts = &context.start_checks.facts;
            let config = facts.cluster_config();
            let config = config.map_err(|error| NetworkFallback::from_setup_error(&error))?;
            let host = facts.current().id;
            let address = context.network.allocate_address(record, &config, host).await;
            network.address =
                Some(address.map_err(|error| NetworkFallback::new(error.to_string(), error.remedy()))?);
        }
        if !spec.is_on_pool_network() || spec.networks.len() > 1 {
            let number = context.network.allocate_tap_number(record.id).await;
            network.tap_number = Some(number.map_err(|error| NetworkFallback::from_setup_error(&error))?);
        }
        Ok(network)
    }

    /// Returns the network of a guest that gets no tap devices. `fallback` is `None` if the host is configured
    /// for user-mode networking.
    ///
    /// # Errors
    /// Fails if a NIC outside the pool network is connected, or if the instance or its group has firewall rules.
    pub fn without_taps(
        context: &ReconcilerContext,
        record: &InstanceRecord,
        fallback: Option<NetworkFallback>,
    ) -> Result<Self, ApiError> {
        if network_fallback::needs_taps(&record.spec) {
            let fallback = fallback.unwrap_or_else(NetworkFallback::configured);
            return Err(fallback.to_error("a NIC on the LAN or on an isolated network"));
        }
        if context.network.needs_filtering(&record.spec) {
            let fallback = fallback.unwrap_or_else(NetworkFallback::configured);
            let error = fallback.to_error("an instance with firewall rules, its own or its group's,");
            return Err(error.with("why", "firewall"));
        }
        Ok(Self {
            fallback,
            ..Self::default()
        })
    }

    pub fn has_taps(&self) -> bool {
        self.address.is_some() || self.tap_number.is_some()
    }

    /// Describes the instance's NICs for the hypervisor. `is_accelerated` is whether it uses KVM.
    pub fn nics(&self, record: &InstanceRecord, is_accelerated: bool) -> Vec<GuestNic> {
        let ports = (self.tap_number).map_or(Vec::new(), |number| SwitchPort::numbered(record, number));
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
        let nics = record.macs.iter().zip(&record.spec.networks);
        nics.enumerate().map(nic).collect()
    }
}
