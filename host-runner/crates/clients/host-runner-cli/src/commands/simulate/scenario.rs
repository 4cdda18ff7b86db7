//! `simulate SCENARIO`: runs a scenario file under one or more policies and writes a report.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use input::words::confusable_pairs;
use planner::simulation::policies::PolicyName;
use planner::simulation::traces::{Trace, read_csv, read_planetlab};
use planner::simulation::{Load, Scenario, run};

use super::report::{self, PolicyRun};
use super::{FILE_BYTES_MAX, SimulateError};
use crate::args::ScenarioArgs;
use crate::commands::formatting::{format_duration, format_list, sanitize, suggest_names};
use crate::commands::{CommandError, print_notice, text_file};

/// Appended to the scenario's name to form the default report directory.
const REPORT_DIR_SUFFIX: &str = "-report";
/// Separates the file from the instance in a trace name of the form `FILE.csv/INSTANCE`.
const CSV_SEPARATOR: &str = ".csv/";

/// Runs the scenario under each requested policy and writes the report.
pub(super) fn simulate(args: &ScenarioArgs, file: &Path, text: &str) -> Result<ExitCode, CommandError> {
    let mut scenario = parse_scenario(file, text)?;
    scenario.seed = args.seed.unwrap_or(scenario.seed);
    let traces = load_traces(&scenario, file.parent().unwrap_or(Path::new("")))?;
    let mut policies: Vec<PolicyName> = args.policies.iter().map(|policy| (*policy).into()).collect();
    if policies.is_empty() {
        policies.push(scenario.policy);
    }
    let started = Instant::now();
    let mut runs: Vec<PolicyRun> = Vec::with_capacity(policies.len());
    for policy in policies {
        if runs.iter().any(|run| run.policy == policy) {
            continue;
        }
        scenario.policy = policy;
        let report = run(&scenario, &traces).map_err(|err| SimulateError::Scenario {
            path: file.to_owned(),
            err,
        })?;
        runs.push(PolicyRun { policy, report });
    }
    let elapsed = started.elapsed();
    let name = file
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let dir = args
        .output
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("{name}{REPORT_DIR_SUFFIX}")));
    let written = report::write(&dir, &name, &scenario, &runs)?;
    if args.json {
        crate::commands::print(&written.summary_json)?;
    } else {
        let text = format!(
            "{}\nRan in {}. Report written to {}: {}\n",
            written.text,
            format_duration(elapsed.as_secs_f64()),
            dir.display(),
            format_list(&written.files, usize::MAX)
        );
        crate::commands::print(&sanitize(&text))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn parse_scenario(file: &Path, text: &str) -> Result<Scenario, SimulateError> {
    input::json::from_str(text).map_err(|err| SimulateError::Malformed {
        path: file.to_owned(),
        err,
    })
}

/// Loads the traces that the scenario refers to, relative to `dir`. A name is either a PlanetLab-format file
/// or `FILE.csv/INSTANCE`.
fn load_traces(scenario: &Scenario, dir: &Path) -> Result<BTreeMap<String, Trace>, SimulateError> {
    let mut traces = BTreeMap::new();
    let mut csv_cache: BTreeMap<PathBuf, BTreeMap<String, Trace>> = BTreeMap::new();
    for group in &scenario.instances {
        let Load::Trace(name) = &group.load else { continue };
        if traces.contains_key(name) {
            continue;
        }
        let trace = match split_csv_trace_name(name) {
            None => {
                let path = dir.join(name);
                let text = text_file::read(&path, FILE_BYTES_MAX)?;
                read_planetlab(&path.display().to_string(), &text)?
            }
            Some((file, instance)) => {
                let path = dir.join(file);
                let table = match csv_cache.entry(path.clone()) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => entry.insert(read_csv_traces(&path)?),
                };
                find_trace(table, &path, instance)?
            }
        };
        traces.insert(name.clone(), trace);
    }
    Ok(traces)
}

/// Splits a trace name of the form `FILE.csv/INSTANCE`.
fn split_csv_trace_name(name: &str) -> Option<(&str, &str)> {
    let at = name.to_ascii_lowercase().find(CSV_SEPARATOR)? + CSV_SEPARATOR.len();
    let (file, instance) = name.split_at_checked(at)?;
    Some((file.trim_end_matches('/'), instance))
}

fn read_csv_traces(path: &Path) -> Result<BTreeMap<String, Trace>, SimulateError> {
    let file = path.display().to_string();
    let table = read_csv(&file, &text_file::read(path, FILE_BYTES_MAX)?)?;
    for (first, second) in confusable_pairs(table.keys().map(String::as_str)) {
        print_notice(&format!(
            "{first:?} and {second:?} look alike but are distinct instances in {file}; if they are meant to be the same, \
             spell them identically"
        ));
    }
    Ok(table)
}

fn find_trace(table: &BTreeMap<String, Trace>, path: &Path, instance: &str) -> Result<Trace, SimulateError> {
    if let Some(trace) = table.get(instance) {
        return Ok(trace.clone());
    }
    Err(SimulateError::InstanceNotFound {
        path: path.to_owned(),
        name: instance.to_owned(),
        suggestions: suggest_names(table.keys().map(String::as_str), instance),
    })
}
