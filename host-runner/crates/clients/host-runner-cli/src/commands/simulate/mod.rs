//! The `simulate` command: runs the planner's simulator on a scenario file or on the PlanetLab benchmark, or
//! replays a recording of the practice pool.

mod charts;
mod planetlab;
mod recording;
mod report;
mod scenario;
mod tune;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use input::json::JsonError;
use planner::simulation::traces::TraceError;
use planner::simulation::{PowerCurveError, ScenarioError};
use practice::recording::RecordingError;

use charts::ChartError;

use super::CommandError;
use super::formatting::Suggestions;
use super::text_file::{self, TextFileError};
use crate::args::{ScenarioArgs, SimulateArgs, SimulateCommand};
use crate::sys::fs::FileError;

/// Maximum size of a scenario, recording or trace file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Why a simulation could not be run or reported.
#[derive(Debug, thiserror::Error)]
pub enum SimulateError {
    /// Unreachable in practice, because clap requires a scenario or a subcommand.
    #[error("a scenario file or the `planetlab` subcommand is required")]
    MissingScenario,
    /// A directory cannot be listed, or a report cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    TextFile(#[from] TextFileError),
    #[error("{} has more than {max} files", dir.display())]
    TooManyFiles { dir: PathBuf, max: usize },
    #[error("no traces in {}; expected one file per instance", dir.display())]
    NoTraces { dir: PathBuf },
    /// Cross-validation needs at least two days.
    #[error("{} must contain at least two subdirectories, one per day", dir.display())]
    TooFewDays { dir: PathBuf },
    /// A trace is invalid. The message names the file and line.
    #[error(transparent)]
    Trace(#[from] TraceError),
    /// A scenario refers to an instance that is not in the CSV file.
    #[error("{} has no instance {name:?}{}", path.display(), Suggestions(suggestions))]
    InstanceNotFound {
        path: PathBuf,
        name: String,
        /// Similar names to suggest.
        suggestions: Vec<String>,
    },
    #[error("cannot parse {} as a scenario", path.display())]
    Malformed {
        path: PathBuf,
        #[source]
        err: JsonError,
    },
    /// The scenario is inconsistent or too large.
    #[error("cannot run {}", path.display())]
    Scenario {
        path: PathBuf,
        #[source]
        err: ScenarioError,
    },
    #[error("cannot parse {} as a recording of the practice pool", path.display())]
    MalformedRecording {
        path: PathBuf,
        #[source]
        err: JsonError,
    },
    #[error("cannot replay {}", path.display())]
    Replay {
        path: PathBuf,
        #[source]
        err: Box<RecordingError>,
    },
    #[error("{} is a recording; --output, --policy and --seed apply only to scenarios", path.display())]
    ScenarioOptions { path: PathBuf },
    #[error("cannot encode the report")]
    Encode {
        #[source]
        err: serde_json::Error,
    },
    #[error(transparent)]
    Chart(#[from] ChartError),
    /// A built-in power curve of the benchmark is invalid.
    #[error("cannot create the benchmark's hosts")]
    BenchmarkHosts(#[source] PowerCurveError),
}

/// Runs the requested simulation.
pub fn run(args: &SimulateArgs) -> Result<ExitCode, CommandError> {
    match (&args.command, &args.scenario_args.scenario) {
        (Some(SimulateCommand::Planetlab(args)), _) => planetlab::run(args),
        (Some(SimulateCommand::PlanetlabTune(args)), _) => tune::run(args),
        (None, Some(file)) => simulate_file(&args.scenario_args, file),
        (None, None) => Err(SimulateError::MissingScenario.into()),
    }
}

fn simulate_file(args: &ScenarioArgs, file: &Path) -> Result<ExitCode, CommandError> {
    let text = text_file::read(file, FILE_BYTES_MAX).map_err(SimulateError::from)?;
    if recording::is_recording(&text) {
        recording::simulate(args, file, &text)
    } else {
        scenario::simulate(args, file, &text)
    }
}
