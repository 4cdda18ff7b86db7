//! Checks that every operation of the REST API has a command or a stated exemption in `coverage.txt`.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory as _};
use serde_json::Value;

use super::Cli;

const METHODS: [&str; 5] = ["get", "put", "post", "patch", "delete"];
/// An exemption needs a reason that a reviewer can judge.
const REASON_WORDS_MIN: usize = 5;

/// Returns the operations of an OpenAPI document, such as `GET /v1/host`.
fn operations(document: &Value) -> BTreeSet<String> {
    let mut operations = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let methods = METHODS.iter().filter(|method| item.get(**method).is_some());
        operations.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    operations
}

/// Returns whether `words` name a command that runs, as opposed to a group of commands.
fn is_command(program: &Command, words: &str) -> bool {
    let command = words.split(' ').try_fold(program, |parent, word| {
        let mut children = parent.get_subcommands();
        children.find(|child| child.get_name() == word && !child.is_hide_set())
    });
    command.is_some_and(|command| !command.has_subcommands())
}

fn find_problems(table: &str, operations: &BTreeSet<String>, program: &Command) -> Vec<String> {
    let (mut problems, mut listed) = (Vec::new(), BTreeSet::new());
    for line in table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let words: Vec<&str> = line.splitn(4, ' ').collect();
        let [method, path, sign @ ("=" | "!"), rest] = words[..] else {
            problems.push(format!("malformed line: {line}"));
            continue;
        };
        let operation = format!("{method} {path}");
        if !operations.contains(&operation) {
            problems.push(format!("{operation} is not an operation of the API"));
        }
        if sign == "=" {
            let unknown = rest.split(", ").filter(|words| !is_command(program, words));
            problems.extend(unknown.map(|words| format!("{operation}: `{words}` is not a command")));
        } else if rest.split_whitespace().count() < REASON_WORDS_MIN {
            problems.push(format!("{operation}: the exemption needs a reason"));
        }
        if !listed.insert(operation.clone()) {
            problems.push(format!("{operation} is listed twice"));
        }
    }
    let missing = operations.difference(&listed);
    problems.extend(missing.map(|operation| format!("{operation} has no command and no exemption")));
    problems
}

#[test]
fn every_operation_has_a_command_or_an_exemption() {
    let document = serde_json::from_str(include_str!("../../../../../docs/openapi.json")).unwrap();
    let problems = find_problems(
        include_str!("coverage.txt"),
        &operations(&document),
        &Cli::command(),
    );
    assert!(
        problems.is_empty(),
        "update src/args/coverage.txt:\n{}",
        problems.join("\n")
    );
}

#[test]
fn checker_reports_each_kind_of_gap() {
    let document = serde_json::json!({"paths": {"/a": {"get": {}, "put": {}, "post": {}, "parameters": []}}});
    let table = "GET /a = instance list, instance, instance fly\nPUT /a ! internal\nGET /b = doctor\n\
                 GET /a = doctor\nPOST /a";
    assert_eq!(
        find_problems(table, &operations(&document), &Cli::command()),
        [
            "GET /a: `instance` is not a command",
            "GET /a: `instance fly` is not a command",
            "PUT /a: the exemption needs a reason",
            "GET /b is not an operation of the API",
            "GET /a is listed twice",
            "malformed line: POST /a",
            "POST /a has no command and no exemption",
        ]
    );
}
