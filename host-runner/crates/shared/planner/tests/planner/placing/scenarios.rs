//! Golden-file tests. `tests/scenarios/NAME.json` contains an inventory and a query, and `NAME.txt` the
//! expected output.
//!
//! Run with `UPDATE_GENERATED=1` to regenerate the output.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use planner::Pool;
use planner::inventory::{Instance, Inventory, Requirements};
use planner::placement::{
    PlacementRequest, Policy, PolicyName, Recoverability, RecoveryStatus, UnrecoverableFailure, choose,
    diagnose_no_valid_host, explain, n_plus_one, place_batch,
};
use serde::Deserialize;
use uuid::Uuid;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Scenario {
    /// What the scenario demonstrates.
    about: String,
    inventory: Inventory,
    /// The query runs once per policy, each time on a fresh pool.
    policies: Vec<ScenarioPolicy>,
    ask: Query,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum ScenarioPolicy {
    Named(PolicyName),
    Custom(Box<Policy>),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Query {
    /// Place a new instance and explain the result for every host.
    Place(Box<Requirements>),
    /// Place these instances of the inventory as a batch.
    Batch(Vec<Uuid>),
    /// Place this instance of the inventory under the policy's N+1 rule.
    PlaceKeepingRecovery(Uuid),
    /// Check N+1 redundancy.
    Recovery,
}

fn scenarios_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios")
}

#[test]
fn scenarios_match_golden_files() {
    let mut paths: Vec<PathBuf> = std::fs::read_dir(scenarios_dir())
        .expect("the scenarios directory is readable")
        .map(|entry| entry.expect("the directory entry is readable").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    paths.sort();
    assert!(paths.len() >= 8, "{paths:?}");
    for path in paths {
        let text = std::fs::read_to_string(&path).expect("the scenario file is readable");
        let scenario: Scenario =
            serde_json::from_str(&text).unwrap_or_else(|err| panic!("{}: {err}", path.display()));
        let actual = run_scenario(&scenario);
        let golden = path.with_extension("txt");
        if std::env::var_os("UPDATE_GENERATED").is_some() {
            std::fs::write(&golden, &actual).expect("the golden file is writable");
        }
        let expected = std::fs::read_to_string(&golden).unwrap_or_default();
        assert_eq!(
            expected,
            actual,
            "{}; run with UPDATE_GENERATED=1 to regenerate it",
            golden.display()
        );
    }
}

fn run_scenario(scenario: &Scenario) -> String {
    let mut text = format!("{}\n", scenario.about);
    for policy in &scenario.policies {
        let (name, policy) = match policy {
            ScenarioPolicy::Named(name) => (name.to_string(), Policy::from(*name)),
            ScenarioPolicy::Custom(policy) => ("custom weights".to_owned(), (**policy).clone()),
        };
        let mut pool = super::fixtures::pool_of(&scenario.inventory);
        let output = match &scenario.ask {
            Query::Place(needs) => run_placement(&mut pool, needs, &policy),
            Query::Batch(instances) => run_batch(&mut pool, instances, &policy),
            Query::PlaceKeepingRecovery(instance) => run_recovery_aware_placement(&pool, *instance, &policy),
            Query::Recovery => format_recovery(&n_plus_one(&pool, &policy)),
        };
        let _ = write!(text, "\n{name}\n{output}");
    }
    text
}

/// Renders the chosen host, followed by every other host compared with it.
fn run_placement(pool: &mut Pool, needs: &Requirements, policy: &Policy) -> String {
    let spec = pool.resolve(needs);
    pool.refresh_index();
    let request = PlacementRequest::new(pool, &spec);
    let (chosen, mut text) = match choose(&request, policy) {
        Ok(choice) => (Some(choice.machine), choice.explanation.to_string()),
        Err(err) => (None, err.detailed_report()),
    };
    for (host, _) in pool.hosts().filter(|(host, _)| Some(*host) != chosen) {
        text += &explain(&request, policy, host, chosen).to_string();
    }
    text
}

fn run_batch(pool: &mut Pool, instances: &[Uuid], policy: &Policy) -> String {
    let pending: Vec<_> = instances
        .iter()
        .filter_map(|id| pool.instance_by_id(*id))
        .collect();
    match place_batch(pool, &pending, policy) {
        Ok(placed) => placed.iter().fold(String::new(), |text, (instance, host)| {
            format!(
                "{text}{} on {}\n",
                pool.instance(*instance).name,
                pool.host(*host).name
            )
        }),
        Err(failure) => format!("{failure}\n"),
    }
}

#[expect(clippy::expect_used, reason = "scenario files are test input")]
fn run_recovery_aware_placement(pool: &Pool, instance: Uuid, policy: &Policy) -> String {
    let instance = pool
        .instance_by_id(instance)
        .expect("the instance is in the inventory");
    let describe =
        |host, failure: &UnrecoverableFailure| format!("{} {}", pool.host(host).name, failure.refusal(pool));
    match Recoverability::new(pool, policy).choose(pool, instance, policy) {
        Ok(chosen) => {
            let mut text = chosen.choice.explanation.to_string();
            if let Some(failure) = &chosen.broken {
                let _ = writeln!(text, "  warning: {}", describe(chosen.choice.machine, failure));
            }
            for (host, failure) in &chosen.passed_over {
                let _ = writeln!(text, "  skipped: {}", describe(*host, failure));
            }
            text
        }
        Err(err) => err.detailed_report(),
    }
}

fn format_recovery(recovery: &RecoveryStatus) -> String {
    match recovery {
        RecoveryStatus::Recoverable => "every host failure is recoverable\n".to_owned(),
        RecoveryStatus::NotJudged => "not checked\n".to_owned(),
        RecoveryStatus::Stranding {
            name,
            stranded,
            failures,
            ..
        } => {
            let mut text =
                format!("unrecoverable host failures: {failures}; a failure of {name} would strand\n");
            for instance in stranded {
                let reasons: Vec<String> = instance.refusals.iter().map(ToString::to_string).collect();
                let _ = writeln!(text, "  {}: {}", instance.name, reasons.join("; "));
            }
            text
        }
    }
}

#[test]
fn diagnosis_of_schedulable_instance_has_no_refusals() {
    let mut inventory = Inventory::empty();
    inventory.machines = vec![super::fixtures::host(0)];
    inventory.instances = vec![Instance {
        machine: Some(super::fixtures::host_id(0)),
        ..super::fixtures::instance(0, Requirements::new(1, super::fixtures::gib(1)))
    }];
    let pool = super::fixtures::pool_of(&inventory);
    let diagnosis = diagnose_no_valid_host(&PlacementRequest::of(&pool, super::fixtures::instance_index(0)));
    assert_eq!((diagnosis.refused_by.len(), diagnosis.nearest), (0, None));
}
