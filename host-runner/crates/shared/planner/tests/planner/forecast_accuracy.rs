//! Backtests of forecast accuracy on synthetic series and, if `PLANETLAB` points to their directory, on real
//! traces.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "test helpers panic on an invalid fixture"
)]

use std::collections::BTreeMap;
use std::f64::consts::TAU;
use std::path::{Path, PathBuf};

use planner::forecast::{Accuracy, Effort, Evaluation, Sampling, concatenate_days, evaluate_traces};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const DAY: usize = 288;

/// Generates `days` days of percentages at 300 s intervals: a daily sine wave plus uniform noise.
fn sine_days(seed: u64, days: usize) -> Vec<f64> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    (0..days * DAY)
        .map(|step| {
            let phase = f64::from(u32::try_from(step % DAY).expect("fits in u32")) / 288.0;
            45.0 + 25.0 * (phase * TAU).sin() + 20.0 * (rng.random::<f64>() - 0.5)
        })
        .collect()
}

fn is_below(ratio: Option<f64>, bound: f64) -> bool {
    ratio.is_some_and(|ratio| ratio < bound)
}

#[test]
fn daily_sine_forecast_beats_both_baselines() {
    let traces: Vec<Vec<f64>> = (0..4).map(|seed| sine_days(seed, 5)).collect();
    let evaluation = Evaluation {
        warm_up: 3 * DAY,
        stride: 12,
        ..Evaluation::hour_ahead_of_percent(Effort::Blended)
    };
    let accuracy = evaluate_traces(&traces, &evaluation).expect("the sampling is valid");
    assert!(is_below(accuracy.error_vs_last, 0.75), "{accuracy:?}");
    assert!(is_below(accuracy.error_vs_seasonal, 0.85), "{accuracy:?}");
    assert!((0.85..=0.97).contains(&accuracy.within_bounds), "{accuracy:?}");
}

#[test]
fn backtest_does_not_look_ahead() {
    // For independent uniform values, the best forecast without look-ahead is the median, with a mean error
    // of 25.
    let mut rng = ChaCha8Rng::seed_from_u64(9);
    let traces: Vec<Vec<f64>> = (0..20)
        .map(|_| (0..400).map(|_| rng.random::<f64>() * 100.0).collect())
        .collect();
    for effort in [Effort::Quick, Effort::Blended] {
        let evaluation = Evaluation {
            stride: 7,
            ..Evaluation::hour_ahead_of_percent(effort)
        };
        let accuracy = evaluate_traces(&traces, &evaluation).expect("the sampling is valid");
        assert!((24.0..28.0).contains(&accuracy.error), "{accuracy:?}");
    }
}

#[test]
fn accuracy_figures_are_consistent_on_linear_ramp() {
    // The last-value baseline is always off by 12. The blend starts the same, then follows the drift exactly.
    let rise: Vec<f64> = (0..90_u32).map(f64::from).collect();
    let evaluation = Evaluation {
        warm_up: 60,
        ..Evaluation::hour_ahead_of_percent(Effort::Blended)
    };
    let accuracy = evaluate_traces(&[rise], &evaluation).expect("the sampling is valid");
    assert_eq!((accuracy.traces, accuracy.forecasts), (1, 90 - 12 - 60 + 1));
    assert!(is_below(accuracy.error_vs_last, 0.2), "{accuracy:?}");
    assert_eq!(
        accuracy.error_vs_seasonal, None,
        "90 values do not cover a season"
    );
    assert!(
        (accuracy.error - accuracy.total_error_vs_last.expect("the baseline has errors") * 12.0).abs() < 1e-9
    );
}

#[test]
fn days_with_same_name_are_concatenated() {
    let days = [("web", [1.0, 2.0]), ("db", [5.0, 6.0]), ("web", [3.0, 4.0])];
    let series = concatenate_days(days.iter().map(|(name, day)| (*name, day.as_slice())));
    assert_eq!(series, [[1.0, 2.0, 3.0, 4.0]]);
}

