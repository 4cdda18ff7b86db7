//! Finds the services and listeners that no longer admit the Internet.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::WebConsoleSettings;

use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::records::WEB_CONSOLE_SETTINGS;
use crate::monitoring::prometheus::listener::MetricsListener;
use crate::services::ServiceManager;

/// The components that have ports besides the instances. None of them knows when a port was opened, so their
/// answers include those since the upgrade.
pub struct OpenPorts {
    pub network: Arc<ClusterNetwork>,
    pub services: Arc<ServiceManager>,
    pub metrics_listener: MetricsListener,
}

impl OpenPorts {
    /// Returns the services with a port for which nobody has chosen between the LAN and the Internet.
    pub(super) fn services(&self) -> BTreeSet<String> {
        let specs = self.services.list().into_iter().map(|service| service.spec);
        specs
            .filter(|spec| spec.port.is_some() && spec.public.is_none())
            .map(|spec| spec.name)
            .collect()
    }

    /// Returns the listeners by the names of their commands.
    pub(super) fn listeners(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();

        let metrics = self.metrics_listener.state();
        if !metrics.is_public && metrics.address.is_some_and(|address| !address.ip().is_loopback()) {
            names.insert("prometheus".to_owned());
        }

        let console: Option<WebConsoleSettings> = self.network.records.get(WEB_CONSOLE_SETTINGS);
        if console.is_some_and(|console| console.public.is_none()) {
            names.insert("web-console".to_owned());
        }
        names
    }
}
