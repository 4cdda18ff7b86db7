//! Arguments of `millpondctl device` and `millpondctl folder`.

use std::path::PathBuf;

use clap::Subcommand;

use super::TargetArgs;
use crate::state::validation::devices::check_folder_name;

/// Subcommands of `device`.
#[derive(Debug, Subcommand)]
pub enum DeviceCommand {
    /// List the host's USB and PCI devices, and whether they can be passed through
    #[command(after_long_help = include_str!("topics/devices.txt"))]
    List {
        #[command(flatten)]
        target: TargetArgs,

        /// Print JSON (`hardware.devices` in the response of `GET /v1/host`)
        #[arg(long)]
        json: bool,
    },
}

/// Subcommands of `folder`.
#[derive(Debug, Subcommand)]
pub enum FolderCommand {
    /// Let instances mount a directory of this host, or change the directory of a shared folder
    #[command(after_long_help = include_str!("topics/shared_folders.txt"))]
    Add {
        /// Name that instances refer to, and the virtiofs tag in their guests
        #[arg(value_parser = parse_folder_name)]
        name: String,

        /// Directory to share
        path: PathBuf,
    },
    /// List the shared folders
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop sharing a folder; running guests keep it until they stop, and no file is deleted
    Remove {
        /// Name of the shared folder
        name: String,
    },
}

fn parse_folder_name(name: &str) -> Result<String, String> {
    check_folder_name(name).map(|()| name.to_owned())
}
