//! `pool power`: wakes and shuts down many hosts together.

use api::{
    ErrorCode, HostPowerStatus, PoolPowerStatus, PowerSchedule, Schedule, ShutDownHosts, Timestamp, WakeHosts,
};
use uuid::Uuid;

use crate::args::{
    Clearable, CommonArgs, ConfirmArgs, HostChoiceArgs, JsonArgs, PowerCommand, PowerScheduleArgs,
    TargetArgs, WaitArgs,
};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::{format_list, pluralize, sanitize_line};
use crate::commands::output::{confirm, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, edit, print, print_notice, refusal};
use crate::schedule::{ScheduleArgs, describe};

const NAMES_SHOWN_MAX: usize = 10;

pub(super) async fn run(common: &CommonArgs, command: PowerCommand) -> Result<(), CommandError> {
    match command {
        PowerCommand::Status(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            show_status(&agent, fetch(&agent).await?, args.output).await?;
        }
        PowerCommand::Wake { target, only, wait } => {
            let agent = connect(common, &target).await?;
            let hosts = if only.is_empty() {
                select_hosts(&fetch(&agent).await?, |_| true)
            } else {
                find_hosts(&agent, &only)?
            };
            wake(&agent, hosts, wait).await?;
        }
        PowerCommand::Shutdown {
            target,
            hosts,
            confirm,
        } => {
            shut_down(&connect(common, &target).await?, &hosts, confirm).await?;
        }
        PowerCommand::Schedule(args) => set_schedule(common, args).await?,
        PowerCommand::Unschedule { target } => {
            let agent = connect(common, &target).await?;
            let status = store(&agent, &PowerSchedule::default(), None).await?;
            print_notice("removed the power schedule");
            warn_of_problems(&agent, &status);
        }
    }
    Ok(())
}

/// Connects for a command that acts on many hosts, which `--on` would only seem to limit.
async fn connect(common: &CommonArgs, target: &TargetArgs) -> Result<AgentClient, CommandError> {
    let agent = AgentClient::connect(common, target).await?;
    if agent.is_pinned() {
        let message = "--on does not apply to this command; choose hosts with --only";
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }
    Ok(agent)
}

async fn find_off(agent: &AgentClient) -> Result<Vec<Uuid>, RequestError> {
    let off = agent.client.unresponsive_hosts(&agent.context).await;
    let off = off.map_err(|err| agent.wrap_error(err))?;
    Ok(off.iter().map(|host| host.id).collect())
}

/// The agent counts a host as up for a minute after it was last heard from.
async fn with_probed_states(
    agent: &AgentClient,
    mut status: PoolPowerStatus,
) -> Result<PoolPowerStatus, RequestError> {
    let off = find_off(agent).await?;
    for host in &mut status.hosts {
        host.is_up &= !off.contains(&host.host);
    }
    Ok(status)
}

fn select_hosts(status: &PoolPowerStatus, is_selected: impl Fn(&HostPowerStatus) -> bool) -> Vec<Uuid> {
    let selected = status.hosts.iter().filter(|host| is_selected(host));
    selected.map(|host| host.host).collect()
}

fn warn_of_problems(agent: &AgentClient, status: &PoolPowerStatus) {
    let pending = select_hosts(status, |host| host.is_schedule_pending);
    if !pending.is_empty() {
        print_notice(&format!(
            "the change has not reached {}; a host keeps its earlier times until it is on and has stored the new ones",
            list_hosts(agent, &pending)
        ));
    }

    for host in &status.hosts {
        if let Some(problem) = &host.shutdown_problem {
            let notice = format!(
                "host {} has stayed on at the shutdown time: {}",
                host.name, problem.message
            );
            print_notice(&sanitize_line(&notice));
        }
    }
}

async fn fetch(agent: &AgentClient) -> Result<PoolPowerStatus, RequestError> {
    let status = agent.client.pool_power(&agent.context).await;
    status.map_err(|err| agent.wrap_error(err))
}

async fn store(
    agent: &AgentClient,
    schedule: &PowerSchedule,
    stored: Option<&PowerSchedule>,
) -> Result<PoolPowerStatus, RequestError> {
    let context = agent.editing("", stored);
    let status = agent.client.set_power_schedule(&context, schedule).await;
    status.map_err(|err| agent.wrap_error(err))
}

fn find_hosts(agent: &AgentClient, names: &[String]) -> Result<Vec<Uuid>, RequestError> {
    let hosts = names.iter().map(|name| Ok(agent.find_host(name)?.host_id()));
    hosts.collect()
}

