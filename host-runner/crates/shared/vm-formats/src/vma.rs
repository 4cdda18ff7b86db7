//! VMA, the archive format of Proxmox VE's `vzdump`.
//!
//! A header with the configuration and the list of devices is followed by extents. Each extent names up to 59
//! clusters of any devices, and stores those of their blocks that are not zero. MD5 sums cover the header and
//! each extent's list, but not the data.

mod clusters;
mod error;
mod header;
mod layout;
mod reader;
mod writer;

pub use error::VmaError;
pub use header::{Config, Device, Header};
pub use reader::{Reader, Run};
pub use writer::write;
