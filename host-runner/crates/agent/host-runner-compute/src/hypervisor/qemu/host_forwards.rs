//! Changes the port forwards of a running guest's user-mode network. QEMU offers this only through HMP, its
//! human monitor.

use std::net::Ipv4Addr;

use api::{HypervisorKind, PortForward};
use serde_json::json;

use super::qmp::Qmp;
use crate::hypervisor::HypervisorError;
use crate::network::forward_listen_address;
use crate::state::port_forwards::{PortForwards, Transport};

const OPERATION: &str = "change the guest's port forwards";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HostForward {
    transport: Transport,
    address: Ipv4Addr,
    host: u16,
    guest: u16,
}

impl HostForward {
    /// Parses a line of `info usernet`: state, descriptor, host address and port, guest address and port.
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let &[state, _, address, host, _, guest, ..] = fields.as_slice() else {
            return None;
        };
        let transport = match state {
            "TCP[HOST_FORWARD]" => Transport::Tcp,
            "UDP[HOST_FORWARD]" => Transport::Udp,
            _ => return None,
        };
        Some(Self {
            transport,
            address: if address == "*" {
                Ipv4Addr::UNSPECIFIED
            } else {
                address.parse().ok()?
            },
            host: host.parse().ok()?,
            guest: guest.parse().ok()?,
        })
    }
}

impl Qmp {
    /// Sets the forwards of the first NIC to `ports`. Established connections stay open.
    pub(super) async fn set_host_forwards(&mut self, ports: &PortForwards) -> Result<(), HypervisorError> {
        // The commands name no netdev. A guest has only one user-mode network, whose ID depends on the release that
        // started it.
        let listed = self.execute_hmp("info usernet").await?;
        let current: Vec<HostForward> = listed.lines().filter_map(HostForward::parse).collect();
        let to_forward = |(transport, port): (Transport, PortForward)| HostForward {
            transport,
            address: forward_listen_address(port.open),
            host: port.host,
            guest: port.guest,
        };
        let desired: Vec<HostForward> = ports.forwards().map(to_forward).collect();
        for HostForward {
            transport,
            address,
            host,
            ..
        } in current.iter().filter(|forward| !desired.contains(forward))
        {
            let protocol = transport.name();
            let reply = self
                .execute_hmp(&format!("hostfwd_remove {protocol}:{address}:{host}"))
                .await?;
            if !reply.trim_end().ends_with("removed") {
                return Err(hmp_error(&reply));
            }
        }
        for HostForward {
            transport,
            address,
            host,
            guest,
        } in desired.iter().filter(|forward| !current.contains(forward))
        {
            let protocol = transport.name();
            let reply = self
                .execute_hmp(&format!("hostfwd_add {protocol}:{address}:{host}-:{guest}"))
                .await?;
            if reply.contains("set up host forwarding rule") {
                return Err(HypervisorError::PortTaken { port: *host });
            }
            if !reply.trim().is_empty() {
                return Err(hmp_error(&reply));
            }
        }
        Ok(())
    }

    /// Runs an HMP command and returns its output. HMP reports errors as ordinary output.
    async fn execute_hmp(&mut self, line: &str) -> Result<String, HypervisorError> {
        let command = json!({ "execute": "human-monitor-command", "arguments": { "command-line": line } });
        self.call(OPERATION, &command, None).await
    }
}

fn hmp_error(reply: &str) -> HypervisorError {
    HypervisorError::CommandFailed {
        hypervisor: HypervisorKind::Qemu,
        operation: OPERATION,
        reason: reply.trim().to_owned(),
    }
}
