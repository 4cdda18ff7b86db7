//! A dnsmasq with a network namespace to itself, which has nothing but one link to the host. So it can have any address,
//! and leads nowhere. The namespace and the link end with the process.
//!
//! ```text
//! RUNTIME/network/LINK/  dnsmasq's process ID and DNS records
//! ```

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use api::FixedAddress;

use super::switch_port::delete_devices;
use super::tap::{GATEWAY_MAC, disable_ipv6, ip_batch};
use super::{NetworkError, command, dnsmasq};
use crate::state::mac_address::MacAddress;
use crate::sys::fs::{file_error, remove_dir_if_exists};

/// The address of a server for a LAN, where any address of the guests' subnet could be taken. Tiny Linux's DHCP script
/// knows it.
pub const LINK_LOCAL_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 1);
/// The server's end of the link.
const INTERFACE: &str = "guests";

#[derive(Debug)]
pub struct PrivateDnsmasq {
    /// The host's end of the link.
    pub link: String,
    pub dir: PathBuf,
}

impl PrivateDnsmasq {
    pub fn new(network_dir: &Path, link: String) -> Self {
        Self {
            dir: network_dir.join(&link),
            link,
        }
    }

    fn arguments(&self, options: &[String]) -> Vec<String> {
        let common = [
            "--conf-file=/dev/null".to_owned(),
            dnsmasq::pid_file_argument(&self.dir),
            // Guests are untrusted, so drop privileges.
            "--user=nobody".to_owned(),
            "--no-hosts".to_owned(),
            "--no-resolv".to_owned(),
            "--leasefile-ro".to_owned(),
            "--dhcp-authoritative".to_owned(),
            // On a network that spans hosts, the other hosts' servers answer their own guests.
            "--dhcp-ignore=tag:!known".to_owned(),
        ];
        [common.as_slice(), options].concat()
    }

    pub fn runs_with(&self, options: &[String]) -> bool {
        let cmdline = dnsmasq::daemon(&self.dir).cmdline().unwrap_or_default();
        cmdline.get(1..) == Some(self.arguments(options).as_slice())
    }

    pub fn create_dir(&self) -> Result<(), NetworkError> {
        fs::create_dir_all(&self.dir).map_err(file_error("create", &self.dir))?;
        for dir in self.dir.ancestors().take(2) {
            dnsmasq::make_world_readable(dir, 0o755)?;
        }
        Ok(())
    }

    /// Starts the server at `address`, in place of any earlier one. The host's end of the link stays down.
    pub async fn start(&self, options: &[String], address: Ipv4Addr) -> Result<(), NetworkError> {
        self.stop().await?;
        self.create_dir()?;

        let arguments = self.arguments(options);
        let mut command_line = vec!["--net", "dnsmasq"];
        command_line.extend(arguments.iter().map(String::as_str));
        command::run("unshare", &command_line, "").await?;

        let pid = dnsmasq::daemon(&self.dir)
            .pid()
            .ok_or(NetworkError::CommandFailed {
                program: "dnsmasq",
                message: "it has exited".to_owned(),
            })?;
        let (pid, link) = (pid.as_raw_nonzero().get(), &self.link);
        ip_batch(&format!(
            "link add name {link} type veth peer name {INTERFACE} address {GATEWAY_MAC} netns {pid}\n"
        ))
        .await?;
        disable_ipv6(link)?;

        let namespace = format!("--net=/proc/{pid}/ns/net");
        let commands = format!("address add {address}/16 dev {INTERFACE}\nlink set dev {INTERFACE} up\n");
        command::run("nsenter", &[&namespace, "ip", "-batch", "-"], &commands)
            .await
            .map(drop)
    }

    /// The link goes first, because the kernel would remove it only some time after the process.
    async fn stop(&self) -> Result<(), NetworkError> {
        delete_devices(|device| device == self.link).await?;
        dnsmasq::daemon(&self.dir).stop().await;
        Ok(())
    }
}

/// Stops the servers whose links start with `prefix`, except those `in_use`.
pub async fn remove_unused(network_dir: &Path, prefix: &str, in_use: &[String]) -> Result<(), NetworkError> {
    for entry in fs::read_dir(network_dir).into_iter().flatten().flatten() {
        let link = entry.file_name().to_string_lossy().into_owned();
        if link.starts_with(prefix) && !in_use.contains(&link) {
            let server = PrivateDnsmasq::new(network_dir, link);
            server.stop().await?;
            remove_dir_if_exists(&server.dir)?;
        }
    }
    Ok(())
}

/// Returns the options with which a server at [`LINK_LOCAL_ADDRESS`] gives a NIC its address.
///
/// The lease never ends, so the guest needs no route to the server, and keeps the address if the server fails.
pub fn lan_lease_options(mac: MacAddress, fixed: &FixedAddress) -> [String; 6] {
    let (address, subnet, netmask) = (fixed.address, fixed.subnet(), fixed.netmask());
    let tag = format!("nic{}", mac.to_string().replace(':', ""));

    // Without a value, dnsmasq leaves an option out. Its default would be the server itself.
    let option = |name: &str, values: &[Ipv4Addr]| {
        let values: Vec<String> = values.iter().map(|value| format!(",{value}")).collect();
        format!("--dhcp-option=tag:{tag},option:{name}{}", values.concat())
    };
    [
        format!("--shared-network={LINK_LOCAL_ADDRESS},{subnet}"),
        format!("--dhcp-range={subnet},static,{netmask},infinite"),
        format!("--dhcp-host={mac},set:{tag},{address}"),
        // The range of another guest, with another mask, may have the address too.
        option("netmask", &[netmask]),
        option("router", fixed.gateway.as_slice()),
        option("dns-server", &fixed.dns),
    ]
}
