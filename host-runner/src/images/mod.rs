//! Images: content-addressed, read-only.
//!
//! An image is a small JSON manifest, `STATE/images/manifests/NAME.json`, that names its files by their SHA-256; the files
//! themselves are `STATE/images/blobs/sha256-HEX`, and disks `fsverity-HEX`. Blobs are written once, under a temporary name, flushed and renamed, so that a
//! crash leaves either the whole image or none. A replaced or removed image is retained for the instances that are bound to it.

mod digest;
mod error;
mod import;
mod manifest;
mod portable;
mod publish;
mod store;
#[cfg(test)]
mod store_tests;
pub mod tiny;
mod verified;
mod versions;
#[cfg(test)]
mod versions_tests;

pub use error::ImageError;
pub use import::{
    DiskFormat, DiskOrder, DiskSource, Import, ImportError, Progress, Step, Watch, has_room, import,
};
pub use manifest::check_name;
pub use portable::Portable;
pub use store::{BaseDisk, BootFiles, ImageStore, KernelFiles, StartedBy};
pub use versions::ImageRef;
