//! HA state in the cluster store (etcd).
//!
//! ```text
//! epoch/HOST           incremented by other hosts to fence HOST; voids what it owned under the old epoch
//! beat/HOST            heartbeat, writable only under HOST's current epoch; `client` if HOST cannot vote
//! delay/HOST           failover delay in seconds; applies only to the heartbeat of the same revision
//! instance/INSTANCE    an HA-protected instance and its owner
//! reset                a host's request to withdraw all instances, because it is about to replace the store
//! ```

use api::Timestamp;
use planner::ha::Versioned;
use uuid::Uuid;

use crate::cluster::etcd::StoreContents;

/// Heartbeat value of a host that cannot be a voting member.
pub const CLIENT_ONLY: &str = "client";

/// Key of the request for a [new store](super::store_reset).
pub const RESET_KEY: &str = "reset";

/// The cluster store entry of an HA-protected instance.
pub type HaInstance = planner::ha::HaInstance<Timestamp>;
/// The HA state at one revision of the cluster store.
pub type ClusterState = planner::ha::ClusterState<Timestamp>;

/// Parses the contents of the cluster store, ignoring keys added by later versions.
pub fn parse_cluster_state(contents: &StoreContents) -> ClusterState {
    let mut state = ClusterState::default();
    for (key, entry) in contents {
        let Some((kind, id)) = key.split_once('/') else {
            continue;
        };
        let Ok(id) = Uuid::parse_str(id) else { continue };
        match kind {
            "epoch" => {
                if let Ok(epoch) = entry.value.parse() {
                    state.epochs.insert(id, epoch);
                }
            }
            "beat" => {
                state.heartbeats.insert(id, entry.revision);
                if entry.value == CLIENT_ONLY {
                    state.client_only_hosts.insert(id);
                }
            }
            "delay" => {
                if let Ok(value) = entry.value.parse().map(std::time::Duration::from_secs) {
                    state.failover_delays.insert(
                        id,
                        Versioned {
                            value,
                            revision: entry.revision,
                        },
                    );
                }
            }
            "instance" => {
                let revision = entry.revision;
                if let Ok(value) = serde_json::from_str(&entry.value) {
                    state.instances.insert(id, Versioned { value, revision });
                } else {
                    state.unparsable.insert(id);
                }
            }
            _ => {}
        }
    }
    state
}

/// Returns the key of a host's epoch.
pub fn epoch_key(host: Uuid) -> String {
    format!("epoch/{host}")
}

/// Returns the key of a host's heartbeat.
pub fn heartbeat_key(host: Uuid) -> String {
    format!("beat/{host}")
}

/// Returns the key of the failover delay that a host announces.
pub fn delay_key(host: Uuid) -> String {
    format!("delay/{host}")
}

/// Returns the key of an instance's HA entry.
pub fn instance_key(instance: Uuid) -> String {
    format!("instance/{instance}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_keeps_its_released_encoding() {
        let released = concat!(
            r#"{"name":"web-1","owner":{"machine":"00000000-0000-0000-0000-000000000001","epoch":4},"#,
            r#""copy":"00000000-0000-0000-0000-000000000002","copied_at":"2026-01-01T00:00:00.125Z","#,
            r#""every_minutes":15,"moves":2,"lost":"00000000-0000-0000-0000-000000000003"}"#,
        );
        let entry: HaInstance = serde_json::from_str(released).unwrap();
        assert_eq!(serde_json::to_string(&entry).unwrap(), released);
    }
}
