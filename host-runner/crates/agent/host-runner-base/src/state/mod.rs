//! Persistent instance state: the database, the in-memory registry over it, events, tasks, and spec validation.

pub mod db;
pub mod device_name;
pub mod events;
pub mod mac_address;
pub mod mac_assignment;
pub mod manifest;
pub mod port_forwards;
pub mod registry;
pub mod tasks;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tombstones;
pub mod user_data;
pub mod validation;
