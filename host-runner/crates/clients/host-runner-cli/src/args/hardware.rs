//! Arguments of `millpondctl hardware`.

use std::str::FromStr;

use clap::{ArgGroup, Args, Subcommand};

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Subcommands of `hardware`.
#[derive(Debug, Subcommand)]
pub enum HardwareCommand {
    /// Show an instance's hardware settings and pending changes
    Show {
        #[command(flatten)]
        instance: HardwareInstanceArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Change an instance's hardware
    ///
    /// A running guest gets other CDs, NIC link states and, with `hotplug`, another size immediately. Other changes
    /// are pending until the instance is stopped or restarted.
    #[command(after_long_help = include_str!("topics/hardware_settings.txt"))]
    Set(HardwareSetArgs),
    /// Discard an instance's pending changes
    ///
    /// An owner, or a token that is restricted to groups, cannot discard or undo a change that they could not
    /// have made.
    Discard(HardwareInstanceArgs),
    /// Move a disk to another storage of the same host
    ///
    /// The instance keeps running. Follow or cancel the move with `millpondctl task`.
    #[command(after_long_help = include_str!("topics/disk_moves.txt"))]
    MoveDisk(MoveDiskArgs),
    /// Delete a disk with its data
    ///
    /// Detach the disk first, as in `hardware set NAME disks.1.detached=true`. The instance must be stopped, and have
    /// no snapshots and no replica.
    ///
    /// This cannot be undone, but existing backups keep the disk. Unless it was the last disk, a blank one of
    /// 1 MiB keeps its position.
    DeleteDisk {
        #[command(flatten)]
        instance: HardwareInstanceArgs,
        /// Index of the disk, starting at 0
        #[arg(long, value_name = "INDEX")]
        disk: u32,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

/// Options of `hardware move-disk`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("destination").required(true).args(["storage", "local"])))]
pub struct MoveDiskArgs {
    #[command(flatten)]
    pub instance: HardwareInstanceArgs,

    /// Index of the disk, starting at 0
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    pub disk: u32,

    /// Name of the target storage
    #[arg(long, value_name = "STORAGE")]
    pub storage: Option<String>,

    /// Move the disk to the host's local disk
    #[arg(long)]
    pub local: bool,

    /// Delete the instance's snapshots if the disk moves to or from Ceph
    #[arg(long)]
    pub delete_snapshots: bool,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Options of `hardware show` and `hardware discard`.
#[derive(Debug, Args)]
pub struct HardwareInstanceArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID
    #[arg(value_name = "NAME")]
    pub name: String,
}

/// Options of `hardware set`.
#[derive(Debug, Args)]
pub struct HardwareSetArgs {
    #[command(flatten)]
    pub instance: HardwareInstanceArgs,

    /// Settings such as `firmware=uefi`, `disks.0.bus=sata` or `cd_drives.0.image=debian-13-dvd`
    ///
    /// The names are those of the API: `vcpus`, `memory_mib`, `networks` and the fields of a spec's `hardware`.
    /// A value may be a JSON list or object. An empty value restores the default or removes the item.
    #[arg(value_name = "KEY=VALUE", required = true)]
    pub settings: Vec<HardwareSetting>,
}

/// A `KEY=VALUE` argument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HardwareSetting {
    /// The key's dot-separated parts.
    pub path: Vec<String>,
    /// `None` removes the setting.
    pub value: Option<serde_json::Value>,
}

impl FromStr for HardwareSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const PATH_PARTS_MAX: usize = 4;
        let (key, value) = text
            .split_once('=')
            .ok_or("expected KEY=VALUE, such as firmware=uefi")?;
        let path: Vec<String> = key.split('.').map(|part| part.replace('-', "_")).collect();
        if path.len() > PATH_PARTS_MAX || path.iter().any(String::is_empty) {
            return Err("expected a key such as firmware or disks.0.bus".to_owned());
        }
        let value = match value.chars().next() {
            None => None,
            Some('[' | '{') => {
                Some(serde_json::from_str(value).map_err(|err| format!("invalid JSON: {err}"))?)
            }
            // The API accepts numbers and booleans as strings.
            Some(_) => Some(value.into()),
        };
        Ok(Self { path, value })
    }
}
