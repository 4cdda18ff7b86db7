//! Instance disks: chains of layer files, and the storage pools that hold them.

pub mod ceph;
pub mod disks;
mod host_name;
pub mod pools;
pub mod share;
