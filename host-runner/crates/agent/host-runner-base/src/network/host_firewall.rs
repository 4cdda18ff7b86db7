//! Lets guest traffic through ufw and firewalld, at an administrator's request.
//!
//! The rules go through the firewall's own command, so that they outlive its reloads and the host's reboots. They
//! name only Millpond's interfaces, whose traffic Millpond's own table still filters.

use api::HostFirewall;

use super::address::INTERFACE_PREFIX;
use super::{NetworkError, command};

/// Returns the programs to run, each with its arguments. Running them again changes nothing.
fn commands(firewall: HostFirewall) -> Vec<(&'static str, String)> {
    let interfaces = format!("{INTERFACE_PREFIX}+");
    match firewall {
        HostFirewall::Ufw => vec![
            ("ufw", format!("allow in on {interfaces}")),
            ("ufw", format!("route allow in on {interfaces}")),
            ("ufw", format!("route allow out on {interfaces}")),
        ],
        // A reload instead of the second command would discard the administrator's runtime-only rules.
        HostFirewall::Firewalld => vec![
            (
                "firewall-cmd",
                format!("--permanent --zone=trusted --add-interface={interfaces}"),
            ),
            (
                "firewall-cmd",
                format!("--zone=trusted --add-interface={interfaces}"),
            ),
        ],
        HostFirewall::Unknown => Vec::new(),
    }
}

/// Returns what [`allow_guest_traffic`] runs, as a line for a shell.
pub(super) fn shell_command(firewall: HostFirewall) -> String {
    let lines: Vec<String> = commands(firewall)
        .iter()
        .map(|(program, arguments)| format!("{program} {arguments}"))
        .collect();
    lines.join(" && ")
}

/// Adds permanent rules for the guests' interfaces to `firewall`.
///
/// # Errors
/// Fails if the firewall's command is missing or reports an error.
pub async fn allow_guest_traffic(firewall: HostFirewall) -> Result<(), NetworkError> {
    for (program, arguments) in commands(firewall) {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        command::run(program, &arguments, "").await?;
    }
    Ok(())
}
