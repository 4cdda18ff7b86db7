//! `pool power`: wakes and shuts down many hosts together.

use api::{ErrorCode, HostPowerStatus, PoolPowerStatus, PowerSchedule, ShutDownHosts};
use uuid::Uuid;

use crate::args::{CommonArgs, ConfirmArgs, HostChoiceArgs, PowerCommand, PowerScheduleArgs, WaitArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::{format_list, pluralize, sanitize_line};
use crate::commands::output::{confirm, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print, print_notice, refusal};
use crate::schedule::{ScheduleArgs, describe};

const NAMES_SHOWN_MAX: usize = 10;

pub(super) async fn run(common: &CommonArgs, command: PowerCommand) -> Result<(), CommandError> {
    match command {
        PowerCommand::Status(args) => {
            let status = fetch(&AgentClient::connect(common, &args.target).await?).await?;
            if args.output.json {
                print_json(&status)?;
            } else {
                print(&format_status(&status))?;
            }
        }
        PowerCommand::Wake { target, wait } => {
            wake(&AgentClient::connect(common, &target).await?, wait).await?;
        }
        PowerCommand::Shutdown {
            target,
            hosts,
            confirm,
        } => {
            shut_down(&AgentClient::connect(common, &target).await?, &hosts, confirm).await?;
        }
        PowerCommand::Schedule(args) => set_schedule(common, args).await?,
        PowerCommand::Unschedule { target } => {
            let agent = AgentClient::connect(common, &target).await?;
            store(&agent, &PowerSchedule::default()).await?;
            print_notice("removed the power schedule");
        }
    }
    Ok(())
}

async fn fetch(agent: &AgentClient) -> Result<PoolPowerStatus, RequestError> {
    let status = agent.client.pool_power(&agent.context).await;
    status.map_err(|err| agent.wrap_error(err))
}

async fn store(agent: &AgentClient, schedule: &PowerSchedule) -> Result<PoolPowerStatus, RequestError> {
    let status = agent.client.set_power_schedule(&agent.context, schedule).await;
    status.map_err(|err| agent.wrap_error(err))
}

async fn choose_hosts(agent: &AgentClient, choice: &HostChoiceArgs) -> Result<Vec<Uuid>, RequestError> {
    let find = |names: &[String]| -> Result<Vec<Uuid>, RequestError> {
        names
            .iter()
            .map(|name| Ok(agent.find_host(name)?.host_id()))
            .collect()
    };
    if !choice.only.is_empty() {
        return find(&choice.only);
    }

    let status = fetch(agent).await?;
    if !choice.all && choice.except.is_empty() && !status.schedule.hosts.is_empty() {
        return Ok(status.schedule.hosts);
    }

    let excepted = find(&choice.except)?;
    let all = status.hosts.iter().map(|host| host.host);
    Ok(all.filter(|host| !excepted.contains(host)).collect())
}

fn list_hosts(agent: &AgentClient, hosts: &[Uuid]) -> String {
    let mut names: Vec<String> = hosts
        .iter()
        .map(|host| sanitize_line(&agent.name_of(*host)))
        .collect();
    names.sort();
    format!(
        "{} ({})",
        pluralize(hosts.len(), "host"),
        format_list(&names, NAMES_SHOWN_MAX)
    )
}

async fn wake(agent: &AgentClient, wait: WaitArgs) -> Result<(), RequestError> {
    let status = agent.client.wake_hosts(&agent.context).await;
    let status = status.map_err(|err| agent.wrap_error(err))?;

    let find_off = async || {
        let off = agent.client.unresponsive_hosts(&agent.context).await;
        let off = off.map_err(|err| agent.wrap_error(err))?;
        Ok::<Vec<Uuid>, RequestError>(off.iter().map(|host| host.id).collect())
    };
    let has_wake_on_lan = |id: &Uuid| {
        status
            .hosts
            .iter()
            .any(|host| host.host == *id && host.has_wake_on_lan)
    };
    let (woken, left_off): (Vec<Uuid>, Vec<Uuid>) = find_off().await?.into_iter().partition(has_wake_on_lan);

    if !woken.is_empty() {
        print_notice(&format!("waking {}", list_hosts(agent, &woken)));
    } else if left_off.is_empty() {
        print_notice("all hosts are already up");
    }
    if let Some(waiter) = Waiter::if_requested(wait) {
        let poll = async || {
            let off = find_off().await?;
            Ok(woken.iter().all(|host| !off.contains(host)).then_some(()))
        };
        waiter.until("the hosts to wake", poll).await?;
    }

    if left_off.is_empty() {
        return Ok(());
    }
    let message = format!(
        "cannot wake {}, for which the pool knows no interface with Wake-on-LAN; press the power button",
        list_hosts(agent, &left_off)
    );
    Err(refusal(ErrorCode::PowerFailed, message))
}

async fn shut_down(
    agent: &AgentClient,
    choice: &HostChoiceArgs,
    answer: ConfirmArgs,
) -> Result<(), RequestError> {
    let hosts = choose_hosts(agent, choice).await?;
    confirm(answer, &format!("shut down {}", list_hosts(agent, &hosts)))?;

    let includes_agent = hosts.contains(&agent.host_id());
    let outcomes = match agent
        .client
        .shut_down_hosts(&agent.context, &ShutDownHosts { hosts })
        .await
    {
        Ok(outcomes) => outcomes,
        Err(err) if includes_agent && err.is_connection_error() => {
            print_notice(
                "the connected host stopped responding; it goes last, so the hosts are probably shutting down",
            );
            return Ok(());
        }
        Err(err) => return Err(agent.wrap_error(err)),
    };

    let mut leaving = Vec::new();
    let mut staying = Vec::new();
    for outcome in outcomes {
        if let Some(error) = outcome.error {
            print_notice(&sanitize_line(&format!(
                "host {} stays on: {}",
                outcome.name, error.message
            )));
            staying.push(outcome.host);
        } else {
            leaving.push(outcome.host);
        }
    }

    if !leaving.is_empty() {
        print_notice(&format!("shutting down {}", list_hosts(agent, &leaving)));
    } else if staying.is_empty() {
        print_notice("these hosts are already off");
    }
    if staying.is_empty() {
        return Ok(());
    }
    Err(refusal(
        ErrorCode::PowerFailed,
        format!("cannot shut down {}", list_hosts(agent, &staying)),
    ))
}

async fn set_schedule(common: &CommonArgs, args: PowerScheduleArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let daily = |at, days| {
        let times = ScheduleArgs {
            at,
            time_zone: args.time_zone.clone(),
            days,
            every_hours: 24,
        };
        times.into_schedule()
    };

    let schedule = PowerSchedule {
        hosts: choose_hosts(&agent, &args.hosts).await?,
        wake: args.wake.map(|at| daily(at, args.days)),
        shutdown: args.shutdown.map(|at| daily(at, Vec::new())),
    };
    Ok(print(&format_status(&store(&agent, &schedule).await?))?)
}

fn format_status(status: &PoolPowerStatus) -> String {
    let schedule = &status.schedule;
    let times = |times: &Option<api::Schedule>| times.as_ref().map_or_else(|| "never".to_owned(), describe);

    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["HOST", "STATE", "SCHEDULE", "WAKE-ON-LAN", "ALARM"]);
    for host in &status.hosts {
        let is_following = schedule.hosts.contains(&host.host);
        table.row([
            host.name.as_str(),
            if host.is_up { "up" } else { "off" },
            describe_part(host, is_following),
            if host.has_wake_on_lan { "yes" } else { "no" },
            match &host.alarm_problem {
                _ if !is_following || schedule.wake.is_none() => "-",
                Some(problem) => problem,
                None => "yes",
            },
        ]);
    }
    format!(
        "Wake:      {}\nShutdown:  {}\n\n{table}",
        times(&schedule.wake),
        times(&schedule.shutdown)
    )
}

fn describe_part(host: &HostPowerStatus, is_following: bool) -> &'static str {
    match (is_following, host.is_needed_for_quorum) {
        (true, true) => "stays on for HA",
        (true, false) => "follows",
        (false, _) => "-",
    }
}
