//! The link state of a running guest's NICs, and announcements of their MAC addresses.

use serde_json::json;

use super::qmp::Qmp;
use crate::hypervisor::HypervisorError;
use crate::state::device_name::device_name;

impl Qmp {
    /// Plugs or unplugs each NIC's cable. The guest notices only actual changes.
    pub(super) async fn set_links(&mut self, is_connected: &[bool]) -> Result<(), HypervisorError> {
        for (index, is_up) in is_connected.iter().enumerate() {
            // Address the backend: it passes the state on to the NIC, and itself drops every frame. A NIC
            // model may raise its own link again, after a reset or when migrated state is loaded.
            let arguments = json!({ "name": device_name("net", index), "up": is_up });
            self.execute("set a NIC's link state", "set_link", arguments)
                .await?;
        }
        Ok(())
    }

    /// Broadcasts the NICs' MAC addresses, so that switches learn on which host the guest runs. QEMU's own
    /// announcement after a migration comes before the NICs are connected.
    pub(super) async fn announce_macs(&mut self) {
        // Delays in milliseconds. The rounds span five seconds, in case the network is not ready yet.
        let arguments = json!({ "initial": 50, "step": 150, "max": 1_000, "rounds": 10 });
        let announced = self
            .execute("announce the MAC addresses", "announce-self", arguments)
            .await;
        if let Err(error) = announced {
            tracing::warn!(%error, "other hosts will find the guest when it next sends a frame");
        }
    }
}
