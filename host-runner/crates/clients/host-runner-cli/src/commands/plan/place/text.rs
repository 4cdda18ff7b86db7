//! Renders the result of `plan place` as text for a terminal.

use std::fmt::Write as _;

use planner::placement::{Explanation, TermName, TermResult};
use planner::plans::Solver;

use super::super::inputs::DisplayNames;
use super::super::{reasons, text};
use super::{PlaceFailure, PlaceReport};
use crate::commands::formatting::{format_percent, pluralize};
use crate::commands::table::{Align, Table};

pub(super) fn render_report(report: &PlaceReport, names: &DisplayNames) -> String {
    let mut output = String::new();
    // Writing to a String cannot fail.
    match &report.failure {
        Some(failure) => {
            let _ = writeln!(
                output,
                "Place: cannot be done\n  {}",
                describe_failure(failure, names)
            );
        }
        None => write_placements(&mut output, report, names),
    }
    for explanation in &report.explained {
        write_explanation(&mut output, explanation);
    }
    output.push('\n');
    output.push_str(&text::render_pool_states(&report.before, &report.after, names));
    let _ = writeln!(
        output,
        "\n{} in {}",
        solver_summary(report),
        text::format_elapsed(report.took_ms)
    );
    output
}

fn solver_summary(report: &PlaceReport) -> String {
    let used = report.found_by;
    match (used.solver, used.proven_optimal, used.stopped_by_limit) {
        (Solver::Heuristic, ..) => format!("Found with policy {}", report.policy),
        (Solver::Optimal, true, _) => format!(
            "Found by the solver's complete search (scores from policy {})",
            report.policy
        ),
        (Solver::Optimal, false, true) => "Time limit reached; best result found by the solver".to_owned(),
        (Solver::Optimal, false, false) => "Found by the solver".to_owned(),
    }
}

fn describe_failure(failure: &PlaceFailure, names: &DisplayNames) -> String {
    match failure {
        PlaceFailure::Batch(failure) => failure.to_string(),
        PlaceFailure::Recovery(violation) => format!(
            "all instances fit, but a host failure would become unrecoverable: {}",
            reasons::describe_recovery(&violation.recovery, names).join("\n    ")
        ),
    }
}

fn write_placements(output: &mut String, report: &PlaceReport, names: &DisplayNames) {
    let _ = writeln!(output, "Place: {}", pluralize(report.placed.len(), "instance"));
    let mut table = Table::new(
        2,
        &[Align::Left, Align::Left, Align::Left, Align::Right, Align::Left],
    );
    for placed in &report.placed {
        table.row([
            placed.name.clone(),
            "→".to_owned(),
            names.name_of(placed.host),
            format_score(placed.explanation.score),
            describe_preference(&placed.explanation),
        ]);
    }
    let _ = write!(output, "\n{table}");
    let passed_over =
        (report.passed_over.iter()).map(|skipped| format!("{}: {}", skipped.name, skipped.refusal));
    text::write_section(output, "Skipped hosts", passed_over);
    if let [only] = &report.placed[..] {
        write_score_terms(output, &only.explanation);
    }
}

/// Summarizes why the host was preferred to the runner-up.
fn describe_preference(explanation: &Explanation) -> String {
    let Some(other) = &explanation.compared_with else {
        return "the only valid host".to_owned();
    };
    if explanation.score < other.score {
        return format!(
            "although {} ({}) would be better for this instance alone",
            other.name,
            format_score(other.score)
        );
    }
    let advantage = |term: &&TermResult| term.difference.unwrap_or(0.0);
    let decisive = (explanation.terms.iter()).max_by(|a, b| advantage(a).total_cmp(&advantage(b)));
    match decisive.filter(|term| advantage(term) > 0.0) {
        Some(term) => format!(
            "preferred to {} ({}): {}",
            other.name,
            format_score(other.score),
            describe_term(term.name)
        ),
        None => format!(
            "tied with {} ({}), but listed first",
            other.name,
            format_score(other.score)
        ),
    }
}

fn write_explanation(output: &mut String, explanation: &Explanation) {
    let refusals: Vec<String> = (explanation.refusals().iter()).map(ToString::to_string).collect();
    if refusals.is_empty() {
        let _ = writeln!(
            output,
            "\n{} is a valid host: score {}",
            explanation.name,
            format_score(explanation.score)
        );
    } else {
        let _ = writeln!(
            output,
            "\n{} is rejected: {}",
            explanation.name,
            refusals.join("; ")
        );
    }
    write_score_terms(output, explanation);
}

/// Appends the terms of a score, with their differences from the compared host.
fn write_score_terms(output: &mut String, explanation: &Explanation) {
    let mut table = Table::new(
        2,
        &[Align::Left, Align::Right, Align::Right, Align::Right, Align::Left],
    );
    let difference_heading = match &explanation.compared_with {
        Some(other) => format!("vs {}", other.name),
        None => String::new(),
    };
    table.row(["term", "value", "weight", &difference_heading, ""]);
    for term in &explanation.terms {
        table.row([
            term.name.to_string(),
            format_score(term.value),
            format_percent(term.weight),
            term.difference.map(format_signed).unwrap_or_default(),
            describe_term(term.name).to_owned(),
        ]);
    }
    let _ = write!(output, "\n{table}");
}

/// Formats a value with its sign, unless it rounds to zero.
fn format_signed(value: f64) -> String {
    if value.abs() < 0.000_5 {
        "0.000".to_owned()
    } else {
        format!("{value:+.3}")
    }
}

fn format_score(value: f64) -> String {
    format!("{value:.3}")
}

fn describe_term(term: TermName) -> &'static str {
    match term {
        TermName::CpuLeft => "more idle CPU expected",
        TermName::MemoryLeft => "more unallocated memory",
        TermName::DiskLeft => "more unallocated disk space",
        TermName::Evenness => "keeps the pool better balanced",
        TermName::Packed => "fuller, leaving more capacity on other hosts",
        TermName::Headroom => "less CPU contention",
        TermName::Awake => "already awake",
        TermName::Empties => "keeps an empty host empty",
        TermName::Hint => "matches the hint",
        TermName::Affinity => "satisfies more soft affinity rules",
        TermName::Stay => "the instance's current host",
        TermName::Stationary => "not a portable host",
    }
}
