//! Persistent instance state: the database, the in-memory registry over it, events, tasks, and spec validation.

pub mod db;
pub mod device_name;
pub mod device_validation;
pub mod events;
mod hardware_validation;
pub mod mac_address;
pub mod mac_assignment;
pub mod manifest;
mod network_validation;
pub mod registry;
pub mod tasks;
pub mod user_data;
pub mod validation;
pub mod windows_setup;
