//! Builds a passt command line that works across releases, and detects when passt is ready.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::RawFd;

use api::PortForward;

use crate::hypervisor::HypervisorError;
use crate::network::{PortReservation, forward_listen_address};
use crate::state::port_forwards::{PortForwards, Transport};

/// The same addresses as in QEMU's user-mode network, so a guest sees the same network on both hypervisors.
const GUEST_IP: &str = "10.0.2.15";
const PREFIX_BITS: &str = "24";
const GATEWAY_IP: &str = "10.0.2.2";
const GATEWAY_MAC: &str = "52:55:0a:00:02:02";

/// Builds the error for a passt that failed to start. Detects a port conflict by binding the port, because
/// passt's messages vary between releases.
pub fn startup_error(log: String, exit_status: String, ports: &PortForwards) -> HypervisorError {
    match ports.forwards().find(|forward| is_port_in_use(*forward)) {
        Some((_, taken)) => HypervisorError::PortTaken { port: taken.host },
        None => HypervisorError::PasstExited { exit_status, log },
    }
}

/// Returns whether the forward's host address and port are already bound.
fn is_port_in_use((transport, port): (Transport, PortForward)) -> bool {
    PortReservation::bind_for(transport, port.host, port.open)
        .is_err_and(|err| err.kind() == io::ErrorKind::AddrInUse)
}

/// Builds arguments that every passt release since 2023 accepts:
///
/// - The connection is not a standard descriptor. Releases from August 2024 to April 2025 reject those, and
///   later ones, given 0, close 1 and 2 and stop logging.
/// - `--fd` comes first, and every option uses the `--flag=value` form. The 14 August 2024 release stops
///   looking for `--fd` at the first non-option argument and then closes the descriptor.
/// - `--stderr` is omitted because it is due to be removed. In the foreground, all releases log startup
///   errors there anyway.
pub fn passt_arguments(connection: RawFd, ports: &PortForwards, has_route: bool) -> Vec<OsString> {
    let mut arguments = vec![format!("--fd={connection}")];
    arguments.extend(["--foreground", "--quiet", "--ipv4-only"].map(str::to_owned));
    arguments.extend([
        format!("--address={GUEST_IP}"),
        format!("--netmask={PREFIX_BITS}"),
        format!("--gateway={GATEWAY_IP}"),
        format!("--mac-addr={GATEWAY_MAC}"),
    ]);
    if !has_route {
        // Without a default route passt finds no template interface and exits. With `lo`, the host can still
        // reach the guest.
        arguments.push("--interface=lo".to_owned());
    }
    for (
        transport,
        PortForward {
            guest, host, open, ..
        },
    ) in ports.forwards()
    {
        let address = forward_listen_address(open);
        arguments.push(format!("--{}-ports={address}/{host}:{guest}", transport.name()));
    }
    arguments.into_iter().map(OsString::from).collect()
}

/// Returns whether the host has an IPv4 default route.
pub fn has_default_route() -> bool {
    fs::read_to_string("/proc/net/route").is_ok_and(|table| contains_default_route(&table))
}

fn contains_default_route(table: &str) -> bool {
    table
        .lines()
        .skip(1)
        .any(|line| line.split_whitespace().nth(1) == Some("00000000"))
}

/// Returns whether passt has installed its seccomp filter, which is its last startup step and follows binding
/// its ports.
///
/// Returns `None` if `hidepid` hides the process. In that same step passt becomes non-dumpable, which hides
/// it even from its own user.
pub fn has_seccomp_filter(pid: u32) -> Option<bool> {
    let status = |process: &str| fs::read_to_string(format!("/proc/{process}/status")).ok();
    has_more_filters(&status(&pid.to_string())?, &status("self")?)
}

/// Returns whether a child has more seccomp filters than it inherited from its parent.
///
/// Source: proc(5), `/proc/pid/status`.
fn has_more_filters(child_status: &str, parent: &str) -> Option<bool> {
    let field = |status: &str, name: &str| {
        let mut values = status.lines().filter_map(|line| line.strip_prefix(name));
        values.next()?.trim().parse::<u32>().ok()
    };
    let filters = |status| field(status, "Seccomp_filters:");
    match (filters(child_status), filters(parent)) {
        (Some(child), Some(parent)) => Some(child > parent),
        // Before Linux 5.9, only the seccomp mode is reported.
        _ => field(child_status, "Seccomp:").map(|mode| mode == 2),
    }
}