fn choose_hosts(
    agent: &AgentClient,
    status: &PoolPowerStatus,
    choice: &HostChoiceArgs,
) -> Result<Vec<Uuid>, RequestError> {
    if !choice.only.is_empty() {
        return find_hosts(agent, &choice.only);
    }

    let has_schedule = status.schedule.wake.is_some() || status.schedule.shutdown.is_some();
    if !choice.all && choice.except.is_empty() && has_schedule {
        if status.schedule.hosts.is_empty() {
            let message =
                "the hosts of the schedule have left the pool; choose others with --only, --except or --all";
            return Err(refusal(ErrorCode::WrongState, message));
        }
        return Ok(status.schedule.hosts.clone());
    }

    let excepted = find_hosts(agent, &choice.except)?;
    Ok(select_hosts(status, |host| !excepted.contains(&host.host)))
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

pub(in crate::commands) async fn wake(
    agent: &AgentClient,
    hosts: Vec<Uuid>,
    wait: WaitArgs,
) -> Result<(), RequestError> {
    let request = WakeHosts { hosts };
    let status = agent.client.wake_hosts(&agent.context, &request).await;
    let status = status.map_err(|err| agent.wrap_error(err))?;

    let wakeable = select_hosts(&status, |host| host.has_wake_on_lan);
    let mut off = find_off(agent).await?;
    off.retain(|host| request.hosts.contains(host));
    let (woken, left_off): (Vec<Uuid>, Vec<Uuid>) = off.into_iter().partition(|host| wakeable.contains(host));

    if !woken.is_empty() {
        print_notice(&format!("waking {}", list_hosts(agent, &woken)));
    } else if left_off.is_empty() {
        print_notice("these hosts are already up");
    }
    if let Some(waiter) = Waiter::if_requested(wait) {
        let poll = async || {
            let off = find_off(agent).await?;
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
    let status = fetch(agent).await?;
    let hosts = choose_hosts(agent, &status, choice)?;
    let unwakeable = select_hosts(&status, |host| {
        hosts.contains(&host.host) && host.is_up && !host.has_wake_on_lan
    });
    if !unwakeable.is_empty() {
        let unwakeable = list_hosts(agent, &unwakeable);
        print_notice(&format!(
            "the pool cannot wake {unwakeable} on request, for lack of Wake-on-LAN"
        ));
    }
    confirm(answer, &format!("shut down {}", list_hosts(agent, &hosts)))?;

    let includes_agent = hosts.contains(&agent.host_id());
    let request = ShutDownHosts { hosts };
    let outcomes = match agent.client.shut_down_hosts(&agent.context, &request).await {
        Ok(outcomes) => outcomes,
        Err(err) if includes_agent && err.is_connection_error() => {
            print_notice(
                "the connected host stopped responding; it goes last, so the hosts are probably shutting down",
            );
            return Ok(());
        }
        Err(err) => return Err(agent.wrap_error(err)),
    };

    let mut silent = request.hosts;
    silent.retain(|host| outcomes.iter().all(|outcome| outcome.host != *host));
    if !silent.is_empty() {
        let silent = list_hosts(agent, &silent);
        print_notice(&format!("no answer from {silent}; any that is still on stays on"));
    }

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
    let agent = connect(common, &args.target).await?;
    let earlier = fetch(&agent).await?;
    let earlier_times = earlier.schedule.wake.iter().chain(&earlier.schedule.shutdown);
    let earlier_zone = earlier_times.map(|times| times.time_zone.clone()).next();
    let time_zone = args.time_zone.or(earlier_zone);
    let edit_times = |at: Option<Clearable<String>>, days, stored: Option<&Schedule>| {
        let options = ScheduleArgs {
            at: Some(edit::optional(at, stored.map(|times| times.start.clone()))?),
            time_zone: time_zone.clone(),
            days,
            every_hours: None,
        };
        Some(options.apply_to(stored))
    };

    let has_days = !args.days.is_empty();
    let schedule = PowerSchedule {
        hosts: choose_hosts(&agent, &earlier, &args.hosts)?,
        wake: edit_times(args.wake, args.days, earlier.schedule.wake.as_ref()),
        shutdown: edit_times(args.shutdown, Vec::new(), earlier.schedule.shutdown.as_ref()),
    };
    if schedule.wake.is_none() && has_days {
        let message = "--days applies to waking, for which the schedule has no time; add --wake";
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }
    if schedule.wake.is_none() && schedule.shutdown.is_none() {
        let message =
            "the schedule needs --wake or --shutdown; `millpondctl pool power unschedule` removes it";
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }

    let status = store(&agent, &schedule, Some(&earlier.schedule)).await?;
    show_status(&agent, status, args.output).await
}

async fn show_status(
    agent: &AgentClient,
    status: PoolPowerStatus,
    output: JsonArgs,
) -> Result<(), CommandError> {
    let status = with_probed_states(agent, status).await?;
    if output.json {
        print_json(&status)?;
    } else {
        print(&format_status(&status))?;
        warn_of_problems(agent, &status);
    }
    Ok(())
}

fn describe_times(times: Option<&Schedule>, next: Option<Timestamp>) -> String {
    let Some(times) = times else {
        return "never".to_owned();
    };
    match next.and_then(|next| times.local_time(next)) {
        Some(next) => format!("{}, next on {}", describe(times), next.strftime("%a %F")),
        None => describe(times),
    }
}

fn format_status(status: &PoolPowerStatus) -> String {
    let schedule = &status.schedule;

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
                _ if host.is_schedule_pending => "pending",
                Some(problem) => problem,
                None => "yes",
            },
        ]);
    }
    format!(
        "Wake:      {}\nShutdown:  {}\n\n{table}",
        describe_times(schedule.wake.as_ref(), status.next_wake_at),
        describe_times(schedule.shutdown.as_ref(), status.next_shutdown_at)
    )
}

fn describe_part(host: &HostPowerStatus, is_following: bool) -> &'static str {
    match (is_following, host.is_needed_for_quorum) {
        _ if host.is_schedule_pending => "pending",
        (true, true) => "stays on for HA",
        (true, false) => "follows",
        (false, _) => "-",
    }
}
