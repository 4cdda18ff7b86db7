//! `simulate RECORDING`: replays a run of the practice pool, with the same code as the page that saved it.

use std::path::Path;
use std::process::ExitCode;

use practice::action::HostRefusal;
use practice::event::Cause;
use practice::pool::PracticePool;
use practice::recording::{Recording, Run};
use practice::{ActionError, EventKind, Seconds};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::SimulateError;
use crate::args::ScenarioArgs;
use crate::commands::formatting::{format_duration, pluralize, sanitize};
use crate::commands::{CommandError, print};

/// Returns whether the text is a recording. A scenario has no `format` member.
pub(super) fn is_recording(text: &str) -> bool {
    #[derive(Deserialize)]
    struct Header {
        format: Option<IgnoredAny>,
    }
    input::json::from_str::<Header>(text).is_ok_and(|header| header.format.is_some())
}

/// Replays the recording, and prints its events and totals or its final state.
pub(super) fn simulate(args: &ScenarioArgs, file: &Path, text: &str) -> Result<ExitCode, CommandError> {
    let path = || file.to_owned();
    if args.output.is_some() || args.seed.is_some() || !args.policies.is_empty() {
        return Err(SimulateError::ScenarioOptions { path: path() }.into());
    }
    let recording: Recording =
        input::json::from_str(text).map_err(|err| SimulateError::MalformedRecording { path: path(), err })?;
    let run = Run::replay(&recording).map_err(|err| SimulateError::Replay {
        path: path(),
        err: Box::new(err),
    })?;
    let output = if args.json {
        serde_json::to_string_pretty(&run.pool().snapshot()).map_err(|err| SimulateError::Encode { err })?
    } else {
        sanitize(&report(run.pool()))
    };
    print(&format!("{output}\n"))?;
    Ok(ExitCode::SUCCESS)
}

fn report(pool: &PracticePool) -> String {
    let mut lines = Vec::new();
    let omitted = (pool.event_count() as usize).saturating_sub(pool.events().len());
    if omitted > 0 {
        lines.push(format!("({} omitted)", pluralize(omitted, "earlier event")));
    }
    let events = pool.events().iter();
    lines.extend(events.map(|event| format!("{}  {}", format_time(event.at_s), describe(&event.kind))));
    let snapshot = pool.snapshot();
    let totals = snapshot.totals;
    lines.push(format!(
        "\n{}: {}, {}",
        format_time(snapshot.now_s),
        pluralize(snapshot.hosts.len(), "host"),
        pluralize(snapshot.instances.len(), "instance")
    ));
    let rows = [
        ("Energy", format!("{:.2} kWh", totals.energy_kwh)),
        ("Instance time", format!("{:.1} h", totals.instance_hours)),
        (
            "CPU utilization",
            format!("{:.1} %", totals.cpu_utilization_percent),
        ),
        ("CPU steal", format!("{:.1} %", totals.cpu_steal_percent)),
        ("Migrations", totals.migrations.to_string()),
        ("Failovers", totals.failovers.to_string()),
        ("Downtime", format_duration(totals.downtime_s.into())),
    ];
    lines.extend(rows.map(|(label, value)| format!("{label:<17}{value}")));
    lines.join("\n")
}

fn format_time(at_s: Seconds) -> String {
    let (day, hour, minute, second) = (at_s / 86_400 + 1, at_s / 3_600 % 24, at_s / 60 % 60, at_s % 60);
    format!("Day {day} {hour:02}:{minute:02}:{second:02}")
}

fn describe(event: &EventKind) -> String {
    match event {
        EventKind::HostAdded { host } => format!("{host} added"),
        EventKind::HostRemoved { host } => format!("{host} removed"),
        EventKind::HostPoweredOff { host } => format!("{host} lost power"),
        EventKind::HostReady { host } => format!("{host} is ready"),
        EventKind::HostSuspended { host, cause } => format!("{host} suspended{}", by(*cause)),
        EventKind::HostWoken { host, cause } => format!("{host} woken{}", by(*cause)),
        EventKind::DiskFullChanged { host, full: true } => format!("{host} has a full disk"),
        EventKind::DiskFullChanged { host, full: false } => format!("{host} has disk space again"),
        EventKind::NetworkChanged { hosts } if hosts.is_empty() => "network partition healed".to_owned(),
        EventKind::NetworkChanged { hosts } => format!("network partition isolates {}", hosts.join(", ")),
        EventKind::QuorumLost {
            host,
            reachable,
            voters,
        } => format!("{host} lost quorum: it reaches {reachable} of {voters} voters"),
        EventKind::QuorumRegained { host } => format!("{host} regained quorum"),
        EventKind::InstanceCreated {
            instance,
            host,
            cause,
        } => format!("{instance} created on {host}{}", by(*cause)),
        EventKind::InstanceReady { instance, host } => format!("{instance} is running on {host}"),
        EventKind::InstanceStopped { instance, host } => format!("{instance} stopped on {host}"),
        EventKind::InstanceDeleted {
            instance,
            host,
            cause,
        } => format!("{instance} deleted from {host}{}", by(*cause)),
        EventKind::InstanceFenced {
            instance,
            host,
            lease_s,
        } => format!("{instance} fenced on {host}: its {lease_s} s lease expired"),
        EventKind::FailedOver {
            instance,
            from,
            to,
            waited_s,
            lost_writes_s,
        } => format!(
            "{instance} failed over from {from} to {to} after {waited_s} s, losing {lost_writes_s} s of writes"
        ),
        EventKind::InstanceYielded { instance, host } => {
            format!("{host} discarded its outdated copy of {instance}")
        }
        EventKind::PlacementFailed { instance, refusals } => describe_refusals(instance, refusals),
        EventKind::MigrationStarted {
            instance,
            from,
            to,
            cause,
            from_cpu_percent,
            to_cpu_percent,
        } => format!(
            "{instance} is being migrated from {from} ({from_cpu_percent:.0} % CPU) to {to} ({to_cpu_percent:.0} % CPU){}",
            by(*cause)
        ),
        EventKind::Migrated {
            instance,
            to,
            duration_s,
            ..
        } => format!("{instance} migrated to {to} in {duration_s} s"),
        EventKind::MigrationFailed { instance, to } => format!("migration of {instance} to {to} failed"),
        EventKind::PlanAborted { error, .. } => format!("plan aborted: {error}"),
        EventKind::ServiceScaled {
            service,
            from,
            to,
            cpu_percent,
            target_percent,
        } => {
            let load = cpu_percent.zip(*target_percent);
            let load = load.map(|(cpu, target)| format!(" at {cpu:.0} % CPU (target {target} %)"));
            format!(
                "{service} scaled from {from} to {to} members{}",
                load.unwrap_or_default()
            )
        }
    }
}

fn describe_refusals(instance: &str, refusals: &[HostRefusal]) -> String {
    let (instance, refusals) = (instance.to_owned(), refusals.to_vec());
    ActionError::DoesNotFit { instance, refusals }.to_string()
}

fn by(cause: Cause) -> &'static str {
    match cause {
        Cause::User => "",
        Cause::Rebalancing => " by automatic rebalancing",
        Cause::PowerSaving => " by power saving",
        Cause::Autoscaling => " by autoscaling",
    }
}
