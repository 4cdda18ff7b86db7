//! Renders a plan as text for a terminal.

use std::collections::HashMap;
use std::fmt::Write as _;

use planner::inventory::Mobility;
use planner::plans::{
    DisksAtStake, HostDisks, LeftOut, Move, Plan, PlanKind, PlanReport, PoolState, PowerChange, Solver,
    SolverUsed,
};
use planner::{Mib, Refusal};
use uuid::Uuid;

use super::super::formatting::{format_duration, format_list, format_percent, pluralize};
use super::super::storage;
use super::super::table::{Align, Table};
use super::inputs::DisplayNames;
use super::reasons;
use super::reasons::INLINE_NAMES_MAX;

/// Maximum number of entries shown in a list.
const LIST_ENTRIES_MAX: usize = 20;

pub(super) fn render_plan(report: &PlanReport, names: &DisplayNames) -> String {
    let plan = &report.plan;
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{}: {}", title(&plan.kind, names), summary(plan));
    write_steps(&mut text, plan, names);
    write_section(
        &mut text,
        "Unschedulable instances",
        plan.stranded
            .iter()
            .map(|stranded| reasons::describe_stranded(stranded, names)),
    );
    let is_busy = |refusal: &Refusal| matches!(refusal, Refusal::TooBusy { .. });
    let lacks_cpu = plan
        .stranded
        .iter()
        .flat_map(|stranded| &stranded.refusals)
        .any(is_busy);
    if lacks_cpu && matches!(plan.kind, PlanKind::Drain { .. }) {
        text.push_str("  Use --overcommit-cpu to ignore the CPU load on the other hosts.\n");
    }
    write_section(
        &mut text,
        "Disks lost unless their host returns (except data on shared storage, in a replica or in a backup)",
        lost_disk_lines(&plan.disks_lost),
    );
    write_section(
        &mut text,
        "Left unchanged",
        left_out_lines(&plan.left_out, names).into_iter(),
    );
    text.push('\n');
    text.push_str(&render_pool_states(&plan.before, &plan.after, names));
    let _ = writeln!(text, "\n{}", solver_summary(plan.found_by, report.took_ms));
    text
}

fn title(kind: &PlanKind, names: &DisplayNames) -> String {
    match kind {
        PlanKind::Drain { machine: host } => format!("Drain {}", names.name_of(*host)),
        PlanKind::Balance => "Balance".to_owned(),
        PlanKind::Consolidate => "Consolidate".to_owned(),
        PlanKind::Recover { machine: host } => format!("Recover {}", names.name_of(*host)),
        PlanKind::WhatIf => "What if".to_owned(),
    }
}

fn summary(plan: &Plan) -> String {
    let moves: usize = plan.steps.iter().map(|step| step.moves.len()).sum();
    let stranded = plan.stranded.len();
    let mut text = match (moves, stranded) {
        (0, 0) => "no migrations".to_owned(),
        (0, _) => format!(
            "cannot be done, {} would be unschedulable",
            pluralize(stranded, "instance")
        ),
        _ => format!(
            "{} in {}, at least {}",
            pluralize(moves, "migration"),
            pluralize(plan.steps.len(), "step"),
            format_duration(estimated_duration_s(plan))
        ),
    };
    if moves > 0 && stranded > 0 {
        let verb = if stranded == 1 { "is" } else { "are" };
        let _ = write!(text, "; {} {verb} unschedulable", pluralize(stranded, "instance"));
    }
    text
}

/// Returns one line per distinct reason, in order of first occurrence, listing everything left out for that
/// reason.
fn left_out_lines(left_out: &[LeftOut], names: &DisplayNames) -> Vec<String> {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    let mut group_by_reason: HashMap<String, usize> = HashMap::new();
    for entry in left_out {
        let reason = reasons::describe_left_out(&entry.reason, names);
        let subject = entry.name.clone().unwrap_or_else(|| "the pool".to_owned());
        let index = *group_by_reason.entry(reason.clone()).or_insert(groups.len());
        match groups.get_mut(index) {
            Some((_, subjects)) => subjects.push(subject),
            None => groups.push((reason, vec![subject])),
        }
    }
    (groups.into_iter())
        .map(|(reason, subjects)| format!("{}: {reason}", format_list(&subjects, LIST_ENTRIES_MAX)))
        .collect()
}

