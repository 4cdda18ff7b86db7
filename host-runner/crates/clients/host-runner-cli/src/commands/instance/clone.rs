//! `instance clone`, and `instance connect`, which puts a copy on the network.

use api::{BatchAction, CloneInstance, Instance, RunState};
use pool_ops::create::PlanError;
use uuid::Uuid;

use crate::args::{CommonArgs, InstanceArgs, InstanceCloneArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::{Located, locate};
use crate::commands::output::{OnHost, print_json};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print_notice, snapshot};

pub(super) async fn run(common: &CommonArgs, args: InstanceCloneArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.instance.target).await?;
    let source = agent.find_instance(&args.instance.name).await?;
    let waiter = Waiter::new(args.limit.timeout);
    let request = CloneInstance {
        id: Uuid::now_v7(),
        name: args.new_name,
        start: args.start,
    };
    let mut clone = if let Some(name) = &args.snapshot {
        let snapshot = snapshot::find(&source.instance, name)?.id;
        Box::pin(create(&source, snapshot, &request, &waiter)).await?
    } else {
        Box::pin(create_from_current_state(&source, &request, &waiter)).await?
    };
    print_notice(&format!("cloned {} to {}", source.name(), clone.name()));
    if request.start {
        clone.instance = clone.wait_until_running(&waiter).await?;
    }
    print_next_steps(&clone.instance);
    if args.output.json {
        print_json(&OnHost::new(&clone.agent, &clone.instance))?;
    }
    Ok(())
}

/// Says how to put a new copy on the network.
pub(in crate::commands) fn print_next_steps(copy: &Instance) {
    let name = &copy.spec.name;
    for (applies, state, verb) in [
        (!copy.wanted_running, "stopped", "start"),
        (copy.spec.is_disconnected(), "disconnected", "connect"),
    ] {
        if applies {
            print_notice(&format!(
                "{name} is {state}, so that it cannot act as its original; to change that, run `millpondctl instance {verb} {name}`"
            ));
        }
    }
}

pub(super) async fn connect(common: &CommonArgs, args: &InstanceArgs) -> Result<(), CommandError> {
    let Located { agent, instance } = locate(common, args).await?;
    let connected = agent.client.connect_nics(&agent.context, instance.id).await;
    let connected = connected.map_err(|err| agent.wrap_error(err))?;

    let name = &connected.spec.name;
    if connected.spec.hardware().nics.iter().any(|nic| nic.disconnected) {
        print_notice(&format!(
            "{name} will be connected at its next start, with its other pending changes"
        ));
    } else if connected.rehearsal.is_some() {
        print_notice(&format!(
            "connected {name} to the sealed network of its rehearsal"
        ));
    } else {
        print_notice(&format!("connected {name}"));
    }
    Ok(())
}

/// Hosts clone only snapshots, so this has one taken for the time of the cloning.
async fn create_from_current_state(
    source: &Located,
    request: &CloneInstance,
    waiter: &Waiter,
) -> Result<Located, RequestError> {
    let agent = &source.agent;

    // The host would refuse the name only after the guest has noticed the snapshot.
    let find = async |host: &AgentClient| host.client.instances_named(&host.context, &request.name).await;
    if let Some((host, _)) = agent.entry_host().list_on_each_host(find).await?.first() {
        let taken = PlanError::NameTaken {
            name: request.name.clone(),
            host: host.host_name().to_owned(),
        };
        return Err(RequestError::Failed(taken.to_api()));
    }

    let action = BatchAction::Clone {
        snapshot: pool_ops::snapshots::temporary(source.instance.id, &request.name),
        request: request.clone(),
    };
    let what = format!("instance {} to get its disks", request.name);
    waiter
        .follow(&what, agent.run_step(&request.name, action))
        .await?;

    let clone = agent.client.instance(&agent.context, request.id).await;
    wait_for_disks(agent, clone.map_err(|err| agent.wrap_error(err))?, waiter).await
}

/// Creates the clone and waits until it has its disks.
async fn create(
    Located { agent, instance }: &Located,
    snapshot: Uuid,
    request: &CloneInstance,
    waiter: &Waiter,
) -> Result<Located, RequestError> {
    let created = (agent.client).clone_instance(&agent.context, instance.id, snapshot, request);
    wait_for_disks(agent, created.await.map_err(|err| agent.wrap_error(err))?, waiter).await
}

async fn wait_for_disks(
    agent: &AgentClient,
    instance: Instance,
    waiter: &Waiter,
) -> Result<Located, RequestError> {
    let mut clone = Located {
        instance,
        agent: agent.clone(),
    };
    let has_disks = |current: &Instance| !matches!(current.state, RunState::Creating | RunState::Failed);
    clone.instance = clone.wait_until(waiter, "get its disks", has_disks).await?;
    Ok(clone)
}
