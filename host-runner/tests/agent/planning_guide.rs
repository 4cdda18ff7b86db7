//! Checks the output in `docs/examples/plans.txt`, and the options in `docs/planning.md`, against the CLI.
//!
//! Run with `UPDATE_GENERATED=1` to update the output in the transcript.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::CommandFactory as _;

use crate::support::millpondctl;

/// Start of an example: the end of a blank line, and the prompt.
const EXAMPLE_PREFIX: &str = "\n$ ";

fn transcript_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples/plans.txt")
}

fn read_transcript() -> String {
    std::fs::read_to_string(transcript_path()).unwrap()
}

/// Returns each example's command and complete output.
fn parse_examples(transcript: &str) -> Vec<(&str, &str)> {
    let blocks = transcript.split(EXAMPLE_PREFIX).skip(1);
    blocks.map(|block| block.split_once('\n').unwrap()).collect()
}

/// Runs a command in a copy of `docs/examples` and returns its exit code and stdout.
fn run_example(command: &str) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples");
    for entry in std::fs::read_dir(examples).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), dir.path().join(entry.file_name())).unwrap();
    }
    let (program, arguments) = command.split_once(' ').unwrap();
    let output = Command::new(Path::new(&millpondctl()).with_file_name(program))
        .args(arguments.split_whitespace())
        .current_dir(dir.path())
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

/// Masks run times, which differ between runs.
fn mask_run_times(output: &str) -> String {
    let lines = output.lines().map(|line| match line.split_once(" in ") {
        // Mask only these lines: a plan's estimated duration also follows "in", and must match.
        Some((prefix, suffix)) if prefix == "Ran" || prefix.starts_with("Found ") => {
            let rest = suffix.split_once(". ").map_or("", |(_, rest)| rest);
            format!("{prefix} in TIME {rest}")
        }
        _ => line.trim_end().to_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn documented_commands_print_documented_output() {
    let mut transcript = read_transcript();
    let update = std::env::var("UPDATE_GENERATED").is_ok_and(|value| value == "1");
    let commands: Vec<(String, String)> = parse_examples(&transcript)
        .into_iter()
        .map(|(command, output)| (command.to_owned(), output.to_owned()))
        .collect();
    assert!(commands.len() >= 8, "{commands:?}");
    for (command, output) in commands {
        let (code, actual) = run_example(&command);
        if mask_run_times(&actual) != mask_run_times(&output) && update {
            let block = |output: &str| format!("{EXAMPLE_PREFIX}{command}\n{output}");
            transcript = transcript.replace(&block(&output), &block(&actual));
            std::fs::write(transcript_path(), &transcript).unwrap();
            continue;
        }
        let is_unschedulable = output.contains("cannot be done");
        assert_eq!(
            code,
            Some(if is_unschedulable { 3 } else { 0 }),
            "{command}: {actual}"
        );
        assert_eq!(
            mask_run_times(&actual),
            mask_run_times(&output),
            "docs/examples/plans.txt does not match the output of `{command}`; run with UPDATE_GENERATED=1"
        );
    }
}

/// Collects the long options of a command and all of its subcommands.
fn collect_long_options(command: &clap::Command, options: &mut BTreeSet<String>) {
    options.extend(
        command
            .get_arguments()
            .filter_map(|argument| argument.get_long().map(str::to_owned)),
    );
    command
        .get_subcommands()
        .for_each(|subcommand| collect_long_options(subcommand, options));
}

#[test]
fn guide_names_only_real_options_and_covers_every_subcommand() {
    let guide = read_transcript() + include_str!("../../docs/planning.md");
    let mut known = BTreeSet::new();
    let program = host_runner::cli::args::Cli::command();
    collect_long_options(&program, &mut known);
    let mentioned = guide.split("--").skip(1).map(|rest| {
        let end = rest
            .find(|c: char| !c.is_ascii_lowercase() && c != '-')
            .unwrap_or(rest.len());
        &rest[..end]
    });
    // Skip the dashes of Markdown tables.
    let mentioned: BTreeSet<&str> = mentioned
        .filter(|name| !name.trim_matches('-').is_empty())
        .collect();
    assert!(mentioned.len() > 10, "{mentioned:?}");
    for name in mentioned {
        assert!(
            known.contains(name),
            "the guide mentions the unknown option --{name}"
        );
    }
    let plan = program.find_subcommand("plan").unwrap();
    for subcommand in plan.get_subcommands() {
        let example = format!("$ millpondctl plan {} ", subcommand.get_name());
        assert!(guide.contains(&example), "the guide has no example of {example}");
    }
}
