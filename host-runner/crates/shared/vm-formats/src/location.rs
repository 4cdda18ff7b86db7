//! Where a definition says that a disk is. The constructors reject what could leave the source's folder or be
//! taken for an option by a command.

/// `PATH_MAX` of Linux.
const PATH_BYTES_MAX: usize = 4096;

/// A file or volume on the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignFile {
    /// Where it is.
    pub location: Location,
    /// The format that the definition declares. Prefer it to probing: the guest controls the first bytes of a
    /// raw disk, and can make them look like any format.
    pub format: Option<DiskFormat>,
}

/// The place of a file or volume. No variant contains a `..` component or a control character.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A path below the definition's folder.
    Relative(String),
    /// An absolute path on the source. The caller decides whether the definition may refer to it.
    Absolute(String),
    /// A Proxmox VE volume ID, such as `local-lvm:vm-100-disk-0`.
    ProxmoxVolume(String),
    /// A volume of a libvirt storage pool.
    LibvirtVolume {
        /// Name of the storage pool.
        pool: String,
        /// Name of the volume.
        volume: String,
    },
    /// A member of the OVA, or a file beside the OVF descriptor.
    OvfFile {
        /// File name, without folders.
        name: String,
        /// Compression of the whole file.
        compression: Compression,
        /// Size of the file, if the descriptor states it.
        size_bytes: Option<u64>,
    },
    /// The device with this ID in the VMA archive.
    VmaDevice(u8),
}

/// Compression of a file in an OVF package.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// Not compressed.
    None,
    /// gzip.
    Gzip,
}

/// Format of a disk image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFormat {
    /// The disk's bytes.
    Raw,
    /// QEMU's qcow2.
    Qcow2,
    /// VMware's VMDK.
    Vmdk,
    /// Hyper-V's VHDX.
    Vhdx,
    /// VHD, the predecessor of VHDX.
    Vhd,
    /// VirtualBox's VDI.
    Vdi,
}

impl DiskFormat {
    /// Returns the name of QEMU's block driver.
    pub fn qemu_name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Qcow2 => "qcow2",
            Self::Vmdk => "vmdk",
            Self::Vhdx => "vhdx",
            Self::Vhd => "vpc",
            Self::Vdi => "vdi",
        }
    }

    /// Parses the name of a QEMU block driver, or a file extension.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "raw" => Some(Self::Raw),
            "qcow2" => Some(Self::Qcow2),
            "vmdk" => Some(Self::Vmdk),
            "vhdx" => Some(Self::Vhdx),
            "vpc" | "vhd" => Some(Self::Vhd),
            "vdi" => Some(Self::Vdi),
            _ => None,
        }
    }

    pub(crate) fn from_extension(path: &str) -> Option<Self> {
        Self::from_name(path.rsplit_once('.')?.1)
    }
}

impl Location {
    /// Returns the last component of the path or volume name.
    pub fn file_name(&self) -> Option<&str> {
        match self {
            Self::Relative(path) | Self::Absolute(path) => path.rsplit('/').next(),
            Self::ProxmoxVolume(id) => id.rsplit(['/', ':']).next(),
            Self::LibvirtVolume { volume: name, .. } | Self::OvfFile { name, .. } => Some(name.as_str()),
            Self::VmaDevice(_) => None,
        }
    }

    /// Returns the location of an absolute or relative Unix path.
    pub(crate) fn path(path: &str) -> Option<Self> {
        let components: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
        if path.len() > PATH_BYTES_MAX
            || components.is_empty()
            || !components.iter().all(|part| is_file_name(part))
        {
            return None;
        }
        let joined = components.join("/");
        Some(if path.starts_with('/') {
            Self::Absolute(format!("/{joined}"))
        } else {
            Self::Relative(joined)
        })
    }

    /// Like [`path`](Self::path), but a path with a drive letter or `..` means the file of that name beside the definition.
    pub(crate) fn foreign_path(path: &str) -> Option<Self> {
        let exact = Self::path(&path.replace('\\', "/")).filter(|_| path.get(1..2) != Some(":"));
        exact.or_else(|| Some(Self::Relative(last_component(path)?.to_owned())))
    }

    pub(crate) fn proxmox_volume(id: &str) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:/+@=-".contains(&byte);
        let is_valid = id.len() <= PATH_BYTES_MAX
            && id.starts_with(|first: char| first.is_ascii_alphabetic())
            && id.contains(':')
            && id.bytes().all(is_allowed)
            && id.split([':', '/']).all(is_file_name);
        is_valid.then(|| Self::ProxmoxVolume(id.to_owned()))
    }

    pub(crate) fn libvirt_volume(pool: &str, volume: &str) -> Option<Self> {
        let is_valid = |name: &str| is_file_name(name) && !name.starts_with('-');
        (is_valid(pool) && is_valid(volume)).then(|| Self::LibvirtVolume {
            pool: pool.to_owned(),
            volume: volume.to_owned(),
        })
    }
}

/// Returns whether `name` is a single path component, on Unix and on Windows.
pub(crate) fn is_file_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name)
        && name.len() <= PATH_BYTES_MAX
        && !name.contains(|c: char| c == '/' || c == '\\' || c.is_control())
}

/// Returns the file name in a Unix or Windows path.
pub(crate) fn last_component(path: &str) -> Option<&str> {
    path.rsplit(['/', '\\']).next().filter(|name| is_file_name(name))
}

/// Returns whether a definition that refers to the file name `reference` can mean the file `name`. Windows ignores case,
/// macOS decomposes accents, and OVF percent-encodes.
pub fn is_same_file_name(reference: &str, name: &str) -> bool {
    let name = input::words::normalize(name);
    [reference, &crate::text::unescape(reference, b'%')]
        .iter()
        .any(|spelling| input::words::normalize(spelling) == name)
}
