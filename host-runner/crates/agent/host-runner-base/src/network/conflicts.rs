//! Checks whether the host supports pool networking, and handles conflicts with other firewalls.
//!
//! A drop in any firewall is final, whatever Millpond's rules accept. Other firewalls are therefore inspected
//! before instances get addresses that would be unreachable.

use std::collections::BTreeSet;
use std::fs::File;

use api::HostFirewall;

use super::address::INTERFACE_PREFIX;
use super::command::is_installed;
use super::foreign_firewalls::{self, BlockingChain, DOCKER_USER_CHAIN};
use super::{NetworkError, command, firewall, forwarding, host_firewall};
use crate::sys::packages::uses_dnf;

/// Required programs, each with its package for apt and for dnf.
const REQUIRED_PROGRAMS: [(&str, &str, &str); 3] = [
    ("nft", "nftables", "nftables"),
    ("dnsmasq", "dnsmasq-base", "dnsmasq"),
    ("ip", "iproute2", "iproute"),
];

/// The networking mode of instances on this host, and the reason for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkStatus {
    /// Pool networking: each instance has its own address.
    Pool,
    /// User-mode networking, as requested: instances share the host's address.
    User,
    /// Pool networking was requested, but is unavailable. No guest with a NIC starts.
    Blocked {
        /// What prevents pool networking.
        reason: String,
        /// What the administrator can do about it.
        remedy: String,
        /// Set if [`allow_guest_traffic`](super::allow_guest_traffic) is the remedy.
        firewall: Option<HostFirewall>,
    },
}

impl NetworkStatus {
    /// Probes the host. `is_requested` is whether pool networking was requested.
    pub async fn probe(is_requested: bool) -> Self {
        if !is_requested {
            return Self::User;
        }
        if !rustix::process::geteuid().is_root() {
            return Self::blocked(
                "the agent is not running as root",
                "run it as root, or start it with `--network user`",
            );
        }
        if let Some(blocked) = missing_programs(is_installed, uses_dnf()) {
            return blocked;
        }
        if let Err(err) = File::options().read(true).write(true).open("/dev/net/tun") {
            return Self::blocked(
                format!("/dev/net/tun cannot be opened: {err}"),
                "load the module with `sudo modprobe tun`; in a container, pass the device through",
            );
        }
        if let Err(err) = forwarding::check_writable() {
            return Self::blocked(
                format!("the settings under /proc/sys/net are not writable: {err}"),
                "if the agent runs in a container, give it its own network namespace and write access to these settings",
            );
        }
        let probed = async {
            firewall::check_support().await?;
            foreign_firewalls::blocking_chains().await
        };
        match probed.await {
            Ok(blocking) => {
                // If only IPv6 is blocked, instances run without it.
                let mut blocking = blocking
                    .iter()
                    .filter(|chain| !chain.traverses_docker_user && !chain.is_ipv6());
                blocking.next().map_or(Self::Pool, blocked_by)
            }
            Err(error) => nftables_unavailable(&error),
        }
    }

    fn blocked(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Blocked {
            reason: reason.into(),
            remedy: remedy.into(),
            firewall: None,
        }
    }

    /// Returns the firewall that blocks pool networking, if the agent can add its rules to it.
    pub fn blocking_firewall(&self) -> Option<HostFirewall> {
        match self {
            Self::Blocked { firewall, .. } => *firewall,
            Self::Pool | Self::User => None,
        }
    }
}

fn missing_programs(is_installed: impl Fn(&str) -> bool, uses_dnf: bool) -> Option<NetworkStatus> {
    let (programs, packages): (Vec<&str>, Vec<&str>) = REQUIRED_PROGRAMS
        .into_iter()
        .filter(|(program, ..)| !is_installed(program))
        .map(|(program, apt, dnf)| (program, if uses_dnf { dnf } else { apt }))
        .unzip();

    let verb = if programs.len() == 1 { "is" } else { "are" };
    let manager = if uses_dnf { "dnf" } else { "apt-get" };
    (!programs.is_empty()).then(|| {
        NetworkStatus::blocked(
            format!("{} {verb} not installed", programs.join(" and ")),
            format!("run `sudo {manager} install {}`", packages.join(" ")),
        )
    })
}

fn nftables_unavailable(error: &NetworkError) -> NetworkStatus {
    let remedy = match error {
        NetworkError::CommandFailed { message, .. } if message.contains("Operation not permitted") => {
            "if the agent runs in a container, give it its own network namespace and the CAP_NET_ADMIN capability"
        }
        _ => "use nftables 0.9.3 or later with the modules of the distribution's kernel",
    };
    NetworkStatus::blocked(error.to_string(), remedy)
}

