//! Arguments of `millpondctl host`.

use clap::{Args, Subcommand};

use super::{
    ConfirmArgs, HostCheckArgs, HostOnboardArgs, HostStickArgs, HostWaitingArgs, JsonArgs, SshAddress,
    TargetArgs, WaitArgs,
};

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
    /// List the PCs that have booted from the USB stick, or show the disks and NICs of one
    ///
    /// The search uses multicast DNS on the LANs of the host that you are connected to. Choose another with --on.
    Waiting(HostWaitingArgs),
    /// Test the hardware of a waiting PC, without writing to its disks
    ///
    /// Boots a guest on KVM, has the NIC send through a bridge for 10 seconds, lets the watchdog that HA uses expire,
    /// reads SMART, and enables Wake-on-LAN. The report has no serial numbers, names or addresses. The command fails if a
    /// test does.
    Check(HostCheckArgs),
    /// Erase a disk of each waiting PC, install it, and add it to the pool
    #[command(after_long_help = include_str!("topics/host_onboard.txt"))]
    Onboard(HostOnboardArgs),
    /// Download the image of the USB stick, from a host that was installed from one
    ///
    /// The image has the version with which that host was installed, and no secret.
    Stick(HostStickArgs),
    /// Install this version of the agent on an x86-64 or ARM64 Linux host, over SSH
    ///
    /// The login must be root or may use sudo, which asks for its password if it needs one. On Debian and Ubuntu, QEMU
    /// and the other programs that the agent uses are installed too. Continue with `host add`.
    #[command(after_long_help = include_str!("topics/host_install.txt"))]
    Install(HostInstallArgs),
    /// Add a host to the pool and its cluster network
    ///
    /// The new host needs the agent (see `host install`), and keeps its instances. Repeating the command is harmless,
    /// and completes an attempt that was interrupted.
    ///
    /// Every host stores the cluster configuration (`GET /v1/pool`): the pool's ID and name, the address
    /// range for instances, and the members with their host numbers and sites. A new host adopts it, so a
    /// second desktop app that adds any member finds the same pool, and offers to add the others. A host that
    /// is in another pool with hosts that the app does not manage stays there until you remove it from that
    /// pool.
    ///
    /// A pool has 254 host numbers. A new host can get that of a removed one.
    Add(HostAddArgs),
    /// Remove a host from the pool; nothing on it is deleted
    ///
    /// Refused while the host has instances or the last copy of an image; stores replicas, pinned backups, or the
    /// backups or off-site copy of a job; or runs the cluster store and cannot be replaced.
    ///
    /// The host also leaves the cluster network. If the desktop app does not list a member and no host
    /// reaches it, as after a pool restore, remove it on the Hosts page under "Unreachable hosts that are not
    /// in this app". If it responds, add it first.
    ///
    /// The agent stays installed. Uninstalling it in the app removes Millpond's programs, the group
    /// `millpond` and the user that guests ran as, but not the distribution's packages, such as QEMU.
    ///
    /// In the API, send `DELETE /v1/pool/members/HOST_ID` to any member, with `?force=true` for a host that cannot be
    /// reached. A refusal has the code `wrong_state`.
    #[command(after_long_help = include_str!("topics/removed_hosts.txt"))]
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
    #[command(after_long_help = include_str!("topics/host_replace.txt"))]
    Replace(HostReplaceArgs),
    /// Change a host's settings
    Set {
        #[command(flatten)]
        host: HostNameArgs,
        /// Location of the host, such as `office`; an empty value clears it
        #[arg(long, value_name = "TEXT", required_unless_present = "witness")]
        site: Option<String>,
        /// Whether the host is a witness, which takes part in the pool but runs no instances
        ///
        /// A host must be empty to become a witness, and can be of either architecture. The console has this
        /// setting in the host's More menu.
        #[arg(long, value_name = "BOOL")]
        witness: Option<bool>,
    },
    /// Let the instances' traffic through ufw or firewalld on a host
    ///
    /// Adds permanent rules for Millpond's own interfaces, and opens no port of the host to its network. `doctor`
    /// shows the commands.
    ///
    /// In ufw, the rules are `allow in`, `route allow in` and `route allow out` for the interfaces `pond+`.
    /// In firewalld, these interfaces join the zone `trusted`.
    ///
    /// In the API, this is `POST /v1/host/allow-guest-traffic`.
    AllowGuestTraffic(OptionalHostArgs),
    /// Dismiss the notice of the defaults that an upgrade has changed, on every host
    ///
    /// `host show` prints the notice, with the instances, services and images that each change affects.
    DismissNotice(TargetArgs),
    /// Enter maintenance: accept no new instances, and migrate the existing ones to other hosts
    ///
    /// The host then refuses incoming migrations from any client. Each of its replicas moves to a host that
    /// is not in maintenance and could run the instance, and can be started until then; --wait includes them.
    /// A drain that has to restart a guest is refused without --allow-restart.
    ///
    /// To keep new instances off a host without migrating any, send it `PATCH /v1/host` with
    /// `{"draining": true}`.
    Drain(HostDrainArgs),
    /// Exit maintenance, cancelling an unfinished drain
    Undrain(HostNameArgs),
    /// Shut a host's instances down and reboot it
    ///
    /// Every open app shows a reboot, shutdown or suspension as planned downtime, whoever requested it, and a
    /// rebooting host as unreachable after 10 minutes. A `reboot` typed on the host is not recognized as
    /// planned. The app's confirmation names the instances that have no replica or no backups while the host
    /// is off.
    ///
    /// The console has these actions in the Power menu on the host's page, and in the menu of its row on the Hosts
    /// page. In the API, event subscribers first receive `host_switching`, and again with `"action": null` if the
    /// host refuses the action.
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
    /// The pool's hosts wake a host that a plan has suspended. For any other host, give --mac. The desktop app
    /// also wakes a host when a new instance needs it.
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
    ///
    /// The agent appends to `audit.log` in its state directory. At 16 MiB, about 100,000 entries, it renames
    /// the file to `audit.log.N`, and keeps the last nine of these; copy them elsewhere to keep more. A
    /// change in the browser console names the signed-in user and the server's account.
    ///
    /// Up to three other hosts on the cluster network keep about the last 6,000 entries. Their copy lacks
    /// what the host logged while it was cut off.
    ///
    /// Each host keeps the copies of up to 20 removed hosts, and first deletes the one whose last entry is oldest.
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
