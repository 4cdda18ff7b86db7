//! Lists the commands of `millpondctl --help` by topic. clap has only one heading for all commands.

use std::fmt::Write as _;

use clap::Command;

/// Each heading, with the names of its commands.
const TOPICS: [(&str, &str); 8] = [
    (
        "Instances",
        "instance hardware snapshot snapshot-schedule rehearsal recycle-bin import device folder",
    ),
    ("Images and storage", "image registry proxy storage disk capacity"),
    ("Services and apps", "service stack app container"),
    (
        "Hosts and the pool",
        "setup host pool network plan update ups pool-move doctor",
    ),
    (
        "Availability and backups",
        "ha replication replica backup lost-instance incident",
    ),
    (
        "Access and security",
        "user class lab token firewall web-console certificate domain name",
    ),
    ("Monitoring", "task metrics prometheus"),
    ("This program", "remote completions man"),
];

const MANUAL_HINT: &str = "The packages install the manual in /usr/share/doc/millpond*/manual/index.html.";

/// Replaces the flat list of commands in the help of `program`.
pub(super) fn group_by_topic(program: Command) -> Command {
    let mut sections = String::new();
    for (heading, names) in TOPICS {
        let _infallible = writeln!(sections, "{}", render_section(&program, heading, names));
    }

    let style = program.get_styles().get_header();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{sections}{style}Options:{style:#}\n{{options}}\n\n{MANUAL_HINT}"
    );
    program.help_template(template)
}

/// Has clap render the section, so that it is styled and wrapped like the rest.
fn render_section(program: &Command, heading: &'static str, names: &'static str) -> String {
    let rows = names.split(' ').filter_map(|name| {
        let about = program.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(about.clone()))
    });

    let mut section = Command::new("section")
        .max_term_width(100)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .subcommand_help_heading(heading)
        .subcommands(rows)
        .help_template("{all-args}");
    section.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Program;

    #[test]
    fn every_command_has_one_topic() {
        let program = Program::Millpondctl.command();
        let mut commands: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        commands.sort_unstable();

        let mut listed: Vec<&str> = TOPICS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        listed.sort_unstable();

        assert_eq!(listed, commands);
    }
}
