//! Which actions a lesson lets the student use, so that its goals cannot be bypassed.

use super::mistake::{Mistake, NameKind};
use super::model::Lesson;
use super::names;
use super::yaml::Node;
use crate::Action;
use crate::setup::InstanceTemplate;

/// The words of `allow`, and the kinds of action that each enables.
const CONTROLS: [(&str, &[&str]); 14] = [
    ("create", &["create_instance"]),
    ("start and stop", &["start_instance", "stop_instance"]),
    ("delete", &["delete_instance"]),
    ("migrate", &["migrate_instance", "set_draining", "execute_plan"]),
    ("resize", &["resize_instance"]),
    ("load", &["set_load", "set_traffic"]),
    ("replication", &["set_replication", "promote_replica"]),
    ("services", &["set_service", "delete_service"]),
    ("automation", &["set_automation"]),
    ("hosts", &["add_host", "remove_host"]),
    ("host power", &["power_off_host", "power_on_host"]),
    ("suspend", &["suspend_host", "power_on_host"]),
    ("partition", &["partition"]),
    ("fill disk", &["set_disk_full"]),
];

/// The number of leading [`CONTROLS`] that a lesson without `allow` enables.
const DEFAULT_CONTROLS: usize = 4;

/// Reads `allow` into kinds of action.
pub(super) fn read(allow: Option<&Node>) -> Result<Vec<&'static str>, Mistake> {
    let read_control = |node: &Node| {
        let name = names::normalize(&node.text("[create, migrate]")?);
        names::find(NameKind::Control, &name, &CONTROLS, |control| control.0)
            .map_err(|kind| kind.at(node.line))
    };
    let controls: Vec<_> = match allow {
        Some(allow) => allow.items().iter().map(read_control).collect::<Result<_, _>>()?,
        None => CONTROLS.iter().take(DEFAULT_CONTROLS).collect(),
    };
    let mut kinds: Vec<_> = controls.iter().flat_map(|control| control.1).copied().collect();
    kinds.sort_unstable();
    kinds.dedup();
    Ok(kinds)
}

impl Lesson {
    /// Returns whether the student may take this action.
    pub fn allows(&self, action: &Action) -> bool {
        self.allows_kind(kind_of(action))
            && match action {
                Action::CreateInstance { template, .. } => self.allows_template(template),
                Action::SetService { service } => self.allows_template(&service.template),
                Action::ExecutePlan { suspend, .. } => suspend.is_empty() || self.allows_kind("suspend_host"),
                _ => true,
            }
    }

    fn allows_kind(&self, kind: &str) -> bool {
        self.allowed_actions.contains(&kind)
    }

    /// An action carries a whole template, which could be a smaller or an idle version of the lesson's.
    fn allows_template(&self, used: &InstanceTemplate) -> bool {
        let size = |template: &InstanceTemplate| (template.vcpus, template.memory_mib, template.disk_mib);
        let own = self.setup.templates.iter().find(|own| own.name == used.name);
        own.is_some_and(|own| {
            own.boot_s == used.boot_s
                && !self.impersonates(own, used)
                && (size(own) == size(used) || self.allows_kind("resize_instance"))
                && (own.load == used.load || self.allows_kind("set_load"))
        })
    }

    /// Returns whether `used` joins the group by which a goal would select the instances of another template.
    fn impersonates(&self, own: &InstanceTemplate, used: &InstanceTemplate) -> bool {
        let is_other_template = |group: &String| {
            let mut templates = self.setup.templates.iter();
            *group != own.name && templates.any(|template| template.name == *group)
        };
        used.group != own.group && used.group.as_ref().is_some_and(is_other_template)
    }
}

/// Returns the action's `kind` in JSON.
fn kind_of(action: &Action) -> &'static str {
    match action {
        Action::AddHost { .. } => "add_host",
        Action::RemoveHost { .. } => "remove_host",
        Action::PowerOffHost { .. } => "power_off_host",
        Action::PowerOnHost { .. } => "power_on_host",
        Action::SuspendHost { .. } => "suspend_host",
        Action::SetDraining { .. } => "set_draining",
        Action::SetDiskFull { .. } => "set_disk_full",
        Action::Partition { .. } => "partition",
        Action::CreateInstance { .. } => "create_instance",
        Action::StartInstance { .. } => "start_instance",
        Action::StopInstance { .. } => "stop_instance",
        Action::DeleteInstance { .. } => "delete_instance",
        Action::ResizeInstance { .. } => "resize_instance",
        Action::MigrateInstance { .. } => "migrate_instance",
        Action::SetLoad { .. } => "set_load",
        Action::SetReplication { .. } => "set_replication",
        Action::PromoteReplica { .. } => "promote_replica",
        Action::SetService { .. } => "set_service",
        Action::DeleteService { .. } => "delete_service",
        Action::SetTraffic { .. } => "set_traffic",
        Action::SetAutomation { .. } => "set_automation",
        Action::ExecutePlan { .. } => "execute_plan",
    }
}

#[cfg(test)]
#[cfg(feature = "typescript")]
mod tests {
    use std::collections::BTreeSet;

    use ts_rs::TS as _;

    use super::*;

    #[test]
    fn controls_cover_exactly_the_kinds_of_action() {
        let declaration = Action::decl(&ts_rs::Config::default());
        let tags = declaration.split("\"kind\": \"").skip(1);
        let kinds: BTreeSet<_> = tags.filter_map(|rest| rest.split('"').next()).collect();
        let covered: BTreeSet<_> = CONTROLS.iter().flat_map(|control| control.1).copied().collect();
        assert_eq!(covered, kinds);
    }
}
