//! Creates and deletes students' copies of a lab.
//!
//! A survey of the hosts, and a write of the users or the records, costs more the larger the pool is. So each step is
//! taken for all students together, and one whose step has failed is left out of the later ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::{
    ApiError, CreateInstance, DownloadImage, DownloadStep, ErrorCode, Image, InstanceSpec, StopInstance, User,
};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::error::LabError;
use super::node_spec::CopyBlueprint;
use super::placement::{CopyPlacer, without_instances};
use super::store::CopyRecord;
use super::survey::{Located, Survey, images_named};
use super::{Failures, LabManager, Participant, context, quota, wait_for};
use crate::images::tiny;
use crate::users::quota::Earmark;

/// As many requests as a client sends to one host at a time.
const CONCURRENT_STEPS_MAX: usize = 4;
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

/// A student's copy whose new instances have their hosts.
#[derive(Debug)]
struct PlacedCopy<'a> {
    participant: &'a Participant,
    changes: CopyChanges<'a>,
    hosts: Vec<Uuid>,
}

impl PlacedCopy<'_> {
    fn student(&self) -> Uuid {
        self.participant.student.id
    }

    fn new_instances(&self) -> impl Iterator<Item = (Uuid, &InstanceSpec)> {
        self.hosts.iter().copied().zip(&self.changes.created)
    }
}

/// Yields the IDs of new instances.
#[derive(Debug, Clone, Copy)]
pub struct IdSource([Uuid; 2]);

impl IdSource {
    pub fn random() -> Self {
        Self([Uuid::now_v7(), Uuid::nil()])
    }

    /// Yields the same IDs when `host` resumes the update, because a create that was cut short still holds the name
    /// for its ID. Another host gets other IDs: it may be unable to see what the first has created.
    pub fn resumable(update: Uuid, host: Uuid) -> Self {
        Self([update, host])
    }

    fn id_of(self, name: &str) -> Uuid {
        let [first, second] = self.0;
        let digest = Sha256::new()
            .chain_update(first)
            .chain_update(second)
            .chain_update(name)
            .finalize();

        uuid::Builder::from_custom_bytes(std::array::from_fn(|index| digest[index])).into_uuid()
    }
}

/// Work for the student with this ID.
type Step<'a> = (Uuid, BoxFuture<'a, Result<(), ApiError>>);

async fn run_steps(steps: Vec<Step<'_>>) -> Failures {
    let mut attempts = Vec::new();
    for (student, step) in steps {
        attempts.push(async move { Some((student, step.await.err()?)) }.boxed());
    }

    let attempts = futures::stream::iter(attempts).buffer_unordered(CONCURRENT_STEPS_MAX);
    attempts.collect::<Vec<_>>().await.into_iter().flatten().collect()
}

