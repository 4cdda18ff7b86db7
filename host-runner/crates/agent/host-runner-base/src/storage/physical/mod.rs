//! The host's physical disks: their inventory and health, and the file systems and mirrors that the agent creates on
//! them. Everything here blocks unless it is `async`.

mod attributes;
mod block_device;
mod erase;
mod error;
mod inventory;
mod md_array;
mod mirror;
pub mod program;
mod smart;
mod volume;

pub use self::erase::ErasableDisk;
pub use self::error::DiskError;
pub use self::inventory::{DiskInventory, DiskVolume, HostStorages};
pub use self::mirror::{mirrored_size, replace_half};
pub use self::program::install_programs;
pub use self::smart::{HealthReadings, state_of};
