//! Arguments of `millpondctl image`.

use std::path::PathBuf;

use api::Mib;
use catalogue::Digest;
use clap::{Args, Subcommand, ValueEnum};

use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs, parse_mib};

/// Subcommands of `image`.
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Build the tiny-linux image from Debian packages
    ///
    /// Tiny Linux has its root file system in memory. If the instance has a disk, files under `/data`
    /// persist. It serves the web page in `/data/www`, and runs the script `/data/rc.local` at every start.
    /// Members of a service that use it can start without booting.
    BuildTiny,
    /// Import an image from a bootable disk, or from a kernel with an optional initrd and disk
    ///
    /// The files are copied, and the image is private until you share it.
    /// The disk may be compressed (gzip, xz, zstd, bzip2, lzop), inside an archive (OVA, tar, ZIP), and in
    /// any format that QEMU reads (qcow2, VMDK, VDI, VHD, VHDX and others).
    #[command(after_long_help = include_str!("topics/image_import.txt"))]
    Import(ImageImportArgs),
    /// List the images on this host, or in the pool
    #[command(after_long_help = include_str!("topics/image_copies.txt"))]
    List(ImageListArgs),
    /// List the images that a host can download
    #[command(after_long_help = include_str!("topics/image_catalogue.txt"))]
    Catalogue {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Have a host copy an image of the pool, or download a catalogue image, a container image or a URL
    ///
    /// A catalogue or container image that the pool has already downloaded is updated to the newest build.
    #[command(after_long_help = include_str!("topics/image_download.txt"))]
    Download {
        #[command(flatten)]
        image: NewImageArgs,
        /// HTTPS address of the file [default: the newest build of the catalogue image]
        #[arg(long, value_name = "URL")]
        url: Option<String>,
        /// SHA-256 or SHA-512 of the file, in hex
        #[arg(long, value_name = "HEX", requires = "url")]
        digest: Option<Digest>,
    },
    /// Send a local disk or CD image to a host, as a private image
    ///
    /// If two files are uploaded to one host under one name, the later upload takes over and the earlier one
    /// fails.
    ///
    /// To run a container without a registry, upload the output of `docker save`, which may be compressed
    /// with gzip, under a name such as `localhost/shop:1`. Hosts never pull a name that starts with
    /// `localhost/`.
    ///
    /// In the API, the chunks go to `POST /v1/downloads/NAME/file`. Add `replace=true` for a name that the pool has.
    /// With the same `upload=UUID` in each chunk, an upload takes over from an unfinished one at once.
    Upload {
        #[command(flatten)]
        image: NewImageArgs,
        /// File in any format that `image import` reads; for a name with a tag, a `docker save` or OCI archive
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// SHA-256 or SHA-512 of the file, in hex
        #[arg(long, value_name = "HEX")]
        digest: Option<Digest>,
    },
    /// Save an instance's disk as a private image on its host
    ///
    /// A running instance is saved from a temporary snapshot, and the command then always waits.
    ///
    /// The host goes on after Ctrl+C or a timeout, and deletes that snapshot, `for-NAME`, afterwards. The
    /// image has the first disk and the UEFI boot entries, but no Secure Boot keys or TPM state. The command
    /// is refused while the host is creating another image of that name; `image cancel` ends the earlier
    /// attempt.
    Save(ImageSaveArgs),
    /// Let all users and tokens use an image, and so read everything in it
    ///
    /// An image that replaces it is private again.
    ///
    /// Owners, and tokens that are restricted to groups, need a shared image for a new instance, a disk or a
    /// CD drive, and can use only the container images that the pool already has. They can run, clone and
    /// reinstall an instance that they have, whatever its image. Only to reinstall a further disk from an
    /// image, that must be shared.
    ///
    /// Shared from the start are Tiny Linux and downloads from the catalogue, from a URL without a login or a
    /// query, and from a registry for which the pool has no login. The decision holds on every host, and is
    /// part of the pool's backup.
    Share(ImageNameArgs),
    /// Make an image private; existing instances are not affected
    Unshare(ImageNameArgs),
    /// Cancel a download or an upload, or clear a failed one
    Cancel(ImageNameArgs),
    /// Delete an image from a host or from the pool; the disks of its instances are not affected
    ///
    /// The console does not delete an image from the pool while an instance or a saved template needs it.
    /// After --all, a host that joins later keeps its own copy.
    Delete {
        #[command(flatten)]
        image: ImageNameArgs,
        /// Delete it from every host, also from those that are down
        #[arg(long, conflicts_with = "on")]
        all: bool,
        #[command(flatten)]
        confirmation: ConfirmArgs,
    },
}

