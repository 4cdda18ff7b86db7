//! Inventories, scenarios and traces in the encodings and dialects that editors, spreadsheets and scripts
//! produce.
//!
//! The inventories are variants of the example in the documentation.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use planner::inventory::Inventory;
use serde_json::{Value, json};

use crate::plan::{expect_failure, run_plan_with, stdout_of, temp_file_with};
use crate::support::AGENT_BINARY;

fn read_example(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("docs/examples")
        .join(name);
    std::fs::read_to_string(path).unwrap()
}

fn utf16(text: &str) -> Vec<u8> {
    let with_bom = format!("\u{feff}{text}");
    with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Replaces every number in `value`, to imitate scripts that only have strings and floats.
fn map_numbers(value: &mut Value, convert: &dyn Fn(&Value) -> Value) {
    match value {
        Value::Number(_) => *value = convert(value),
        Value::Array(values) => values.iter_mut().for_each(|value| map_numbers(value, convert)),
        Value::Object(members) => members.values_mut().for_each(|value| map_numbers(value, convert)),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

/// Returns equivalent encodings of a JSON document, each with a label.
fn json_variants(document: &str) -> Vec<(&'static str, Vec<u8>)> {
    let with_numbers = |convert: &dyn Fn(&Value) -> Value| {
        let mut value: Value = serde_json::from_str(document).unwrap();
        map_numbers(&mut value, convert);
        value.to_string().into_bytes()
    };
    vec![
        ("a byte-order mark", format!("\u{feff}{document}").into_bytes()),
        ("UTF-16", utf16(document)),
        ("CRLF line endings", document.replace('\n', "\r\n").into_bytes()),
        ("floats", with_numbers(&|number| json!(number.as_f64().unwrap()))),
        (
            "numbers as strings",
            with_numbers(&|number| json!(number.to_string())),
        ),
    ]
}

fn temp_file_with_bytes(bytes: &[u8]) -> tempfile::NamedTempFile {
    let file = temp_file_with("");
    std::fs::write(file.path(), bytes).unwrap();
    file
}

/// Parses the JSON output of a successful command and clears its run time.
fn parse_report(output: &Output) -> Value {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut plan: Value = serde_json::from_slice(&output.stdout).unwrap();
    plan["took_ms"] = Value::Null;
    plan
}

#[test]
fn inventory_encoding_does_not_affect_the_plan() {
    let office = read_example("office.json");
    let arguments = ["drain", "--host", "atlas", "--json"];
    let plan = parse_report(&run_plan_with(
        temp_file_with_bytes(office.as_bytes()).path(),
        &arguments,
    ));
    for (variant, bytes) in json_variants(&office) {
        let output = run_plan_with(temp_file_with_bytes(&bytes).path(), &arguments);
        assert_eq!(parse_report(&output), plan, "{variant}");
        assert!(output.stderr.is_empty(), "{variant}");
    }
}

#[test]
fn malformed_inventory_error_names_cause_and_location() {
    let office = read_example("office.json");
    for (bytes, cause) in [
        (Vec::new(), "the input is empty"),
        (b"PK\x03\x04....".to_vec(), "save the table as \"CSV UTF-8\""),
        (b"{\"name\": \"B\xfcro\"}".to_vec(), "line 1 is not valid UTF-8"),
        (
            format!("// mine\n{office}").into_bytes(),
            "JSON does not allow comments",
        ),
        (format!("```\n{office}```").into_bytes(), "remove the ``` lines"),
        (
            office
                .replacen("\"threads\": 8", "\"threads\": \"many\"", 1)
                .into_bytes(),
            "an integer from 0 to",
        ),
        (
            office.replacen("\"threads\"", "\"Threads\"", 1).into_bytes(),
            "did you mean `threads`?",
        ),
    ] {
        let stderr = expect_failure(
            &run_plan_with(temp_file_with_bytes(&bytes).path(), &["balance"]),
            1,
        );
        assert!(stderr.contains(cause), "{stderr}");
    }
}

#[test]
fn lookalike_names_produce_a_warning() {
    let mut office: Value = serde_json::from_str(&read_example("office.json")).unwrap();
    let storage = office["machines"][0]["storages"][0]["name"]
        .as_str()
        .unwrap()
        .to_owned();
    office["machines"][0]["storages"][0]["name"] = json!(storage.to_uppercase());
    let output = run_plan_with(temp_file_with(&office.to_string()).path(), &["balance"]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    let expected = format!(
        "{:?} and {storage:?} look alike but are distinct storages",
        storage.to_uppercase()
    );
    assert!(stderr.contains(&expected), "{stderr}");
}

#[test]
fn clock_skew_is_compensated_and_reported() {
    let original = Inventory::from_json(&read_example("office.json")).unwrap();
    let mut skewed = original.clone();
    let atlas = skewed.machines[0].id;
    let samples = (skewed.machines.iter_mut().filter(|host| host.id == atlas))
        .filter_map(|host| host.usage.as_mut())
        .chain(
            (skewed
                .instances
                .iter_mut()
                .filter(|instance| instance.machine == Some(atlas)))
            .filter_map(|instance| instance.usage.as_mut()),
        );
    let mut changed = 0;
    for usage in samples {
        usage.last_at_s += 7_200;
        changed += 1;
    }
    assert!(changed > 1);
    let load = |inventory: &Inventory| {
        let file = temp_file_with(&serde_json::to_string(inventory).unwrap());
        let output = run_plan_with(file.path(), &["balance", "--json"]);
        let stderr = String::from_utf8(output.stderr.clone()).unwrap();
        let load = parse_report(&output)["before"]["highest_cpu_load"]
            .as_f64()
            .unwrap();
        (load, stderr)
    };
    let ((original_load, original_stderr), (skewed_load, stderr)) = (load(&original), load(&skewed));
    assert!(
        (original_load - skewed_load).abs() < 0.05,
        "load changed from {original_load} to {skewed_load}"
    );
    assert!(original_stderr.is_empty(), "{original_stderr}");
    assert!(
        stderr.contains("the clock on atlas is") && stderr.contains("ahead"),
        "{stderr}"
    );
}

/// Returns a scenario with one instance, whose load comes from a CSV file.
fn scenario() -> Value {
    json!({
        "duration_s": 1_200, "interval_s": 300, "policy": "stay",
        "machines": [{"name": "m", "cores": 4, "core_mips": 3_000, "memory_mb": 16_384, "migration_mb_s": 110, "power_watts": [45, 130]}],
        "instances": [{"name": "a", "vcpus": 4, "vcpu_mips": 3_000, "memory_mb": 1_024, "load": {"trace": "load.csv/web-1"}}],
    })
}

fn run_simulation(scenario: &[u8], trace: &[u8]) -> (PathBuf, Output) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("s.json"), scenario).unwrap();
    std::fs::write(dir.path().join("load.csv"), trace).unwrap();
    let output = Command::new(AGENT_BINARY)
        .args(["simulate", "s.json", "-o", "report", "--json"])
        .current_dir(dir.path())
        .output()
        .unwrap();
    (dir.path().to_owned(), output)
}

const TRACE: &str =
    "time_s,instance,cpu_percent\n0,web-1,12.5\n0,db,40\n300,web-1,14\n600,web-1,80.5\n900,web-1,17.25\n";

#[test]
fn unknown_trace_instance_error_lists_known_names() {
    let trace = TRACE.replace("web-1", "web-2");
    let (_, output) = run_simulation(scenario().to_string().as_bytes(), trace.as_bytes());
    let stderr = expect_failure(&output, 1);
    assert!(
        stderr.contains("load.csv has no instance \"web-1\"; known names include web-2 and db"),
        "{stderr}"
    );
}

#[test]
fn recovery_report_lists_lost_disks_and_unrecoverable_instances() {
    let office = temp_file_with(&read_example("office.json"));
    let report = stdout_of(&run_plan_with(office.path(), &["recover", "--host", "borea"]));
    for expected in [
        "Disks lost unless their host returns",
        "  db-2: ",
        "  old-crm: ",
        "could not be restarted",
        "disks lost if their host did not return",
    ] {
        assert!(report.contains(expected), "expected {expected:?} in:\n{report}");
    }
}

mod long {
    use super::*;

    #[test]
    fn file_encodings_do_not_affect_the_simulation() {
        let scenario = scenario().to_string();
        let (_, output) = run_simulation(scenario.as_bytes(), TRACE.as_bytes());
        let energy = parse_report(&output)["runs"][0]["energy_kwh"].clone();
        assert!(energy.as_f64().unwrap() > 0.0);
        let excel = TRACE
            .replace('.', "\u{0}")
            .replace(',', ";")
            .replace('\u{0}', ",");
        let traces: [(&str, Vec<u8>); 5] = [
            ("a byte-order mark", format!("\u{feff}{TRACE}").into_bytes()),
            ("UTF-16", utf16(TRACE)),
            ("German Excel separators", format!("sep=;\r\n{}", excel.replace('\n', "\r\n")).into_bytes()),
            ("quotes", TRACE.replace("web-1", "\"web-1\"").into_bytes()),
            (
                "reordered tab-separated columns",
                b"cpu_percent\tinstance\ttime_s\n12.5\tweb-1\t0\n14\tweb-1\t300\n80.5\tweb-1\t600\n17.25\tweb-1\t900\n".to_vec(),
            ),
        ];
        // Pair the variants instead of trying every combination, because each run also renders charts.
        for ((variant, scenario), (trace_variant, trace)) in json_variants(&scenario).into_iter().zip(traces)
        {
            let (_, output) = run_simulation(&scenario, &trace);
            assert_eq!(
                parse_report(&output)["runs"][0]["energy_kwh"],
                energy,
                "{variant}, and a trace with {trace_variant}"
            );
        }
    }
}
