//! Writes the report of a scenario: a summary table, the full results as JSON, and charts.

use std::path::Path;

use planner::simulation::policies::PolicyName;
use planner::simulation::{Point, Report, Scenario, Totals};
use serde::Serialize;

use super::SimulateError;
use super::charts::{Chart, ChartLine};
use crate::commands::formatting::{format_duration, format_percent, pluralize};
use crate::commands::table::{Align, Table};
use crate::sys::fs::file_error;

/// The result of simulating one policy.
#[derive(Debug, Serialize)]
pub(super) struct PolicyRun {
    pub(super) policy: PolicyName,
    #[serde(flatten)]
    pub(super) report: Report,
}

/// Contents of `report.json`.
#[derive(Debug, Serialize)]
struct FullReport<'a> {
    scenario: &'a str,
    seed: u64,
    duration_s: u64,
    interval_s: u64,
    runs: &'a [PolicyRun],
}

/// The `--json` output: each run's totals, without the time series.
#[derive(Debug, Serialize)]
struct ReportSummary<'a> {
    scenario: &'a str,
    seed: u64,
    runs: Vec<RunSummary>,
}

#[derive(Debug, Serialize)]
struct RunSummary {
    policy: PolicyName,
    #[serde(rename = "machines")]
    hosts: usize,
    instances: usize,
    #[serde(flatten)]
    totals: Totals,
}

/// The summaries to print, and the files that were written.
#[derive(Debug)]
pub(super) struct WrittenReport {
    /// Summary for a terminal.
    pub(super) text: String,
    /// Summary as JSON.
    pub(super) summary_json: String,
    /// File names, relative to the report directory.
    pub(super) files: Vec<String>,
}

/// Writes the report to `dir`, creating it if necessary. The same runs always produce the same bytes.
pub(super) fn write(
    dir: &Path,
    name: &str,
    scenario: &Scenario,
    runs: &[PolicyRun],
) -> Result<WrittenReport, SimulateError> {
    std::fs::create_dir_all(dir).map_err(file_error("write", dir))?;
    let text = render_summary(name, scenario, runs);
    let summary = ReportSummary {
        scenario: name,
        seed: scenario.seed,
        runs: (runs.iter())
            .map(|run| RunSummary {
                policy: run.policy,
                hosts: run.report.machines,
                instances: run.report.instances,
                totals: run.report.totals,
            })
            .collect(),
    };
    let full_report = FullReport {
        scenario: name,
        seed: scenario.seed,
        duration_s: scenario.duration_s,
        interval_s: scenario.interval_s,
        runs,
    };
    let encode_error = |err| SimulateError::Encode { err };
    let mut json = serde_json::to_string_pretty(&full_report).map_err(encode_error)?;
    json.push('\n');
    let mut files = Vec::new();
    let mut save = |file: String, bytes: &[u8]| {
        let path = dir.join(&file);
        crate::commands::save::write_atomically(&path, bytes).map_err(file_error("write", &path))?;
        files.push(file);
        Ok::<(), SimulateError>(())
    };
    save("report.txt".to_owned(), text.as_bytes())?;
    save("report.json".to_owned(), json.as_bytes())?;
    for (file, chart) in build_charts(runs) {
        save(format!("{file}.svg"), chart.render_svg()?.as_bytes())?;
        save(format!("{file}.png"), &chart.render_png()?)?;
    }
    Ok(WrittenReport {
        text,
        summary_json: serde_json::to_string_pretty(&summary).map_err(encode_error)?,
        files,
    })
}