/// Estimates the plan's duration. Steps are sequential, and the moves within a step are concurrent.
fn estimated_duration_s(plan: &Plan) -> f64 {
    let longest = |moves: &[Move]| {
        moves
            .iter()
            .map(|migration| migration.duration_s)
            .fold(0.0, f64::max)
    };
    plan.steps.iter().map(|step| longest(&step.moves)).sum()
}

fn write_steps(text: &mut String, plan: &Plan, names: &DisplayNames) {
    let woken = plan.power.iter().filter_map(|change| match change {
        PowerChange::Wake { machine: host } => Some(describe_wake(*host, plan, names)),
        PowerChange::Sleep { .. } => None,
    });
    write_section(text, "Before", woken);
    let [left, right] = [Align::Left, Align::Right];
    for (number, step) in plan.steps.iter().enumerate() {
        let suffix = if step.moves.len() > 1 { " (concurrent)" } else { "" };
        let _ = writeln!(text, "\nStep {}{suffix}", number + 1);
        let mut table = Table::new(2, &[left, left, left, left, left, right, left]);
        for migration in &step.moves {
            table.row([
                migration.name.clone(),
                migration
                    .from
                    .map_or_else(|| "(none)".to_owned(), |from| names.name_of(from)),
                "→".to_owned(),
                names.name_of(migration.to) + &storage::suffix(&migration.storages),
                mobility_label(migration.how).to_owned(),
                format_duration(migration.duration_s),
                reasons::describe_move(migration, names),
            ]);
        }
        let _ = write!(text, "{table}");
    }
    let suspended = plan.power.iter().filter_map(|change| match change {
        PowerChange::Sleep { machine: host } => Some(format!("suspend {}", names.name_of(*host))),
        PowerChange::Wake { .. } => None,
    });
    write_section(text, "After", suspended);
}

/// Describes waking a host, naming the instances that it will receive.
fn describe_wake(host: Uuid, plan: &Plan, names: &DisplayNames) -> String {
    let incoming: Vec<String> = (plan.steps.iter().flat_map(|step| &step.moves))
        .filter(|migration| migration.to == host)
        .map(|migration| migration.name.clone())
        .collect();
    let name = names.name_of(host);
    if incoming.is_empty() {
        format!("wake {name}")
    } else {
        format!("wake {name} for {}", format_list(&incoming, INLINE_NAMES_MAX))
    }
}

fn mobility_label(mobility: Mobility) -> &'static str {
    match mobility {
        Mobility::Live => "live",
        Mobility::Cold => "offline",
        Mobility::Fixed | Mobility::Unknown => "fixed",
    }
}

/// Appends a list under a heading, unless it is empty.
pub(super) fn write_section(text: &mut String, heading: &str, lines: impl Iterator<Item = String>) {
    let lines: Vec<String> = lines.collect();
    if lines.is_empty() {
        return;
    }
    let _ = writeln!(text, "\n{heading}");
    for line in lines.iter().take(LIST_ENTRIES_MAX) {
        let _ = writeln!(text, "  {line}");
    }
    if lines.len() > LIST_ENTRIES_MAX {
        let _ = writeln!(
            text,
            "  and {} more; use --json to list all",
            lines.len() - LIST_ENTRIES_MAX
        );
    }
}

