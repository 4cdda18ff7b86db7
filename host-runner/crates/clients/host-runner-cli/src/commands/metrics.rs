//! `metrics`: prints the recorded resource usage of a host or an instance.

use std::process::ExitCode;

use api::{Metric, MetricsHistory};

use super::CommandError;
use super::client::AgentClient;
use super::table::{Align, Table};
use crate::args::{CommonArgs, MetricsArgs};

const BYTES_PER_MIB: f32 = 1_048_576.0;
const BYTES_PER_MBIT: f32 = 125_000.0;

/// Each metric with its label, and the divisor that converts it to the label's unit.
const ROWS: [(Metric, &str, f32); 6] = [
    (Metric::Cpu, "CPU (%)", 1.0),
    (Metric::Memory, "Memory (MiB)", 1.0),
    (Metric::DiskRead, "Disk read (MiB/s)", BYTES_PER_MIB),
    (Metric::DiskWrite, "Disk write (MiB/s)", BYTES_PER_MIB),
    (Metric::NetworkIn, "Network in (Mbit/s)", BYTES_PER_MBIT),
    (Metric::NetworkOut, "Network out (Mbit/s)", BYTES_PER_MBIT),
];

/// Runs the `metrics` command.
pub async fn run(common: &CommonArgs, args: MetricsArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let range = args.range.into();
    let (agent, instance) = match args.instance {
        Some(name) => {
            let found = agent.find_instance(&name).await?;
            (found.agent, Some(found.instance.id))
        }
        None => (agent, None),
    };
    let history = match instance {
        Some(id) => agent.client.instance_metrics(&agent.context, id, range).await,
        None => agent.client.host_metrics(&agent.context, range).await,
    };
    let history = history.map_err(|err| agent.wrap_error(err))?;
    let text = if args.json {
        serde_json::to_string_pretty(&history)?
    } else if history.series.is_empty() {
        format!("no metrics were recorded in the last {}", range.as_str())
    } else {
        format_table(&history)
    };
    super::print(&text)?;
    Ok(ExitCode::SUCCESS)
}

fn format_table(history: &MetricsHistory) -> String {
    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Right, Align::Right]);
    table.row(["METRIC", "CURRENT", "AVERAGE", "PEAK"]);
    for (metric, label, divisor) in ROWS {
        let Some(summary) = history.series(metric).map(|series| series.summary) else {
            table.row([label, "not measured"]);
            continue;
        };
        let number = |value: f32| format!("{:.2}", value / divisor);
        table.row([
            label.to_owned(),
            summary.current.map_or_else(|| "-".to_owned(), number),
            number(summary.average),
            number(summary.maximum),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_converts_units_and_marks_what_was_not_measured() {
        let history = json!({
            "start": "2026-01-01T00:00:00Z", "step_s": 30, "memory_total_mib": 128,
            "series": [
                { "metric": "network_in", "current": null, "average": 125_000, "maximum": 250_000, "points": [] },
                { "metric": "added_later", "current": 1, "average": 1, "maximum": 1, "points": [] },
            ],
        });
        let table = format_table(&serde_json::from_value(history).unwrap());
        let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            words.ends_with("Network in (Mbit/s) - 1.00 2.00 Network out (Mbit/s) not measured"),
            "{table}"
        );
    }
}
