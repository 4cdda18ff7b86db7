//! Arguments of `millpondctl rehearsal`.

use clap::{Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, TargetArgs};

const HOUR_S: u32 = 60 * 60;

/// Subcommands of `rehearsal`.
#[derive(Debug, Subcommand)]
pub enum RehearsalCommand {
    /// Start copies of instances in a sealed network
    ///
    /// Each copy is named after its original, as in `web-1-rehearsal`. Its guest keeps the original's MAC and IPv4
    /// addresses, SMBIOS UUID, TPM and console password, and finds the other copies by their originals' names. It
    /// reaches nothing else: no host, service, LAN or Internet. Use `instance console`, `instance exec` and
    /// `instance file push`.
    ///
    /// A copy of the present state runs on its original's host, from a snapshot that is deleted again. One from a
    /// restore point runs there or on another host with room, and starts while its data arrives. The hosts need pool
    /// networking and QEMU, on which the copy of a microVM or container runs too.
    ///
    /// The pool network, the LAN and each VLAN become one isolated network each, without firewall rules, groups or IPv6.
    /// On the LAN, DHCP gives the first interface the address that the original has now, with a /16 mask and no router.
    /// A copy has no port forwards or devices, and its shared folders are read-only. The containers of an app run, but
    /// the copy is no app. It cannot be backed up, replicated, migrated or reinstalled, so a drain leaves it on its
    /// host, and it is gone if that host is lost.
    Start {
        /// Names or IDs of the originals; with --as-of, also of deleted instances
        #[arg(required = true, value_name = "INSTANCE")]
        instances: Vec<String>,
        /// Use each one's last restore point until the end of a day (2027-01-31) or a time (2027-01-31T16:00:00Z)
        /// [default: the present state]
        #[arg(long, value_name = "DATE", value_parser = super::user::parse_moment)]
        as_of: Option<api::Timestamp>,
        #[command(flatten)]
        lifetime: LifetimeArgs,
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// List the copies in all rehearsals
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Keep the copies of a rehearsal for longer
    ///
    /// A rehearsal that would last longer anyway keeps its end.
    Extend {
        #[command(flatten)]
        rehearsal: RehearsalArgs,
        #[command(flatten)]
        lifetime: LifetimeArgs,
    },
    /// Delete all copies of a rehearsal, bypassing the recycle bin
    Discard {
        #[command(flatten)]
        rehearsal: RehearsalArgs,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

/// Selects a rehearsal.
#[derive(Debug, Args)]
pub struct RehearsalArgs {
    /// Name of the rehearsal, or of any of its copies
    #[arg(value_name = "REHEARSAL")]
    pub name: String,
    #[command(flatten)]
    pub target: TargetArgs,
}

/// How long a rehearsal lasts.
#[derive(Debug, Clone, Copy, Args)]
pub struct LifetimeArgs {
    /// Hours from now until the copies are discarded, at most 168
    ///
    /// Their host reports `rehearsal_expiring` an hour before, or after half of a shorter time. If it is off then, it
    /// postpones the end.
    #[arg(long, value_name = "N", default_value_t = 24)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(api::REHEARSAL_LIFETIME_S.max / HOUR_S)))]
    hours: u32,
}

impl LifetimeArgs {
    /// Returns the lifetime in seconds.
    pub fn seconds(self) -> u32 {
        self.hours * HOUR_S
    }
}
