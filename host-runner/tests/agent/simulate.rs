//! `host-runner simulate`: scenario reports, PlanetLab trace replay and parameter tuning.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

use crate::support::AGENT_BINARY;

/// Returns the path of the example scenario from the documentation.
fn example_scenario() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples/day.json")
}

fn simulate(arguments: &[&str]) -> Output {
    Command::new(AGENT_BINARY)
        .arg("simulate")
        .args(arguments)
        .output()
        .unwrap()
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Creates a directory with one PlanetLab trace per instance, repeating the given CPU percentages for a full
/// day.
fn write_day(loads: Loads<'_>) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, percents) in loads {
        let lines: Vec<String> = percents.iter().cycle().take(288).map(u8::to_string).collect();
        std::fs::write(dir.path().join(name), lines.join("\n")).unwrap();
    }
    dir
}

fn run_planetlab(dir: &Path, arguments: &[&str]) -> Output {
    let dir = dir.to_str().unwrap();
    simulate(&[&["planetlab", "--dir", dir], arguments].concat())
}

#[test]
fn planetlab_prints_exactly_the_documented_keys() {
    let day = write_day(&[("a", &[10, 20]), ("b", &[90]), ("c", &[0]), ("d", &[50, 5])]);
    let expected_keys = [
        "vms",
        "hosts",
        "energy_kwh",
        "migrations",
        "slatah",
        "pdm",
        "slav",
        "host_shutdowns",
        "wall_s",
    ];
    let output = run_planetlab(day.path(), &["--json"]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    let keys: BTreeSet<&str> = result.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(keys, BTreeSet::from(expected_keys));
    assert_eq!((&result["vms"], &result["hosts"]), (&4.into(), &800.into()));
    for ratio in ["slatah", "pdm", "slav"] {
        assert!((0.0..=1.0).contains(&result[ratio].as_f64().unwrap()), "{result}");
    }
    let lines = String::from_utf8(run_planetlab(day.path(), &[]).stdout).unwrap();
    let labels: Vec<&str> = lines
        .lines()
        .map(|line| line.split_whitespace().next().unwrap())
        .collect();
    assert_eq!(labels, expected_keys);
}

#[test]
fn planetlab_is_deterministic_and_policies_differ() {
    let loads: Vec<(String, Vec<u8>)> = (0..40_u8)
        .map(|number| (format!("vm-{number:02}"), vec![number * 2, 90 - number * 2, 5]))
        .collect();
    let borrowed: Vec<(&str, &[u8])> = loads
        .iter()
        .map(|(name, load)| (name.as_str(), load.as_slice()))
        .collect();
    let day = write_day(&borrowed);
    let result = |policy: &str, seed: &str| {
        let output = run_planetlab(day.path(), &["--json", "--policy", policy, "--seed", seed]);
        let mut result: Value = serde_json::from_slice(&output.stdout).unwrap();
        result.as_object_mut().unwrap().remove("wall_s");
        result
    };
    assert_eq!(result("consolidate", "1"), result("consolidate", "1"));
    let energy = |policy: &str| result(policy, "1")["energy_kwh"].as_f64().unwrap();
    assert!(energy("consolidate") < energy("stay"));
    assert_eq!(result("stay", "1")["migrations"], 0);
    assert!(
        result("iqr-mmt", "1")["migrations"].as_u64() > result("consolidate", "1")["migrations"].as_u64()
    );
}

#[test]
fn trace_errors_name_file_and_line() {
    let day = write_day(&[("good", &[1])]);
    std::fs::write(day.path().join("bad"), "10\n101\n").unwrap();
    let output = run_planetlab(day.path(), &[]);
    assert_eq!(output.status.code(), Some(1));
    let stderr = stderr_of(&output);
    assert!(
        stderr.contains("/bad:2: CPU utilization must be an integer percentage from 0 to 100, not \"101\""),
        "{stderr}"
    );

    let empty = tempfile::tempdir().unwrap();
    assert!(stderr_of(&run_planetlab(empty.path(), &[])).contains("no traces in"));
    let missing = stderr_of(&run_planetlab(Path::new("/no/such/day"), &[]));
    assert!(
        missing.contains("cannot read /no/such/day: No such file"),
        "{missing}"
    );
}

#[test]
fn scenario_report_has_tables_and_charts() {
    let dir = tempfile::tempdir().unwrap();
    let report_dir = dir.path().join("report");
    let arguments = [
        example_scenario().to_str().unwrap().to_owned(),
        "--output".into(),
        report_dir.to_str().unwrap().into(),
    ];
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let output = simulate(&[&arguments[..], &["--policy", "consolidate", "--policy", "stay"]].concat());
    assert!(output.status.success(), "{}", stderr_of(&output));
    let stdout = String::from_utf8(output.stdout).unwrap();
    for expected in [
        "day: 12 hosts, 44 instances",
        "Energy",
        "kWh",
        "Migrations",
        "consolidate",
        "stay",
        "Report written to",
    ] {
        assert!(stdout.contains(expected), "expected {expected:?} in:\n{stdout}");
    }
    let report: Value =
        serde_json::from_slice(&std::fs::read(report_dir.join("report.json")).unwrap()).unwrap();
    let [consolidate, stay] = &report["runs"].as_array().unwrap()[..] else {
        panic!("expected two runs: {report}");
    };
    let energy = |run: &Value| run["totals"]["energy_kwh"].as_f64().unwrap();
    assert!(energy(consolidate) < energy(stay));
    assert_eq!(stay["totals"]["migrations"], 0);
    assert_eq!(stay["series"].as_array().unwrap().len(), 288);
    let text = std::fs::read_to_string(report_dir.join("report.txt")).unwrap();
    assert!(stdout.starts_with(&text));
    for chart in ["power", "cpu", "machines", "short", "migrations"] {
        let svg = std::fs::read_to_string(report_dir.join(format!("{chart}.svg"))).unwrap();
        assert!(svg.starts_with("<svg") && svg.contains("24 h"), "{chart}");
        let png = std::fs::read(report_dir.join(format!("{chart}.png"))).unwrap();
        assert!(
            png.starts_with(b"\x89PNG\r\n\x1a\n") && png.len() > 5_000,
            "{chart}"
        );
    }
}

#[test]
fn scenario_report_is_determined_by_the_seed() {
    let dir = tempfile::tempdir().unwrap();

    // Two hours of the example have enough chance in them.
    let mut scenario: Value = serde_json::from_slice(&std::fs::read(example_scenario()).unwrap()).unwrap();
    scenario["duration_s"] = 7200.into();
    let example = dir.path().join("morning.json");
    std::fs::write(&example, scenario.to_string()).unwrap();
    let trace = example_scenario().with_extension("csv");
    std::fs::copy(trace, dir.path().join("day.csv")).unwrap();

    let files = |report_dir: &str, seed: &str| {
        let report_dir = dir.path().join(report_dir);
        let output = simulate(&[
            example.to_str().unwrap(),
            "--seed",
            seed,
            "--output",
            report_dir.to_str().unwrap(),
        ]);
        assert!(output.status.success(), "{}", stderr_of(&output));
        ["report.txt", "report.json", "power.svg", "power.png"]
            .map(|file| std::fs::read(report_dir.join(file)).unwrap())
    };
    let first = files("a", "1");
    assert_eq!(first, files("b", "1"));
    assert_ne!(first[1], files("c", "2")[1]);
}

#[test]
fn invalid_scenario_errors_name_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("scenario.json");
    let run = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let output = simulate(&[
            file.to_str().unwrap(),
            "--output",
            dir.path().join("r").to_str().unwrap(),
        ]);
        assert_eq!(output.status.code(), Some(1));
        stderr_of(&output)
    };
    let example = std::fs::read_to_string(example_scenario()).unwrap();
    let broken = run("{\n  \"seed\": 1,\n  \"machine\": []\n}");
    assert!(
        broken.contains("as a scenario") && broken.contains("line 3"),
        "{broken}"
    );
    // Trace paths are relative to the scenario file.
    let missing = run(&example);
    assert!(missing.contains("day.csv: No such file"), "{missing}");
    std::fs::write(
        dir.path().join("day.csv"),
        "time_s,instance,cpu_percent\n0,database,10\n",
    )
    .unwrap();
    let no_trace = run(&example);
    assert!(
        no_trace.contains("day.csv has no instance \"backup\"; known names include database"),
        "{no_trace}"
    );
    let traces = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples/day.csv");
    std::fs::copy(traces, dir.path().join("day.csv")).unwrap();
    let unknown = run(&example.replace("large-1", "large-9"));
    assert!(unknown.contains("\"large-9\""), "{unknown}");
    let no_arguments = simulate(&[]);
    assert_eq!(
        no_arguments.status.code(),
        Some(2),
        "{}",
        stderr_of(&no_arguments)
    );
}

