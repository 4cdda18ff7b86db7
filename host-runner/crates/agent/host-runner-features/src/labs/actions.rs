//! What a student does with their copy.
//!
//! These actions have an administrator's rights: an owner cannot otherwise plug a cable back in, or add an interface to
//! a confined instance. So each touches only the student's lab instances, and only the lab's isolated networks.

use std::sync::Arc;

use api::{ApiError, HardwareConfig, Instance, LabAction, LabActivity, NetworkSpec, NicHardware};
use uuid::Uuid;

use super::copies::{ExistingInstances, check_reachable};
use super::definition::{INTERFACES_MAX, is_short_name};
use super::error::LabError;
use super::file::POOL_NETWORK;
use super::node_spec::{CopyBlueprint, added_node, node_name};
use super::placement::CopyPlacer;
use super::store::CopyRecord;
use super::survey::{Located, Survey};
use super::{LabManager, Participant, context};
use crate::sys::steady_clock::trusted_now;

/// Returns an instance's hardware with the changes that wait for its next start, and an entry for each NIC.
pub fn requested_hardware(instance: &Instance) -> HardwareConfig {
    let pending = instance.pending_hardware.as_deref().cloned();
    let mut config = pending.unwrap_or_else(|| instance.spec.hardware_config());

    config
        .hardware
        .nics
        .resize(config.networks.len(), NicHardware::default());
    config
}

fn find_node<'a>(survey: &'a Survey, participant: &Participant, node: &str) -> Result<Located<'a>, LabError> {
    let Participant { student, lab, .. } = participant;
    check_reachable(survey, student, &[node.to_owned()])?;

    let found = survey.node(student, lab.name(), node);
    found.ok_or_else(|| LabError::NoSuchNode(node.to_owned()))
}

impl LabManager {
    /// Performs an action, or starts one that takes long.
    pub async fn act(self: &Arc<Self>, student: Uuid, action: LabAction) -> Result<(), ApiError> {
        let participant = self.participant(student)?.ok_or(LabError::NotAssigned)?;
        if participant.student.has_expired(trusted_now()) {
            return Err(LabError::AccessEnded.into());
        }

        let activity = match action {
            LabAction::Check => LabActivity::Checking,
            _ => LabActivity::Building,
        };
        let claim = self.activities.claim(student, activity)?;

        if matches!(action, LabAction::Check | LabAction::Reset | LabAction::Complete) {
            let labs = Arc::clone(self);
            tokio::spawn(async move {
                claim
                    .run(labs.record_outcome(student, labs.perform(&participant, action)))
                    .await;
            });
            return Ok(());
        }

        let outcome = Box::pin(self.perform(&participant, action)).await;
        self.discard_survey();
        outcome
    }

    async fn perform(&self, participant: &Participant, action: LabAction) -> Result<(), ApiError> {
        Box::pin(self.restore_cables(&participant.student)).await?;

        match action {
            LabAction::Check => Box::pin(self.run_checks(participant)).await,
            LabAction::Reset => Box::pin(self.build_copy(participant, ExistingInstances::Replace)).await,
            LabAction::Complete => Box::pin(self.build_copy(participant, ExistingInstances::Keep)).await,
            LabAction::SetCable {
                node,
                interface,
                is_connected,
            } => {
                self.set_cable(participant, &node, interface as usize, is_connected)
                    .await
            }
            LabAction::AddInterface { node, network } => {
                self.add_interface(participant, &node, network).await
            }
            LabAction::AddInstance { node, like, network } => {
                Box::pin(self.add_instance(participant, &node, &like, &network)).await
            }
            LabAction::AddNetwork { network } => self.add_network(participant, network).await,
            LabAction::RemoveNetwork { network } => self.remove_network(participant, &network).await,
        }
    }

    async fn set_cable(
        &self,
        participant: &Participant,
        node: &str,
        interface: usize,
        is_connected: bool,
    ) -> Result<(), ApiError> {
        let survey = self.survey().await;
        let (host, instance) = find_node(&survey, participant, node)?;
        let mut config = requested_hardware(instance);

        // An administrator may have cut a student off from the pool network or the LAN on purpose.
        let nic = config.hardware.nics.get_mut(interface);
        let nic = nic.filter(|nic| nic.isolated_network.is_some());
        nic.ok_or_else(|| LabError::NoSuchInterface(node.to_owned()))?
            .disconnected = !is_connected;

        self.set_hardware(host, instance.id, &config).await
    }

    async fn add_interface(
        &self,
        participant: &Participant,
        node: &str,
        network: String,
    ) -> Result<(), ApiError> {
        check_network(participant, &self.copy_record(participant)?, &network)?;

        let survey = self.survey().await;
        let (host, instance) = find_node(&survey, participant, node)?;
        let mut config = requested_hardware(instance);
        if config.networks.len() >= INTERFACES_MAX {
            let message = format!("an instance has at most {INTERFACES_MAX} interfaces");
            return Err(ApiError::new(api::ErrorCode::OutOfRange, message));
        }

        config.networks.push(NetworkSpec::default());
        config.hardware.nics.push(NicHardware {
            isolated_network: Some(network),
            ..NicHardware::default()
        });
        self.set_hardware(host, instance.id, &config).await
    }

