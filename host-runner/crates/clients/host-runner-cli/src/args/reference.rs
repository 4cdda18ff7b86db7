//! Generates `docs/cli.md` from the clap definitions and checks the committed file for drift.
//!
//! `make generate` rewrites the file. The text comes from the definitions rather than from
//! `--help`, which depends on the terminal width and shows the current values of environment variables.

use std::path::Path;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::Program;

const REGENERATE_COMMAND: &str = "make generate";
/// A longer paragraph that ends with a colon is a sentence that introduces a list.
const HEADING_LENGTH_MAX: usize = 45;

fn render_reference() -> String {
    let [mut program, mut agent] = [Program::Millpondctl, Program::HostRunner].map(Program::command);
    program.build();
    agent.build();

    let mut blocks = vec![
        "# Command-line reference".to_owned(),
        format!(
            "<!-- Generated from host-runner/crates/clients/host-runner-cli/src/args. Do not edit; run `{REGENERATE_COMMAND}`. -->"
        ),
    ];
    push_synopsis(&mut blocks, &program);
    blocks.push("## Global options".to_owned());
    blocks.push(
        "Every command accepts these options and `--help`. `millpondctl --version` prints the version."
            .to_owned(),
    );
    blocks.extend(table(
        "Option",
        program
            .get_arguments()
            .filter(|arg| arg.is_global_set() && !arg.is_hide_set())
            .map(argument_row),
    ));
    for command in visible_subcommands(&program) {
        push_command(&mut blocks, command, 2);
    }
    blocks.push("## host-runner".to_owned());
    blocks.extend(paragraphs(agent.get_long_about()));
    blocks.push(
        "It also has the commands above, with [other defaults](automation.md#host-runner). These are its own:".to_owned(),
    );
    for command in visible_subcommands(&agent).filter(|own| program.find_subcommand(own.get_name()).is_none())
    {
        push_command(&mut blocks, command, 3);
    }
    blocks.join("\n\n") + "\n"
}

/// Appends the sections of a command and its subcommands.
fn push_command(blocks: &mut Vec<String>, command: &Command, heading_level: usize) {
    blocks.push(format!("{} {}", "#".repeat(heading_level), full_name(command)));
    push_synopsis(blocks, command);
    let (positionals, options): (Vec<&Arg>, Vec<&Arg>) = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !arg.is_global_set() && arg.get_id().as_str() != "help")
        .partition(|arg| arg.is_positional());
    blocks.extend(table("Argument", positionals.into_iter().map(argument_row)));
    blocks.extend(table("Option", options.into_iter().map(argument_row)));

    let notes = command.get_after_long_help().map(ToString::to_string);
    blocks.extend(
        notes
            .iter()
            .flat_map(|notes| notes.trim_end().split("\n\n"))
            .map(note_block),
    );

    for subcommand in visible_subcommands(command) {
        push_command(blocks, subcommand, heading_level + 1);
    }
}

/// Appends a command's description, usage and table of subcommands.
fn push_synopsis(blocks: &mut Vec<String>, command: &Command) {
    blocks.extend(paragraphs(command.get_long_about().or(command.get_about())));
    // Displaying a `StyledStr` strips its colours, and clap never wraps the usage.
    let usage = command.clone().render_usage().to_string();
    let lines: Vec<&str> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    blocks.push(format!("```text\n{}\n```", lines.join("\n")));
    blocks.extend(table("Command", visible_subcommands(command).map(command_row)));
}

/// Formats one paragraph of the text that follows the options in `--help`.
fn note_block(paragraph: &str) -> String {
    let is_list = paragraph.starts_with("- ");
    let is_preformatted = paragraph.lines().any(|line| line.starts_with(' '));
    let heading = paragraph
        .strip_suffix(':')
        .filter(|title| title.len() <= HEADING_LENGTH_MAX);

    if is_list {
        paragraph.to_owned()
    } else if is_preformatted {
        format!("```text\n{paragraph}\n```")
    } else if let Some(title) = heading {
        format!("**{title}**")
    } else {
        paragraph.replace('\n', " ")
    }
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name() != "help")
}

/// Returns a name such as `millpondctl plan drain`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().expect("the command is not built")
}

fn command_row(command: &Command) -> [String; 2] {
    let anchor = full_name(command).replace(' ', "-");
    [
        format!("[`{}`](#{anchor})", command.get_name()),
        paragraphs(command.get_about()).join(" "),
    ]
}

fn argument_row(arg: &Arg) -> [String; 2] {
    let name = match arg.get_short() {
        Some(short) => format!("`-{short}`, `{arg}`"),
        None => format!("`{arg}`"),
    };
    let mut lines = paragraphs(arg.get_long_help().or(arg.get_help()));
    if arg.get_action().takes_values() {
        for value in arg
            .get_possible_values()
            .iter()
            .filter(|value| !value.is_hide_set())
        {
            lines.push(match value.get_help() {
                Some(help) => format!("`{}`: {}", value.get_name(), sentence(&help.to_string())),
                None => format!("`{}`", value.get_name()),
            });
        }
        for default in arg.get_default_values() {
            lines.push(format!("Default: `{}`.", default.to_str().unwrap()));
        }
    }
    if let Some(variable) = arg.get_env() {
        lines.push(format!("Environment variable: `{}`.", variable.to_str().unwrap()));
    }
    [name, lines.join("<br>")]
}

/// Formats a two-column table, or returns `None` if there are no rows.
fn table(heading: &str, rows: impl Iterator<Item = [String; 2]>) -> Option<String> {
    let rows: Vec<String> = rows
        .map(|cells| format!("| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | ")))
        .collect();
    (!rows.is_empty()).then(|| format!("| {heading} | Description |\n|---|---|\n{}", rows.join("\n")))
}

fn paragraphs(help: Option<&StyledStr>) -> Vec<String> {
    let text = help.map(ToString::to_string).unwrap_or_default();
    text.split_terminator("\n\n").map(sentence).collect()
}

/// Joins `text` into one line that ends with a full stop, which clap's summaries omit.
fn sentence(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    let line = words.join(" ");
    if line.ends_with(['.', '…']) {
        line
    } else {
        line + "."
    }
}

#[test]
fn cli_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/cli.md");
    let rendered = render_reference();
    if std::env::var("UPDATE_GENERATED").is_ok_and(|value| value == "1") {
        std::fs::write(&path, &rendered).unwrap();
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    for (committed_line, rendered_line) in committed.lines().zip(rendered.lines()) {
        assert_eq!(
            committed_line, rendered_line,
            "docs/cli.md is out of date; run `{REGENERATE_COMMAND}`"
        );
    }
    assert_eq!(
        committed.len(),
        rendered.len(),
        "docs/cli.md is missing or out of date; run `{REGENERATE_COMMAND}`"
    );
}
