//! Human-readable explanations of a plan's moves, omissions and N+1 status.

use planner::Refusal;
use planner::placement::{RecoveryStatus, StrandedInstance};
use planner::plans::{LeftOutReason, Move, MoveReason, StaysAwakeReason};
use uuid::Uuid;

use super::super::formatting::{format_duration, format_list, format_percent, pluralize};
use super::inputs::DisplayNames;

/// Maximum number of instance names within a sentence.
pub(super) const INLINE_NAMES_MAX: usize = 3;

/// Maximum number of stranded instances listed for a host failure.
const STRANDED_LISTED_MAX: usize = 10;

pub(super) fn describe_move(migration: &Move, names: &DisplayNames) -> String {
    match &migration.reason {
        MoveReason::Drain => "its host is being drained".to_owned(),
        MoveReason::Recover => "its host has failed".to_owned(),
        MoveReason::Exchange { with, gain } => {
            let others: Vec<String> = with.iter().map(|other| names.name_of(*other)).collect();
            format!(
                "together with {}, lowers the imbalance by {gain:.4}",
                format_list(&others, INLINE_NAMES_MAX)
            )
        }
        MoveReason::Balance { gain } => format!("lowers the imbalance by {gain:.4}"),
        MoveReason::Overload { load } => format!("its host would be at {} CPU", format_percent(*load)),
        MoveReason::EmptyForSleep => "lets its host be suspended".to_owned(),
        MoveReason::MakesRoom { instance } => format!("frees capacity for {}", names.name_of(*instance)),
        MoveReason::Placed if migration.from.is_some() => "cannot stay on its host".to_owned(),
        MoveReason::Placed => "had no host".to_owned(),
        MoveReason::BreaksRule { rule } => format!("its host is no longer valid: {rule}"),
    }
}

/// Explains why the plan leaves something unchanged. The text follows the subject's name and a colon.
pub(super) fn describe_left_out(reason: &LeftOutReason, names: &DisplayNames) -> String {
    match reason {
        LeftOutReason::Fixed => "cannot be migrated".to_owned(),
        LeftOutReason::Pinned => "pinned to its host".to_owned(),
        LeftOutReason::Stopped => "stopped, and its data cannot be retrieved from the failed host".to_owned(),
        LeftOutReason::Cooldown { remaining_s } => format!(
            "migrated recently; in cooldown for another {}",
            format_duration(f64::from(*remaining_s))
        ),
        LeftOutReason::GainTooSmall { gain, .. } if *gain <= 0.0 => {
            "every possible migration would increase the imbalance".to_owned()
        }
        LeftOutReason::GainTooSmall { gain, needed } => {
            format!("a migration would gain {gain:.4}, below the minimum of {needed:.4}")
        }
        LeftOutReason::MovesSpent { moves_max } => format!(
            "the plan has reached its limit of {}",
            pluralize(*moves_max as usize, "migration")
        ),
        LeftOutReason::NoPlace { nearest, refusals } => {
            format!(
                "no other valid host{}",
                describe_closest_match(*nearest, refusals, names)
            )
        }
        LeftOutReason::StaysAwake {
            machine_name: host_name,
            why: reason,
            ..
        } => {
            format!("{host_name} stays awake because {}", describe_stays_awake(reason))
        }
        LeftOutReason::TooBusy {
            machine_name: host_name,
            ..
        } => format!(
            "{host_name} remains overloaded because none of its migratable instances fits on another host"
        ),
        LeftOutReason::BalancedEnough { imbalance, threshold } => {
            format!("already balanced; the imbalance is {imbalance:.4} and the threshold is {threshold:.4}")
        }
    }
}

fn describe_stays_awake(reason: &StaysAwakeReason) -> String {
    match reason {
        StaysAwakeReason::Recovery => "it is needed to recover from another host's failure".to_owned(),
        StaysAwakeReason::AwakeMin { machines: hosts } => {
            format!("at least {} must be awake", pluralize(*hosts as usize, "host"))
        }
        StaysAwakeReason::SavesTooLittle { saved_w, needed_w } => format!(
            "suspending it would save {saved_w:.0} W, less than the {needed_w:.0} W needed to justify the migrations"
        ),
    }
}

/// Explains why an instance cannot be placed, naming the closest match.
pub(super) fn describe_stranded(stranded: &StrandedInstance, names: &DisplayNames) -> String {
    format!(
        "{}: no valid host{}",
        stranded.name,
        describe_closest_match(stranded.nearest, &stranded.refusals, names)
    )
}

/// Describes the host that came closest to fitting, as a clause that starts with "; ".
fn describe_closest_match(nearest: Option<Uuid>, refusals: &[Refusal], names: &DisplayNames) -> String {
    match nearest {
        // No candidate: the instance cannot be migrated, or there is no other host.
        None => match refusals {
            [Refusal::PinnedElsewhere { machine: host }, ..] => format!("; pinned to {host}"),
            _ => "; the pool has no other host".to_owned(),
        },
        // The host accepts this instance alone, but not after other instances from the same source have been
        // placed there.
        Some(host) if refusals.is_empty() => format!(
            "; closest match is {}, which fits this instance alone but not all that would have to go there",
            names.name_of(host)
        ),
        Some(host) => format!(
            "; closest match is {}: {}",
            names.name_of(host),
            join_refusals(refusals)
        ),
    }
}

pub(super) fn join_refusals(refusals: &[Refusal]) -> String {
    let clauses: Vec<String> = refusals.iter().map(ToString::to_string).collect();
    clauses.join("; ")
}

/// Describes the N+1 status. For an unrecoverable failure, lists the instances that could not be restarted
/// and why.
pub(super) fn describe_recovery(recovery: &RecoveryStatus, names: &DisplayNames) -> Vec<String> {
    match recovery {
        RecoveryStatus::Recoverable => {
            vec!["the instances of any one host could be restarted on the others".to_owned()]
        }
        RecoveryStatus::NotJudged => {
            vec!["not checked: the pool is too large to simulate every failure".to_owned()]
        }
        RecoveryStatus::Stranding {
            name,
            stranded,
            also,
            failures,
            ..
        } => {
            let mut lines = vec![format!(
                "if {name} failed, {} could not be restarted",
                pluralize(stranded.len(), "instance")
            )];
            lines.extend(stranded.iter().take(STRANDED_LISTED_MAX).map(|instance| {
                let reason = describe_closest_match(instance.nearest, &instance.refusals, names);
                format!("  {}: {}", instance.name, reason.trim_start_matches("; "))
            }));
            if let Some(more @ 1..) = stranded.len().checked_sub(STRANDED_LISTED_MAX) {
                lines.push(format!("  and {more} more; use --json to list all"));
            }
            let others: Vec<String> = also
                .iter()
                .map(|other| {
                    format!(
                        "{} ({})",
                        other.name,
                        pluralize(other.stranded as usize, "instance")
                    )
                })
                .collect();
            let unlisted = (*failures as usize).saturating_sub(1 + others.len());
            if !others.is_empty() {
                let more = if unlisted > 0 {
                    format!(" and {unlisted} more")
                } else {
                    String::new()
                };
                lines.push(format!(
                    "also unrecoverable: failure of {}{more}; use `plan recover --host` for details",
                    format_list(&others, usize::MAX)
                ));
            }
            lines
        }
    }
}
