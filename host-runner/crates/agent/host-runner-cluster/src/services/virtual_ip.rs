//! Virtual IP: one address for the pool's services and port forwards, which keepalived fails over between
//! hosts.
//!
//! The hosts with an interface in the address's subnet elect its holder by VRRP. They use unicast, so the
//! switches need not forward multicast. Sources: keepalived.conf(5); RFC 5798.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::ClusterConfig;
use if_addrs::IfAddr;
use rustix::process::Signal;
use uuid::Uuid;

use crate::cluster::mesh::PoolStanding;
use crate::cluster::service_registry::ServiceError;
use crate::host::{LocalAddress, VIRTUAL_IP_LABEL};
use crate::hypervisor::cap_log;
use crate::network::is_wireless;
use crate::scheduler::auto_balance::address_conflict::{is_held_elsewhere, is_held_here};
use crate::sys::daemon::{Daemon, detached_command, last_log_line};
use crate::sys::fs::{create_private_dir, file_error};
use crate::sys::packages::PackagedProgram;

const KEEPALIVED: PackagedProgram = PackagedProgram {
    name: "keepalived",
    debian_package: "keepalived",
};
/// Maximum length of an interface name including its label. Source: Linux, `IFNAMSIZ`.
const LABEL_BYTES_MAX: usize = 15;
/// Time within which keepalived exits if it cannot work.
const STARTUP_DELAY: Duration = Duration::from_millis(300);

/// How long a preferred host waits before it takes the address, so that its cluster network is up by then.
const PREEMPT_DELAY_S: u32 = 10;

/// This host's VRRP settings for the virtual IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VrrpConfig {
    address: Ipv4Addr,
    interface: String,
    prefix_len: u8,
    local_address: Ipv4Addr,
    peers: Vec<Ipv4Addr>,
    /// See [`priority`].
    priority: u32,
}

/// An IPv4 address of one of this host's network interfaces.
#[derive(Debug, Clone)]
pub struct InterfaceAddress {
    interface: String,
    address: Ipv4Addr,
    prefix_len: u8,
    is_wireless: bool,
}

/// Returns a host's VRRP priority. All traffic to the address passes its holder, so a host takes it from one with a lower
/// priority. Equal hosts have the same, because each move breaks the open connections. If several of them claim the
/// address at once, the one with the highest address of its own keeps it.
fn priority(interface: &InterfaceAddress, is_witness: bool) -> u32 {
    // A lower priority also waits longer before it claims a vacant address.
    match (interface.is_wireless, is_witness) {
        (false, false) => 254,
        (false, true) => 200,
        (true, false) => 150,
        (true, true) => 100,
    }
}

/// Returns this host's IPv4 addresses, except labelled ones such as the virtual IP itself.
pub fn interface_addresses() -> Vec<InterfaceAddress> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    let addresses = interfaces.filter_map(|interface| match interface.addr {
        IfAddr::V4(ipv4) if !interface.name.contains(':') => Some(InterfaceAddress {
            is_wireless: is_wireless(&interface.name),
            interface: interface.name,
            address: ipv4.ip,
            prefix_len: ipv4.prefixlen,
        }),
        _ => None,
    });
    addresses.collect()
}

/// Returns this host's VRRP settings, or `None` if it has no interface in the address's subnet or is not
/// joined to the cluster network.
pub fn vrrp_config(
    address: Ipv4Addr,
    interfaces: &[InterfaceAddress],
    pool: &ClusterConfig,
    local_host: Uuid,
    is_witness: bool,
) -> Option<VrrpConfig> {
    // The joined hosts would never learn of this one, and would claim the address too.
    if pool.member(local_host)?.link.is_none() && pool.active_members().count() > 1 {
        return None;
    }
    let is_in_subnet = |interface: &&InterfaceAddress| {
        let local = LocalAddress {
            address: interface.address.into(),
            prefix: interface.prefix_len,
        };
        interface.address != address && local.is_same_subnet(address.into())
    };
    let interface = interfaces.iter().find(is_in_subnet)?;
    let local = LocalAddress {
        address: interface.address.into(),
        prefix: interface.prefix_len,
    };
    let peers = pool
        .active_members()
        .filter(|member| member.machine != local_host && member.link.is_some());
    let peers = peers.filter_map(|member| {
        let mut addresses = member.addresses.iter();
        addresses.find_map(|candidate| match candidate {
            IpAddr::V4(candidate) if *candidate != address && local.is_same_subnet((*candidate).into()) => {
                Some(*candidate)
            }
            _ => None,
        })
    });
    Some(VrrpConfig {
        address,
        interface: interface.interface.clone(),
        prefix_len: interface.prefix_len,
        local_address: interface.address,
        peers: peers.collect(),
        priority: priority(interface, is_witness),
    })
}

