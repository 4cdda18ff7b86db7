//! Arguments of `millpondctl storage`. Secrets are read from files, so that they stay out of process lists.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ConfirmArgs, PoolQueryArgs, TargetArgs, WaitArgs};

/// Subcommands of `storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// List the storages of a host, or of all hosts
    ///
    /// The console's Storage page, and each host's Storage tab, also show the type and the status of each.
    /// Disks are thin files, and the instances of one image share that image's file.
    List {
        #[command(flatten)]
        query: PoolQueryArgs,

        /// List the storages of every host of the pool
        #[arg(long, short = 'A', conflicts_with = "on")]
        all_hosts: bool,
    },
    /// Add a storage for instance disks to a host
    #[command(after_long_help = include_str!("topics/storage_add.txt"))]
    Add {
        #[command(subcommand)]
        command: StorageAddCommand,
    },
    /// Replace the cephx key of a Ceph storage
    ///
    /// The host verifies the new key, and keeps the old one if it does not work. To change the monitors or
    /// the user, add the same pool again.
    ///
    /// A running instance keeps the key that it started with, and loses access to its disks some time after
    /// Ceph revokes that key. To change keys without an outage, create a second user and add the pool again
    /// with it. Then migrate each instance, or stop and start it, before you delete the first user.
    ReplaceKey {
        #[command(flatten)]
        storage: StorageNameArgs,

        /// File with the new key or a keyring, or `-` for standard input
        #[arg(long, value_name = "FILE")]
        keyring: PathBuf,
    },
    /// Remove a storage from a host; its data is kept
    ///
    /// This is refused while an instance or a replica on the host needs it. The host first moves its images
    /// elsewhere. The storage is recognized if you add it again.
    ///
    /// A share or disk that the agent mounted is unmounted, even if the server is down. For Ceph, the host
    /// deletes its copy of the key, and changes nothing in the cluster.
    Remove(StorageNameArgs),
    /// Set the storage for new disks, replicas and restores that name none
    ///
    /// The name `default` stands for the host's local disk. Existing data stays where it is.
    ///
    /// SMB and Ceph cannot be the default. While the default is unavailable, the local disk does not take its
    /// place.
    ///
    /// For each disk of a new, imported, migrated, replicated or restored instance, the host takes the first
    /// of these that has room: the storage with the same name as the one that the disk comes from, the
    /// default, and the emptiest of its own disks. A file server therefore gets only the disks that come from
    /// it, unless it is the default.
    ///
    /// Drags in the console, plans and the recovery report follow this rule, and name the storage. Restore
    /// tests unpack by it. So do images and uploads, but they never go to a file server. A
    /// replica keeps a storage that you chose until you enable replication with --any-storage.
    ///
    /// The console's forms call this choice "Automatic", and let you name a storage instead.
    SetDefault(StorageNameArgs),
    /// Move all instance disks and replicas off a storage, and off any other on the same physical disk
    ///
    /// Shows the plan first. The storage takes no new data until `storage reopen`.
    ///
    /// One instance after another moves its disks to the host's other storages, or migrates if those are
    /// full. Replicas are sent again. Instances in the recycle bin move next, and images last. The task fails
    /// if anything is left. Cancelling the task reopens the storage too.
    ///
    /// The console has "Evacuate disk" on the Disks tab and in the alert of a failing disk, and "Reopen
    /// storage" to end it.
    Evacuate {
        #[command(flatten)]
        storage: StorageNameArgs,

        /// Only show the plan
        #[arg(long)]
        dry_run: bool,

        #[command(flatten)]
        confirm: ConfirmArgs,

        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop evacuating a storage, and let it take new data again
    Reopen(StorageNameArgs),
}

/// Chooses the storage for single disks.
#[derive(Debug, Clone, Default, Args)]
pub struct DiskStorageArgs {
    /// Storage for one disk, in place of --storage; the first disk is 0. Can be repeated.
    #[arg(long, value_name = "INDEX=NAME", value_parser = parse_disk_storage)]
    pub disk_storage: Vec<(u8, String)>,
}

impl DiskStorageArgs {
    /// Returns the choice for each of `count` disks and for any further one that an option names.
    pub fn by_index(&self, count: usize, for_all: Option<&str>) -> Vec<Option<String>> {
        let mut storages = vec![for_all.map(str::to_owned); count];
        for (index, name) in &self.disk_storage {
            let index = usize::from(*index);
            storages.resize(storages.len().max(index + 1), None);
            storages[index] = Some(name.clone());
        }

        if storages.iter().all(Option::is_none) {
            storages.clear();
        }
        storages
    }
}

fn parse_disk_storage(text: &str) -> Result<(u8, String), String> {
    let parts = text.split_once('=').filter(|(_, name)| !name.trim().is_empty());
    let parsed = parts.and_then(|(index, name)| Some((index.trim().parse().ok()?, name.trim().to_owned())));
    parsed.ok_or_else(|| "expected the disk's index and a storage, such as 1=ssd".to_owned())
}

/// Subcommands of `storage add`.
#[derive(Debug, Subcommand)]
pub enum StorageAddCommand {
    /// Add an existing folder, such as the mount point of a disk
    Folder {
        #[command(flatten)]
        storage: NewStorageArgs,

        /// Absolute path on the host
        path: String,
    },
    /// Mount an NFS export
    Nfs(ShareArgs),
    /// Mount an SMB share
    Smb {
        #[command(flatten)]
        share: ShareArgs,

        /// User on the server, optionally as DOMAIN\USER [default: guest access]
        #[arg(long, requires = "password_file")]
        user: Option<String>,

        /// File with the user's password, or `-` for standard input
        #[arg(long, value_name = "FILE", requires = "user")]
        password_file: Option<PathBuf>,
    },
    /// Attach an RBD pool of an existing Ceph cluster
    #[command(after_long_help = include_str!("topics/ceph.txt"))]
    Ceph(CephArgs),
}

/// Selects a storage.
#[derive(Debug, Args)]
pub struct StorageNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the storage
    pub name: String,
}

/// Options common to all types of storage.
#[derive(Debug, Args)]
pub struct NewStorageArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the storage [default: that of the folder, share or pool]
    #[arg(long)]
    pub name: Option<String>,
}

/// Options of `storage add nfs` and `storage add smb`.
#[derive(Debug, Args)]
pub struct ShareArgs {
    #[command(flatten)]
    pub storage: NewStorageArgs,

    /// Host name or IP address of the file server
    pub server: String,

    /// The NFS export, such as /srv/vms, or the SMB share, such as vms
    pub share: String,

    /// Protocol version, such as 4.2 for NFS or 3.1.1 for SMB [default: negotiated]
    #[arg(long, value_name = "VERSION")]
    pub protocol_version: Option<String>,
}

/// Options of `storage add ceph`.
#[derive(Debug, Args)]
pub struct CephArgs {
    #[command(flatten)]
    pub storage: NewStorageArgs,

    /// Name of the RBD pool
    pub pool: String,

    /// Address of a monitor; can be repeated
    #[arg(long = "monitor", value_name = "ADDRESS", required_unless_present = "conf")]
    pub monitors: Vec<String>,

    /// A ceph.conf from which to read the monitors
    #[arg(long, value_name = "FILE")]
    pub conf: Option<PathBuf>,

    /// The cephx user [default: the only one in the keyring]
    #[arg(long)]
    pub user: Option<String>,

    /// File with a keyring or the user's key, or `-` for standard input
    #[arg(long, value_name = "FILE")]
    pub keyring: PathBuf,
}
