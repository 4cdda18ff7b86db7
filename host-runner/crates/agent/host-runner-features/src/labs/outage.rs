//! Cuts instances off for the duration of a check.
//!
//! To show that a lab survives the loss of an instance, a check pulls that instance's cables. The other instances
//! cannot tell this from a power cut, and the student loses nothing that is only in its memory.
//!
//! The cables are recorded first, so that any host can plug them in again if this one fails in the meantime.

use std::sync::Arc;

use api::{ApiError, LabActivity, User};
use uuid::Uuid;

use super::LabManager;
use super::actions::requested_hardware;
use super::store::PulledCable;
use super::survey::{Located, Survey};

/// Returns a script that waits, for up to five seconds, until the number of the guest's NICs with a link passes `test`.
fn wait_for_links(test: &str) -> String {
    format!(
        "for attempt in $(seq 25); do\n\
         links=$(cat /sys/bus/pci/devices/*/net/*/carrier /sys/bus/pci/devices/*/*/net/*/carrier 2>/dev/null | grep -c 1)\n\
         [ \"$links\" {test} ] && break\n\
         sleep 0.2\n\
         done\n"
    )
}

/// Returns the cables on the lab's networks, which are those that a student could plug in again.
fn connected_cables((_, instance): &Located<'_>) -> Vec<PulledCable> {
    let nics = requested_hardware(instance).hardware.nics.into_iter().enumerate();

    nics.filter(|(_, nic)| nic.isolated_network.is_some() && !nic.disconnected)
        .map(|(interface, _)| PulledCable {
            instance: instance.id,
            interface,
        })
        .collect()
}

impl LabManager {
    pub(super) async fn pull_cables(&self, student: Uuid, instances: &[Located<'_>]) -> Result<(), ApiError> {
        let mut recorded = self.store.pulled_cables(student);
        recorded.extend(instances.iter().flat_map(connected_cables));
        self.store.set_pulled_cables(student, &recorded).await?;

        for located in instances {
            self.switch_cables(*located, &recorded, false).await?;
        }
        Ok(())
    }

    /// Plugs in the cables that a check has pulled. Those on a host that is off stay recorded.
    pub(super) async fn restore_cables(&self, student: &User) -> Result<(), ApiError> {
        let mut recorded = self.store.pulled_cables(student.id);
        if recorded.is_empty() {
            return Ok(());
        }

        let survey = self.survey().await;
        for located in survey.lab_instances(student) {
            if recorded.iter().any(|cable| cable.instance == located.1.id) {
                self.switch_cables(located, &recorded, true).await?;
            }
        }

        recorded.retain(|cable| {
            survey
                .group_out_of_reach(&student.group)
                .any(|entry| entry.id == cable.instance)
        });
        self.store.set_pulled_cables(student.id, &recorded).await
    }

    /// Plugs in, in the background, the cables that an interrupted check has left pulled.
    pub(super) fn repair_cables(self: &Arc<Self>, survey: &Survey, student: &User) {
        let recorded = self.store.pulled_cables(student.id);
        let mut instances = survey.lab_instances(student).into_iter();
        if !instances.any(|(_, instance)| recorded.iter().any(|cable| cable.instance == instance.id)) {
            return;
        }

        // A check that is still running has the claim.
        let Ok(claim) = self.activities.claim(student.id, LabActivity::Building) else {
            return;
        };
        let labs = Arc::clone(self);
        let student = student.clone();
        tokio::spawn(async move {
            claim
                .run(labs.record_outcome(student.id, labs.restore_cables(&student)))
                .await;
        });
    }

    async fn switch_cables(
        &self,
        (host, instance): Located<'_>,
        cables: &[PulledCable],
        is_connected: bool,
    ) -> Result<(), ApiError> {
        let mut config = requested_hardware(instance);
        for cable in cables.iter().filter(|cable| cable.instance == instance.id) {
            // An administrator may have moved the interface to another kind of network since.
            let nic = config.hardware.nics.get_mut(cable.interface);
            if let Some(nic) = nic.filter(|nic| nic.isolated_network.is_some()) {
                nic.disconnected = !is_connected;
            }
        }
        self.set_hardware(host, instance.id, &config).await?;

        // The host applies the change after it has responded. A guest that does not answer takes longer than that.
        let present = config.hardware.nics.iter().take(instance.spec.networks.len());
        let links = present.filter(|nic| !nic.disconnected).count();
        let comparison = if is_connected { "-ge" } else { "-le" };
        let script = wait_for_links(&format!("{comparison} {links}"));
        let _may_not_answer = self.run_script_on(host, instance.id, &script).await;
        Ok(())
    }
}
