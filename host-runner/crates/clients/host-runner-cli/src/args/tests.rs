//! Tests of the clap definitions.

use clap::CommandFactory as _;

use super::Cli;

#[test]
fn clap_definition_is_valid() {
    Cli::command().debug_assert();
}

/// Commands whose options may have defaults, because they change no stored settings: they read, simulate or create.
const NEVER_EDITING: &[&str] = &[
    "app apply", // Its defaults are for a new app only.
    "app logs",
    "backup fetch",
    "guests stop",
    "host audit",
    "host log",
    "image import",
    "instance console",
    "instance create",
    "instance wait",
    "metrics",
    "plan",
    "pool notifications add",
    "rehearsal",
    "serve",
    "setup", // `--user` selects the user.
    "simulate",
    "token create",
];

fn collect_defaults(command: &clap::Command, path: &str, found: &mut Vec<String>) {
    for arg in command.get_opts() {
        if arg.get_action().takes_values() && !arg.get_default_values().is_empty() {
            found.push(format!("{path} --{}", arg.get_long().unwrap_or_default()));
        }
    }
    for child in command.get_subcommands() {
        let path = format!("{path} {}", child.get_name());
        if !child.is_hide_set() && !NEVER_EDITING.contains(&path.trim()) {
            collect_defaults(child, &path, found);
        }
    }
}

/// A command cannot tell a default from a value that was given, so it would overwrite the stored setting.
#[test]
fn no_option_of_an_editing_command_has_a_default() {
    let mut program = Cli::command();
    program.build();
    let mut found = Vec::new();
    collect_defaults(&program, "", &mut found);

    // These choose the output and the disk to act on.
    found.retain(|option| !option.ends_with(" --log-format") && option != " hardware move-disk --disk");
    assert_eq!(found, Vec::<String>::new());
}
