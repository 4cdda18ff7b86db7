//! Describes copies for students and teachers.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{
    ApiError, BootProgress, ClassLab, Instance, LabCopyState, LabInstance, LabInstanceState, LabInterface,
    LabStudent, RunState, StudentLab, User, UserRole,
};
use uuid::Uuid;

use super::actions::requested_hardware;
use super::definition::{LabDefinition, Node};
use super::error::LabError;
use super::node_spec::node_name;
use super::survey::Survey;
use super::{LabManager, Participant, built_in_file, error};

impl LabManager {
    pub async fn student_lab(self: &Arc<Self>, user: Uuid) -> Result<Option<StudentLab>, ApiError> {
        let Some(Participant {
            student,
            lab,
            assignment,
        }) = self.participant(user)?
        else {
            return Ok(None);
        };

        // Read before the instances, so that an ended activity is never shown with the state from before its end.
        let activity = self.activities.current(user);
        let survey = self.recent_survey().await;
        let record = self.store.copy(user).filter(|record| record.lab == lab.name());
        self.repair_cables(&survey, &student);

        // The teacher keeps the result from before a reset, but the student's new copy has not been checked.
        let earlier_check = record.as_ref().and_then(|record| record.earlier_check);
        let mut result = self.store.result(user, lab.name());
        if let Some(result) = result
            .as_mut()
            .filter(|result| Some(result.checked_at) == earlier_check)
        {
            result.checks.clear();
        }

        Ok(Some(StudentLab {
            lab: lab.describe(built_in_file(lab.name()).is_some()),
            extra_instances: assignment.extra_instances,
            extra_networks: assignment.extra_networks,
            instances: describe_copy(&survey, &student, &lab),
            added_networks: record.map(|record| record.added_networks).unwrap_or_default(),
            activity,
            problem: self.current_problem(&survey, &student),
            result,
        }))
    }

    pub async fn class_labs(&self) -> Vec<ClassLab> {
        let owners = self
            .users
            .registry
            .filter(|user| user.spec.role == UserRole::Owner);
        let classes: BTreeSet<String> = owners.into_iter().filter_map(|user| user.spec.class).collect();
        let updating: BTreeSet<String> = classes
            .iter()
            .filter(|class| self.is_updating(class))
            .cloned()
            .collect();

        let survey = self.recent_survey().await;
        let describe_class = |class: String| {
            let assignment = self.store.assignment(&class);
            let lab = assignment
                .as_ref()
                .and_then(|assignment| self.definition(&assignment.lab).ok());
            let students = self.students(&class).into_iter();

            ClassLab {
                is_updating: updating.contains(&class),
                students: students
                    .map(|student| self.describe_student(&survey, student, lab.as_ref()))
                    .collect(),
                assignment,
                class,
            }
        };
        classes.into_iter().map(describe_class).collect()
    }

    /// Returns why the last work on a copy has failed, unless the cause was a host that is on again. A duplicate comes
    /// first, because it is unclear which of the two that work has used.
    fn current_problem(&self, survey: &Survey, student: &User) -> Option<ApiError> {
        let copy = self.store.copy(student.id);
        if let Some(name) = copy.and_then(|copy| survey.duplicate_name(student, &copy.lab)) {
            return Some(LabError::DuplicateInstance(name.to_owned()).into());
        }

        let is_host_off = survey.group_out_of_reach(&student.group).next().is_some();
        self.store
            .problem(student.id)
            .filter(|problem| is_host_off || !error::is_host_off(problem))
    }

    fn describe_student(&self, survey: &Survey, student: User, lab: Option<&LabDefinition>) -> LabStudent {
        let record = self.store.copy(student.id);
        let instances = survey.lab_instances(&student);

        let nodes = record.iter().flat_map(|record| &record.nodes);
        let silent_hosts: Vec<Uuid> = nodes
            .filter_map(|node| Some(survey.node_out_of_reach(&student, node)?.host))
            .collect();
        let hosts: BTreeSet<Uuid> = instances
            .iter()
            .map(|(host, _)| *host)
            .chain(silent_hosts.clone())
            .collect();

        let state = match lab {
            _ if !silent_hosts.is_empty() => LabCopyState::HostOff,
            Some(lab) => copy_state(survey, &student, lab),
            None => LabCopyState::Missing,
        };
        let lab_of_instances = instances.first().and_then(|(_, instance)| instance.spec.lab());

        LabStudent {
            user: student.id,
            lab: record
                .map(|record| record.lab)
                .or(lab_of_instances.map(str::to_owned)),
            state,
            hosts: hosts.into_iter().map(|host| survey.host_name(host)).collect(),
            activity: self.activities.current(student.id),
            problem: self.current_problem(survey, &student),
            results: self.store.results(student.id),
            user_name: student.spec.name,
            display_name: student.spec.display_name,
        }
    }
}

fn copy_state(survey: &Survey, student: &User, lab: &LabDefinition) -> LabCopyState {
    let instances = survey.copy(student, lab.name());
    let names = instances
        .iter()
        .map(|(_, instance)| node_name(student, &instance.spec.name));

    match names.filter(|name| lab.node(name).is_some()).count() {
        0 => LabCopyState::Missing,
        present if present < lab.nodes.len() => LabCopyState::Incomplete,
        _ => LabCopyState::Complete,
    }
}

fn describe_copy(survey: &Survey, student: &User, lab: &LabDefinition) -> Vec<LabInstance> {
    let existing = survey.copy(student, lab.name());
    let named =
        || (existing.iter()).map(|(_, instance)| (node_name(student, &instance.spec.name), *instance));

    let describe_node = |node: &Node| {
        if let Some((name, instance)) = named().find(|(name, _)| *name == node.name) {
            return describe_instance(name, instance, Some(node));
        }

        let out_of_reach = survey.node_out_of_reach(student, &node.name);
        LabInstance {
            node: node.name.clone(),
            id: out_of_reach.map(|entry| entry.id),
            state: out_of_reach.map_or(LabInstanceState::Missing, |_| LabInstanceState::HostOff),
            is_added: false,
            needs_restart: false,
            interfaces: node.describe().interfaces,
        }
    };

    let added = named().filter(|(name, _)| lab.node(name).is_none());
    let added = added.map(|(name, instance)| describe_instance(name, instance, None));
    lab.nodes.iter().map(describe_node).chain(added).collect()
}

/// `node` is absent for an instance that the student has added.
fn describe_instance(name: &str, instance: &Instance, node: Option<&Node>) -> LabInstance {
    let nics = requested_hardware(instance).hardware.nics;
    let needs_restart = nics.len() > instance.spec.networks.len();

    let describe_interface = |(position, nic): (usize, api::NicHardware)| {
        let defined = node.and_then(|node| node.interfaces.get(position));
        let defined = defined.filter(|defined| defined.network == nic.isolated_network);
        LabInterface {
            address: defined.and_then(super::definition::NodeInterface::address_text),
            network: nic.isolated_network,
            is_connected: !nic.disconnected,
        }
    };

    LabInstance {
        node: name.to_owned(),
        id: Some(instance.id),
        state: state_of(instance),
        is_added: node.is_none(),
        needs_restart,
        interfaces: nics.into_iter().enumerate().map(describe_interface).collect(),
    }
}

fn state_of(instance: &Instance) -> LabInstanceState {
    match instance.state {
        RunState::Failed => LabInstanceState::Failed,
        _ if !instance.wanted_running => LabInstanceState::Stopped,
        RunState::Running if instance.progress == Some(BootProgress::Ready) => LabInstanceState::Running,
        _ => LabInstanceState::Starting,
    }
}
