//! `millpondctl plan`: offline placement, drain, balancing, consolidation and recovery plans.
//!
//! The tests use the example inventory from the documentation, `docs/examples/office.json`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use planner::Mib;
use planner::inventory::{Inventory, Mobility, Requirements};
use serde_json::Value;

use crate::support::AGENT_BINARY;

/// Exit code if an instance is unschedulable.
const EXIT_UNSCHEDULABLE: i32 = 3;

fn example_inventory_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples/office.json")
}

fn example_inventory() -> Inventory {
    Inventory::from_json(&std::fs::read_to_string(example_inventory_path()).unwrap()).unwrap()
}

pub fn run_plan_with(file: &Path, arguments: &[&str]) -> Output {
    let (kind, rest) = arguments.split_first().unwrap();
    Command::new(AGENT_BINARY)
        .args(["plan", kind, "--inventory"])
        .arg(file)
        .args(rest)
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

pub fn run_plan(arguments: &[&str]) -> Output {
    run_plan_with(&example_inventory_path(), arguments)
}

pub fn stdout_of(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Asserts that the command exited with `code` and an empty stdout, and returns its stderr.
#[track_caller]
pub fn expect_failure(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{}", stdout_of(output));
    assert!(output.stdout.is_empty(), "{}", stdout_of(output));
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Runs a plan with `--json`, asserts the exit code and returns the parsed output.
#[track_caller]
pub fn run_plan_json(arguments: &[&str], code: i32) -> Value {
    let output = run_plan(&[arguments, &["--json"]].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn moves(plan: &Value) -> Vec<&Value> {
    let steps = plan["steps"].as_array().unwrap();
    steps
        .iter()
        .flat_map(|step| step["moves"].as_array().unwrap())
        .collect()
}

fn host_id(name: &str) -> String {
    let inventory = example_inventory();
    let found = inventory.machines.iter().find(|host| host.name == name);
    found.unwrap().id.to_string()
}

pub fn temp_file_with(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

#[test]
fn drain_migrates_every_instance_and_explains_the_result() {
    let plan = run_plan_json(&["drain", "--host", "atlas"], 0);
    let atlas = host_id("atlas");
    let hosted = example_inventory()
        .instances
        .iter()
        .filter(|hosted| hosted.machine.unwrap().to_string() == atlas)
        .count();
    let evacuated: Vec<&Value> = moves(&plan)
        .into_iter()
        .filter(|migration| migration["from"] == *atlas)
        .collect();
    assert_eq!(evacuated.len(), hosted);
    assert!(
        evacuated
            .iter()
            .all(|migration| migration["to"] != *atlas && migration["reason"]["reason"] == "drain")
    );
    assert_eq!(plan["kind"], "drain");
    assert_eq!(plan["version"], example_inventory().version);
    assert_eq!(
        plan["before"]["instances_placed"],
        plan["after"]["instances_placed"]
    );
    assert!(plan["took_ms"].as_f64().unwrap() > 0.0);

    let text = stdout_of(&run_plan(&["drain", "--host", "atlas"]));
    for expected in [
        "Drain atlas: ",
        "its host is being drained",
        "before",
        "after",
        "Imbalance",
        "Single host failure (N+1)",
        "Found by local search in ",
    ] {
        assert!(text.contains(expected), "expected {expected:?} in:\n{text}");
    }
}

#[test]
fn drain_blocked_by_cpu_load_suggests_overcommit_option() {
    let mut busy = serde_json::to_value(example_inventory()).unwrap();
    for host in busy["machines"].as_array_mut().unwrap() {
        let saturated = vec![host["threads"].clone(); 12];
        host["usage"] = serde_json::json!({"last_at_s": example_inventory().taken_at_s, "step_s": 300, "values": saturated});
    }
    let file = temp_file_with(&busy.to_string());
    let drain = ["drain", "--host", "atlas"];
    let blocked = run_plan_with(file.path(), &drain);
    assert_eq!(blocked.status.code(), Some(EXIT_UNSCHEDULABLE), "{blocked:?}");
    assert!(stdout_of(&blocked).contains("--overcommit-cpu"), "{blocked:?}");
    let overcommitted = run_plan_with(file.path(), &[&drain[..], &["--overcommit-cpu"]].concat());
    assert!(overcommitted.status.success(), "{overcommitted:?}");
}

#[test]
fn host_can_be_specified_by_id() {
    let by_name = run_plan_json(&["drain", "--host", "atlas"], 0);
    let by_id = run_plan_json(&["drain", "--host", &host_id("atlas")], 0);
    assert_eq!(by_name["steps"], by_id["steps"]);
}

#[test]
fn impossible_drain_has_no_moves_and_names_unschedulable_instance() {
    let plan = run_plan_json(&["drain", "--host", "cygnus"], EXIT_UNSCHEDULABLE);
    assert!(moves(&plan).is_empty());
    assert_eq!(plan["stranded"][0]["name"], "renderer");
    let output = run_plan(&["drain", "--host", "cygnus"]);
    assert_eq!(output.status.code(), Some(EXIT_UNSCHEDULABLE));
    let text = stdout_of(&output);
    assert!(
        text.contains("cannot be done") && text.contains("renderer: no valid host; closest match is "),
        "{text}"
    );
    assert!(text.contains("instance is pinned to cygnus"), "{text}");
}

#[test]
fn balance_lowers_imbalance_and_reports_gain_per_move() {
    let plan = run_plan_json(&["balance"], 0);
    let imbalance = |when: &str| plan[when]["imbalance"].as_f64().unwrap();
    assert!(!moves(&plan).is_empty());
    assert!(imbalance("after") < imbalance("before"), "{plan}");
    let text = stdout_of(&run_plan(&["balance"]));
    assert!(text.contains("lowers the imbalance by 0."), "{text}");
}

#[test]
fn packing_policies_only_rebalance_overloaded_hosts() {
    for policy in ["pack", "save-power"] {
        assert!(
            moves(&run_plan_json(&["balance", "--policy", policy], 0)).is_empty(),
            "{policy}"
        );
    }
    let text = stdout_of(&run_plan(&["balance", "--policy", "pack"]));
    assert!(
        text.contains("no migrations") && text.contains("the pool: already balanced"),
        "{text}"
    );
}

#[test]
fn consolidation_suspends_hosts_and_saves_power() {
    let plan = run_plan_json(&["consolidate", "--ignore-recovery"], 0);
    let metric = |when: &str, name: &str| plan[when][name].as_f64().unwrap();
    assert!(
        metric("after", "machines_awake") < metric("before", "machines_awake"),
        "{plan}"
    );
    assert!(metric("after", "power_w") < metric("before", "power_w"));
    let text = stdout_of(&run_plan(&["consolidate", "--ignore-recovery"]));
    assert!(text.contains("\n  suspend "), "{text}");
}

#[test]
fn consolidation_keeps_hosts_needed_for_failover() {
    let text = stdout_of(&run_plan(&["consolidate"]));
    assert!(
        text.contains("no migrations")
            && text.contains("it is needed to recover from another host's failure"),
        "{text}"
    );
}

#[test]
fn recovery_restarts_instances_of_failed_host() {
    let plan = run_plan_json(&["recover", "--host", "borea"], 0);
    assert!(
        moves(&plan)
            .iter()
            .any(|migration| migration["name"] == "db-2" && migration["how"] == "cold")
    );
    let text = stdout_of(&run_plan(&["recover", "--host", "borea"]));
    assert!(
        text.contains("its host has failed")
            && text.contains("old-crm: stopped, and its data cannot be retrieved"),
        "{text}"
    );
}

#[test]
fn what_if_applies_edits_before_planning() {
    let removed = run_plan_json(&["what-if", "--remove", "borea"], 0);
    assert!(
        moves(&removed)
            .iter()
            .any(|migration| migration["name"] == "db-2")
    );
    let added = run_plan_json(&["what-if", "--add", "2=atlas", "--balance"], 0);
    assert_eq!(added["after"]["machines_awake"], 6);
    let busier = run_plan_json(&["what-if", "--scale-load", "1.2"], 0);
    let baseline = run_plan_json(&["what-if", "--scale-load", "1"], 0);
    let load = |plan: &Value| plan["after"]["mean_load"]["cpu"].as_f64().unwrap();
    assert!(
        load(&busier) > load(&baseline) * 1.1,
        "{} {}",
        load(&busier),
        load(&baseline)
    );
    // An added host is named after the host that it copies.
    let text = stdout_of(&run_plan(&["what-if", "--add", "1=atlas", "--balance"]));
    assert!(text.contains("atlas-2"), "{text}");
    let usage_error = expect_failure(&run_plan(&["what-if"]), 2);
    assert!(usage_error.contains("--scale-load"), "{usage_error}");
}

#[test]
fn what_if_edits_can_come_from_a_file() {
    let edits = temp_file_with(&format!(
        r#"[{{"edit": "remove_machine", "machine": "{}"}}, {{"edit": "scale_load", "factor": 0.5}}]"#,
        host_id("borea")
    ));
    let path = edits.path().to_str().unwrap();
    let plan = run_plan_json(&["what-if", "--edits", path], 0);
    assert!(moves(&plan).iter().any(|migration| migration["name"] == "db-2"));
}

#[test]
fn placement_explains_score_terms_and_requested_host() {
    let arguments = [
        "place", "--vcpus", "2", "--memory", "4GiB", "--disk", "20GiB", "--host", "draco",
    ];
    let placed = run_plan_json(&arguments, 0);
    let explanation = &placed["placed"][0]["explanation"];
    assert_eq!(explanation["fits"], true);
    assert!(explanation["terms"].as_array().unwrap().len() > 2);
    assert!(
        explanation["compared_with"]["score"].as_f64().unwrap() <= explanation["score"].as_f64().unwrap()
    );
    let suspended = &placed["explained"][0];
    assert_eq!(
        (&suspended["name"], &suspended["fits"]),
        (&"draco".into(), &false.into())
    );
    let text = stdout_of(&run_plan(&arguments));
    assert!(
        text.contains("draco is rejected: host is suspended") && text.contains("evenness"),
        "{text}"
    );
}

#[test]
fn policy_determines_chosen_host() {
    let chosen = |policy: &str| {
        let arguments = ["place", "--vcpus", "1", "--memory", "1GiB", "--policy", policy];
        run_plan_json(&arguments, 0)["placed"][0]["machine"].clone()
    };
    assert_eq!(
        chosen("pack"),
        host_id("atlas"),
        "pack should choose the fullest host"
    );
    assert_ne!(chosen("spread"), host_id("atlas"));
}

#[test]
fn batch_placement_is_all_or_nothing() {
    let anti_affinity = [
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
    ];
    let four = run_plan_json(&[&anti_affinity[..], &["--count", "4"]].concat(), 0);
    let hosts: std::collections::BTreeSet<&str> = four["placed"]
        .as_array()
        .unwrap()
        .iter()
        .map(|placed| placed["machine"].as_str().unwrap())
        .collect();
    assert_eq!(
        hosts.len(),
        4,
        "each of the four awake hosts should get one instance"
    );
    let five = run_plan_json(
        &[&anti_affinity[..], &["--count", "5"]].concat(),
        EXIT_UNSCHEDULABLE,
    );
    assert!(five["placed"].as_array().unwrap().is_empty());
    assert_eq!(five["before"], five["after"]);
    let text = stdout_of(&run_plan(&[&anti_affinity[..], &["--count", "5"]].concat()));
    assert!(text.contains("cannot be done") && text.contains("api-"), "{text}");
}

#[test]
fn conflicting_placement_rules_are_reported() {
    let mut requirements = Requirements::new(1, Mib(1_024));
    requirements.pin = Some(host_id("atlas").parse().unwrap());
    requirements.affinities.push(planner::inventory::Affinity {
        kind: planner::inventory::AffinityKind::Apart,
        target: planner::inventory::AffinityTarget::Group { name: "web".into() },
        hard: true,
    });
    let file = temp_file_with(&serde_json::to_string(&requirements).unwrap());
    let arguments = ["place", "--request", file.path().to_str().unwrap()];
    let output = run_plan(&arguments);
    assert_eq!(output.status.code(), Some(EXIT_UNSCHEDULABLE));
    let text = stdout_of(&output);
    assert!(
        text.contains("cannot be done") && text.contains("web-1"),
        "{text}"
    );
}

#[test]
fn recovery_refuse_rejects_placement_that_breaks_redundancy() {
    let mut tight = example_inventory();
    // Two hosts, each just large enough for the instances of both.
    tight.machines.truncate(2);
    tight
        .instances
        .retain(|instance| ["mail", "git"].contains(&instance.name.as_str()));
    for host in &mut tight.machines {
        host.memory_mib = Mib(14_336);
        host.usage = None;
    }
    let file = temp_file_with(&serde_json::to_string(&tight).unwrap());
    let arguments = ["place", "--vcpus", "1", "--memory", "4GiB"];
    let allowed = run_plan_with(file.path(), &arguments);
    assert_eq!(allowed.status.code(), Some(0), "{}", stdout_of(&allowed));
    let rejected = run_plan_with(file.path(), &[&arguments[..], &["--recovery", "refuse"]].concat());
    assert_eq!(
        rejected.status.code(),
        Some(EXIT_UNSCHEDULABLE),
        "{}",
        stdout_of(&rejected)
    );
    assert!(
        stdout_of(&rejected).contains("would break N+1 redundancy"),
        "{}",
        stdout_of(&rejected)
    );
    let small = run_plan_with(
        file.path(),
        &[
            "place",
            "--vcpus",
            "1",
            "--memory",
            "512MiB",
            "--recovery",
            "refuse",
        ],
    );
    assert_eq!(small.status.code(), Some(0), "{}", stdout_of(&small));
    // One host failure that is already unrecoverable does not permit making another one unrecoverable.
    for instance in tight
        .instances
        .iter_mut()
        .filter(|instance| instance.name == "git")
    {
        instance.needs.mobility = Mobility::Fixed;
    }
    let file = temp_file_with(&serde_json::to_string(&tight).unwrap());
    let rejected = run_plan_with(
        file.path(),
        &[&arguments[..], &["--count", "2", "--recovery", "refuse"]].concat(),
    );
    assert_eq!(
        rejected.status.code(),
        Some(EXIT_UNSCHEDULABLE),
        "{}",
        stdout_of(&rejected)
    );
}

#[test]
fn requirements_can_come_from_a_file() {
    let mut requirements = Requirements::new(1, Mib(1_024));
    requirements.pin = Some(host_id("borea").parse().unwrap());
    let file = temp_file_with(&serde_json::to_string(&requirements).unwrap());
    let placed = run_plan_json(&["place", "--request", file.path().to_str().unwrap()], 0);
    assert_eq!(placed["placed"][0]["machine"], host_id("borea"));

    let broken = temp_file_with("{\"vcpus\": 1,\n \"memory\": 4}");
    let stderr = expect_failure(
        &run_plan(&["place", "--request", broken.path().to_str().unwrap()]),
        1,
    );
    assert!(
        stderr.contains("as instance requirements") && stderr.contains("line 2"),
        "{stderr}"
    );
    let too_many = expect_failure(&run_plan(&["place", "--vcpus", "2000", "--memory", "1GiB"]), 2);
    assert!(too_many.contains("1..=1024"), "{too_many}");
}

#[test]
fn plans_are_deterministic() {
    for arguments in [
        &["drain", "--host", "atlas"][..],
        &["balance"],
        &["consolidate"],
        &["place", "--vcpus", "1", "--memory", "1G"],
    ] {
        let plan = || {
            let mut plan = run_plan_json(arguments, 0);
            plan.as_object_mut().unwrap().remove("took_ms");
            plan
        };
        assert_eq!(plan(), plan(), "{arguments:?}");
    }
}

#[test]
fn inventory_can_come_from_stdin() {
    let mut child = Command::new(AGENT_BINARY)
        .args(["plan", "balance", "--json", "--inventory", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin
        .write_all(&std::fs::read(example_inventory_path()).unwrap())
        .unwrap();
    drop(stdin);
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    assert_eq!(
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["kind"],
        "balance"
    );
}

#[test]
fn invalid_input_errors_name_cause_and_remedy() {
    let missing = expect_failure(&run_plan_with(Path::new("/no/such/pool.json"), &["balance"]), 1);
    assert!(
        missing.contains("cannot read /no/such/pool.json: No such file"),
        "{missing}"
    );

    let broken = temp_file_with("{\n  \"format\": 1,\n  \"version\": oops\n}");
    let stderr = expect_failure(&run_plan_with(broken.path(), &["balance"]), 1);
    assert!(
        stderr.contains("line 3, column 14") && stderr.contains(broken.path().to_str().unwrap()),
        "{stderr}"
    );

    let mut impossible = example_inventory();
    impossible.machines[0].threads = 0;
    let file = temp_file_with(&serde_json::to_string(&impossible).unwrap());
    let stderr = expect_failure(&run_plan_with(file.path(), &["balance"]), 1);
    assert!(
        stderr.contains("host atlas") && stderr.contains("threads 0 is not within 1..=65536"),
        "{stderr}"
    );

    let unknown = expect_failure(&run_plan(&["drain", "--host", "altas"]), 1);
    assert!(
        unknown.contains("host \"altas\" not found in the inventory; known names include atlas"),
        "{unknown}"
    );

    let seconds = expect_failure(&run_plan(&["balance", "--solver-seconds", "0"]), 1);
    assert!(
        seconds.contains("--solver-seconds = 0: it must be 0.1 to 600"),
        "{seconds}"
    );
    let policy = expect_failure(&run_plan(&["balance", "--policy", "chaos"]), 2);
    assert!(
        policy.contains("spread") && policy.contains("save-power"),
        "{policy}"
    );
}

#[test]
fn escape_sequences_in_names_do_not_reach_the_terminal() {
    let mut hostile = example_inventory();
    hostile.instances[0].name = "\u{1b}[2Jweb".into();
    let file = temp_file_with(&serde_json::to_string(&hostile).unwrap());
    let output = run_plan_with(file.path(), &["drain", "--host", "atlas"]);
    assert!(
        output.status.success() && !output.stdout.contains(&0x1b),
        "{}",
        stdout_of(&output)
    );
}

#[test]
fn out_of_range_option_is_reported_by_its_flag() {
    for (subcommand, flag, value) in [
        ("balance", "--start-threshold", "11"),
        ("balance", "--stop-threshold", "11"),
        ("balance", "--max-migrations", "0"),
        ("consolidate", "--awake-min", "0"),
    ] {
        let message = expect_failure(&run_plan(&[subcommand, flag, value]), 1);
        assert!(
            message.contains(&format!("{flag} = {value}: it must be")),
            "{message}"
        );
    }
}
