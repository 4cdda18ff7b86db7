//! `millpondctl plan --solver optimal`: exact planning for small pools.

use planner::Mib;
use planner::inventory::{Activity, Host, Instance, Inventory, Requirements};
use uuid::Uuid;

use crate::plan::{expect_failure, run_plan, run_plan_json, run_plan_with, stdout_of, temp_file_with};

#[test]
fn solver_proves_its_plan_optimal() {
    let plan = run_plan_json(&["drain", "--host", "atlas", "--solver", "optimal"], 0);
    assert_eq!(plan["found_by"]["solver"], "optimal");
    assert_eq!(plan["found_by"]["proven_optimal"], true);
    let text = stdout_of(&run_plan(&["drain", "--host", "atlas", "--solver", "optimal"]));
    assert!(
        text.contains("Found by the solver and proven optimal in "),
        "{text}"
    );
}

#[test]
fn oversized_pool_is_rejected_with_remedy() {
    let mut large = Inventory::empty();
    let id = Uuid::from_u128;
    for number in 0..200 {
        let mut host = Host::new(id(number + 1), format!("m-{number}"), 64, Mib(262_144));
        host.power.watts = vec![50.0, 100.0];
        large.machines.push(host);
    }
    for number in 0..4_000_u128 {
        large.instances.push(Instance {
            id: id(100_000 + number),
            name: format!("i-{number}"),
            // Only half of the hosts have instances.
            machine: Some(id(number % 100 + 1)),
            activity: Activity::Running,
            needs: Requirements::new(1, Mib(1_024)),
            usage: None,
            moved_at_s: None,
        });
    }
    let file = temp_file_with(&serde_json::to_string(&large).unwrap());
    let stderr = expect_failure(
        &run_plan_with(file.path(), &["balance", "--solver", "optimal"]),
        1,
    );
    assert!(
        stderr.contains("more than the limit of") && stderr.contains("omit --solver optimal"),
        "{stderr}"
    );
}

#[test]
fn solver_placement_report_matches_heuristic_format() {
    let arguments = [
        "place", "--vcpus", "2", "--memory", "4GiB", "--count", "2", "--solver", "optimal",
    ];
    let by_solver = run_plan_json(&arguments, 0);
    assert_eq!(by_solver["found_by"]["solver"], "optimal");
    assert_eq!(by_solver["found_by"]["proven_optimal"], true);
    // The report has the same shape as the one without `--solver`.
    let [solver_summary, heuristic_summary] =
        [by_solver, run_plan_json(&arguments[..arguments.len() - 2], 0)].map(|report| {
            assert_eq!(report["kind"], "place");
            assert_eq!(report["placed"].as_array().unwrap().len(), 2, "{report}");
            assert!(
                report["placed"][0]["explanation"]["terms"]
                    .as_array()
                    .unwrap()
                    .len()
                    > 2,
                "{report}"
            );
            let keys: Vec<String> = report.as_object().unwrap().keys().cloned().collect();
            (keys, report["after"]["instances_placed"].clone())
        });
    assert_eq!(solver_summary, heuristic_summary);
}

#[test]
fn solver_proves_batch_infeasible_and_changes_nothing() {
    let arguments = [
        "place",
        "--vcpus",
        "1",
        "--memory",
        "1GiB",
        "--group",
        "api",
        "--anti-affinity",
        "--name",
        "api",
        "--count",
        "5",
        "--host",
        "draco",
        "--solver",
        "optimal",
    ];
    let report = run_plan_json(&arguments, 3);
    assert!(report["placed"].as_array().unwrap().is_empty());
    assert_eq!(report["before"], report["after"]);
    assert_eq!(report["failure"]["failure"], "no_place", "{report}");
    assert_eq!(report["failure"]["proven"], true, "{report}");
    assert_eq!(report["explained"][0]["name"], "draco");
    let text = stdout_of(&run_plan(&arguments));
    assert!(
        text.contains("1 of 5 instances is unschedulable")
            && text.contains("Found by the solver's complete search"),
        "{text}"
    );
}

#[test]
fn solver_honours_recovery_refuse() {
    let report = run_plan_json(
        &[
            "place",
            "--vcpus",
            "4",
            "--memory",
            "16GiB",
            "--count",
            "3",
            "--recovery",
            "refuse",
            "--solver",
            "optimal",
        ],
        3,
    );
    assert!(
        ["breaks_recovery", "no_place"].contains(&report["failure"]["failure"].as_str().unwrap()),
        "{report}"
    );
    assert_eq!(report["before"], report["after"]);
}
