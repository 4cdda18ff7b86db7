//! `simulate planetlab`: runs one day of the standard benchmark for consolidation policies.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use planner::simulation::MemoryMode;
use planner::simulation::planetlab::{Day, HOST_COUNT};
use planner::simulation::policies::{PolicyName, Settings};
use planner::simulation::traces::{Trace, read_planetlab};
use serde::Serialize;

use super::SimulateError;
use crate::args::{MemoryModeChoice, PlanetlabArgs};
use crate::commands::CommandError;
use crate::commands::text_file;
use crate::sys::fs::file_error;

/// Maximum number of trace files, and so of instances, per day.
const FILES_MAX: usize = 100_000;
/// Maximum size of a trace file; enough for more than a year of samples.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The `--json` output. Scripts depend on exactly these members; do not add or rename any.
#[derive(Debug, Serialize)]
struct DayResult {
    vms: usize,
    hosts: usize,
    energy_kwh: f64,
    migrations: u64,
    slatah: f64,
    pdm: f64,
    slav: f64,
    host_shutdowns: u64,
    wall_s: f64,
}

/// Simulates the day and prints its metrics.
pub(super) fn run(args: &PlanetlabArgs) -> Result<ExitCode, CommandError> {
    let started = Instant::now();
    let day = Day::new(read_traces(&args.dir)?);
    let policy = PolicyName::from(args.policy);
    let report = if policy.is_reference() {
        day.run_as_cloudsim(policy)
    } else {
        let memory = match args.memory {
            MemoryModeChoice::Cloudsim => MemoryMode::Cloudsim,
            MemoryModeChoice::Memory => MemoryMode::Memory,
        };
        day.run(Settings::default(), memory)
    };
    let totals = report.map_err(SimulateError::BenchmarkHosts)?.totals;
    let result = DayResult {
        vms: day.instances(),
        hosts: HOST_COUNT,
        energy_kwh: totals.energy_kwh,
        migrations: totals.migrations,
        slatah: totals.slatah,
        pdm: totals.pdm,
        slav: totals.slav,
        host_shutdowns: totals.host_shutdowns,
        wall_s: started.elapsed().as_secs_f64(),
    };
    if args.json {
        crate::commands::print(&serde_json::to_string_pretty(&result)?)?;
    } else {
        crate::commands::print(&render_text(&result))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Renders the same members as the JSON output, one per line.
fn render_text(result: &DayResult) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &dyn std::fmt::Display| {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{name:<14} {value}");
    };
    line("vms", &result.vms);
    line("hosts", &result.hosts);
    line("energy_kwh", &format_args!("{:.2}", result.energy_kwh));
    line("migrations", &result.migrations);
    line("slatah", &format_args!("{:.6}", result.slatah));
    line("pdm", &format_args!("{:.6}", result.pdm));
    line("slav", &format_args!("{:.8}", result.slav));
    line("host_shutdowns", &result.host_shutdowns);
    line("wall_s", &format_args!("{:.2}", result.wall_s));
    text
}

/// Reads every file in `dir` as a trace, skipping dotfiles.
pub(super) fn read_traces(dir: &Path) -> Result<Vec<(String, Trace)>, SimulateError> {
    let mut traces = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(file_error("read", dir))? {
        let entry = entry.map_err(file_error("read", dir))?;
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || !path.is_file() {
            continue;
        }
        if traces.len() == FILES_MAX {
            return Err(SimulateError::TooManyFiles {
                dir: dir.to_owned(),
                max: FILES_MAX,
            });
        }
        let text = text_file::read(&path, FILE_BYTES_MAX).map_err(SimulateError::from)?;
        let trace = read_planetlab(&path.display().to_string(), &text)?;
        traces.push((name, trace));
    }
    if traces.is_empty() {
        return Err(SimulateError::NoTraces { dir: dir.to_owned() });
    }
    Ok(traces)
}
