//! Arguments of `millpondctl host`.

use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, SshAddress, TargetArgs, WaitArgs};

/// Subcommands of `host`.
#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// List the hosts of the pool, with their state and load
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Show a host's properties, resource usage and problems
    Show {
        #[command(flatten)]
        host: OptionalHostArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Install this version of the agent on an x86-64 or ARM64 Linux host, over SSH
    ///
    /// The login must be root or may use sudo, which asks for its password if it needs one. On Debian and Ubuntu, QEMU
    /// and the other programs that the agent uses are installed too. Continue with `host add`.
    Install(HostInstallArgs),
    /// Add a host to the pool and its cluster network
    ///
    /// The new host needs the agent (see `host install`), and keeps its instances. Repeating the command is harmless,
    /// and completes an attempt that was interrupted.
    Add(HostAddArgs),
    /// Remove a host from the pool; nothing on it is deleted
    ///
    /// Refused while the host has instances, stores replicas or backups, or is needed for the quorum of HA.
    Remove {
        #[command(flatten)]
        host: HostNameArgs,
        /// Remove the host although it cannot be reached
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Replace a failed or retiring host with another host of the pool
    ///
    /// Moves its instances, its vote in the cluster store, its replicas and the backups that it stores, waits until
    /// the instances are protected again, and removes it from the pool. Add the new host with `host add` first.
    Replace(HostReplaceArgs),
    /// Change a host's settings
    Set {
        #[command(flatten)]
        host: HostNameArgs,
        /// Location of the host, such as `office`; an empty value clears it
        #[arg(long, value_name = "TEXT", required_unless_present = "witness")]
        site: Option<String>,
        /// Whether the host is a witness, which takes part in the pool but runs no instances
        #[arg(long, value_name = "BOOL")]
        witness: Option<bool>,
    },
    /// Let the instances' traffic through ufw or firewalld on a host
    ///
    /// Adds permanent rules for Millpond's own interfaces, and opens no port of the host to its network. `doctor`
    /// shows the commands.
    AllowGuestTraffic(OptionalHostArgs),
    /// Dismiss the notice of the defaults that an upgrade has changed, on every host
    ///
    /// `host show` prints the notice, with the instances, services and images that each change affects.
    DismissNotice(TargetArgs),
    /// Enter maintenance: accept no new instances, and migrate the existing ones to other hosts
    Drain(HostDrainArgs),
    /// Exit maintenance, cancelling an unfinished drain
    Undrain(HostNameArgs),
    /// Shut a host's instances down and reboot it
    Reboot {
        #[command(flatten)]
        power: HostPowerArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Shut a host's instances down and power it off
    Shutdown(HostPowerArgs),
    /// Suspend a host, which pauses its instances
    Suspend(HostPowerArgs),
    /// Wake a host with Wake-on-LAN
    ///
    /// The pool's hosts wake a host that a plan has suspended. For any other host, give --mac.
    Wake {
        #[command(flatten)]
        host: HostNameArgs,
        /// Send the packet from this computer to this MAC address, which `host show` lists
        #[arg(long, value_name = "MAC", value_parser = parse_mac)]
        mac: Vec<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Print the recent log of a host's agent
    Log {
        #[command(flatten)]
        host: OptionalHostArgs,
        /// Keep printing new lines
        #[arg(long, short)]
        follow: bool,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Print a host's audit log, newest entries first, even if the host is down or has been removed
    Audit {
        #[command(flatten)]
        host: OptionalHostArgs,
        /// Maximum number of entries
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Print a host's events as they occur, one JSON object per line
    Events(OptionalHostArgs),
}

/// Selects one host.
#[derive(Debug, Args)]
pub struct HostNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name or ID of the host
    #[arg(value_name = "HOST")]
    pub name: String,
}

/// Selects one host, by default the connected one.
#[derive(Debug, Args)]
pub struct OptionalHostArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name or ID of the host [default: the host that the command connects to]
    #[arg(value_name = "HOST")]
    pub name: Option<String>,
}

/// Options of `host add`.
#[derive(Debug, Args)]
pub struct HostAddArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// SSH address of the new host, in the same form as --host
    #[arg(value_name = "USER@HOST")]
    pub address: SshAddress,

    /// Name of the host in the pool [default: its host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Additional host name or IP address at which the other hosts reach the new one
    #[arg(long = "endpoint", value_name = "ADDRESS")]
    pub endpoints: Vec<String>,

    /// Do not join the cluster network; the other hosts then cannot reach the new one
    #[arg(long, conflicts_with_all = ["endpoints", "wait", "timeout"])]
    pub no_cluster_network: bool,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `host replace`.
#[derive(Debug, Args)]
pub struct HostReplaceArgs {
    #[command(flatten)]
    pub host: HostNameArgs,

    /// Name or ID of the host that takes its place
    #[arg(long = "by", value_name = "HOST")]
    pub new_host: String,

    /// Confirm that the host, which cannot be reached, is powered off for good; its instances fail over
    #[arg(long)]
    pub force: bool,

    /// Print the steps without changing anything
    #[arg(long)]
    pub dry_run: bool,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `host drain`.
#[derive(Debug, Args)]
pub struct HostDrainArgs {
    #[command(flatten)]
    pub host: HostNameArgs,

    /// Instance that stays on the host; repeat for more
    #[arg(long = "exclude", value_name = "INSTANCE")]
    pub excluded: Vec<String>,

    /// Allow the CPUs of the other hosts to be overcommitted
    #[arg(long)]
    pub overcommit_cpu: bool,

    /// Let a guest that cannot migrate while it runs shut down, and boot on the destination
    #[arg(long)]
    pub allow_restart: bool,

    /// Print the migrations and their methods without changing anything
    #[arg(long)]
    pub dry_run: bool,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `host install`.
#[derive(Debug, Args)]
pub struct HostInstallArgs {
    /// [ssh://][USER@]HOST[:PORT], or an alias from your SSH configuration
    pub address: SshAddress,
    /// Make the host a witness, which runs no instances and needs no QEMU
    #[arg(long)]
    pub witness: bool,
    /// Inspect the host and print the plan, without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

/// Options of the commands that power a host down.
#[derive(Debug, Args)]
pub struct HostPowerArgs {
    #[command(flatten)]
    pub host: HostNameArgs,

    #[command(flatten)]
    pub confirm: ConfirmArgs,
}

fn parse_mac(text: &str) -> Result<String, &'static str> {
    let is_octet = |part: &str| part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_valid = text.split(':').count() == 6 && text.split(':').all(is_octet);
    (is_valid.then(|| text.to_owned())).ok_or("expected a MAC address such as 52:54:00:12:34:56")
}
