//! Arguments of `millpondctl import`.

use std::path::PathBuf;
use std::str::FromStr;

use api::ImportSourceKind;
use clap::{Args, Subcommand, ValueEnum};
use ssh_client::{SshAddress, SshAddressError};

use super::TargetArgs;

/// Subcommands of `import`.
#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// List the VMs of a source and what would change for each; the source is not modified
    #[command(after_long_help = include_str!("topics/import_sources.txt"))]
    List(ImportListArgs),
    /// Copy VMs into new instances; repeat the command to resume after a restart of the agent
    #[command(after_long_help = include_str!("topics/import_start.txt"))]
    Start(ImportStartArgs),
    /// Print the public key with which the host logs in to sources
    Key(TargetArgs),
}

/// Selects a source and how to log in to it.
#[derive(Debug, Args)]
pub struct ImportSourceArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// A hypervisor, or a file or folder with VMs
    ///
    /// `proxmox://SERVER`, `libvirt://SERVER` or `esxi://SERVER`, where SERVER is `[USER@]HOST[:PORT]` and the
    /// user defaults to root; without a server, the hypervisor on the importing host. `ssh://SERVER/PATH` for
    /// files on a server, `file:///PATH` for files on the importing host, or a local path, which is uploaded
    /// if --host is given.
    #[arg(value_name = "SOURCE")]
    pub source: SourceAddress,

    /// The server's host key fingerprint (SHA256:…); without it, the command fails and prints the fingerprint
    #[arg(long, value_name = "FINGERPRINT")]
    pub fingerprint: Option<String>,

    /// File with the server's password, or - for stdin [default: log in with the key from `import key`]
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

/// Options of `import list`.
#[derive(Debug, Args)]
pub struct ImportListArgs {
    #[command(flatten)]
    pub source: ImportSourceArgs,

    /// Print JSON (the response of `POST /v1/imports/scan`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `import start`.
#[derive(Debug, Args)]
pub struct ImportStartArgs {
    #[command(flatten)]
    pub source: ImportSourceArgs,

    /// IDs or names of the VMs, as printed by `import list`; optional if the source has only one
    #[arg(value_name = "VM")]
    pub vms: Vec<String>,

    /// Import every VM that can be imported
    #[arg(long, conflicts_with_all = ["vms", "name"])]
    pub all: bool,

    /// Afterwards, take a snapshot and start with all NICs disconnected
    #[arg(long, conflicts_with = "start")]
    pub test_boot: bool,

    /// Afterwards, start the instance
    #[arg(long)]
    pub start: bool,

    /// Name of the instance, for a single VM [default: derived from the VM's name]
    #[arg(long)]
    pub name: Option<String>,

    /// Storage for the disks; `default` is the local disk [default: the host's choice]
    #[arg(long, value_name = "NAME")]
    pub storage: Option<String>,

    #[command(flatten)]
    pub disk_storages: super::DiskStorageArgs,

    /// Network of the first NIC [default: the closest to what the VM had]
    #[arg(long, value_enum)]
    pub network: Option<ImportNetwork>,

    /// Hyper-V generation of a VHDX disk: 1 boots with BIOS, 2 with UEFI [default: 2]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=2))]
    pub generation: Option<u8>,
}

/// Network for an imported VM's first NIC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ImportNetwork {
    /// The pool network, where the guest must use DHCP.
    Pool,
    /// The host's LAN.
    Lan,
}

/// A source as given on the command line.
#[derive(Debug, Clone)]
pub enum SourceAddress {
    /// A path on the computer that runs the command.
    Local(PathBuf),
    /// Something that the importing host reads.
    Reachable {
        kind: ImportSourceKind,
        server: Option<SshAddress>,
        path: Option<String>,
    },
}

/// Errors from parsing a [`SourceAddress`].
#[derive(Debug, thiserror::Error)]
pub enum SourceAddressError {
    #[error(
        "expected proxmox://SERVER, libvirt://SERVER, esxi://SERVER, ssh://SERVER/PATH, file:///PATH or a path"
    )]
    Syntax,
    #[error(transparent)]
    Server(#[from] SshAddressError),
}

impl FromStr for SourceAddress {
    type Err = SourceAddressError;

    fn from_str(text: &str) -> Result<Self, SourceAddressError> {
        let Some((scheme, rest)) = text.split_once("://") else {
            return Ok(Self::Local(text.into()));
        };
        let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let has_path = path.len() > 1;
        let kind = match (scheme, server.is_empty(), has_path) {
            ("proxmox", _, false) => ImportSourceKind::Proxmox,
            ("libvirt", _, false) => ImportSourceKind::Libvirt,
            ("esxi", false, false) => ImportSourceKind::Esxi,
            ("ssh", false, true) | ("file", true, true) => ImportSourceKind::Files,
            _ => return Err(SourceAddressError::Syntax),
        };
        Ok(Self::Reachable {
            kind,
            server: (!server.is_empty())
                .then(|| server.parse::<SshAddress>())
                .transpose()?,
            path: has_path.then(|| path.to_owned()),
        })
    }
}
