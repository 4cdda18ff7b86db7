//! Tests the simulator through its public API: scenario files, invalid traces and determinism.

#![expect(clippy::unwrap_used, reason = "test helpers panic on an invalid fixture")]

use std::collections::BTreeMap;

use planner::simulation::planetlab::Day;
use planner::simulation::policies::{PolicyName, Settings};
use planner::simulation::traces::{Generator, Trace, TraceError, read_csv, read_planetlab};
use planner::simulation::{
    MemoryMode, Millis, PowerCurve, PowerCurveError, Report, Scenario, ScenarioError, run,
};

/// Twelve instances with a diurnal load and one night job on four hosts, one of which fails for an hour.
const OFFICE_SCENARIO: &str = r#"{
    "seed": 7, "duration_s": 86400, "interval_s": 300,
    "machines": [{
        "name": "rack", "count": 4, "cores": 8, "core_mips": 3000, "memory_mb": 32768,
        "migration_mb_s": 100, "power_watts": [40, 70, 90]
    }],
    "instances": [{
        "name": "web", "count": 12, "vcpus": 2, "vcpu_mips": 3000, "memory_mb": 2048,
        "load": {"generated": {
            "kind": "day", "mean_percent": 25, "swing_percent": 15, "peak_hour": 14, "noise_percent": 5
        }}
    }, {
        "name": "night-job", "vcpus": 4, "vcpu_mips": 3000, "memory_mb": 8192,
        "load": {"trace": "backup"}, "arrives_s": 7200, "departs_s": 14400
    }],
    "failures": [{"machine": "rack-0", "at_s": 36000, "until_s": 39600}]
}"#;

fn office() -> Scenario {
    serde_json::from_str(OFFICE_SCENARIO).unwrap()
}

fn backup_traces() -> BTreeMap<String, Trace> {
    read_csv("backup.csv", "time_s,instance,cpu_percent\n0,backup,90\n").unwrap()
}

fn run_office(policy: PolicyName) -> Report {
    run(&Scenario { policy, ..office() }, &backup_traces()).unwrap()
}

#[test]
fn report_is_determined_by_seed() {
    let run_with_seed = |seed| run(&Scenario { seed, ..office() }, &backup_traces()).unwrap();
    assert_eq!(run_with_seed(7), run_with_seed(7));
    assert_ne!(run_with_seed(7).totals, run_with_seed(8).totals);
}

#[test]
fn consolidation_saves_energy_and_places_every_instance() {
    let stay = run_office(PolicyName::Stay);
    let consolidate = run_office(PolicyName::Consolidate);
    assert!(
        consolidate.totals.energy_kwh < stay.totals.energy_kwh,
        "{:?} {:?}",
        consolidate.totals,
        stay.totals
    );
    assert!(
        consolidate.series.iter().skip(1).all(|point| point.waiting == 0),
        "the pool always has capacity for every instance"
    );
}

#[test]
fn every_policy_survives_host_failure() {
    for policy in PolicyName::ALL {
        let totals = run_office(policy).totals;
        assert!(totals.waiting_s <= 13.0 * 300.0, "{policy}: {totals:?}");
        assert!(
            (0.0..=1.0).contains(&totals.slatah) && totals.energy_kwh > 0.0,
            "{policy}: {totals:?}"
        );
    }
}

#[test]
fn totals_keep_json_names_that_scripts_read() {
    let totals = serde_json::to_value(run_office(PolicyName::Stay).totals).unwrap();
    for name in [
        "energy_kwh",
        "migrations",
        "slatah",
        "pdm",
        "slav",
        "host_shutdowns",
    ] {
        assert!(totals[name].is_number(), "{name}: {totals}");
    }
}

#[test]
fn unknown_scenario_field_is_rejected() {
    let text = OFFICE_SCENARIO.replace("\"seed\": 7", "\"seed\": 7, \"sed\": 8");
    let error = serde_json::from_str::<Scenario>(&text).unwrap_err().to_string();
    assert!(error.contains("unknown field `sed`"), "{error}");
}

