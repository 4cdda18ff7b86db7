//! Compares the answers of today's agent with those that the release's agent gave for the same state.

use futures::future::join_all;
use serde_json::Value;

use super::fixture::Fixture;
use crate::support::TestAgent;

/// The recorded routes, each with the members that say what is happening now and not what is stored. `*` stands for
/// the elements of a list.
const ROUTES: &[(&str, &[&str])] = &[
    ("instances", &["/*/engine", "/*/snapshot_schedule/next_run_at"]),
    ("deleted-instances", &["/*/kept_until", "/*/occupied_mib"]),
    ("instance-register", &[]),
    ("images", &[]),
    ("storages", &["/*/total_mib", "/*/free_mib", "/*/available_mib"]),
    ("copies", &["/*/occupied_mib"]),
    (
        "pool",
        &["/generation", "/members/*/generation", "/members/*/addresses"],
    ),
    ("users", &["/*/usage"]),
    ("tokens", &[]),
    ("firewall-groups", &[]),
    ("services", &[]),
    ("certificates", &[]),
    ("web-console", &["/urls", "/is_running", "/problem"]),
    ("records", &["/revision"]),
    ("registries", &[]),
    ("proxy", &[]),
    ("notifications", &[]),
    ("notifications/settings", &[]),
    ("metrics-listener", &["/target"]),
    (
        "backups",
        &[
            "/instances",
            "/check",
            "/jobs/*/next_run_at",
            "/jobs/*/last_run",
            "/jobs/*/problem",
            "/jobs/*/restore_tests/next_run_at",
            "/jobs/*/offsite/copied_at",
            "/jobs/*/offsite/is_late",
        ],
    ),
    ("backup-jobs", &["/jobs/*/requested_at"]),
    ("backup-targets", &["/revision"]),
    ("restore-test-schedules", &[]),
    (
        "restore-points",
        &["/points/*/retention", "/points/*/expires_at", "/hosts"],
    ),
    ("tasks", &[]),
];

/// The members by which a list's elements are found again. Other lists are compared in their order.
const IDENTIFIERS: [&str; 5] = ["/id", "/user/id", "/job/id", "/backup", "/key"];

/// Prefixes of the records that the agents rewrite as they run.
const STATUS_RECORDS: [&str; 3] = ["image-hosts/", "power/hosts/", "reporters/"];

/// Asserts that `agent` still reports all that `host` did, on the routes that are selected. It may report more.
pub async fn assert_nothing_lost(
    fixture: &Fixture,
    host: &str,
    agent: &TestAgent,
    is_selected: impl Fn(&str) -> bool,
) {
    let selected = ROUTES.iter().filter(|(route, _)| is_selected(route));
    let comparisons = selected.map(|(route, volatile)| async move {
        let Some(mut then) = fixture.reported(host, route) else {
            return Vec::new();
        };
        remove_transient_objects(&mut then);
        if *route == "instances" {
            then.as_array_mut().unwrap().iter_mut().for_each(split_cpu_model);
        }

        let now: Value = agent.get(&format!("/v1/{route}")).await;
        let found = compare("", &then, &now, volatile).into_iter();
        found.map(|difference| format!("{route}{difference}")).collect()
    });

    // Several routes wait for the other host, so they are asked together.
    let differences: Vec<String> = join_all(comparisons).await.concat();
    assert!(differences.is_empty(), "{host}:\n{}", differences.join("\n"));
}

/// A service starts, replaces and deletes its members by itself.
pub fn is_service_member(name: &str) -> bool {
    name.starts_with("shop-")
}

fn remove_transient_objects(answer: &mut Value) {
    if let Some(objects) = answer.as_array_mut() {
        objects.retain(|object| {
            let names = [&object["name"], &object["spec"]["name"]];
            !names.into_iter().filter_map(Value::as_str).any(is_service_member)
        });
    }

    if let Some(Value::Array(records)) = answer.get_mut("records") {
        records.retain(|record| {
            let key = record["key"].as_str().unwrap();
            !STATUS_RECORDS.iter().any(|prefix| key.starts_with(prefix))
        });
    }
}

/// Release 0.2.0 reported the CPU's features as part of its model.
fn split_cpu_model(instance: &mut Value) {
    let model = instance["cpu_model"].as_str().unwrap_or_default().to_owned();
    if let Some((name, features)) = model.split_once(',') {
        instance["cpu_model"] = name.into();
        instance["cpu_features"] = features.split(',').collect();
    }
}

/// Describes each value of `then` that `now` lacks or has changed.
fn compare(path: &str, then: &Value, now: &Value, volatile: &[&str]) -> Vec<String> {
    if volatile.contains(&path) {
        return Vec::new();
    }

    match (then, now) {
        (Value::Object(members), Value::Object(_)) => members
            .iter()
            .flat_map(|(name, member)| compare(&format!("{path}/{name}"), member, &now[name], volatile))
            .collect(),
        (Value::Array(old), Value::Array(new)) => match pair_elements(old, new) {
            Some(pairs) => pairs
                .into_iter()
                .flat_map(|(old, new)| compare(&format!("{path}/*"), old, new, volatile))
                .collect(),
            None => vec![format!("{path}: was {then}, is {now}")],
        },
        _ if then == now => Vec::new(),
        _ => vec![format!("{path}: was {then}, is {now}")],
    }
}

/// Pairs each element of `old` with its counterpart, or with `null` if that is gone. Returns `None` if the elements
/// have no identifier and their number has changed.
fn pair_elements<'a>(old: &'a [Value], new: &'a [Value]) -> Option<Vec<(&'a Value, &'a Value)>> {
    let identifies = |pointer: &&str| {
        old.iter()
            .chain(new)
            .all(|value| value.pointer(pointer).is_some())
    };
    let Some(identifier) = IDENTIFIERS.into_iter().find(identifies) else {
        return (old.len() == new.len()).then(|| old.iter().zip(new).collect());
    };

    let pairs = old.iter().map(|element| {
        let is_same = |other: &&Value| other.pointer(identifier) == element.pointer(identifier);
        (element, new.iter().find(is_same).unwrap_or(&Value::Null))
    });
    Some(pairs.collect())
}

#[test]
fn comparison_finds_losses_and_allows_additions() {
    use serde_json::json;

    let then = json!([{"id": 1, "rules": ["a", "b"], "note": "x", "load": 1}, {"id": 2}]);
    let differences = |now: Value| compare("", &then, &now, &["/*/load"]);

    let grown =
        json!([{"id": 3}, {"id": 2, "new": true}, {"id": 1, "rules": ["a", "b"], "note": "x", "load": 2}]);
    assert_eq!(differences(grown), [""; 0]);

    let mut lost = differences(json!([{"id": 1, "rules": ["a"]}]));
    lost.sort();
    assert_eq!(
        lost,
        [
            r#"/*/note: was "x", is null"#,
            r#"/*/rules: was ["a","b"], is ["a"]"#,
            r#"/*: was {"id":2}, is null"#,
        ]
    );
}
