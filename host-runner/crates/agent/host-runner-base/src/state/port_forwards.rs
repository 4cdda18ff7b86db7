//! The two independent lists of an instance's port forwards: TCP and UDP.

use api::{InstanceSpec, PortForward, PortForwardSpec};
use serde::{Deserialize, Serialize};

/// The protocol of a port forward. Each has its own port numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    #[default]
    Tcp,
    Udp,
}

impl Transport {
    pub const ALL: [Self; 2] = [Self::Tcp, Self::Udp];

    /// Returns the name that nftables, QEMU, passt and `/proc/net` use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// Returns the forwards that `spec` requests for this protocol.
    pub fn requests(self, spec: &InstanceSpec) -> &[PortForwardSpec] {
        match self {
            Self::Tcp => &spec.ports,
            Self::Udp => spec.udp_ports(),
        }
    }
}

/// A guest's port forwards, with their host ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortForwards {
    #[serde(rename = "ports")]
    pub tcp: Vec<PortForward>,
    #[serde(rename = "udp_ports", default, skip_serializing_if = "Vec::is_empty")]
    pub udp: Vec<PortForward>,
}

impl PortForwards {
    #[cfg(any(test, feature = "testing"))]
    pub fn only_tcp(ports: &[PortForward]) -> Self {
        Self {
            tcp: ports.to_vec(),
            udp: Vec::new(),
        }
    }

    /// Returns all forwards, each with its protocol.
    pub fn forwards(&self) -> std::vec::IntoIter<(Transport, PortForward)> {
        let tcp = self.tcp.iter().map(|port| (Transport::Tcp, *port));
        let udp = self.udp.iter().map(|port| (Transport::Udp, *port));
        tcp.chain(udp).collect::<Vec<_>>().into_iter()
    }
}