/// Returns the failures of students who have shared one step.
fn shared_outcome(students: impl Iterator<Item = Uuid>, outcome: &Result<(), ApiError>) -> Failures {
    let failure = |student| Some((student, outcome.clone().err()?));
    students.filter_map(failure).collect()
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
        Participant { student, lab, .. }: &Participant,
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

        let mut record = if kept.is_empty() || !is_same_lab {
            CopyRecord {
                lab: lab.name().to_owned(),
                seed: Uuid::from_u128(rand::random()),
                earlier_check: self
                    .store
                    .result(student.id, lab.name())
                    .map(|result| result.checked_at),
                grant: earlier.grant,
                ..CopyRecord::default()
            }
        } else {
            earlier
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
        let built = self.build_copies(std::slice::from_ref(participant), existing, IdSource::random());
        built.await.into_values().next().map_or(Ok(()), Err)
    }

    /// Gives each student a complete copy.
    pub(super) async fn build_copies(
        &self,
        participants: &[Participant],
        existing: ExistingInstances,
        ids: IdSource,
    ) -> Failures {
        let survey = self.survey().await;

        // Nothing is deleted unless its replacement has a place and an image.
        let (mut copies, mut failures) = self.place_copies(&survey, participants, existing);
        failures.extend(self.prepare_images(&survey, &copies).await);
        copies.retain(|copy| !failures.contains_key(&copy.student()));

        let deleted = copies
            .iter()
            .map(|copy| (copy.student(), copy.changes.deleted.clone()));
        let deleted: Vec<_> = deleted.collect();
        failures.extend(self.delete_instances(&deleted).await);
        copies.retain(|copy| !failures.contains_key(&copy.student()));

        let granted = self.grant_quotas(&copies).await;
        failures.extend(shared_outcome(copies.iter().map(PlacedCopy::student), &granted));
        copies.retain(|copy| !failures.contains_key(&copy.student()));

        let creations = copies
            .iter()
            .map(|copy| (copy.student(), self.create_copy(copy, ids).boxed()));
        let creations = creations.collect();
        failures.extend(run_steps(creations).await);
        failures
    }

    /// Plans the copies, and places them on one model of the pool, so that each placement sees the earlier ones.
    fn place_copies<'a>(
        &self,
        survey: &'a Survey,
        participants: &'a [Participant],
        existing: ExistingInstances,
    ) -> (Vec<PlacedCopy<'a>>, Failures) {
        let mut failures = Failures::new();

        let mut plans = Vec::new();
        for participant in participants {
            match self.plan_copy(survey, participant, existing) {
                Ok(changes) => plans.push((participant, changes)),
                Err(error) => failures.extend([(participant.student.id, error.into())]),
            }
        }

        let deleted: Vec<Uuid> = plans
            .iter()
            .flat_map(|(_, changes)| changes.deleted_ids())
            .collect();
        let remaining = without_instances(&survey.snapshots, &deleted);
        let mut placer = CopyPlacer::new(&remaining);

        let mut copies = Vec::new();
        for (participant, changes) in plans {
            let placer = placer.as_mut().map_err(|error| error.clone());
            match placer.and_then(|placer| placer.place(&changes.created, changes.home)) {
                Ok(hosts) => copies.push(PlacedCopy {
                    participant,
                    changes,
                    hosts,
                }),
                Err(error) => failures.extend([(participant.student.id, error)]),
            }
        }
        (copies, failures)
    }

    async fn prepare_images(&self, survey: &Survey, copies: &[PlacedCopy<'_>]) -> Failures {
        let mut students_by_image = BTreeMap::<(Uuid, &str), BTreeSet<Uuid>>::new();
        for copy in copies {
            for (host, spec) in copy.new_instances() {
                students_by_image
                    .entry((host, &spec.image))
                    .or_default()
                    .insert(copy.student());
            }
        }

        let mut failures = Failures::new();
        for ((host, image), students) in students_by_image {
            let prepared = self.prepare_image(survey, host, image).await;
            failures.extend(shared_outcome(students.into_iter(), &prepared));
        }
        failures
    }

    /// Records the copies, and then raises the quotas. A failure in between leaves a grant that was never applied,
    /// which is not taken back either.
    async fn grant_quotas(&self, copies: &[PlacedCopy<'_>]) -> Result<(), ApiError> {
        let mut records = Vec::new();
        let mut quotas = Vec::new();
        for copy in copies {
            // Read again, because an administrator may have changed or removed the student since the plan.
            let Ok(student) = self.user(copy.student()) else {
                continue;
            };

            let Participant { lab, assignment, .. } = copy.participant;
            let allowance = quota::allowance(lab, assignment.extra_instances);
            let grant = quota::grant(student.spec.quota, copy.changes.record.grant, allowance);

            let record = CopyRecord {
                grant: Some(grant),
                ..copy.changes.record.clone()
            };
            records.push((student.id, Some(record)));
            quotas.push((student.id, grant.raised));
        }

        self.store.set_copies(&records).await?;
        self.users.set_quotas(&quotas).await
    }

    async fn create_copy(&self, copy: &PlacedCopy<'_>, ids: IdSource) -> Result<(), ApiError> {
        // A teacher who changes their mind need not wait for the rest of the class.
        let class = self.user(copy.student())?.spec.class;
        let assignment = class.and_then(|class| self.store.assignment(&class));
        if assignment.is_none_or(|assignment| assignment.lab != copy.participant.assignment.lab) {
            return Ok(());
        }

        for (host, spec) in copy.hosts.iter().zip(&copy.changes.created) {
            self.create_instance(*host, ids.id_of(&spec.name), spec).await?;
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

    /// Deletes the students' instances of any lab, and takes back the quotas for them.
    pub(super) async fn remove_copies(&self, students: &[User]) -> Failures {
        let survey = self.survey().await;
        let instances = students
            .iter()
            .map(|student| (student.id, survey.lab_instances(student)));
        let instances: Vec<_> = instances.collect();
        let mut failures = self.delete_instances(&instances).await;

        let mut removed = Vec::new();
        for student in students {
            let record = self.store.copy(student.id).unwrap_or_default();
            if let Err(error) = check_reachable(&survey, student, &record.nodes) {
                failures.entry(student.id).or_insert_with(|| error.into());
            }
            if !failures.contains_key(&student.id) {
                removed.push(student.id);
            }
        }

        let revoked = self.revoke_quotas(&removed).await;
        failures.extend(shared_outcome(removed.into_iter(), &revoked));
        failures
    }

    /// Lowers the quotas, and then forgets the copies, whose records say by how much.
    async fn revoke_quotas(&self, students: &[Uuid]) -> Result<(), ApiError> {
        let without_lab = |student: &Uuid| {
            let current = self.user(*student).ok()?.spec.quota;
            Some((
                *student,
                quota::without_grant(current, self.store.copy(*student)?.grant),
            ))
        };
        let quotas: Vec<_> = students.iter().filter_map(without_lab).collect();
        self.users.set_quotas(&quotas).await?;

        let records: Vec<_> = students.iter().map(|student| (*student, None)).collect();
        self.store.set_copies(&records).await
    }

    pub(super) async fn create_instance(
        &self,
        host: Uuid,
        id: Uuid,
        spec: &InstanceSpec,
    ) -> Result<(), ApiError> {
        let request = CreateInstance {
            generation: 1,
            spec: spec.clone(),
            start: true,
        };

        self.client(host)?.create(&context(), id, &request).await?;
        Ok(())
    }

    /// Moves each student's instances to the recycle bin, and waits until their names and their share of the quota are
    /// free. All are asked first, so that they go at the same time.
    async fn delete_instances(&self, instances: &[(Uuid, Vec<Located<'_>>)]) -> Failures {
        let mut requests: Vec<Step<'_>> = Vec::new();
        let mut waits: Vec<Step<'_>> = Vec::new();
        for (student, instances) in instances {
            for (host, instance) in instances {
                requests.push((*student, self.request_deletion(*host, instance.id).boxed()));
                waits.push((*student, self.wait_for_deletion(*host, instance.id).boxed()));
            }
        }

        let mut failures = run_steps(requests).await;
        waits.retain(|(student, _)| !failures.contains_key(student));
        failures.extend(run_steps(waits).await);
        failures
    }

    async fn request_deletion(&self, host: Uuid, id: Uuid) -> Result<(), ApiError> {
        let client = &self.client(host)?;

        // A guest that a student has broken may ignore the power button.
        let _may_be_stopped = client.stop(&context(), id, &StopInstance::force()).await;
        match client.delete(&context(), id).await.map_err(ApiError::from) {
            Err(error) if error.code != ErrorCode::InstanceNotFound => Err(error),
            _ => Ok(()),
        }
    }

    async fn wait_for_deletion(&self, host: Uuid, id: Uuid) -> Result<(), ApiError> {
        let client = &self.client(host)?;

        wait_for("an instance to be deleted", DELETION_TIMEOUT, || async move {
            match client.instance(&context(), id).await.map_err(ApiError::from) {
                Err(error) if error.code == ErrorCode::InstanceNotFound => Ok(Some(())),
                found => found.map(|_| None),
            }
        })
        .await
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_host_resuming_the_same_update_repeats_an_id() {
        let [one, other] = [1, 2].map(Uuid::from_u128);
        let id = |update, host, name| IdSource::resumable(update, host).id_of(name);
        let first = id(one, one, "mei-pc");

        assert_eq!(id(one, one, "mei-pc"), first);
        for different in [
            id(other, one, "mei-pc"),
            id(one, other, "mei-pc"),
            id(one, one, "ada-pc"),
        ] {
            assert_ne!(different, first);
        }
        assert_ne!(
            IdSource::random().id_of("mei-pc"),
            IdSource::random().id_of("mei-pc")
        );
    }
}