/// Instance names, each with its CPU percentages.
type Loads<'a> = &'a [(&'a str, &'a [u8])];

/// Creates a directory with one subdirectory of traces per named day.
fn write_days(days: &[(&str, Loads<'_>)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (day, loads) in days {
        std::fs::rename(write_day(loads).keep(), dir.path().join(day)).unwrap();
    }
    dir
}

fn run_tuning(dir: &Path, arguments: &[&str]) -> Output {
    let dir = dir.to_str().unwrap();
    simulate(&[&["planetlab-tune", "--dir", dir], arguments].concat())
}

#[test]
fn tuning_rejects_single_day_and_malformed_trace() {
    let single_day = write_days(&[("monday", &[("a", &[10])])]);
    let output = run_tuning(single_day.path(), &[]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr_of(&output).contains("at least two subdirectories, one per day"),
        "{}",
        stderr_of(&output)
    );
    let broken = write_days(&[("monday", &[("a", &[10])]), ("tuesday", &[("b", &[10])])]);
    std::fs::write(broken.path().join("tuesday/b"), "10\nten\n").unwrap();
    let output = run_tuning(broken.path(), &[]);
    assert_eq!(output.status.code(), Some(1));
    let stderr = stderr_of(&output);
    assert!(
        stderr.contains("tuesday/b") && stderr.contains('2') && output.stdout.is_empty(),
        "{stderr}"
    );
}

#[test]
fn tuning_rejects_single_day_before_reading_its_traces() {
    let days = write_days(&[("monday", &[("a", &[10])])]);
    std::fs::write(days.path().join("monday/a"), "ten\n").unwrap();
    let stderr = stderr_of(&run_tuning(days.path(), &[]));
    assert!(stderr.contains("at least two subdirectories"), "{stderr}");
}

fn example_recording() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples/failover-recording.json")
}