#[test]
fn invalid_scenario_error_names_the_cause() {
    let error_after = |change: &dyn Fn(&mut Scenario)| {
        let mut scenario = office();
        change(&mut scenario);
        run(&scenario, &backup_traces()).unwrap_err()
    };
    let cases: [(ScenarioError, &str); 9] = [
        (
            error_after(&|scenario| scenario.interval_s = 0),
            "the scenario: interval_s must be at least 1, not 0",
        ),
        (
            error_after(&|scenario| scenario.machines[0].count = 10_001),
            "too many hosts: 10001 exceeds the limit of 10000",
        ),
        (
            error_after(&|scenario| scenario.duration_s = 1_000_000_000_000),
            "too many events × (hosts + instances): 56666667137 exceeds the limit of 2000000000",
        ),
        (
            error_after(&|scenario| {
                scenario.instances[0].count = 20_000 - 1;
                scenario.duration_s = 20_000 * scenario.interval_s;
                scenario.machines.truncate(1);
                scenario.machines[0].count = 1;
            }),
            "too many generated load samples: 399999999 exceeds the limit of 100000000",
        ),
        (
            error_after(&|scenario| scenario.instances[0].vcpu_mips = f64::NAN),
            "web: vcpu_mips must be greater than 0 and at most 10^12, not NaN",
        ),
        (
            error_after(&|scenario| scenario.instances[1].name = "web-3".into()),
            "duplicate name \"web-3\"",
        ),
        (
            error_after(&|scenario| scenario.instances[1].departs_s = Some(7200)),
            "night-job: end time 7200 s must be after start time 7200 s",
        ),
        (
            error_after(&|scenario| scenario.failures[0].machine = "rack-9".into()),
            "a failure refers to unknown host \"rack-9\"",
        ),
        (
            run(&office(), &BTreeMap::new()).unwrap_err(),
            "night-job: trace \"backup\" not found",
        ),
    ];
    for (error, text) in cases {
        assert_eq!(error.to_string(), text);
    }
}

#[test]
fn host_recovers_after_last_overlapping_failure() {
    let mut scenario = office();
    scenario.duration_s = 3_000;
    scenario.machines[0].count = 1;
    scenario.instances.truncate(1);
    scenario.instances[0].count = 1;
    let failure = |at_s, until_s| planner::simulation::Failure {
        machine: "rack".into(),
        at_s,
        until_s: Some(until_s),
    };
    for failures in [
        vec![failure(300, 1_500), failure(600, 900)],
        vec![failure(300, 900), failure(600, 1_500)],
        vec![failure(300, 900), failure(900, 1_500)],
    ] {
        let report = run(
            &Scenario {
                failures,
                ..scenario.clone()
            },
            &BTreeMap::new(),
        )
        .unwrap();
        assert!(
            (report.totals.waiting_s - 1_200.0).abs() < 1e-9,
            "{:?}",
            report.totals
        );
    }
}

/// Fifteen times 0.1 must fit in 1.5 despite floating-point rounding.
#[test]
fn capacity_check_tolerates_rounding_error() {
    let mut scenario = office();
    scenario.failures.clear();
    scenario.machines[0].count = 1;
    scenario.machines[0].cores = 15;
    scenario.machines[0].core_mips = 0.1;
    scenario.machines[0].memory_mb = 0.3 * 5.0;
    scenario.instances.truncate(1);
    scenario.instances[0].count = 15;
    scenario.instances[0].vcpus = 1;
    scenario.instances[0].vcpu_mips = 0.1;
    scenario.instances[0].memory_mb = 0.1;
    for policy in PolicyName::ALL {
        let report = run(
            &Scenario {
                policy,
                ..scenario.clone()
            },
            &BTreeMap::new(),
        )
        .unwrap();
        assert!(report.totals.waiting_s <= 0.0, "{policy}: {:?}", report.totals);
    }
}

#[test]
fn power_curve_interpolates_linearly() {
    let curve = PowerCurve::new(vec![86.0, 89.4, 92.6]).unwrap();
    for (utilization, watts) in [
        (0.0, 86.0),
        (0.25, 87.7),
        (0.5, 89.4),
        (0.75, 91.0),
        (1.0, 92.6),
        (-1.0, 86.0),
        (7.0, 92.6),
        (f64::NAN, 86.0),
    ] {
        assert!((curve.watts(utilization) - watts).abs() < 1e-9, "{utilization}");
    }
    assert_eq!(
        PowerCurve::new(vec![86.0]),
        Err(PowerCurveError::Count { count: 1 })
    );
    assert_eq!(
        PowerCurve::new(vec![86.0, -1.0]),
        Err(PowerCurveError::Watts {
            index: 1,
            watts: -1.0
        })
    );
}

#[test]
fn planetlab_trace_interpolates_and_holds_last_value() {
    let trace = read_planetlab("vm", "0\n50\n100\n").unwrap();
    for (seconds, load) in [
        (0, 0.0),
        (150, 0.25),
        (300, 0.5),
        (450, 0.75),
        (600, 1.0),
        (90_000, 1.0),
    ] {
        assert!(
            (trace.at(Millis::from_seconds(seconds)) - load).abs() < 1e-9,
            "{seconds} s"
        );
    }
}

