//! Creates and deletes one student's copy of a lab.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{
    ApiError, CreateInstance, DownloadImage, DownloadStep, ErrorCode, Image, InstanceSpec, Quota, SetUsers,
    StopInstance, User, UserSpec,
};
use futures::future::try_join_all;
use uuid::Uuid;

use super::error::LabError;
use super::node_spec::CopyBlueprint;
use super::placement::{CopyPlacer, without_instances};
use super::store::CopyRecord;
use super::survey::{Located, Survey, images_named};
use super::{LabManager, Participant, context, quota, wait_for};
use crate::images::tiny;
use crate::sys::steady_clock::trusted_now;
use crate::users::quota::Earmark;

const DELETION_TIMEOUT: Duration = Duration::from_secs(120);
const IMAGE_BUILD_TIMEOUT: Duration = Duration::from_secs(600);

/// What happens to the instances that a student has of the lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExistingInstances {
    Keep,
    Replace,
}

/// What it takes to give a student a complete copy.
#[derive(Debug)]
pub struct CopyChanges<'a> {
    pub deleted: Vec<Located<'a>>,
    pub created: Vec<InstanceSpec>,
    /// A host that has part of the copy.
    pub home: Option<Uuid>,
    record: CopyRecord,
}

impl CopyChanges<'_> {
    pub fn deleted_ids(&self) -> Vec<Uuid> {
        self.deleted.iter().map(|(_, instance)| instance.id).collect()
    }
}

/// Fails if one of these nodes is on a host that is off, where it can neither be deleted nor give up its name.
pub fn check_reachable(survey: &Survey, student: &User, nodes: &[String]) -> Result<(), LabError> {
    let out_of_reach = nodes
        .iter()
        .find(|node| survey.node_out_of_reach(student, node).is_some());
    out_of_reach.map_or(Ok(()), |node| Err(LabError::HostOff(node.clone())))
}

