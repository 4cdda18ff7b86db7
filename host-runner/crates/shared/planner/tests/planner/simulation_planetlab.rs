//! Validates the simulator on the PlanetLab traces: the reference policies must reproduce CloudSim's results,
//! and Millpond's policy must beat them.
//!
//! The traces are not in the repository. Unless `PLANETLAB` points to their directory, these tests print a
//! notice and pass.

#![expect(clippy::unwrap_used, reason = "test helpers panic on an invalid fixture")]

use std::fs;
use std::path::Path;

use planner::simulation::MemoryMode;
use planner::simulation::planetlab::Day;
use planner::simulation::policies::{PolicyName, Settings};
use planner::simulation::traces::read_planetlab;
use planner::simulation::tune::Baselines;

/// A policy with its energy in kWh, migrations and host shutdowns, as reported by CloudSim 3.0.3.
type CloudsimResult = (PolicyName, f64, u32, u32);
const CLOUDSIM_RESULTS: [(&str, [CloudsimResult; 4]); 5] = [
    (
        "20110303",
        [
            (PolicyName::Stay, 802.75, 0, 455),
            (PolicyName::ThrMmt, 192.62, 26_711, 5_885),
            (PolicyName::IqrMmt, 189.98, 26_282, 5_868),
            (PolicyName::LrMmt, 163.48, 27_859, 5_053),
        ],
    ),
    (
        "20110306",
        [
            (PolicyName::Stay, 625.53, 0, 544),
            (PolicyName::ThrMmt, 144.74, 20_908, 4_682),
            (PolicyName::IqrMmt, 143.97, 20_742, 4_703),
            (PolicyName::LrMmt, 123.28, 20_878, 4_018),
        ],
    ),
    (
        "20110309",
        [
            (PolicyName::Stay, 704.93, 0, 584),
            (PolicyName::ThrMmt, 165.27, 23_475, 5_139),
            (PolicyName::IqrMmt, 166.75, 23_772, 5_222),
            (PolicyName::LrMmt, 142.09, 24_959, 4_563),
        ],
    ),
    (
        "20110322",
        [
            (PolicyName::Stay, 1011.14, 0, 386),
            (PolicyName::ThrMmt, 201.70, 28_902, 5_950),
            (PolicyName::IqrMmt, 200.87, 29_058, 6_067),
            (PolicyName::LrMmt, 177.48, 32_038, 5_506),
        ],
    ),
    (
        "20110325",
        [
            (PolicyName::Stay, 789.25, 0, 466),
            (PolicyName::ThrMmt, 175.24, 24_883, 5_449),
            (PolicyName::IqrMmt, 174.07, 24_864, 5_479),
            (PolicyName::LrMmt, 152.58, 26_513, 4_846),
        ],
    ),
];

fn count_as_f64(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap())
}

/// Loads all available days, sorted by name.
fn load_days() -> Vec<(String, Day)> {
    let Some(dir) = std::env::var_os("PLANETLAB") else {
        prerequisites::skip("set PLANETLAB to the directory of the traces");
        return Vec::new();
    };
    let mut days: Vec<(String, Day)> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .map(|path| {
            (
                path.file_name().unwrap().to_string_lossy().into_owned(),
                load_day(&path),
            )
        })
        .collect();
    days.sort_by(|a, b| a.0.cmp(&b.0));
    days
}

fn load_day(dir: &Path) -> Day {
    let traces = fs::read_dir(dir).unwrap().map(|entry| {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let trace = read_planetlab(&name, &fs::read_to_string(&path).unwrap()).unwrap();
        (name, trace)
    });
    Day::new(traces.collect())
}

#[test]
fn reference_policies_match_cloudsim() {
    for (name, day) in load_days() {
        let Some((_, expected)) = CLOUDSIM_RESULTS.iter().find(|(day_name, _)| *day_name == name) else {
            continue;
        };
        for &(policy, energy_kwh, migrations, shutdowns) in expected {
            let totals = day.run_as_cloudsim(policy).unwrap().totals;
            let relative_error =
                |actual: f64, reference: f64| (actual - reference).abs() / reference.max(1.0);
            assert!(
                relative_error(totals.energy_kwh, energy_kwh) < 0.02,
                "{name} {policy}: {totals:?}"
            );
            assert!(
                relative_error(count_as_f64(totals.migrations), f64::from(migrations)) < 0.05,
                "{name} {policy}: {totals:?}"
            );
            assert!(
                relative_error(count_as_f64(totals.host_shutdowns), f64::from(shutdowns)) < 0.05,
                "{name} {policy}: {totals:?}"
            );
        }
    }
}

#[test]
fn consolidation_beats_references_on_energy_sla_and_migrations() {
    for (name, day) in load_days() {
        let report = day.run(Settings::default(), MemoryMode::Cloudsim).unwrap();
        let ratios = Baselines::of(&day).unwrap().ratios(&report.totals);
        eprintln!("{name}: {ratios:?}");
        assert!(ratios.energy_vs_lr < 1.0, "{name}: {ratios:?}");
        assert!(ratios.slav_vs_iqr < 1.0, "{name}: {ratios:?}");
        assert!(ratios.migrations_vs_iqr <= 0.2, "{name}: {ratios:?}");
        assert!(
            ratios.energy_vs_floor > 1.0 && ratios.energy_vs_floor <= 1.25,
            "{name}: {ratios:?}"
        );
    }
}