#[test]
fn trace_errors_name_file_and_line() {
    let planetlab = |text: &str| read_planetlab("vm_7", text).unwrap_err().to_string();
    assert_eq!(planetlab(""), "vm_7: no samples");
    assert_eq!(
        planetlab("12\n101\n"),
        "vm_7:2: CPU utilization must be an integer percentage from 0 to 100, not \"101\""
    );
    assert_eq!(
        planetlab("12\n\n13\n"),
        "vm_7:2: CPU utilization must be an integer percentage from 0 to 100, not \"\""
    );
    assert_eq!(
        planetlab("-1\n"),
        "vm_7:1: CPU utilization must be an integer percentage from 0 to 100, not \"-1\""
    );

    let csv = |line: &str| {
        let text = format!("time_s,instance,cpu_percent\n0,web,1\n{line}\n");
        read_csv("load.csv", &text).unwrap_err().to_string()
    };
    assert_eq!(csv("60,web"), "load.csv:3: expected 3 fields, found 2");
    assert_eq!(
        csv("0,web,2"),
        "load.csv:3: timestamps of \"web\" must be strictly increasing"
    );
    assert_eq!(
        csv("60,web,NaN"),
        "load.csv:3: cpu_percent must be a percentage from 0 to 100, not \"NaN\""
    );
    assert_eq!(
        csv("60,web,-0.5"),
        "load.csv:3: cpu_percent must be a percentage from 0 to 100, not \"-0.5\""
    );
    assert_eq!(
        csv("inf,web,1"),
        "load.csv:3: time_s must be a non-negative number of seconds, not \"inf\""
    );
    assert_eq!(csv("60,,1"), "load.csv:3: instance must be a name, not \"\"");
    assert_eq!(
        read_csv("load.csv", "time,vm,cpu\n").unwrap_err(),
        TraceError::Header {
            file: "load.csv".into(),
            wanted: "time_s,instance,cpu_percent",
            found: "time,vm,cpu".into(),
        }
    );
}

#[test]
fn csv_may_interleave_instances() {
    let text = "time_s,instance,cpu_percent\n0,a,0\n0,b,50\n10,a,100\n\n20,b,50\n";
    let traces = read_csv("load.csv", text).unwrap();
    assert!((traces["a"].at(Millis(5000)) - 0.5).abs() < 1e-9);
    assert!((traces["b"].at(Millis(5000)) - 0.5).abs() < 1e-9);
}

#[test]
fn generators_honour_peak_hour_and_burst_length() {
    let hour = |hours: u64| Millis::from_seconds(hours * 3600);
    let day = Generator::Day {
        mean_percent: 40.0,
        swing_percent: 30.0,
        peak_hour: 14.0,
        noise_percent: 0.0,
    };
    let day = day.trace(hour(24), hour(1), 1, 0);
    assert!((day.at(hour(14)) - 0.7).abs() < 1e-9 && (day.at(hour(2)) - 0.1).abs() < 1e-9);

    let bursts = Generator::Bursts {
        quiet_percent: 5.0,
        burst_percent: 90.0,
        chance: 0.1,
        samples: 3,
    };
    let bursts = bursts.trace(hour(500), hour(1), 1, 0);
    let busy: Vec<bool> = (0..500).map(|at| bursts.at(hour(at)) > 0.5).collect();
    let lengths: Vec<usize> = busy
        .chunk_by(|a, b| a == b)
        .filter(|run| run[0])
        .map(<[bool]>::len)
        .collect();
    assert!(lengths.len() > 10);
    // Two bursts may be adjacent, and the last one may be truncated.
    assert!(
        lengths.iter().rev().skip(1).all(|length| length % 3 == 0),
        "{lengths:?}"
    );
}

/// Forty instances that take turns being busy, each for a quarter of the time.
fn staggered_day() -> Day {
    let lines = |shift: usize| {
        let line = |step: usize| {
            if (step / 6 + shift).is_multiple_of(4) {
                "80\n"
            } else {
                "10\n"
            }
        };
        (0..288).map(line).collect::<String>()
    };
    let traces = (0..40).map(|index| {
        let name = format!("vm-{index:02}");
        let trace = read_planetlab(&name, &lines(index)).unwrap();
        (name, trace)
    });
    Day::new(traces.collect())
}

#[test]
fn reference_policies_save_energy_but_migrate_more() {
    let day = staggered_day();
    let reference = |policy| day.run_as_cloudsim(policy).unwrap().totals;
    let stay = reference(PolicyName::Stay);
    assert_eq!((stay.migrations, stay.slav), (0, 0.0));
    let consolidate = day.run(Settings::default(), MemoryMode::Cloudsim).unwrap().totals;
    for policy in [PolicyName::ThrMmt, PolicyName::IqrMmt, PolicyName::LrMmt] {
        let totals = reference(policy);
        assert!(totals.energy_kwh < 0.6 * stay.energy_kwh, "{policy}: {totals:?}");
        assert!(
            totals.migrations > consolidate.migrations,
            "{policy}: {totals:?} {consolidate:?}"
        );
        assert!(totals.slatah > 0.0 && totals.pdm > 0.0, "{policy}: {totals:?}");
    }
    assert!(
        consolidate.energy_kwh > day.floor_kwh(),
        "no policy can beat the lower bound"
    );
}

#[test]
fn enforcing_memory_keeps_more_hosts_awake() {
    let day = staggered_day();
    let active = |memory| {
        day.run(Settings::default(), memory)
            .unwrap()
            .totals
            .active_machines
    };
    // 40 instances of 1241 MB on average need at least 13 hosts of 4096 MB.
    assert!(active(MemoryMode::Memory) >= 13.0);
    assert!(active(MemoryMode::Cloudsim) < active(MemoryMode::Memory));
}