/// Options of `image list`.
#[derive(Debug, Args)]
pub struct ImageListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Ask the agents for the images of every host, as with --host and --on [default: read the local store]
    #[arg(long)]
    pub all: bool,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Names an image on one host.
#[derive(Debug, Args)]
pub struct ImageNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Image name
    #[arg(value_name = "NAME", value_parser = parse_image_name)]
    pub name: String,
}

/// The name becomes part of a URL, in which the host would take `base?2` for `base`.
fn parse_image_name(name: &str) -> Result<String, String> {
    let checked = crate::images::check_name(name);
    checked
        .map(|()| name.to_owned())
        .map_err(|error| error.to_string())
}

/// Options of the commands that have a host create an image.
#[derive(Debug, Args)]
pub struct NewImageArgs {
    #[command(flatten)]
    pub image: ImageNameArgs,

    /// Display name [default: the image name]
    #[arg(long, value_name = "TEXT")]
    pub title: Option<String>,

    /// Replace the pool's image of this name; existing instances keep their disks
    #[arg(long)]
    pub replace: bool,

    #[command(flatten)]
    pub wait: WaitArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `image save`.
#[derive(Debug, Args)]
pub struct ImageSaveArgs {
    #[command(flatten)]
    pub image: NewImageArgs,

    /// Instance name or ID
    #[arg(long, value_name = "NAME")]
    pub instance: String,

    /// Snapshot to save, by name or ID [default: the current contents of the disk]
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,

    /// Omit the SSH host keys, authorized keys, machine ID, shell history and cloud-init state
    ///
    /// The instance must be running and accept your SSH key for a user with `sudo` or `doas`. It gets the files
    /// back as soon as the snapshot is taken.
    ///
    /// The login takes the route of `instance ssh`, but never prompts for the guest, and accepts its host key
    /// on first use. The guest holds the files in memory meanwhile. If the snapshot takes longer than two
    /// minutes, they are restored and the snapshot is deleted. You cannot roll back to that snapshot, because
    /// it lacks the keys. The guest needs `shred`. On Btrfs and ZFS, the files' contents may remain in the
    /// image's free blocks.
    #[arg(long, conflicts_with = "snapshot")]
    pub remove_identity: bool,

    /// User to log in as [default: the instance's cloud-init user]
    #[arg(long, short = 'l', value_name = "NAME", requires = "remove_identity")]
    pub user: Option<String>,

    /// Option for `ssh`, such as ConnectTimeout=60; repeat for more
    #[arg(
        long = "option",
        short = 'o',
        value_name = "OPTION",
        requires = "remove_identity"
    )]
    pub options: Vec<String>,
}

/// Options of `image import`.
#[derive(Debug, Args)]
pub struct ImageImportArgs {
    /// Image name: 1 to 63 lowercase letters, digits and hyphens
    #[arg(long, value_name = "NAME")]
    pub name: String,

    /// Display name [default: the image name]
    #[arg(long, value_name = "TEXT")]
    pub title: Option<String>,

    /// Replace the pool's image of this name; existing instances keep their disks
    #[arg(long)]
    pub replace: bool,

    /// Kernel for direct boot: a bzImage such as /boot/vmlinuz-…, or an ELF vmlinux. Without it, the image
    /// boots from its disk and requires QEMU
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "disk",
        allow_hyphen_values = true
    )]
    pub kernel: Option<PathBuf>,

    /// Initial RAM file system (initramfs)
    #[arg(long, value_name = "FILE", requires = "kernel", allow_hyphen_values = true)]
    pub initrd: Option<PathBuf>,

    /// Disk image to create instance disks from, or an installer CD image; `-` for stdin
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    pub disk: Option<PathBuf>,

    /// Files that the disk refers to: its backing files or extents
    #[arg(long = "extra-file", value_name = "FILE", requires = "disk", num_args = 1..)]
    pub extra_files: Vec<PathBuf>,

    /// Disk format; overrides detection
    #[arg(long, value_enum, default_value_t = DiskFormat::Auto, requires = "disk")]
    pub format: DiskFormat,

    /// Kernel command line, such as `console=ttyS0 root=/dev/vda1`
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "console=ttyS0",
        requires = "kernel"
    )]
    pub command_line: String,

    /// Minimum memory that the image needs to boot, in MiB
    #[arg(long, value_name = "N", default_value = "256", value_parser = parse_mib)]
    pub memory_min_mib: Mib,
}

/// Format of an imported disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DiskFormat {
    /// Detect the format from the content.
    Auto,
    /// Raw disk image; not unpacked or converted.
    Raw,
    /// QEMU's copy-on-write format.
    Qcow2,
}
