//! Pool-wide operations: membership, the cluster network, HA, ingress gateways, API tokens and plans.

pub(crate) mod checklist;
pub(crate) mod firewall;
pub(crate) mod ha;
pub(crate) mod history;
pub(crate) mod image_sources;
pub(crate) mod ingress;
pub(crate) mod lan_networks;
pub(crate) mod maintenance;
pub(crate) mod membership;
pub(crate) mod mesh;
pub(crate) mod notifications;
pub(crate) mod plan_control;
pub(crate) mod plans;
pub(crate) mod pool_sync;
pub(crate) mod power;
pub(crate) mod prometheus;
pub(crate) mod relay;
pub(crate) mod scheduling;
pub(crate) mod shared_records;
pub(crate) mod tasks;
pub(crate) mod tokens;
pub(crate) mod uninstall;