/// Renders the pool's metrics and N+1 status before and after the plan.
pub(super) fn render_pool_states(before: &PoolState, after: &PoolState, names: &DisplayNames) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Right]);
    table.row(["", "before", "after"]);
    let mut row = |name: &str, value: &dyn Fn(&PoolState) -> String| {
        table.row([name.to_owned(), value(before), value(after)]);
    };
    row("Expected CPU load, mean", &|state| {
        format_percent(state.mean_load.cpu)
    });
    row("Expected CPU load, busiest host", &|state| {
        format_percent(state.highest_cpu_load)
    });
    row("Allocated memory, mean", &|state| {
        format_percent(state.mean_load.memory)
    });
    row("Disk used or allocated, mean", &|state| {
        format_percent(state.mean_load.disk)
    });
    row("Imbalance", &|state| format!("{:.4}", state.imbalance));
    row("Power", &|state| format!("{:.0} W", state.power_w));
    row("Hosts awake", &|state| state.machines_awake.to_string());
    row("Instances placed", &|state| state.instances_placed.to_string());
    let mut text = table.to_string();
    text.push_str("\nSingle host failure (N+1)\n");
    let (recovery_before, recovery_after) = (
        reasons::describe_recovery(&before.recovery, names),
        reasons::describe_recovery(&after.recovery, names),
    );
    if recovery_before == recovery_after {
        write_paragraph(&mut text, "  before and after: ", &recovery_after);
    } else {
        write_paragraph(&mut text, "  before: ", &recovery_before);
        write_paragraph(&mut text, "  after:  ", &recovery_after);
    }
    write_disks_at_risk(&mut text, &after.disks_at_stake);
    text
}

/// Appends `lines`, the first prefixed with `heading` and the rest indented.
fn write_paragraph(text: &mut String, heading: &str, lines: &[String]) {
    for (number, line) in lines.iter().enumerate() {
        let prefix = if number == 0 { heading } else { "    " };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{prefix}{line}");
    }
}

/// Appends the disks that each host's failure would destroy after the plan.
fn write_disks_at_risk(text: &mut String, at_risk: &DisksAtStake) {
    if at_risk.machines.is_empty() {
        return;
    }
    text.push_str("  disks lost if their host did not return (except data on shared storage, in a replica or in a backup):\n");
    let mut table = Table::new(4, &[Align::Left, Align::Right, Align::Left]);
    let mut listed_count = 0;
    for host in &at_risk.machines {
        listed_count += host.instances.len();
        let size: Mib = host.instances.iter().map(|disks| disks.size_mib).sum();
        let owners: Vec<String> = host.instances.iter().map(|disks| disks.name.clone()).collect();
        table.row([
            host.name.clone(),
            size.to_string(),
            format_list(&owners, LIST_ENTRIES_MAX),
        ]);
    }
    // Writing to a String cannot fail.
    let _ = write!(text, "{table}");
    if let Some(more @ 1..) = (at_risk.instances as usize).checked_sub(listed_count) {
        let _ = writeln!(
            text,
            "    and the disks of {} on other hosts",
            pluralize(more, "instance")
        );
    }
}

/// Returns one line per instance with disks on a host that is assumed to have failed.
fn lost_disk_lines(hosts: &[HostDisks]) -> impl Iterator<Item = String> {
    hosts.iter().flat_map(|host| {
        (host.instances.iter())
            .map(move |disks| format!("{}: {} on {}", disks.name, disks.size_mib, host.name))
    })
}

/// Describes the algorithm used and its computation time.
pub(super) fn solver_summary(used: SolverUsed, took_ms: f64) -> String {
    let method = match (used.solver, used.proven_optimal, used.stopped_by_limit) {
        (Solver::Heuristic, ..) => "Found by local search",
        (Solver::Optimal, true, _) => "Found by the solver and proven optimal",
        (Solver::Optimal, false, true) => "Time limit reached; best plan found by the solver",
        (Solver::Optimal, false, false) => "Found by the solver",
    };
    format!("{method} in {}", format_elapsed(took_ms))
}

pub(super) fn format_elapsed(took_ms: f64) -> String {
    if took_ms < 1_000.0 {
        format!("{took_ms:.1} ms")
    } else {
        format!("{:.2} s", took_ms / 1_000.0)
    }
}
