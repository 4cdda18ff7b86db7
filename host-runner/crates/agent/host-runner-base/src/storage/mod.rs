//! Instance disks, as chains of layer files or as RBD images, and the storage pools that hold them.

pub mod ceph;
pub mod disks;
pub mod file_volume;
mod host_name;
pub mod nbd;
pub mod physical;
pub mod pools;
pub mod rbd;
pub mod rbd_image;
pub mod share;
pub mod volume;
