//! The text of the notice that an upgrade has changed defaults.

use api::{ChangedDefault, DefaultChange};

use super::names::list_names;

pub(super) fn describe(changes: &[DefaultChange]) -> String {
    let mut sentences: Vec<String> = changes.iter().map(describe_change).collect();
    sentences.push(
        "The changelog has the step for each. `millpondctl host dismiss-notice` ends this notice.".to_owned(),
    );
    sentences.join(" ")
}

fn describe_change(change: &DefaultChange) -> String {
    let effect = match change.default {
        ChangedDefault::InstancePorts => "Open ports answer only the LAN",
        ChangedDefault::ServicePorts => "Services answer only the LAN",
        ChangedDefault::Listeners => "The agent's listeners answer only the LAN",
        ChangedDefault::StorageServers => {
            "Guests need a grant to mount NFS exports, and to use the pool's storage servers"
        }
        ChangedDefault::HostLoopback => "Guests do not reach the host's 127.0.0.1 after their next start",
        ChangedDefault::FirewallRules => "Only administrators can change the existing firewall rules",
        ChangedDefault::PrivateImages => "Images are private until they are shared",
        ChangedDefault::ContainerSettings => {
            "A changed variable, command or user recreates a container, and a snapshot keeps its files for a week"
        }
        ChangedDefault::BuiltInApps => {
            "These apps work properly under their names after `millpondctl app update`"
        }
        ChangedDefault::Shutdown => {
            "A guest that ignores a shutdown stays on, and a migration restarts it only on request"
        }
        ChangedDefault::Unknown => "Another default has changed",
    };
    format!("{effect}: {}.", list_names(&change.names))
}