impl VrrpConfig {
    /// Returns whether this host currently has the virtual IP.
    pub fn is_held(&self) -> bool {
        is_held_here(self.address)
    }

    /// Renders `keepalived.conf`. The only inputs are numbers and an interface name from the kernel, so
    /// nothing needs escaping.
    fn render(&self) -> String {
        let Self {
            address,
            interface,
            prefix_len,
            local_address,
            peers,
            priority,
        } = self;
        let peer_lines: Vec<String> = peers.iter().map(|peer| format!("    {peer}\n")).collect();
        let peer_lines = peer_lines.concat();
        let unicast = if peers.is_empty() {
            String::new()
        } else {
            format!("  unicast_src_ip {local_address}\n  unicast_peer {{\n{peer_lines}  }}\n")
        };
        let label = format!("{interface}:{VIRTUAL_IP_LABEL}");
        let label = if label.len() <= LABEL_BYTES_MAX {
            format!(" label {label}")
        } else {
            String::new()
        };
        // The holder repeats its gratuitous ARP every second. After a split brain the last announcement wins,
        // and that may have come from the wrong host.
        format!(
            "global_defs {{\n  vrrp_version 3\n}}\nvrrp_instance pool {{\n  state BACKUP\n  preempt_delay {PREEMPT_DELAY_S}\n  interface {interface}\n  virtual_router_id {id}\n  \
             priority {priority}\n  advert_int 0.2\n  garp_master_refresh 1\n{unicast}  virtual_ipaddress {{\n    {address}/{prefix_len} dev {interface}{label}\n  }}\n}}\n",
            id = address.octets()[3].max(1),
        )
    }
}

/// Supervises the keepalived process that manages the virtual IP.
#[derive(Debug)]
pub struct VirtualIp {
    directory: PathBuf,
}

impl VirtualIp {
    pub fn new(runtime_dir: &Path) -> Self {
        Self {
            directory: runtime_dir.join("services"),
        }
    }

    fn daemon(&self) -> Daemon {
        Daemon::from_lock_file(self.directory.join("keepalived.lock"))
    }

    /// Runs keepalived with this configuration, or stops it if there is none.
    ///
    /// A removed host receives no VRRP advertisements, so its keepalived would always claim the address.
    /// `standing` therefore decides whether keepalived may start.
    ///
    /// # Errors
    /// Fails if keepalived cannot be installed or started, or this host may not claim the address.
    pub async fn reconcile(
        &self,
        vrrp: Option<&VrrpConfig>,
        standing: &PoolStanding,
    ) -> Result<(), ServiceError> {
        let Some(vrrp) = vrrp else {
            self.daemon().stop().await;
            return Ok(());
        };

        let is_running = self.daemon().pid().is_some();
        match standing {
            PoolStanding::Removed(removal) => {
                self.daemon().stop().await;
                return Err(ServiceError::NotAMember {
                    reason: removal.to_string(),
                });
            }
            // A restart of the agent does not move the address.
            _ if is_running => {}
            PoolStanding::Pending => return Err(ServiceError::MembershipPending),
            PoolStanding::Unconfirmed if is_held_elsewhere(vrrp.address).await => {
                return Err(ServiceError::VirtualIpInUse);
            }
            PoolStanding::Unconfirmed | PoolStanding::Member => {}
        }

        let path = self.directory.join("keepalived.conf");
        let text = vrrp.render();
        if is_running && fs::read_to_string(&path).is_ok_and(|active| active == text) {
            return Ok(());
        }
        let failure = |reason| ServiceError::VirtualIpFailed { reason };
        KEEPALIVED.ensure_installed().await.map_err(failure)?;
        create_private_dir(&self.directory)?;
        fs::write(&path, text).map_err(file_error("write", &path))?;
        if is_running {
            // keepalived reloads its configuration without releasing the address.
            self.daemon().signal(Signal::HUP);
            return Ok(());
        }
        let log = self.directory.join("keepalived.log");
        cap_log(&log);
        let mut command = detached_command(&log)?;
        let pid_file = |name: &str| self.directory.join(name);
        command
            .args([
                KEEPALIVED.name,
                "--dont-fork",
                "--log-console",
                "--vrrp",
                "--use-file",
            ])
            .arg(&path)
            .arg("--pid")
            .arg(pid_file("keepalived.pid"))
            .arg("--vrrp_pid")
            .arg(pid_file("keepalived-vrrp.pid"));
        self.daemon().start(command).map_err(ServiceError::Spawn)?;
        tokio::time::sleep(STARTUP_DELAY).await;
        if self.daemon().is_running() {
            return Ok(());
        }
        let reason = last_log_line(&log).unwrap_or_else(|| "it reported no reason".to_owned());
        Err(failure(reason))
    }
}

