//! The two names of this program. `host-runner` keeps its released defaults, which suit one host. `millpondctl` has
//! the same administration commands, with defaults for a pool and the same conventions in all of them.

use std::ffi::OsString;
use std::path::Path;
use std::sync::LazyLock;

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Args as _, Command, CommandFactory as _};

use super::help_topics::group_by_topic;
use super::{Cli, CommonArgs};

/// Commands that only `host-runner` has.
const AGENT_COMMANDS: &str = "serve connect receive guard loopback-filter interface-worker watchdog witness guests openapi simulate lesson";
/// Commands whose output is a stream, a file's contents or a key, which `--json` must not replace.
const RAW_OUTPUT: [&str; 22] = [
    "app exec",
    "app logs",
    "app template",
    "backup enable",
    "backup replace-key",
    "completions",
    "host events",
    "host install",
    "import key",
    "instance console",
    "instance exec",
    "instance file pull",
    "instance scp",
    "instance ssh",
    "man",
    "pool dump",
    "pool schema",
    "prometheus config",
    "prometheus scrape",
    "service export",
    "stack kubeconfig",
    "stack template",
];
/// Verbs that accept each other's names, unless a command has both.
const SYNONYMS: [&[&str]; 3] = [
    &["list", "ls"],
    &["delete", "remove", "revoke", "rm"],
    &["create", "add"],
];
/// Verbs that a script expects to take `--yes`.
const DESTRUCTIVE_VERBS: [&str; 7] = [
    "delete", "remove", "revoke", "purge", "disable", "clear", "discard",
];
/// Verbs of `instance` that need no noun, as in `millpondctl ls`.
const INSTANCE_VERBS: &str = "list ls show create start stop restart delete rm console ssh exec";
/// ID of the `--json` of a command that has no result of its own.
pub(super) const OUTCOME_JSON: &str = "outcome_json";

/// The name under which this program runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    HostRunner,
    Millpondctl,
}

impl Program {
    pub fn current() -> Self {
        static CURRENT: LazyLock<Program> = LazyLock::new(|| {
            let path = std::env::args_os().next().unwrap_or_default();
            if Path::new(&path)
                .file_stem()
                .is_some_and(|name| name == "millpondctl")
            {
                Program::Millpondctl
            } else {
                Program::HostRunner
            }
        });
        *CURRENT
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::HostRunner => "host-runner",
            Self::Millpondctl => "millpondctl",
        }
    }

    /// Returns the program's command tree.
    pub fn command(self) -> Command {
        let all = Cli::command();
        if self == Self::HostRunner {
            return all;
        }
        let commands = all
            .get_subcommands()
            .filter(|command| !is_listed(AGENT_COMMANDS, command.get_name()));
        let program = Command::new(self.name())
            .version(env!("CARGO_PKG_VERSION"))
            .about("Manage a Millpond pool")
            .long_about(format!(
                "Manage a Millpond pool\n\nCommands act on the whole pool, through the local agent or a host that they \
                 reach over SSH; see `remote`. These verbs of `instance` also work without it: {}. Under any \
                 noun, `ls` and `rm` stand for `list` and `delete`.\n\n\
                 --wait shows a progress bar on a terminal, and plain lines otherwise; commands that always wait \
                 accept it too. Consoles and commands that print a file or a key have no --json.\n\n\
                 Exit status: 1: other failure, 2: invalid usage or value, 3: no capacity, 4: not found, 5: refused in \
                 the current state, 6: unreachable, 7: not permitted, 8: timed out.",
                INSTANCE_VERBS.replace(' ', ", ")
            ))
            .max_term_width(100)
            .subcommand_required(true)
            .arg_required_else_help(true)
            .args(all.get_arguments().cloned().map(with_pool_default))
            .subcommands(commands.map(|command| with_conventions(command.clone().hide(false), "")));

        group_by_topic(program)
    }

    /// Returns the command tree with the verbs that need no noun, so that they are completed and suggested. No command
    /// line is parsed as one of them, because it is [expanded](Self::expand) first.
    pub(crate) fn command_with_short_verbs(self) -> Command {
        let program = self.command();
        let (Self::Millpondctl, Some(instance)) = (self, program.find_subcommand("instance")) else {
            return program;
        };

        let short_verbs: Vec<Command> = INSTANCE_VERBS
            .split(' ')
            .filter_map(|name| Some(instance.find_subcommand(name)?.clone().name(name)))
            .map(|verb| verb.alias(Resettable::Reset))
            .collect();
        program.subcommands(short_verbs)
    }

    /// Inserts the noun that a command line may omit.
    pub(super) fn expand(self, mut arguments: Vec<OsString>) -> Vec<OsString> {
        let mut position = position_of_command(&arguments);
        if arguments.get(position).is_some_and(|command| command == "help") {
            position += 1;
        }
        let verb = arguments.get(position).and_then(|verb| verb.to_str());

        if self == Self::Millpondctl && verb.is_some_and(|verb| is_listed(INSTANCE_VERBS, verb)) {
            arguments.insert(position, "instance".into());
        }
        arguments
    }
}

