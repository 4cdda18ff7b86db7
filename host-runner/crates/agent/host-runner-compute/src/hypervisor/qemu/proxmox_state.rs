//! Keeps the migration stream of Proxmox VE's QEMU readable by other builds.
//!
//! That QEMU puts a section `pbs-state` into the first stream of each process, and any other build rejects the whole
//! stream for it. The section describes Proxmox's own backups, which Millpond's guests do not have. Later streams omit
//! it, whatever became of the first. Source: pve-qemu, patch "PVE: Migrate dirty bitmap state via savevm".

use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use api::HypervisorKind;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::qmp::Qmp;
use crate::hypervisor::HypervisorError;

const OPERATION: &str = "discard Proxmox VE's backup state";
/// Starts the `package` that `query-version` reports.
const PACKAGE_PREFIX: &str = "pve-qemu";
/// Setting up a migration takes longer the more memory the guest has.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Qmp {
    /// Uses up the section, if this QEMU has it. `pause-before-switchover` must be on, so that the guest cannot leave.
    pub(super) async fn discard_proxmox_state(&mut self) -> Result<(), HypervisorError> {
        #[derive(Deserialize)]
        struct VersionInfo {
            #[serde(default)]
            package: String,
        }

        let version: VersionInfo = self.query(OPERATION, "query-version").await?;
        if version.package.contains(PACKAGE_PREFIX) {
            self.start_and_cancel_migration().await?;
        }
        Ok(())
    }

    async fn start_and_cancel_migration(&mut self) -> Result<(), HypervisorError> {
        // Nothing reads the stream, so QEMU gets no further than the socket's buffer.
        let (_unread_end, qemu_end) = UnixStream::pair().map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation: OPERATION,
            err,
        })?;
        self.pass_socket("discarded", qemu_end.as_fd()).await?;
        self.execute(OPERATION, "migrate", json!({ "uri": "fd:discarded" }))
            .await?;
        self.wait_for_migration(|status| status != "setup").await?;

        self.execute(OPERATION, "migrate_cancel", json!({})).await?;
        self.wait_for_migration(|status| matches!(status, "cancelled" | "failed"))
            .await
    }

    async fn wait_for_migration(&mut self, is_awaited: fn(&str) -> bool) -> Result<(), HypervisorError> {
        #[derive(Deserialize)]
        struct MigrationInfo {
            #[serde(default)]
            status: String,
        }

        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let MigrationInfo { status } = self.query(OPERATION, "query-migrate").await?;
            if is_awaited(&status) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(HypervisorError::CommandFailed {
                    hypervisor: HypervisorKind::Qemu,
                    operation: OPERATION,
                    reason: format!("timed out in the migration status {status}"),
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use tokio::process::Command;

    use super::*;

    #[tokio::test]
    async fn guest_keeps_running_and_can_migrate_after_the_cancelled_migration() {
        if prerequisites::lacks_program("qemu-system-x86_64") {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("qmp");
        let mut command = Command::new("qemu-system-x86_64");
        command.args("-M q35 -accel tcg -m 512 -nodefaults -display none -qmp".split(' '));
        command.arg(format!("unix:{},server=on,wait=off", socket.display()));
        let _qemu = command.kill_on_drop(true).spawn().unwrap();

        let deadline = Instant::now() + STEP_TIMEOUT;
        let mut qmp = loop {
            match Qmp::connect(&socket).await {
                Ok((qmp, _)) => break qmp,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            sleep(POLL_INTERVAL).await;
        };
        let pause = json!({ "capabilities": [{ "capability": "pause-before-switchover", "state": true }] });
        qmp.execute(OPERATION, "migrate-set-capabilities", pause)
            .await
            .unwrap();

        qmp.start_and_cancel_migration().await.unwrap();

        let guest: Value = qmp.query(OPERATION, "query-status").await.unwrap();
        assert_eq!(guest["status"], "running");
        let sink = json!({ "uri": "exec:cat > /dev/null" });
        qmp.execute(OPERATION, "migrate", sink).await.unwrap();
        qmp.wait_for_migration(|status| status == "pre-switchover")
            .await
            .unwrap();
    }
}