#[cfg(test)]
mod tests {
    use api::membership::JoiningHost;
    use api::{PeerConfig, PoolMember, Timestamp};

    use super::*;

    fn pool() -> ClusterConfig {
        let mut pool: ClusterConfig = serde_json::from_str(
            r#"{"id":"00000000-0000-0000-0000-000000000009","generation":1,"name":"pond","ipv4":"10.77.0.0/16","ipv6":"fd00::/48","members":[]}"#,
        )
        .unwrap();
        for number in 1..=3 {
            let joining = JoiningHost {
                machine: Uuid::from_u128(number),
                name: "machine".to_owned(),
                address: None,
            };
            pool = pool.with_host(&joining, Timestamp::from_unix_ms(0).unwrap());
            let member = pool.member(joining.machine).unwrap().clone();
            let last_octet = u8::try_from(number).unwrap();
            pool = pool.with_member(PoolMember {
                addresses: vec![
                    Ipv4Addr::new(172, 17, 0, last_octet).into(),
                    Ipv4Addr::new(192, 168, 1, last_octet).into(),
                ],
                link: Some(PeerConfig {
                    key: String::new(),
                    certificate: String::new(),
                    port: 7766,
                    hosts: Vec::new(),
                    store_certificate: None,
                }),
                ..member
            });
        }
        pool
    }

    fn interface_address(interface: &str, address: [u8; 4]) -> InterfaceAddress {
        InterfaceAddress {
            interface: interface.to_owned(),
            address: address.into(),
            prefix_len: 24,
            is_wireless: false,
        }
    }

    #[test]
    fn host_in_subnet_peers_with_other_hosts_in_it() {
        let address = Ipv4Addr::new(192, 168, 1, 200);
        let interfaces = [
            interface_address("pond", [10, 77, 1, 1]),
            interface_address("eth0", [192, 168, 1, 2]),
        ];
        let vrrp = vrrp_config(address, &interfaces, &pool(), Uuid::from_u128(2), false).unwrap();
        assert_eq!(vrrp.interface, "eth0");
        assert_eq!(
            vrrp.peers,
            [Ipv4Addr::new(192, 168, 1, 1), Ipv4Addr::new(192, 168, 1, 3)]
        );
        let config = vrrp.render();
        assert!(
            config.contains("192.168.1.200/24 dev eth0 label eth0:pond\n"),
            "{config}"
        );
        assert!(
            config.contains("unicast_peer {\n    192.168.1.1\n    192.168.1.3\n  }"),
            "{config}"
        );
    }

    #[test]
    fn host_outside_subnet_is_no_candidate() {
        let interfaces = [interface_address("eth0", [192, 168, 2, 2])];
        let address = Ipv4Addr::new(192, 168, 1, 200);
        assert_eq!(
            vrrp_config(address, &interfaces, &pool(), Uuid::from_u128(2), false),
            None
        );
    }

    #[test]
    fn host_outside_cluster_network_is_no_candidate() {
        let (pool, local_host) = (pool(), Uuid::from_u128(2));
        let pool = pool.with_member(PoolMember {
            link: None,
            ..pool.member(local_host).unwrap().clone()
        });
        let interfaces = [interface_address("eth0", [192, 168, 1, 2])];
        assert_eq!(
            vrrp_config(
                Ipv4Addr::new(192, 168, 1, 200),
                &interfaces,
                &pool,
                local_host,
                false
            ),
            None
        );
    }

    #[test]
    fn wired_host_takes_the_address_from_a_witness_or_wifi_but_not_from_its_equal() {
        let config = |host, is_wireless, is_witness| {
            let interfaces = [InterfaceAddress {
                is_wireless,
                ..interface_address("eth0", [192, 168, 1, 2])
            }];
            let address = Ipv4Addr::new(192, 168, 1, 200);
            vrrp_config(address, &interfaces, &pool(), Uuid::from_u128(host), is_witness).unwrap()
        };
        let wired = config(3, false, false);

        assert!(!wired.render().contains("nopreempt"));
        assert_eq!(wired.priority, config(1, false, false).priority);
        assert!(wired.priority > config(1, false, true).priority);
        assert!(config(3, false, true).priority > config(1, true, false).priority);
    }
}
