//! `simulate planetlab-tune`: grid search for the consolidation policy's settings, with cross-validation.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;

use planner::simulation::PowerCurveError;
use planner::simulation::planetlab::Day;
use planner::simulation::policies::Settings;
use planner::simulation::tune::{Baselines, Candidate, Ratios, Tuning, evaluate_candidate, grid, tune};
use serde::Serialize;

use super::{SimulateError, planetlab};
use crate::args::PlanetlabTuneArgs;
use crate::commands::CommandError;
use crate::commands::table::{Align, Table};
use crate::sys::fs::file_error;

/// Cross-validation needs one day to tune on and one to hold out.
const MIN_DAYS: usize = 2;

/// The tuning result with the names of the days, in the order that its per-day results use.
#[derive(Debug, Serialize)]
struct TuningReport {
    days: Vec<String>,
    #[serde(flatten)]
    tuning: Tuning,
}

/// Evaluates all candidates and prints the cross-validation results.
pub(super) fn run(args: &PlanetlabTuneArgs) -> Result<ExitCode, CommandError> {
    let too_few_days = || SimulateError::TooFewDays {
        dir: args.dir.clone(),
    };
    let dirs = day_dirs(args)?;
    if dirs.len() < MIN_DAYS {
        return Err(too_few_days().into());
    }
    let mut names = Vec::new();
    let mut days = Vec::new();
    for dir in dirs {
        let day = Day::new(planetlab::read_traces(&dir)?);
        let baselines = Baselines::of(&day).map_err(SimulateError::BenchmarkHosts)?;
        names.push(dir.file_name().unwrap_or_default().to_string_lossy().into_owned());
        days.push((day, baselines));
    }
    let candidates = evaluate_all(&grid(), &days).map_err(SimulateError::BenchmarkHosts)?;
    let tuning = tune(&candidates).ok_or_else(too_few_days)?;
    let report = TuningReport { days: names, tuning };
    if args.json {
        crate::commands::print(&serde_json::to_string_pretty(&report)?)?;
    } else {
        crate::commands::print(&render_table(&report))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the subdirectories of `--dir`, sorted by name.
fn day_dirs(args: &PlanetlabTuneArgs) -> Result<Vec<PathBuf>, SimulateError> {
    let mut dirs = Vec::new();
    for entry in std::fs::read_dir(&args.dir).map_err(file_error("read", &args.dir))? {
        let path = entry.map_err(file_error("read", &args.dir))?.path();
        if path.is_dir() {
            dirs.push(path);
        }
    }
    dirs.sort();
    Ok(dirs)
}

/// Runs every candidate on every day, using all CPUs. The results keep the candidates' order.
fn evaluate_all(settings: &[Settings], days: &[(Day, Baselines)]) -> Result<Vec<Candidate>, PowerCurveError> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let chunk_len = settings.len().div_ceil(threads).max(1);
    let run = |part: &[Settings]| {
        part.iter()
            .map(|candidate| evaluate_candidate(*candidate, days))
            .collect::<Result<Vec<_>, _>>()
    };
    let parts: Vec<Result<Vec<Candidate>, PowerCurveError>> = thread::scope(|scope| {
        let workers: Vec<_> = settings
            .chunks(chunk_len)
            .map(|part| scope.spawn(move || run(part)))
            .collect();
        workers
            .into_iter()
            .map(|part| {
                part.join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
            .collect()
    });
    let parts = parts.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(parts.into_iter().flatten().collect())
}

fn render_table(report: &TuningReport) -> String {
    let columns = [[Align::Left; 3].as_slice(), &[Align::Right; 5]].concat();
    let mut table = Table::new(0, &columns);
    table.row([
        "held out",
        "selected settings",
        "day",
        "energy/LR",
        "SLAV/IQR",
        "migr/IQR",
        "energy/floor",
        "withheld",
    ]);
    let day = |index: usize| report.days.get(index).map_or("", String::as_str);
    for fold in &report.tuning.folds {
        let left_out: Vec<&str> = fold.left_out.iter().map(|&index| day(index)).collect();
        for (&index, ratios) in fold.left_out.iter().zip(&fold.judged) {
            let cells = [
                left_out.join(" "),
                format_settings(&fold.settings),
                day(index).to_owned(),
            ];
            table.row(cells.into_iter().chain(format_ratios(ratios)));
        }
    }
    for (name, ratios) in report.days.iter().zip(&report.tuning.chosen.days) {
        let cells = [
            "-".to_owned(),
            format_settings(&report.tuning.chosen.settings),
            name.clone(),
        ];
        table.row(cells.into_iter().chain(format_ratios(ratios)));
    }
    table.to_string()
}

/// Formats the settings that the grid varies.
fn format_settings(settings: &Settings) -> String {
    let Settings { demand, plan, .. } = settings;
    format!(
        "half-life {} share {} hot {} relief {} pack {}",
        demand.fast_half_life, demand.fast_share, plan.hot, plan.relief_z, plan.pack_z
    )
}

fn format_ratios(ratios: &Ratios) -> [String; 5] {
    let Ratios {
        energy_vs_lr,
        slav_vs_iqr,
        migrations_vs_iqr,
        energy_vs_floor,
        withheld,
    } = ratios;
    [
        energy_vs_lr,
        slav_vs_iqr,
        migrations_vs_iqr,
        energy_vs_floor,
        withheld,
    ]
    .map(|ratio| format!("{ratio:.4}"))
}
