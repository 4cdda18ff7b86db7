//! `stack`: prints templates, and applies, inspects and deletes the pool's stacks.

use std::collections::BTreeMap;
use std::process::ExitCode;

use api::{ApiError, ClusterConfig, ErrorCode, HostInfo, Role, SetStack, StackPlan};
use catalogue::stacks;
use ssh_client::{SshOptions, default_login};

use super::client::{AgentClient, RequestError};
use super::output::print_json;
use super::service::FILE_BYTES_MAX;
use super::table::{Align, Table};
use super::{CommandError, print_notice, text_file};
use crate::args::{CommonArgs, PoolQueryArgs, StackApplyArgs, StackCommand, StackNameArgs};

/// Runs a `stack` subcommand.
pub async fn run(common: &CommonArgs, command: StackCommand) -> Result<ExitCode, CommandError> {
    match command {
        StackCommand::Template(args) => {
            super::print(stacks::built_in_text(&args.name).unwrap_or_default().trim_end())?;
        }
        StackCommand::Apply(args) => apply(common, args).await?,
        StackCommand::List(args) => list(common, &args).await?,
        StackCommand::Secrets { stack, output } => print_secrets(common, &stack, output.json).await?,
        StackCommand::Kubeconfig(args) => super::kubeconfig::run(common, args).await?,
        StackCommand::Delete(args) => delete(common, &args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn apply(common: &CommonArgs, args: StackApplyArgs) -> Result<(), CommandError> {
    let text = text_file::read(&args.file, FILE_BYTES_MAX).map_err(RequestError::File)?;
    let mut file = stacks::TemplateFile::parse(&text).map_err(RequestError::InvalidTemplate)?;
    for (name, value) in &args.parameters {
        let unknown =
            |error: stacks::UnknownParameter| ApiError::new(ErrorCode::InvalidName, error.to_string());
        file.set(name, value)
            .map_err(unknown)
            .map_err(RequestError::Failed)?;
    }
    let template = file.into_template();
    let agent = AgentClient::connect(common, &args.target).await?;
    let options = SshOptions::from_environment();
    let login = default_login(&options.home.clone().unwrap_or_default(), &options).await;
    let name = args.name.unwrap_or_else(|| template.name.clone());
    let mut request = SetStack::new(template, login.map_err(RequestError::Login)?);

    let preview = agent.client.plan_stack(&agent.context, &name, &request).await;
    let mut plan = preview.map_err(|err| agent.wrap_error(err))?;
    if !args.dry_run {
        if !plan.ends.is_empty() {
            let action = format!(
                "delete the roles that the template lacks, with their members: {}",
                plan.ends.join(", ")
            );
            super::output::confirm(args.confirm, &action)?;
            request.delete_roles.clone_from(&plan.ends);
        }
        let applied = agent.client.set_stack(&agent.context, &name, &request).await;
        plan = applied.map_err(|err| agent.wrap_error(err))?;
    }

    if !plan.members.is_empty() {
        let (host, pool) = tokio::join!(
            agent.client.host(&agent.context),
            agent.client.pool(&agent.context)
        );
        super::print(&format_table(&plan, host.ok().as_ref(), pool.ok().as_ref()))?;
    }
    let outcome = if args.dry_run {
        "would be deleted"
    } else {
        "is being deleted"
    };
    for role in &plan.ends {
        print_notice(&format!(
            "role {role} {outcome} because it is not in the template"
        ));
    }
    print_notice(&match (plan.is_unchanged, args.dry_run) {
        (true, _) => format!("stack {name} is up to date"),
        (false, true) => format!("stack {name} differs from the template; nothing was changed (dry run)"),
        (false, false) => {
            format!("applying stack {name}; follow the progress with `millpondctl service list`")
        }
    });
    Ok(())
}

fn format_table(plan: &StackPlan, host: Option<&HostInfo>, pool: Option<&ClusterConfig>) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Left]);
    table.row(["MEMBER", "MEMORY", "HOST"]);
    for member in &plan.members {
        let in_pool = pool.and_then(|pool| pool.member(member.machine));
        let target = host.filter(|host| host.id == member.machine);
        let name = in_pool
            .map(|entry| &entry.name)
            .or(target.map(|host| &host.hostname));
        table.row([
            member.name.clone(),
            member.memory_mib.to_string(),
            name.cloned().unwrap_or_else(|| member.machine.to_string()),
        ]);
    }
    table.to_string()
}

async fn list(common: &CommonArgs, args: &PoolQueryArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let mut services = agent.current_service_states().await?;
    services.retain(|service| service.role.is_some());
    services.sort_by_key(|service| service.role.as_ref().map(|role| role.stack.clone()));
    if args.output.json {
        return print_json(&services);
    }
    if services.is_empty() {
        return Ok(super::print(
            "no stacks; create one with `millpondctl stack apply`",
        )?);
    }
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["STACK", "ROLE", "SERVICE", "HEALTHY MEMBERS"]);
    for service in services {
        let Some(role) = service.role else { continue };
        let healthy = service.members.iter().filter(|member| member.answers).count();
        let health = format!("{healthy} of {}", service.members.len());
        table.row([role.stack, role.name, service.name, health]);
    }
    Ok(super::print(&table.to_string())?)
}

async fn print_secrets(common: &CommonArgs, args: &StackNameArgs, is_json: bool) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let roles = agent.roles(&args.name).await?;
    if is_json {
        let secrets = roles.into_iter().map(|role| (role.name, role.secrets));
        return print_json(&secrets.collect::<BTreeMap<_, _>>());
    }
    let mut table = Table::new(0, &[Align::Left, Align::Left, Align::Left]);
    table.row(["ROLE", "NAME", "SECRET"]);
    for role in roles {
        for (name, secret) in role.secrets {
            table.row([role.name.clone(), name, secret]);
        }
    }
    Ok(super::print(&table.to_string())?)
}

async fn delete(common: &CommonArgs, args: &StackNameArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    agent.roles(&args.name).await?;
    let result = agent.client.delete_stack(&agent.context, &args.name).await;
    result.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "deleted stack {}; its members are being removed",
        args.name
    ));
    Ok(())
}

impl AgentClient {
    /// Returns the roles of a stack, or an error if the stack does not exist.
    async fn roles(&self, stack: &str) -> Result<Vec<Role>, RequestError> {
        let services = self.services().await?.into_iter();
        let all_roles = services.filter_map(|service| service.spec.role);
        let roles: Vec<Role> = all_roles.filter(|role| role.stack == stack).collect();
        if roles.is_empty() {
            let name = stack.to_owned();
            return Err(RequestError::StackNotFound { name });
        }
        Ok(roles)
    }
}
