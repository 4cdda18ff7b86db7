//! Cluster plumbing: the WireGuard mesh between hosts, the etcd cluster store, and state shared by gossip.

pub mod certificates;
pub mod client_filter;
pub mod etcd;
pub mod group_firewalls;
pub mod images;
pub mod instance_register;
pub mod lan_networks;
pub mod mesh;
pub mod names;
pub mod pem_repair;
pub mod pool_scope;
pub mod records;
pub mod removal;
pub mod replicated;
pub(crate) mod service_images;
pub mod service_registry;
pub mod view;
pub mod wake_on_lan;