#[test]
fn recording_prints_events_and_totals_or_the_final_state() {
    let file = example_recording();
    let output = simulate(&[file.to_str().unwrap()]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let stdout = String::from_utf8(output.stdout).unwrap();
    for expected in [
        "Day 1 10:20:12  web-1 fenced on atlas",
        "Day 1 10:20:22  web-1 failed over from atlas to borea after 22 s, losing 312 s of writes",
        "Failovers        1",
    ] {
        assert!(stdout.contains(expected), "expected {expected:?} in:\n{stdout}");
    }
    let recording = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let snapshot = practice::recording::Run::replay(&recording)
        .unwrap()
        .pool()
        .snapshot();
    let output = simulate(&[file.to_str().unwrap(), "--json"]);
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(
        stdout.trim_end(),
        serde_json::to_string_pretty(&snapshot).unwrap()
    );
}

#[test]
fn invalid_recording_errors_name_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("recording.json");
    let example = std::fs::read_to_string(example_recording()).unwrap();
    for (from, to, options, expected) in [
        ("practice/1", "practice/2", &[][..], "unsupported format"),
        ("[\"atlas\"]", "[\"atlantis\"]", &[], "no host named atlantis"),
        ("\"seed\": 1", "\"seed\": \"x\"", &[], "line 4, setup.seed"),
        ("", "", &["--seed", "2"], "apply only to scenarios"),
    ] {
        std::fs::write(&file, example.replacen(from, to, 1)).unwrap();
        let output = simulate(&[&[file.to_str().unwrap()], options].concat());
        assert_eq!(output.status.code(), Some(1));
        assert!(stderr_of(&output).contains(expected), "{}", stderr_of(&output));
    }
}

mod long {
    use super::*;

    #[test]
    fn tuning_cross_validates_on_held_out_days() {
        let days = write_days(&[
            ("monday", &[("a", &[10, 90, 20]), ("b", &[80, 5]), ("c", &[30])]),
            ("tuesday", &[("a", &[95, 15]), ("b", &[40, 60, 5])]),
        ]);
        let output = run_tuning(days.path(), &["--json"]);
        assert!(output.status.success(), "{}", stderr_of(&output));
        let tuning: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(tuning["days"], serde_json::json!(["monday", "tuesday"]));
        let folds = tuning["folds"].as_array().unwrap();
        let held_out: Vec<&Value> = folds.iter().map(|fold| &fold["left_out"]).collect();
        assert_eq!(held_out, [&serde_json::json!([0]), &serde_json::json!([1])]);
        for fold in folds {
            assert_eq!(fold["judged"].as_array().unwrap().len(), 1, "{fold}");
            assert!(
                fold["judged"][0]["energy_vs_floor"].as_f64().unwrap() >= 1.0,
                "{fold}"
            );
        }
        assert_eq!(tuning["chosen"]["days"].as_array().unwrap().len(), 2);
    }
}