    pub(super) async fn set_hardware(
        &self,
        host: Uuid,
        instance: Uuid,
        config: &HardwareConfig,
    ) -> Result<(), ApiError> {
        self.client(host)?
            .set_hardware(&context(), instance, config)
            .await?;
        Ok(())
    }

    async fn add_instance(
        &self,
        participant: &Participant,
        name: &str,
        like: &str,
        network: &str,
    ) -> Result<(), ApiError> {
        let Participant {
            student,
            lab,
            assignment,
        } = participant;
        if !is_short_name(name) {
            return Err(LabError::InvalidName.into());
        }
        let like = lab
            .node(like)
            .ok_or_else(|| LabError::NoSuchNode(like.to_owned()))?;
        let mut record = self.copy_record(participant)?;
        check_network(participant, &record, network)?;

        let survey = self.survey().await;
        let instances = survey.copy(student, lab.name());
        let names = instances
            .iter()
            .map(|(_, instance)| node_name(student, &instance.spec.name));
        if names.filter(|name| lab.node(name).is_none()).count() >= assignment.extra_instances as usize {
            return Err(LabError::TooManyExtras {
                what: "instances",
                limit: assignment.extra_instances,
            }
            .into());
        }

        let spec = CopyBlueprint {
            lab,
            student,
            seed: record.seed,
        }
        .spec(&added_node(name, like, network));
        if lab.node(name).is_some() || survey.is_name_taken(&spec.name, &[]) {
            return Err(LabError::NameTaken(name.to_owned()).into());
        }

        // Deleted instances leave the list here, so that adding and deleting cannot make it grow.
        record.nodes.retain(|node| {
            let exists = survey.node(student, lab.name(), node).is_some();
            exists || lab.node(node).is_some() || survey.node_out_of_reach(student, node).is_some()
        });
        record.nodes.push(name.to_owned());
        self.store.set_copy(student.id, &record).await?;

        let home = instances.first().map(|(host, _)| *host);
        let hosts = CopyPlacer::new(&survey.snapshots)?.place(std::slice::from_ref(&spec), home)?;
        for host in hosts {
            self.prepare_image(&survey, host, &spec.image).await?;
            self.create_instance(host, Uuid::now_v7(), &spec).await?;
        }
        Ok(())
    }

    async fn add_network(&self, participant: &Participant, network: String) -> Result<(), ApiError> {
        let mut record = self.copy_record(participant)?;
        let limit = participant.assignment.extra_networks;

        if !is_short_name(&network) {
            return Err(LabError::InvalidName.into());
        }
        if network == POOL_NETWORK || check_network(participant, &record, &network).is_ok() {
            return Err(LabError::NameTaken(network).into());
        }
        if record.added_networks.len() >= limit as usize {
            return Err(LabError::TooManyExtras {
                what: "networks",
                limit,
            }
            .into());
        }

        record.added_networks.push(network);
        self.store.set_copy(participant.student.id, &record).await
    }

    async fn remove_network(&self, participant: &Participant, network: &str) -> Result<(), ApiError> {
        let Participant { student, lab, .. } = participant;
        let mut record = self.copy_record(participant)?;

        let survey = self.survey().await;
        check_reachable(&survey, student, &record.nodes)?;

        let instances = survey.copy(student, lab.name()).into_iter();
        let mut nics = instances.flat_map(|(_, instance)| requested_hardware(instance).hardware.nics);
        if nics.any(|nic| nic.isolated_network.as_deref() == Some(network)) {
            return Err(LabError::NetworkInUse(network.to_owned()).into());
        }

        record.added_networks.retain(|added| added != network);
        self.store.set_copy(student.id, &record).await
    }

    /// Returns the record of a student's copy of their class's lab, which exists once that has been built.
    fn copy_record(&self, Participant { student, lab, .. }: &Participant) -> Result<CopyRecord, LabError> {
        let record = self
            .store
            .copy(student.id)
            .filter(|record| record.lab == lab.name());
        let first_node = || {
            lab.nodes
                .first()
                .map(|node| node.name.clone())
                .unwrap_or_default()
        };
        record.ok_or_else(|| LabError::NoSuchNode(first_node()))
    }
}

fn check_network(participant: &Participant, record: &CopyRecord, network: &str) -> Result<(), LabError> {
    if participant.lab.has_network(network) || record.added_networks.iter().any(|added| added == network) {
        return Ok(());
    }
    Err(LabError::NoSuchNetwork(network.to_owned()))
}
