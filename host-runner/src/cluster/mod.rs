//! Cluster plumbing: the WireGuard mesh between hosts, the etcd cluster store, and state shared by gossip.

pub(crate) mod etcd;
pub(crate) mod group_firewalls;
pub(crate) mod mesh;
pub(crate) mod pool_scope;
pub(crate) mod removal;
pub(crate) mod service_registry;
pub(crate) mod view;
pub(crate) mod wake_on_lan;