#[test]
fn empty_and_invalid_traces_are_ignored() {
    let evaluation = Evaluation::hour_ahead_of_percent(Effort::Quick);
    let traces = [vec![], vec![f64::NAN; 100], vec![-1.0; 100], vec![3.0; 5]];
    let accuracy = evaluate_traces(&traces, &evaluation).expect("the sampling is valid");
    assert_eq!(accuracy, Accuracy::default());
    let invalid = Evaluation {
        sampling: Sampling {
            step_s: 0,
            ..evaluation.sampling
        },
        ..evaluation
    };
    assert!(evaluate_traces(&traces, &invalid).is_err());
}

/// Every eighth VM of the PlanetLab archive, both per day and concatenated across days.
struct PlanetlabArchive {
    days: BTreeMap<String, Vec<Vec<f64>>>,
    multi_day: Vec<Vec<f64>>,
}

impl PlanetlabArchive {
    /// Loads the archive. Prints a notice and returns `None` if `PLANETLAB` is not set.
    fn open() -> Option<Self> {
        let Some(dir) = std::env::var_os("PLANETLAB").map(PathBuf::from) else {
            prerequisites::skip("set PLANETLAB to the directory of the traces");
            return None;
        };
        let mut days: BTreeMap<String, Vec<Vec<f64>>> = BTreeMap::new();
        let mut named: Vec<(String, Vec<f64>)> = Vec::new();
        for day in sorted_entries(&dir).into_iter().filter(|path| path.is_dir()) {
            for file in sorted_entries(&day) {
                let trace = read_trace(&file);
                named.push((file_name(&file), trace.clone()));
                days.entry(file_name(&day)).or_default().push(trace);
            }
        }
        let multi_day = concatenate_days(
            named
                .iter()
                .map(|(name, trace)| (name.as_str(), trace.as_slice())),
        );
        let every_eighth = |traces: Vec<Vec<f64>>| traces.into_iter().step_by(8).collect();
        Some(Self {
            days: days
                .into_iter()
                .map(|(day, traces)| (day, every_eighth(traces)))
                .collect(),
            multi_day: every_eighth(multi_day),
        })
    }
}

fn sorted_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|err| panic!("{}: {err}", dir.display()));
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.expect("the directory entry is readable").path())
        .collect();
    paths.sort();
    paths
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

fn read_trace(file: &Path) -> Vec<f64> {
    let text = std::fs::read_to_string(file).unwrap_or_else(|err| panic!("{}: {err}", file.display()));
    text.lines()
        .map(|line| {
            line.trim()
                .parse()
                .unwrap_or_else(|err| panic!("{}: {err}", file.display()))
        })
        .collect()
}

#[test]
fn hour_ahead_forecast_beats_both_baselines_on_planetlab() {
    let Some(archive) = PlanetlabArchive::open() else {
        return;
    };
    for effort in [Effort::Quick, Effort::Blended] {
        let single_day = Evaluation {
            stride: 24,
            ..Evaluation::hour_ahead_of_percent(effort)
        };
        for (day, traces) in &archive.days {
            let accuracy = evaluate_traces(traces, &single_day).expect("the sampling is valid");
            println!("{effort:?} {day}: {accuracy:?}");
            assert!(is_below(accuracy.error_vs_last, 0.85), "{effort:?} on {day}");
            assert!(
                is_below(accuracy.total_error_vs_last, 0.85),
                "{effort:?} on {day}"
            );
            assert!(
                (0.85..=0.95).contains(&accuracy.within_bounds),
                "{effort:?} on {day}"
            );
        }
        // From the second day on, the seasonal baseline has the previous day's value.
        let across_days = Evaluation {
            warm_up: DAY,
            stride: 48,
            ..single_day
        };
        let accuracy = evaluate_traces(&archive.multi_day, &across_days).expect("the sampling is valid");
        println!("{effort:?} multi-day: {accuracy:?}");
        assert!(
            is_below(accuracy.error_vs_last, 0.9) && is_below(accuracy.error_vs_seasonal, 0.8),
            "{effort:?}"
        );
    }
}
