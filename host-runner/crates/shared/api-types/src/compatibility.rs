//! The parts of an instance that an older agent would drop, so that the instance can be kept away from it.

use crate::{ApiError, ApiRevision, ErrorCode, InstanceSpec};

/// A part of an instance that only programs of some revision know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InstancePart {
    /// What a message calls it, after "its".
    pub label: &'static str,
    /// The first revision that keeps it.
    pub since: ApiRevision,
}

impl InstancePart {
    /// Port forwards that admit the Internet.
    pub const PUBLIC_PORTS: Self = Self::new("public ports", ApiRevision::V0_5);
    /// A NIC on a named network. Without the name, it would be on the LAN of the default route.
    pub const LAN_NETWORK: Self = Self::new("LAN network", ApiRevision::V0_5);
    /// A NIC's fixed address.
    pub const FIXED_ADDRESS: Self = Self::new("fixed address", ApiRevision::V0_5);

    /// Describes a part.
    pub const fn new(label: &'static str, since: ApiRevision) -> Self {
        Self { label, since }
    }
}

/// Returns the parts of a spec that a supported agent may not know.
pub fn parts_of_spec(spec: &InstanceSpec) -> Vec<InstancePart> {
    let mut ports = spec.ports.iter().chain(spec.udp_ports());
    let has_public_port = ports.any(|port| port.public);
    let has_named_network = spec.lan_network_names().next().is_some();
    let has_fixed_address = spec.lans().any(|lan| lan.fixed_address.is_some());

    let parts = [
        has_public_port.then_some(InstancePart::PUBLIC_PORTS),
        has_named_network.then_some(InstancePart::LAN_NETWORK),
        has_fixed_address.then_some(InstancePart::FIXED_ADDRESS),
    ];
    parts.into_iter().flatten().collect()
}

/// A host's agent would drop part of an instance.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the agent on {host} is too old for {instance}, and would drop its {}; upgrade the agent on {host}",
    parts.join(", ")
)]
pub struct AgentTooOld {
    /// The host's name.
    pub host: String,
    /// The instance's name.
    pub instance: String,
    /// The labels of the parts.
    pub parts: Vec<&'static str>,
}

impl AgentTooOld {
    /// Fails if an agent of `revision` would drop one of an instance's `parts`.
    pub fn check(
        instance: &str,
        parts: &[InstancePart],
        host: &str,
        revision: ApiRevision,
    ) -> Result<(), Self> {
        let mut dropped = Vec::new();
        for part in parts {
            if part.since > revision && !dropped.contains(&part.label) {
                dropped.push(part.label);
            }
        }

        if dropped.is_empty() {
            return Ok(());
        }
        Err(Self {
            host: host.to_owned(),
            instance: instance.to_owned(),
            parts: dropped,
        })
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::CopyFailed, self.to_string())
            .with("why", "old_agent")
            .with("machine", self.host.as_str())
            .with("name", self.instance.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(spec: &Value) -> InstanceSpec {
        crate::strict::from_slice(spec.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn refusal_names_the_host_and_each_dropped_part_once() {
        let ports = json!([{"guest": 53, "open": true, "public": true}]);
        let spec = parse(&json!({"name": "db", "image": "a", "udp_ports": ports}));
        let parts = parts_of_spec(&spec).repeat(2);
        let check = |revision| AgentTooOld::check("db", &parts, "atlas", revision);

        assert_eq!(check(ApiRevision::V0_5), Ok(()));
        assert_eq!(
            check(ApiRevision::V0_4).unwrap_err().to_string(),
            "the agent on atlas is too old for db, and would drop its public ports; upgrade the agent on atlas"
        );
    }

    #[test]
    fn only_names_and_fixed_addresses_of_lans_are_new() {
        let parts = |lan: Value| {
            let spec = json!({"name": "db", "image": "a", "networks": [{"lan": lan}]});
            parts_of_spec(&parse(&spec))
        };
        let fixed = json!({"address": "192.0.2.7", "prefix_len": 24});

        assert!(parts(json!({"vlan": 20})).is_empty());
        assert_eq!(parts(json!({"network": "dmz"})), [InstancePart::LAN_NETWORK]);
        assert_eq!(
            parts(json!({"fixed_address": fixed})),
            [InstancePart::FIXED_ADDRESS]
        );
    }
}