fn render_summary(name: &str, scenario: &Scenario, runs: &[PolicyRun]) -> String {
    let (hosts, instances) = (runs.first()).map_or((0, 0), |run| (run.report.machines, run.report.instances));
    #[expect(clippy::cast_precision_loss, reason = "the duration is only displayed")]
    let length = format_duration(scenario.duration_s as f64);
    let heading = format!(
        "{name}: {}, {}, {length}, a decision every {} s, seed {}\n\n",
        pluralize(hosts, "host"),
        pluralize(instances, "instance"),
        scenario.interval_s,
        scenario.seed
    );
    let columns: Vec<Align> = std::iter::once(Align::Left)
        .chain(runs.iter().map(|_| Align::Right))
        .collect();
    let mut table = Table::new(0, &columns);
    let mut row = |label: &str, value: &dyn Fn(&PolicyRun) -> String| {
        table.row(std::iter::once(label.to_owned()).chain(runs.iter().map(value)));
    };
    row("", &|run| run.policy.to_string());
    row("Energy", &|run| {
        format!("{:.2} kWh", run.report.totals.energy_kwh)
    });
    row("Hosts awake, mean", &|run| {
        format!("{:.1}", run.report.totals.active_machines)
    });
    row("Host suspensions", &|run| {
        run.report.totals.host_shutdowns.to_string()
    });
    row("Migrations", &|run| run.report.totals.migrations.to_string());
    row("Unmet CPU demand", &|run| {
        format_small_percent(run.report.totals.withheld)
    });
    row("Time overloaded per active host (SLATAH)", &|run| {
        format_small_percent(run.report.totals.slatah)
    });
    row("CPU lost to migrations (PDM)", &|run| {
        format_small_percent(run.report.totals.pdm)
    });
    row("SLA violation (SLATAH × PDM)", &|run| {
        format_slav(run.report.totals.slav)
    });
    row("Time waiting for a host", &|run| {
        format_duration(run.report.totals.waiting_s)
    });
    format!("{heading}{table}")
}

/// Formats the SLA violation, a product of two small fractions, in scientific notation.
fn format_slav(fraction: f64) -> String {
    if fraction > 0.0 {
        format!("{fraction:.2e}")
    } else {
        "0".to_owned()
    }
}

/// Formats a fraction as a percentage, with extra digits if it is very small.
fn format_small_percent(fraction: f64) -> String {
    if fraction > 0.0 && fraction < 0.001 {
        format!("{:.4} %", fraction * 100.0)
    } else {
        format_percent(fraction)
    }
}

/// Returns the charts with their file stems.
fn build_charts(runs: &[PolicyRun]) -> Vec<(&'static str, Chart)> {
    let series = |run: &PolicyRun, name: String, value: &dyn Fn(&Point) -> f64| ChartLine {
        name,
        points: run
            .report
            .series
            .iter()
            .map(|point| (point.at.seconds(), value(point)))
            .collect(),
    };
    let by_policy = |value: &dyn Fn(&Point) -> f64| -> Vec<ChartLine> {
        runs.iter()
            .map(|run| series(run, run.policy.to_string(), value))
            .collect()
    };
    let chart = |title: &str, unit: &'static str, all_series: Vec<ChartLine>| Chart {
        title: title.to_owned(),
        unit,
        lines: all_series,
    };
    // Demand is the same under every policy.
    let demand = runs
        .first()
        .map(|run| series(run, "demand".to_owned(), &|point| point.asked_mips));
    let capacity = runs.iter().map(|run| {
        let name = if runs.len() == 1 {
            "capacity of awake hosts".to_owned()
        } else {
            format!("capacity, {}", run.policy)
        };
        series(run, name, &|point| point.awake_mips)
    });
    #[expect(clippy::cast_precision_loss, reason = "the value is only plotted")]
    let migrations = |point: &Point| point.migrations as f64;
    vec![
        (
            "power",
            chart("Total power draw", "W", by_policy(&|point| point.watts)),
        ),
        (
            "cpu",
            chart(
                "CPU demand and capacity",
                "MIPS",
                demand.into_iter().chain(capacity).collect(),
            ),
        ),
        (
            "machines",
            chart(
                "Awake hosts",
                "",
                by_policy(&|point| f64::from(point.active_machines)),
            ),
        ),
        (
            "short",
            chart(
                "Overloaded hosts",
                "",
                by_policy(&|point| f64::from(point.short_machines)),
            ),
        ),
        (
            "migrations",
            chart("Cumulative migrations", "", by_policy(&migrations)),
        ),
    ]
}
