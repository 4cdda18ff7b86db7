//! `instance create` for several instances, which are placed together and created all or none.

use api::{BatchStepStatus, ErrorCode, StartBatch, TaskState};
use planner::placement::{Policy, PolicyName};
use pool_ops::create::{all_or_none, plan};

use super::create::build_spec;
use super::placement::{candidate_hosts, new_instances, survey};
use crate::args::{CommonArgs, InstanceCreateArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::commands::output::{OnHost, print_json};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print_notice, refusal};
use crate::state::validation::check_name;

pub(super) async fn run(common: &CommonArgs, args: InstanceCreateArgs) -> Result<(), CommandError> {
    let names = expand_names(&args.names, args.count)?;
    let agent = AgentClient::connect(common, &args.target).await?;
    let waiter = Waiter::new(args.limit.timeout);
    let (is_json, start) = (args.output.json, !args.stopped);
    let policy = args.place.map(|choice| Policy::from(PolicyName::from(choice)));

    // All hosts even if the instances go to one, so that a name that is taken is found before any is created.
    let asked = if policy.is_some() {
        agent.clone()
    } else {
        agent.entry_host()
    };
    let hosts = Box::pin(candidate_hosts(&asked, true)).await?;

    let spec = Box::pin(build_spec(&agent, args, &hosts)).await?;
    let planned = plan(
        &survey(&agent, &hosts),
        &new_instances(&agent, policy, spec, names, start),
    );
    let planned = planned.map_err(|error| RequestError::Failed(error.to_api()))?;

    let batch = all_or_none(&planned, start);
    let ended = agent.run_batch("creating instances", &batch).await?;
    check_created(&agent, &batch, &ended)?;

    let mut created = Vec::new();
    for planned in &planned {
        let agent = agent.for_host(planned.host);
        let instance = agent.client.instance(&agent.context, planned.id).await;
        let instance = instance.map_err(|err| agent.wrap_error(err))?;

        print_notice(&format!(
            "created instance {} on {}",
            planned.spec.name,
            agent.host_name()
        ));
        created.push(Located { agent, instance });
    }
    if start {
        for located in &mut created {
            located.instance = located.wait_until_running(&waiter).await?;
        }
    }
    if is_json {
        let items = (created.iter()).map(|located| OnHost::new(&located.agent, &located.instance));
        print_json(&items.collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Returns the names of the instances. They are checked here, so that a typo in the last one creates nothing.
fn expand_names(given: &[String], count: Option<u32>) -> Result<Vec<String>, RequestError> {
    let names: Vec<String> = match (given, count) {
        (_, None) => given.to_vec(),
        ([prefix], Some(count)) => (1..=count).map(|number| format!("{prefix}-{number}")).collect(),
        (_, Some(_)) => {
            return Err(refusal(
                ErrorCode::MalformedRequest,
                "--count takes a single name",
            ));
        }
    };
    for name in &names {
        check_name(name).map_err(|error| RequestError::Failed(error.to_api()))?;
    }
    Ok(names)
}

/// Fails with the cause of a rollback, and says what it has left.
fn check_created(
    agent: &AgentClient,
    batch: &StartBatch,
    ended: &[BatchStepStatus],
) -> Result<(), RequestError> {
    let Err(cause) = pool_ops::batch::outcome(ended) else {
        return Ok(());
    };
    let Some(failed) = ended.iter().position(|status| status.state == TaskState::Failed) else {
        report_remaining(batch, ended);
        return Err(RequestError::Failed(cause));
    };

    print_notice(&format!(
        "cannot create {}; rolling back",
        batch.steps[failed].name
    ));
    for (step, status) in batch.steps.iter().zip(ended).take(failed) {
        if status.state == TaskState::Cancelled {
            print_notice(&format!("deleted instance {}", step.name));
        }
    }
    report_remaining(batch, ended);
    Err(agent.step_error(&batch.steps[failed], cause))
}

fn report_remaining(batch: &StartBatch, ended: &[BatchStepStatus]) {
    for (step, status) in batch.steps.iter().zip(ended) {
        if let (TaskState::Succeeded, Some(cause)) = (status.state, &status.error) {
            print_notice(&format!("warning: instance {} may remain: {cause}", step.name));
        }
    }
}
