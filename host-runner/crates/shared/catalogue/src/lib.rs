//! Catalogue of Linux cloud images: finds and downloads each distribution's newest build.
//!
//! The [`Catalogue`] holds lookup rules rather than URLs, because old builds disappear after a few months and
//! new ones contain security fixes. [`newest()`] resolves a rule to a dated build and its digest,
//! [`Downloader::download`] downloads it with support for resuming, and [`Digest::verify`] verifies it.
//!
//! [`stacks`] has the built-in stack templates, and [`kubeconfig`] the credentials of the Kubernetes stack.

mod built_in;
mod checksum_file;
mod digest;
mod download;
mod downloader;
mod entry;
mod error;
mod fedora;
mod image_build;
pub mod kubeconfig;
mod mirrors;
mod newest;
pub mod stacks;
#[cfg(test)]
mod testing;

pub use digest::{Digest, ParseDigestError};
pub use download::ProgressCallback;
pub use downloader::{Downloader, check_url};
pub use entry::{BuildSource, Catalogue, CatalogueEntry};
pub use error::FetchError;
pub use image_build::Build;
pub use newest::newest;