/// Returns the index of the first argument after the program's name and the global options.
fn position_of_command(arguments: &[OsString]) -> usize {
    let global = CommonArgs::augment_args(Command::new("global"));
    let is_followed_by_value = |long: &[u8]| {
        let mut options = global
            .get_arguments()
            .filter(|arg| arg.get_action().takes_values());
        options.any(|option| option.get_long().map(str::as_bytes) == Some(long))
    };

    let long_option_at = |index: usize| arguments.get(index)?.as_encoded_bytes().strip_prefix(b"--");
    let mut position = 1;
    while let Some(long) = long_option_at(position) {
        position += if is_followed_by_value(long) { 2 } else { 1 };
    }
    position
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn with_pool_default(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "detailed_exit_status" | "all_hosts" => arg.default_value("true").hide(true),
        "place" => arg.default_value("spread"),
        _ => arg,
    }
}

fn with_conventions(mut command: Command, parent: &str) -> Command {
    let name = command.get_name().to_owned();
    let path = format!("{parent} {name}").trim().to_owned();
    if command.has_subcommands() {
        let siblings = command.clone();
        return command.mut_subcommands(|mut child| {
            let synonyms = SYNONYMS
                .into_iter()
                .find(|verbs| verbs.contains(&child.get_name()));
            for verb in synonyms.unwrap_or_default() {
                if siblings.find_subcommand(verb).is_none() {
                    child = if verb.len() == 2 {
                        child.visible_alias(verb)
                    } else {
                        child.alias(verb)
                    };
                }
            }
            with_conventions(child, &path)
        });
    }
    let options: Vec<String> = command
        .get_arguments()
        .filter_map(Arg::get_long)
        .map(str::to_owned)
        .collect();
    let has = |long: &str| options.iter().any(|option| option == long);
    let flag = |id: &'static str, long: &'static str| Arg::new(id).long(long).action(ArgAction::SetTrue);
    if !has("json") && !RAW_OUTPUT.contains(&path.as_str()) {
        command =
            command.arg(flag(OUTCOME_JSON, "json").help("Print JSON on success, and all text on stderr"));
    }
    // These two change nothing, so that a script can pass them without knowing each command.
    if has("timeout") && !has("wait") {
        command = command.arg(flag("wait", "wait").hide(true));
    }
    if DESTRUCTIVE_VERBS.contains(&name.as_str()) && !has("yes") {
        command = command.arg(flag("yes", "yes").short('y').hide(true));
    }
    if path == "instance create" {
        command = command.mut_arg("anti_affinity", |arg| {
            arg.requires(Resettable::Reset).requires("group")
        });
    }
    command.mut_args(with_pool_default)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;
    use crate::args::{Command as Parsed, InstanceCommand};

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        // Splits at spaces, except between quotation marks.
        let mut quote = None;
        let line = format!("millpondctl {line}");
        let words = line.split(|character| {
            if matches!(character, '"' | '\'') && quote.take_if(|open| *open == character).is_none() {
                quote.get_or_insert(character);
            }
            character == ' ' && quote.is_none()
        });
        let words = words.filter(|word| !word.is_empty()).map(|word| match word {
            "ID" => uuid::Uuid::nil().to_string().into(),
            word => word.trim_matches(['"', '\'']).into(),
        });
        let arguments = Program::Millpondctl.expand(words.collect());
        let program = Program::Millpondctl.command_with_short_verbs();
        Cli::from_arg_matches(&program.try_get_matches_from(arguments)?)
    }

    #[test]
    fn short_verb_has_help_and_is_suggested_for_a_typo() {
        for (line, expected) in [
            ("help rm", "Usage: millpondctl instance delete"),
            ("strat web", "'start'"),
        ] {
            let printed = parse(line).unwrap_err().to_string();
            assert!(printed.contains(expected), "{line}: {printed}");
        }
    }

    #[test]
    fn short_verb_works_after_any_global_option() {
        for options in [
            "--state-dir /srv/pond",
            "--state-dir=/srv/pond",
            "--state-dir ls",
            "--detailed-exit-status",
            "--socket api.sock --runtime-dir run --log-format json",
        ] {
            let parsed = parse(&format!("{options} ls")).unwrap_or_else(|error| panic!("{options}: {error}"));
            assert!(matches!(parsed.command, Parsed::Instance { .. }), "{options}");
        }

        let other = parse("--state-dir ls host ls").unwrap();
        assert!(matches!(other.command, Parsed::Host { .. }));
        assert!(parse("--state-dir").is_err());
    }

    #[test]
    fn restore_of_a_pool_takes_json_with_and_without_a_dry_run() {
        for option in ["--yes", "--dry-run"] {
            let parsed = parse(&format!("backup restore-all --json {option}"));
            assert!(parsed.is_ok(), "{option}");
        }
    }

    /// Returns the conventions that the commands below `parent` break, and collects the paths of those commands.
    fn check(parent: &Command, prefix: &str, paths: &mut Vec<String>) -> Vec<String> {
        let mut problems = Vec::new();
        for command in parent.get_subcommands() {
            let (name, path) = (command.get_name(), format!("{prefix}{}", command.get_name()));
            problems.extend(check(command, &format!("{path} "), paths));
            let has = |long| command.get_arguments().any(|arg| arg.get_long() == Some(long));
            let has_result = command.get_arguments().any(|arg| arg.get_id() == "json");
            let is_run = !command.has_subcommands();
            let rules = [
                ("ls", name == "list", parent.find_subcommand("ls").is_some()),
                (
                    "rm",
                    matches!(name, "delete" | "remove" | "revoke"),
                    parent.find_subcommand("rm").is_some(),
                ),
                (
                    "create",
                    name == "add",
                    parent.find_subcommand("create").is_some(),
                ),
                (
                    "--json",
                    is_run && !RAW_OUTPUT.contains(&path.as_str()),
                    has("json"),
                ),
                (
                    "a JSON result",
                    is_run && matches!(name, "list" | "show" | "status" | "create"),
                    has_result,
                ),
                ("--yes", is_run && DESTRUCTIVE_VERBS.contains(&name), has("yes")),
                ("--wait", has("timeout"), has("wait")),
                ("--timeout", has("wait"), has("timeout")),
                ("--host", has("on"), has("host")),
            ];
            let broken = rules.into_iter().filter(|(_, applies, holds)| *applies && !holds);
            problems.extend(broken.map(|(what, ..)| format!("{path} lacks {what}")));
            paths.push(path);
        }
        problems
    }

    #[test]
    fn every_command_follows_the_conventions() {
        let (program, mut paths) = (Program::Millpondctl.command(), Vec::new());
        assert_eq!(check(&program, "", &mut paths), [""; 0]);
        assert!(RAW_OUTPUT.iter().all(|raw| paths.iter().any(|path| path == raw)));
        assert!(!check(&Program::HostRunner.command(), "", &mut paths).is_empty());
        assert!(program.find_subcommand("serve").is_none());
        program.debug_assert();
    }

    #[test]
    fn examples_in_the_manual_parse() {
        let pages = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs")).unwrap();
        let pages = pages.map(|page| page.unwrap().path());
        // The reference has syntax summaries instead of examples.
        let text: String = (pages.filter(|page| !page.ends_with("cli.md")))
            .filter_map(|page| std::fs::read_to_string(page).ok())
            .collect();
        let text = text.replace("\\\n", "");
        let examples: Vec<_> = (text.lines())
            .filter_map(|line| line.trim_start_matches([' ', '$']).strip_prefix("millpondctl "))
            .map(|line| {
                [" #", " |", " >", " <", " &&"]
                    .iter()
                    .fold(line, |line, end| line.split(end).next().unwrap())
            })
            .collect();
        assert!(examples.len() > 100);
        let rejected = examples.iter().filter_map(|line| {
            let error = parse(line).err().filter(clap::Error::use_stderr)?;
            Some(format!("{line}: {error}"))
        });
        assert_eq!(rejected.collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn defaults_are_those_of_a_pool() {
        let cli = parse("ls").unwrap();
        assert!(cli.common.detailed_exit_status);
        assert!(
            matches!(cli.command, Parsed::Instance { command: InstanceCommand::List(list) } if list.all_hosts)
        );
        let create = parse("create web --image debian-13 --group web --anti-affinity")
            .unwrap()
            .command;
        assert!(
            matches!(create, Parsed::Instance { command: InstanceCommand::Create(web) } if web.place.is_some())
        );
        for line in [
            "ls --on atlas",
            "create web --image debian-13 --on atlas",
            "start web --wait --json",
            "rm web --yes",
            "stop --all --owner mei",
            "user create mei --json",
            "token rm ci -y",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        assert!(
            parse("stop").is_err() && parse("stop web --all").is_err() && parse("stop --tag web").is_err()
        );
    }
}
