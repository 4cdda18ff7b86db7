//! Stack commands. Each is sent to one host, which places all roles and propagates the change to the others.

use std::collections::BTreeSet;

use api::client::{Client, ClientError, RequestContext};
use api::{CloudInitSettings, ErrorCode, Role, SetStack, StackPlan, StackTemplate};
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::contract::DefaultLogin;
use crate::error::AppError;
use crate::ssh::default_login::{local_login, local_time_zone};

/// Maximum number of retries if a stack name turns out to be taken by a group.
const NAME_CONFLICTS_MAX: usize = 10;

/// Returns the name that a new stack would get, and the placement of its members.
pub(crate) async fn plan(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    template: StackTemplate,
) -> Result<StackPlan, AppError> {
    // The login does not affect the plan. Use a placeholder, so that a preview never generates an SSH key.
    let login = CloudInitSettings {
        user: "admin".to_owned(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: None,
    };
    let client = app.hosts().client(host)?;
    let plan = plan_with_free_name(&client, context, &SetStack::new(template, login)).await;
    plan.map_err(|err| app.agent_error(host, err))
}

/// Creates and starts a stack whose members the local user can log in to.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    template: StackTemplate,
) -> Result<StackPlan, AppError> {
    let DefaultLogin { user, ssh_keys } = local_login(app).await?;
    let login = CloudInitSettings {
        user,
        ssh_keys,
        time_zone: local_time_zone(),
        user_data: None,
    };
    let (client, request) = (app.hosts().client(host)?, SetStack::new(template, login));
    let started = async {
        let plan = plan_with_free_name(&client, context, &request).await?;
        client.set_stack(context, &plan.name, &request).await
    };
    started.await.map_err(|err| app.agent_error(host, err))
}

/// Plans the stack under the first free name: the template's name, then `NAME2` and so on. A dash would make
/// the suffix look like a member's number.
async fn plan_with_free_name(
    client: &Client,
    context: &RequestContext,
    request: &SetStack,
) -> Result<StackPlan, ClientError> {
    let roles = list_roles(client, context).await?;
    let stacks: BTreeSet<String> = roles.into_iter().map(|role| role.stack).collect();
    let base_name = &request.template.name;
    let (mut number, mut conflicts) = (0_u32, 0);
    loop {
        number += 1;
        let name = match number {
            1 => base_name.clone(),
            _ => format!("{base_name}{number}"),
        };
        if stacks.contains(&name) {
            continue;
        }
        match client.plan_stack(context, &name, request).await {
            Err(ClientError::Refused { error, .. })
                if error.code == ErrorCode::NameTaken && conflicts < NAME_CONFLICTS_MAX =>
            {
                conflicts += 1;
            }
            outcome => return outcome,
        }
    }
}

async fn list_roles(client: &Client, context: &RequestContext) -> Result<Vec<Role>, ClientError> {
    let services = client.services(context).await?.into_iter();
    Ok(services.filter_map(|service| service.spec.role).collect())
}

/// Returns a stack's roles, including their passwords.
pub(crate) async fn secrets(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    stack: &str,
) -> Result<Vec<Role>, AppError> {
    let roles = list_roles(&app.hosts().client(host)?, context).await;
    let mut roles = roles.map_err(|err| app.agent_error(host, err))?;
    roles.retain(|role| role.stack == stack);
    Ok(roles)
}

/// Returns a kubeconfig for a Kubernetes stack, which connects to `server`.
pub(crate) async fn kubeconfig(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    stack: &str,
    server: &str,
) -> Result<String, AppError> {
    let services = app.hosts().client(host)?.services(context).await;
    let services = services.map_err(|err| app.agent_error(host, err))?;
    let specs = services.iter().map(|service| &service.spec);
    Ok(catalogue::kubeconfig::issue(stack, specs, server, clock::now())?)
}