/// Returns whether any process listens on the forward's host address and port.
pub fn has_listener(forward: (Transport, PortForward)) -> bool {
    let table = fs::read_to_string(format!("/proc/net/{}", forward.0.name()));
    table.is_ok_and(|table| contains_listener(&table, forward))
}

/// Searches the contents of `/proc/net/tcp` or `/proc/net/udp` for the local address in state `0A` (LISTEN) or `07`
/// (unconnected).
fn contains_listener(table: &str, (transport, port): (Transport, PortForward)) -> bool {
    let state = if transport == Transport::Tcp { "0A" } else { "07" };
    let address = u32::from_ne_bytes(forward_listen_address(port.open).octets());
    let local_address = format!("{address:08X}:{:04X}", port.host);
    table.lines().any(|line| {
        let mut fields = line.split_whitespace().skip(1);
        fields.next() == Some(&local_address) && fields.nth(1) == Some(state)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTS: [PortForward; 2] = [
        PortForward {
            guest: 80,
            host: 8080,
            open: false,
            pool: None,
        },
        PortForward {
            guest: 22,
            host: 2222,
            open: false,
            pool: None,
        },
    ];

    #[test]
    fn forwards_bind_to_loopback_by_default() {
        let command_line = passt_arguments(7, &PortForwards::only_tcp(&PORTS), true);
        let [.., first, second] = command_line.as_slice() else {
            panic!("{command_line:?}");
        };
        assert_eq!(first, "--tcp-ports=127.0.0.1/8080:80");
        assert_eq!(second, "--tcp-ports=127.0.0.1/2222:22");
        assert!(!command_line.iter().any(|argument| argument == "--interface=lo"));
    }

    #[test]
    fn loopback_is_used_without_default_route() {
        assert!(
            passt_arguments(7, &PortForwards::default(), false)
                .iter()
                .any(|argument| argument == "--interface=lo")
        );
        let header = "Iface\tDestination\tGateway\n";
        assert!(contains_default_route(&format!(
            "{header}eth0\t00000000\t010200C0\n"
        )));
        assert!(!contains_default_route(&format!(
            "{header}eth0\t000200C0\t00000000\n"
        )));
        assert!(!contains_default_route(header));
    }

    #[test]
    fn own_seccomp_filter_is_distinguished_from_inherited() {
        let status = |mode: u32, filters: u32| {
            format!(
                "Name:\tpasst\nNoNewPrivs:\t1\nSeccomp:\t{mode}\nSeccomp_filters:\t{filters}\nSpeculation:\tx\n"
            )
        };
        assert_eq!(has_more_filters(&status(0, 0), &status(0, 0)), Some(false));
        assert_eq!(has_more_filters(&status(2, 1), &status(0, 0)), Some(true));
        // In a container, every process inherits the container's filter.
        assert_eq!(has_more_filters(&status(2, 1), &status(2, 1)), Some(false));
        assert_eq!(has_more_filters(&status(2, 2), &status(2, 1)), Some(true));
        assert_eq!(has_more_filters("Seccomp:\t2\n", "Seccomp:\t0\n"), Some(true));
        assert_eq!(has_more_filters("Name:\tpasst\n", &status(0, 0)), None);
    }

    #[test]
    fn listener_must_match_address_port_and_state() {
        let table = "  sl  local_address rem_address   st\n   0: 0100007F:1F90 00000000:0000 0A 0\n   1: 0100007F:1F91 0100007F:9999 01 0\n   2: 00000000:1F92 00000000:0000 0A 0";
        let forward = |host, open| {
            (
                Transport::Tcp,
                PortForward {
                    guest: 80,
                    host,
                    open,
                    pool: None,
                },
            )
        };
        assert!(contains_listener(table, forward(8080, false)));
        assert!(
            !contains_listener(table, forward(8081, false)),
            "connected, not listening"
        );
        assert!(
            !contains_listener(table, forward(8082, false)),
            "different address"
        );
        assert!(contains_listener(table, forward(8082, true)));
    }
}