fn blocked_by(chain: &BlockingChain) -> NetworkStatus {
    let (firewall, name) = if chain.table.ends_with(" firewalld") {
        (HostFirewall::Firewalld, "firewalld")
    } else if chain.is_ufw {
        (HostFirewall::Ufw, "ufw")
    } else {
        // Only the administrator knows where these rules are loaded from at the next boot.
        return NetworkStatus::blocked(
            format!(
                "firewall chain {} in table {} drops guest traffic",
                chain.chain, chain.table
            ),
            format!(
                "add rules to that chain that accept traffic from and to the interfaces {INTERFACE_PREFIX}*"
            ),
        );
    };

    NetworkStatus::Blocked {
        reason: format!("{name} drops guest traffic"),
        remedy: format!(
            "allow it with `millpondctl host allow-guest-traffic`, which runs `{}`",
            host_firewall::shell_command(firewall)
        ),
        firewall: Some(firewall),
    }
}

/// Returns whether other firewalls let guests' IPv6 traffic through.
pub async fn allows_ipv6() -> bool {
    let blocking = foreign_firewalls::blocking_chains().await;
    blocking.is_ok_and(|blocking| {
        let mut blocking = blocking.iter();
        !blocking.any(|chain| chain.is_ipv6() && !chain.traverses_docker_user)
    })
}

/// Adds rules for guests to `DOCKER-USER` if Docker's firewall blocks them. Returns whether any were added.
pub async fn add_docker_rules() -> Result<bool, NetworkError> {
    let blocking = foreign_firewalls::blocking_chains().await?;
    let docker_chains = blocking.iter().filter(|chain| chain.traverses_docker_user);
    let programs: BTreeSet<_> = docker_chains.map(|chain| chain.program).collect();
    for program in &programs {
        edit_docker_rules(program, "-I").await?;
    }
    Ok(!programs.is_empty())
}

/// Removes the rules for guests from `DOCKER-USER`.
pub async fn remove_docker_rules() -> Result<(), NetworkError> {
    for program in foreign_firewalls::programs_with_guest_rules().await? {
        edit_docker_rules(program, "-D").await?;
    }
    Ok(())
}

/// Inserts or deletes the rules for guests; `action` is the iptables flag `-I` or `-D`.
async fn edit_docker_rules(program: &'static str, action: &str) -> Result<(), NetworkError> {
    // Without an `-nft` or `-legacy` binary, the plain name is the only variant installed.
    let program = match program.split_once('-') {
        Some((plain_name, _)) if !is_installed(program) => plain_name,
        _ => program,
    };
    let pattern = format!("{INTERFACE_PREFIX}+");
    for direction in ["-i", "-o"] {
        let rule = [
            "-w",
            "5",
            action,
            DOCKER_USER_CHAIN,
            direction,
            &pattern,
            "-j",
            "ACCEPT",
        ];
        command::run(program, &rule, "").await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_firewall_is_named_with_remedy() {
        let chain = |table: &str, is_ufw| BlockingChain {
            table: table.to_owned(),
            chain: "input".to_owned(),
            traverses_docker_user: false,
            is_ufw,
            program: "iptables-nft",
        };
        for (chain, expected_reason, expected_remedy) in [
            (chain("ip filter", true), "ufw ", "ufw allow in on pond+"),
            (chain("inet firewalld", false), "firewalld ", "firewall-cmd"),
            (
                chain("ip mine", false),
                "firewall chain input in table ip mine ",
                "pond*",
            ),
        ] {
            let NetworkStatus::Blocked {
                reason,
                remedy,
                firewall,
            } = blocked_by(&chain)
            else {
                panic!("{chain:?}");
            };
            assert!(
                reason.starts_with(expected_reason) && remedy.contains(expected_remedy),
                "{reason}: {remedy}"
            );
            assert_eq!(firewall.is_some(), remedy.contains("allow-guest-traffic"));
        }
    }

    #[test]
    fn missing_capability_is_not_reported_as_old_nftables() {
        for (message, expected_remedy) in [
            (
                "cache initialization failed: Operation not permitted",
                "CAP_NET_ADMIN",
            ),
            ("Could not process rule: Operation not supported", "0.9.3"),
        ] {
            let status = nftables_unavailable(&NetworkError::CommandFailed {
                program: "nft",
                message: message.to_owned(),
            });
            assert!(
                matches!(&status, NetworkStatus::Blocked { remedy, .. } if remedy.contains(expected_remedy)),
                "{status:?}"
            );
        }
    }

    #[test]
    fn missing_programs_are_installed_with_the_hosts_package_manager() {
        for (uses_dnf, command) in [
            (false, "apt-get install dnsmasq-base iproute2"),
            (true, "dnf install dnsmasq iproute"),
        ] {
            let remedy = format!("run `sudo {command}`");
            let expected = NetworkStatus::blocked("dnsmasq and ip are not installed", remedy);
            assert_eq!(
                missing_programs(|program| program == "nft", uses_dnf),
                Some(expected)
            );
        }
        assert_eq!(missing_programs(|_| true, true), None);
    }
}
