//! Creates instances. [`plan`] chooses their names and hosts, and is also the preview. One instance is then
//! [created](one) by one request, and several by a [batch](crate::batch).

mod plan;
mod survey;

use api::client::{ClientError, RequestContext};
use api::{BatchAction, BatchStep, ErrorCode, Instance, InstanceSpec, StartBatch};
use planner::placement::Policy;
use uuid::Uuid;

pub use self::plan::{PlanError, next_name, plan, plan_one, split_numbered_name};
pub use self::survey::{NamedInstance, Survey};
use crate::batch::{self, Hosts};

/// Attempts to choose a name and a host if other clients take them first.
const PLACEMENT_ATTEMPTS_MAX: u32 = 8;

/// Instances that differ only in their names, notes and hosts.
#[derive(Debug, Clone)]
pub struct NewInstances {
    /// The spec of each. Its name is the prefix for those that have none of their own.
    pub spec: InstanceSpec,
    pub instances: Vec<NewInstance>,
    /// The agent ID of the host that the user has chosen for all of them.
    pub host: Option<Uuid>,
    pub policy: Policy,
    /// The highest number that the prefix has ever had, so that no name is taken for that of a deleted instance.
    pub highest_number: u32,
    /// Whether they start once they are created. Otherwise they need no memory yet.
    pub start: bool,
}

impl NewInstances {
    /// Returns a request for instances with these names, on the hosts that the default policy chooses.
    pub fn named(spec: InstanceSpec, names: impl IntoIterator<Item = (Uuid, String)>) -> Self {
        let instances = names.into_iter().map(|(id, name)| NewInstance {
            id,
            name: Some(name),
            note: None,
        });

        Self {
            spec,
            instances: instances.collect(),
            host: None,
            policy: Policy::default(),
            highest_number: 0,
            start: true,
        }
    }
}

/// What one of [`NewInstances`] has for itself.
#[derive(Debug, Clone)]
pub struct NewInstance {
    /// If an instance has this ID already, it is from an earlier attempt, and keeps its name and its host.
    pub id: Uuid,
    /// Absent for the next free number.
    pub name: Option<String>,
    /// Replaces the note in the spec.
    pub note: Option<String>,
}

/// An instance with its name and its host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedInstance {
    pub id: Uuid,
    /// The host's agent ID.
    pub host: Uuid,
    pub spec: InstanceSpec,
}

impl PlannedInstance {
    /// Sends the request that creates the instance.
    pub async fn create(
        self,
        hosts: &impl Hosts,
        context: &RequestContext,
        start: bool,
    ) -> Result<Instance, ClientError> {
        batch::create(hosts, context, self.host, self.id, &self.spec, start).await
    }

    /// Returns the step of a batch that creates the instance.
    pub fn into_step(self, start: bool) -> BatchStep {
        BatchStep {
            machine: self.host,
            name: self.spec.name.clone(),
            action: BatchAction::Create {
                instance: self.id,
                spec: Box::new(self.spec),
                start,
            },
        }
    }
}

/// Returns the batch that creates all of the instances, or none.
pub fn all_or_none(instances: &[PlannedInstance], start: bool) -> StartBatch {
    let steps = instances.iter().map(|instance| instance.clone().into_step(start));

    StartBatch {
        steps: steps.collect(),
        all_or_none: true,
    }
}

/// Names and hosts that were chosen but then refused, because another client was faster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conflicts {
    pub names: Vec<String>,
    pub hosts: Vec<Uuid>,
}

/// Why an instance was not created, or is not known to be.
#[derive(Debug)]
pub enum CreateError {
    /// No request was sent.
    Plan(PlanError),
    /// The host with this agent ID has refused the instance, or has not answered.
    Host(Uuid, ClientError),
}

/// Creates the only instance of `request`, and returns it with the agent ID of its host.
///
/// `choose` is [`plan_one`] with the caller's survey, and `create` is [`PlannedInstance::create`] or a batch that begins
/// with that. The hosts have the final say: if one refuses a name or a place that the user has left open, the next is
/// tried.
pub async fn one<F: Future<Output = Result<Instance, ClientError>>>(
    request: &NewInstances,
    mut choose: impl FnMut(&Conflicts) -> Result<PlannedInstance, PlanError>,
    create: impl Fn(PlannedInstance) -> F,
) -> Result<(Uuid, Instance), CreateError> {
    let is_numbered = request.instances.iter().all(|instance| instance.name.is_none());
    let mut conflicts = Conflicts::default();
    let mut planned = choose(&conflicts).map_err(CreateError::Plan)?;

    let mut attempts = 0;
    loop {
        attempts += 1;
        let host = planned.host;
        let name = planned.spec.name.clone();
        let error = match create(planned).await {
            Ok(instance) => return Ok((host, instance)),
            Err(error) => error,
        };

        // After any other error the instance may exist, so that another attempt could create it twice.
        match error.to_api().code {
            ErrorCode::NameTaken if is_numbered => conflicts.names.push(name),
            ErrorCode::InsufficientMemory | ErrorCode::InsufficientDisk if request.host.is_none() => {
                conflicts.hosts.push(host);
            }
            _ => return Err(CreateError::Host(host, error)),
        }

        // The host's refusal has the present numbers, which the survey lacks.
        let next = (attempts < PLACEMENT_ATTEMPTS_MAX).then(|| choose(&conflicts));
        planned = next.and_then(Result::ok).ok_or(CreateError::Host(host, error))?;
    }
}
