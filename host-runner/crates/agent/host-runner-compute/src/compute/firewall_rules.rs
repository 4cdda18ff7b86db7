//! How an update treats a spec's firewall rules and its other optional members. Performs no I/O.

use api::{InstanceSpec, NetworkMode};

use crate::compute::error::InstanceError;
use crate::network::guest_tap_names;
use crate::state::db::InstanceRecord;

/// Drops the optional members that are empty, so that equal settings have equal specs.
pub fn drop_empty_members(spec: &mut InstanceSpec) {
    spec.firewall.take_if(|firewall| firewall.is_default());
    spec.udp_ports.take_if(|ports| ports.is_empty());
    spec.container
        .take_if(|settings| **settings == api::ContainerSettings::default());
    spec.tags.take_if(|tags| tags.is_empty());
    spec.description.take_if(|text| text.is_empty());
}

/// Checks that the rules of `spec` can take effect, if they differ from those of the `current` instance. `mode`
/// is the host's.
pub fn check_enforceable(
    spec: &InstanceSpec,
    current: Option<&InstanceRecord>,
    mode: NetworkMode,
) -> Result<(), InstanceError> {
    if current.is_some_and(|current| current.spec.firewall() == spec.firewall()) {
        return Ok(());
    }
    // The destination has the spec from before the change, and would start the guest with the old rules.
    if current.is_some_and(|current| current.active_migration().is_some()) {
        return Err(InstanceError::Migrating);
    }
    if !spec.firewall().is_active() {
        return Ok(());
    }
    let remedy = match current.filter(|current| current.may_be_running()) {
        Some(running) if guest_tap_names(running).is_some() => return Ok(()),
        _ if mode != NetworkMode::Pool => {
            "enable pool networking on this host (`millpondctl doctor` checks it), or use another host"
        }
        Some(_) => "restart the instance, so that it gets pool networking",
        None => return Ok(()),
    };
    Err(InstanceError::FirewallUnavailable { remedy })
}

#[cfg(test)]
mod tests {
    use api::{Firewall, FirewallAction};

    use super::*;
    use crate::state::testing::{launch, record};

    fn filtered(spec: &InstanceSpec) -> InstanceSpec {
        let mut spec = spec.clone();
        spec.firewall = Some(Box::new(Firewall {
            inbound_policy: FirewallAction::Drop,
            ..Firewall::default()
        }));
        spec
    }

    #[test]
    fn empty_members_are_dropped() {
        let plain = record(128, 0).spec;
        let mut update = filtered(&plain);
        (update.tags, update.description) = (Some(vec!["prod".to_owned()]), Some("Shop".to_owned()));
        (update.firewall, update.udp_ports) = (Some(Box::default()), Some(Vec::new()));
        update.set_tags(Vec::new());
        update.set_description(" ");
        drop_empty_members(&mut update);
        assert_eq!(update, plain);
    }

    #[test]
    fn rules_are_refused_for_user_mode_networking() {
        let mut current = record(128, 0);
        let spec = filtered(&current.spec);
        check_enforceable(&spec, None, NetworkMode::User).unwrap_err();
        check_enforceable(&spec, Some(&current), NetworkMode::Pool).unwrap();
        current.launch = Some(launch(1, false));
        let error = check_enforceable(&spec, Some(&current), NetworkMode::Pool).unwrap_err();
        assert!(error.to_string().contains("restart the instance"), "{error}");
        let plain = std::mem::replace(&mut current.spec, spec);
        check_enforceable(&plain, Some(&current), NetworkMode::User).unwrap();
    }
}
