//! Container images: pulls them from registries or finds them in archives, and converts their layers to an ext4 disk.
//!
//! Layers are untrusted. They are merged in memory, so no name in a layer is ever a path on the host.

mod archive;
mod error;
mod ext4;
mod layer;
mod manifest;
mod registry;
#[cfg(test)]
mod tests;
mod tree;

pub use archive::ImageArchive;
pub use error::ContainerImageError;
pub use layer::RootFileSystem;
pub use manifest::{Digest, ResolvedImage};
#[doc(hidden)]
pub use registry::RegistryAccess;
#[doc(hidden)]
pub use registry::pull_settings;
pub use registry::{PullProgress, REFERENCE_RULE, check_registry, is_valid_reference, pull, pull_logs_in};

/// Size limit of all layers of an image together, compressed and uncompressed.
pub const LAYER_BYTES_MAX: u64 = 32 << 30;

type Result<T, E = ContainerImageError> = std::result::Result<T, E>;
