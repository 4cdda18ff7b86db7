//! Requests that change an instance's firewall rules.

use api::{Instance, SetFirewall};
use uuid::Uuid;

use crate::compute::firewall_rules::check_enforceable;
use crate::compute::manager::{InstanceError, InstanceManager, wrong_state};
use crate::state::validation::check_firewall;

impl InstanceManager {
    /// Replaces an instance's firewall rules, whether or not it is running.
    pub async fn set_firewall(&self, id: Uuid, request: SetFirewall) -> Result<Instance, InstanceError> {
        check_firewall(&request.firewall)?;
        let mode = self.admission.facts.current().network;
        self.update_intent(id, |current, _| {
            if current.intent.deleting {
                return Err(wrong_state(current, "change"));
            }
            if !request.may_replace(current.spec.firewall()) {
                return Err(InstanceError::FirewallChanged);
            }
            if request.firewall == *current.spec.firewall() {
                return Ok(None);
            }
            let mut record = current.clone();
            record.spec.firewall = Some(Box::new(request.firewall)).filter(|firewall| !firewall.is_default());
            check_enforceable(&record.spec, Some(current), mode)?;
            record.generation = record.generation.saturating_add(1);
            Ok(Some(record))
        })
        .await
    }
}