impl LabManager {
    /// Decides how to complete or replace a student's copy.
    pub(super) fn plan_copy<'a>(
        &self,
        survey: &'a Survey,
        Participant {
            student,
            lab,
            assignment,
        }: &Participant,
        existing: ExistingInstances,
    ) -> Result<CopyChanges<'a>, LabError> {
        let earlier = self.store.copy(student.id).unwrap_or_default();
        check_reachable(survey, student, &earlier.nodes)?;

        let kept = match existing {
            ExistingInstances::Keep => survey.copy(student, lab.name()),
            ExistingInstances::Replace => Vec::new(),
        };
        let mut deleted = survey.lab_instances(student);

        // Once the student has this lab, an instance of another was restored from the recycle bin on purpose.
        let is_same_lab = earlier.lab == lab.name();
        deleted.retain(|(_, instance)| !is_same_lab || instance.spec.lab() == Some(lab.name()));
        deleted.retain(|(_, instance)| !kept.iter().any(|(_, other)| other.id == instance.id));

        let allowance = quota::allowance(lab, assignment.extra_instances);
        let grant = Some(quota::grant(student.spec.quota, earlier.grant, allowance));
        let mut record = if kept.is_empty() || !is_same_lab {
            CopyRecord {
                lab: lab.name().to_owned(),
                seed: Uuid::from_u128(rand::random()),
                grant,
                ..CopyRecord::default()
            }
        } else {
            CopyRecord { grant, ..earlier }
        };
        record.class.clone_from(&student.spec.class);
        record.nodes.retain(|name| lab.node(name).is_none());
        record
            .nodes
            .extend(lab.nodes.iter().map(|node| node.name.clone()));

        let blueprint = CopyBlueprint {
            lab,
            student,
            seed: record.seed,
        };
        let mut created: Vec<InstanceSpec> = lab.nodes.iter().map(|node| blueprint.spec(node)).collect();
        created.retain(|spec| !kept.iter().any(|(_, instance)| instance.spec.name == spec.name));

        // A copy that is reset stays where it is. Otherwise a class's simultaneous resets would all choose one host.
        let home = survey.copy(student, lab.name()).first().map(|(host, _)| *host);
        let changes = CopyChanges {
            deleted,
            created,
            home,
            record,
        };

        let freed = changes.deleted_ids();
        let clash = changes
            .created
            .iter()
            .find(|spec| survey.is_name_taken(&spec.name, &freed));
        if let Some(spec) = clash {
            return Err(LabError::NameTaken(spec.name.clone()));
        }
        Ok(changes)
    }

    /// Gives a student a complete copy.
    pub(super) async fn build_copy(
        &self,
        participant: &Participant,
        existing: ExistingInstances,
    ) -> Result<(), ApiError> {
        let student = &participant.student;
        let survey = self.survey().await;
        let changes = self.plan_copy(&survey, participant, existing)?;

        // Nothing is deleted unless its replacement has a place and an image.
        let remaining = without_instances(&survey.snapshots, &changes.deleted_ids());
        let hosts = CopyPlacer::new(&remaining)?.place(&changes.created, changes.home)?;
        let placed: Vec<(Uuid, &InstanceSpec)> = hosts.into_iter().zip(&changes.created).collect();

        let images: BTreeSet<(Uuid, &str)> = placed
            .iter()
            .map(|(host, spec)| (*host, spec.image.as_str()))
            .collect();
        for (host, image) in images {
            self.prepare_image(&survey, host, image).await?;
        }

        self.delete_instances(&changes.deleted).await?;

        self.store.set_copy(student.id, Some(&changes.record)).await?;
        if let Some(grant) = changes.record.grant {
            self.set_quota(student.id, grant.raised).await?;
        }

        for (host, spec) in placed {
            self.create_instance(host, spec).await?;
        }
        Ok(())
    }

    /// Returns the part of the quota of a group's owner that is for their lab, if they have one.
    pub async fn earmark(&self, group: &str) -> Option<Earmark> {
        let student = self.users.registry.filter(|user| user.group == group).pop()?;
        let record = self.store.copy(student.id)?;

        let survey = self.survey().await;
        let reported = survey.lab_instances(&student).into_iter();
        let out_of_reach = (record.nodes.iter()).filter_map(|node| survey.node_out_of_reach(&student, node));

        Some(Earmark {
            instances: reported
                .map(|(_, instance)| instance.id)
                .chain(out_of_reach.map(|entry| entry.id))
                .collect(),
            remainder: quota::without_grant(student.spec.quota, record.grant),
        })
    }

    /// Deletes a student's instances of any lab, and takes back the quota for them.
    pub(super) async fn remove_copy(&self, student: &User) -> Result<(), ApiError> {
        let survey = self.survey().await;
        let record = self.store.copy(student.id).unwrap_or_default();

        self.delete_instances(&survey.lab_instances(student)).await?;
        check_reachable(&survey, student, &record.nodes)?;

        self.set_quota(student.id, quota::without_grant(student.spec.quota, record.grant))
            .await?;
        self.store.set_copy(student.id, None).await
    }

    pub(super) async fn create_instance(&self, host: Uuid, spec: &InstanceSpec) -> Result<(), ApiError> {
        let request = CreateInstance {
            generation: 1,
            spec: spec.clone(),
            start: true,
        };

        self.client(host)?
            .create(&context(), Uuid::now_v7(), &request)
            .await?;
        Ok(())
    }

    /// Moves instances to the recycle bin, and waits until their names and their share of the quota are free.
    async fn delete_instances(&self, instances: &[Located<'_>]) -> Result<(), ApiError> {
        let mut deletions = Vec::new();
        for (host, instance) in instances {
            deletions.push(self.delete_instance(*host, instance.id));
        }
        try_join_all(deletions).await.map(drop)
    }

    async fn delete_instance(&self, host: Uuid, id: Uuid) -> Result<(), ApiError> {
        let client = &self.client(host)?;

        // A guest that a student has broken may ignore the power button.
        let _may_be_stopped = client.stop(&context(), id, &StopInstance::force()).await;
        match client.delete(&context(), id).await.map_err(ApiError::from) {
            Err(error) if error.code != ErrorCode::InstanceNotFound => return Err(error),
            _ => {}
        }

        wait_for("an instance to be deleted", DELETION_TIMEOUT, || async move {
            match client.instance(&context(), id).await.map_err(ApiError::from) {
                Err(error) if error.code == ErrorCode::InstanceNotFound => Ok(Some(())),
                found => found.map(|_| None),
            }
        })
        .await
    }

    async fn set_quota(&self, student: Uuid, quota: Quota) -> Result<(), ApiError> {
        // The user is read again, so that a change of their end date or role during the work is not undone.
        let spec = self.user(student)?.spec;
        if spec.quota == quota {
            return Ok(());
        }

        let request = SetUsers {
            users: vec![UserSpec { quota, ..spec }],
            update_existing: true,
        };
        self.users.registry.save(request, trusted_now())?;
        self.users.announce().await;
        Ok(())
    }

    /// Makes sure that the image which a host would use can run a lab's scripts. An earlier release's Tiny Linux
    /// cannot, and is built anew.
    pub(super) async fn prepare_image(
        &self,
        survey: &Survey,
        host: Uuid,
        name: &str,
    ) -> Result<(), ApiError> {
        if !has_unfit_image(survey, host, name) {
            return Ok(());
        }

        if name == tiny::NAME {
            let client = self.client(host)?;
            client
                .download_image(&context(), name, &DownloadImage::default())
                .await?;
            self.wait_for_image(host, name, IMAGE_BUILD_TIMEOUT).await?;

            let images = client.images(&context()).await?;
            if images.iter().any(|image| image.name == name && is_fit(image)) {
                return Ok(());
            }
        }
        Err(LabError::UnfitImage(name.to_owned()).into())
    }

    /// Waits until a host has finished building or saving an image.
    pub(super) async fn wait_for_image(
        &self,
        host: Uuid,
        name: &str,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        let client = &self.client(host)?;

        wait_for(&format!("the image {name}"), timeout, || async move {
            let mut downloads = client.snapshot(&context()).await?.downloads.into_iter();
            match downloads.find(|download| download.image == name) {
                None => Ok(Some(())),
                Some(download) if download.step == DownloadStep::Failed => Err(download
                    .problem
                    .unwrap_or_else(|| LabError::UnfitImage(download.image).into())),
                Some(_) => Ok(None),
            }
        })
        .await
    }
}

/// An image with a boot loader gets a lab's script from cloud-init, and its checks through `qemu-guest-agent`.
fn is_fit(image: &Image) -> bool {
    !image.has_kernel || image.has_lab_agent
}

/// Returns whether the host has, or would copy, a version of the image that is unfit for labs.
pub fn has_unfit_image(survey: &Survey, host: Uuid, name: &str) -> bool {
    images_named(&survey.snapshots, host, name).any(|image| !is_fit(image))
}
