//! A QEMU guest's user-mode network. slirp runs inside QEMU, so the frames leave the process to be filtered:
//!
//! ```text
//! NIC - socket "net" - loopback filter - socket "filtered" - hub - slirp "user"
//! ```
//!
//! The guest sees none of this, and the saved state is that of a NIC that is attached to slirp directly.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use crate::hypervisor::loopback_filter::{self, Backend};
use crate::hypervisor::{GuestNic, HypervisorError, LaunchConfig};
use crate::network::forward_listen_address;
use crate::state::device_name::device_name;
use crate::state::port_forwards::PortForwards;

/// Returns slirp's `-netdev` value.
pub fn backend(ports: &PortForwards) -> String {
    let mut backend = "user,id=user".to_owned();
    for (transport, port) in ports.forwards() {
        let address = forward_listen_address(port.open);
        // Writing to a String cannot fail.
        let _ = write!(
            backend,
            ",hostfwd={}:{address}:{}-:{}",
            transport.name(),
            port.host,
            port.guest
        );
    }
    backend
}

/// Starts the filter, if the guest has a user-mode network. Returns the arguments that join the NIC to slirp, which
/// must follow slirp's own, and the sockets that QEMU must inherit.
pub fn connect(
    config: &LaunchConfig,
    runtime_dir: &Path,
) -> Result<(Vec<OsString>, Vec<OwnedFd>), HypervisorError> {
    let is_user_mode = |nic: &GuestNic| nic.is_on_pool_network && nic.tap.is_none();
    let Some(index) = config.nics.iter().position(is_user_mode) else {
        loopback_filter::forget(runtime_dir)?;
        return Ok((Vec::new(), Vec::new()));
    };

    let (nic, from_nic) = loopback_filter::socket_pair(Backend::Slirp)?;
    let filtered = loopback_filter::start(from_nic, Backend::Slirp, runtime_dir, &config.cgroup)?;

    // Only a hub can join two backends.
    let netdevs = [
        format!("socket,id={},fd={}", device_name("net", index), nic.as_raw_fd()),
        format!("socket,id=filtered,fd={}", filtered.as_raw_fd()),
        format!("hubport,id=filtered-port,hubid={index},netdev=filtered"),
        format!("hubport,id=user-port,hubid={index},netdev=user"),
    ];
    let arguments = netdevs
        .into_iter()
        .flat_map(|netdev| ["-netdev".into(), OsString::from(netdev)]);
    Ok((arguments.collect(), vec![nic.into(), filtered.into()]))
}

/// Removes QEMU's warning about the hub from its log, where users would take it for the cause of a failure.
pub fn without_hub_warning(log: &str) -> String {
    let lines = log.lines().filter(|line| !line.ends_with(" with no nics"));
    lines.collect::<Vec<_>>().join("\n")
}
