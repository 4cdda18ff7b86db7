//! Creates an instance with [`pool_ops::create`], from what the pool view knows.

use api::client::{ClientError, RequestContext};
use api::{Instance, InstanceSpec};
use pool_ops::create::{
    self, Conflicts, CreateError, NewInstance, NewInstances, PlanError, PlannedInstance, Survey, plan_one,
};
use uuid::Uuid;

use super::names;
use crate::app::App;
use crate::clock;
use crate::cluster::power;
use crate::cluster::scheduling::placement_policy;
use crate::contract::InstanceRequest;
use crate::error::AppError;
use crate::pool::HistoryDepth;
use crate::ssh::default_login;

/// Returns the pool as the preview of a drag sees it.
pub(crate) fn survey(app: &App) -> Survey {
    app.pool().read(|view| {
        let infos = view.hosts().filter_map(|host| host.info.as_ref());

        Survey {
            inventory: view.inventory(clock::now(), HistoryDepth::LastHour),
            host_ids: view.host_ids_by_agent(),
            networked: infos
                .filter(|info| info.links.is_some())
                .map(|info| info.id)
                .collect(),
            names: names::known(view).collect(),
        }
    })
}

/// Returns the request for `instances`. Those without a name are numbered after `prefix`.
pub(super) async fn new_instances(
    app: &App,
    spec: &InstanceSpec,
    prefix: &str,
    instances: Vec<NewInstance>,
) -> Result<NewInstances, AppError> {
    Ok(NewInstances {
        spec: InstanceSpec {
            name: prefix.to_owned(),
            ..spec.clone()
        },
        instances,
        host: None,
        policy: placement_policy(app).await?,
        highest_number: app.pool().read(|view| view.highest_name_suffix(prefix)),
        start: true,
    })
}

/// Creates and starts an instance on `host`, or on the best host if none is given.
pub(crate) async fn create(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    host: Option<Uuid>,
    request: &InstanceRequest,
) -> Result<Instance, AppError> {
    let send = |planned: PlannedInstance| planned.create(app, context, true);
    create_with(app, context, id, host, request, send).await
}

/// Chooses an instance's name and host, and has `send` create it there.
///
/// Idempotent for the same ID, even if the first attempt got no response, because its name and host are remembered.
pub(super) async fn create_with<F: Future<Output = Result<Instance, ClientError>>>(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    host: Option<Uuid>,
    request: &InstanceRequest,
    send: impl Fn(PlannedInstance) -> F,
) -> Result<Instance, AppError> {
    let request = &default_login::apply(app, request).await?;
    let instance = NewInstance {
        id,
        name: request.name().map(str::to_owned),
        note: None,
    };
    let new = NewInstances {
        host: host.map(|host| app.agent_of_host(host)).transpose()?,
        ..new_instances(app, &request.spec, &request.name_prefix, vec![instance]).await?
    };
    let choose = |conflicts: &Conflicts| {
        let plan = |avoided: &Conflicts| plan_one(&survey(app), &new, avoided);
        app.pending_creates()
            .get_or_choose(id, request, host, conflicts, plan)
    };

    // The choice is remembered, so the host that is woken is the one that gets the request.
    let first = choose(&Conflicts::default())?;
    power::ensure_awake(app, app.host_of_agent(first.host)?).await?;

    app.recorder().track_request(id, context.request_id());
    match Box::pin(create::one(&new, choose, send)).await {
        Ok((agent, instance)) => {
            app.add_created_instance(app.host_of_agent(agent)?, &instance)
                .await;
            app.pending_creates().remove(id);
            Ok(instance)
        }
        Err(CreateError::Host(agent, err)) => {
            // Without an answer the instance may exist, so a retry must send the same request to the same host.
            if matches!(err, ClientError::Refused { .. }) {
                app.pending_creates().remove(id);
            }
            Err(app.error_of_agent(agent, err))
        }
        Err(CreateError::Plan(error)) => Err(error.into()),
    }
}

impl From<PlanError> for AppError {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::NoHost { refusals, .. } => Self::NoHostFits { refusals },
            PlanError::Rule { host, refusal, .. } => Self::NoHostFits {
                refusals: vec![(host, *refusal)],
            },
            other => Self::Unplanned(other.to_api()),
        }
    }
}
