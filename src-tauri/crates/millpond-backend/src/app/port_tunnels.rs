//! The register of the tunnels that are open on this computer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{Mutex, Semaphore};
use uuid::Uuid;

/// Maximum number of concurrent connections across all tunnels; further connections wait.
const CONNECTIONS_MAX: usize = 128;

/// The open tunnels.
#[derive(Debug)]
pub(crate) struct PortTunnels {
    /// Local address by instance and guest port. Stays locked while a tunnel is opened, to prevent
    /// duplicates.
    pub(crate) addresses: Mutex<HashMap<(Uuid, u16), SocketAddr>>,
    pub(crate) connection_permits: Arc<Semaphore>,
}

impl Default for PortTunnels {
    fn default() -> Self {
        Self {
            addresses: Mutex::default(),
            connection_permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }
}
