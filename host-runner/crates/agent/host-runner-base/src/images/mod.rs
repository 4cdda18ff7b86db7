//! Content-addressed store of read-only VM images.
//!
//! An image is a small JSON manifest, `STATE/images/manifests/NAME.json`, that refers to its files by digest.
//! The files (blobs) are stored as `STATE/images/blobs/sha256-HEX`, or `fsverity-HEX` for disks. Each blob is
//! written once under a temporary name, flushed and renamed, so a crash leaves either a complete image or
//! none. A blob on another storage is a symbolic link there. A replaced or removed image is retained for the instances that are bound to it.

mod declared_volumes;
mod digest;
pub mod direct_boot;
pub mod downloads;
mod error;
mod import;
mod locations;
mod manifest;
mod placement;
pub mod proxy;
mod publish;
mod registries;
mod sharing;
mod store;
#[cfg(test)]
mod store_tests;
pub mod tiny;
mod transfer;
mod verifier;
mod versions;
#[cfg(test)]
mod versions_tests;

pub use error::ImageError;
pub use import::{
    DeclaredBacking, DeclaredFormat, DiskCopier, DiskFormat, DiskImport, DiskSource, FileSlice,
    ImportCallback, ImportError, ImportProgress, ImportRequest, ImportStep, RangeCallback, RemoteFile,
    StagingFile, VirtualDisk, check_free_space, chunk_name, decompress_to, decompressed, find_writer, import,
    join_chunks, members_in_place, parse_chunk_name, read_member, unpack_members,
};
pub use manifest::check_name;
pub use sharing::Addition;
pub use store::{BaseDisk, BootFiles, BootMethod, ContainerFiles, ImageStore, KernelFiles};
pub use transfer::ImageBundle;
pub use versions::ImageRef;
