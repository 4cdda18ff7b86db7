//! Arguments of `instance exec` and `instance file`.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};

use super::TargetArgs;

/// Options of `instance exec`.
#[derive(Debug, Args)]
pub struct InstanceExecArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID
    #[arg(value_name = "NAME")]
    pub name: String,

    /// User to run the command as [default: root, or a container's user]
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,

    /// Working directory [default: the user's home, or a container's directory]
    #[arg(long, value_name = "PATH")]
    pub cwd: Option<String>,

    /// Environment variable; repeat for more
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    pub env: Vec<(String, String)>,

    #[command(flatten)]
    pub terminal: TerminalArgs,

    /// Program and arguments [default: a shell]
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    pub command: Vec<String>,
}

/// Chooses how a command in a guest is connected.
#[derive(Debug, Clone, Copy, Args)]
pub struct TerminalArgs {
    /// Run the command on a terminal [default: if stdin and stdout are terminals]
    #[arg(long, short = 't', conflicts_with = "no_tty")]
    pub tty: bool,

    /// Run the command without a terminal
    #[arg(long, short = 'T')]
    pub no_tty: bool,

    /// Give the command no input
    #[arg(long, short = 'n')]
    pub no_stdin: bool,
}

impl TerminalArgs {
    pub fn wants_terminal(self) -> bool {
        self.tty
            || (!self.no_tty && !self.no_stdin && io::stdin().is_terminal() && io::stdout().is_terminal())
    }
}

pub(super) fn parse_variable(text: &str) -> Result<(String, String), &'static str> {
    let parts = text
        .split_once('=')
        .filter(|(name, _)| api::guest_session::is_variable_name(name));
    let (name, value) =
        parts.ok_or("expected NAME=VALUE, with letters, digits and underscores in the name")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Subcommands of `instance file`.
#[derive(Debug, Subcommand)]
pub enum FileCommand {
    /// Copy files into an instance
    ///
    /// Missing directories are created. A file is replaced only when all of it has arrived, unless --recursive is given.
    Push {
        #[command(flatten)]
        target: TargetArgs,
        /// Copy directories with their contents into the destination directory
        #[arg(long, short)]
        recursive: bool,
        /// Local path; `-` for stdin
        #[arg(value_name = "SOURCE", required = true)]
        sources: Vec<PathBuf>,
        /// INSTANCE/PATH or INSTANCE:PATH; a trailing slash names a directory
        #[arg(value_name = "DESTINATION")]
        destination: GuestPath,
    },
    /// Copy a file out of an instance
    Pull {
        #[command(flatten)]
        target: TargetArgs,
        /// Copy a directory with its contents into the destination directory
        #[arg(long, short)]
        recursive: bool,
        /// INSTANCE/PATH or INSTANCE:PATH
        #[arg(value_name = "SOURCE")]
        source: GuestPath,
        /// Local file or directory; `-` for stdout
        #[arg(value_name = "DESTINATION", default_value = ".")]
        destination: PathBuf,
    },
}

/// An absolute path in an instance, written as for Incus or for `scp`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestPath {
    pub instance: String,
    pub path: String,
}

impl FromStr for GuestPath {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (instance, rest) = text.split_at(text.find(['/', ':']).unwrap_or(0));
        let path = rest.strip_prefix(':').unwrap_or(rest);
        if instance.is_empty()
            || instance.starts_with('.')
            || !(path.starts_with('/') || path.get(1..2) == Some(":"))
        {
            return Err(
                r"expected an instance and an absolute path, such as web/etc/hosts or win:C:\notes.txt",
            );
        }
        Ok(Self {
            instance: instance.to_owned(),
            path: path.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_path_is_an_instance_and_an_absolute_path() {
        for (text, path) in [
            ("web/a:b", "/a:b"),
            ("web:/etc/", "/etc/"),
            (r"web:C:\a", r"C:\a"),
        ] {
            let parsed: GuestPath = text.parse().unwrap();
            assert_eq!((parsed.instance.as_str(), parsed.path.as_str()), ("web", path));
        }
        for text in ["web", "web:", "web:notes", "/etc/hosts", "./notes", "web:池"] {
            assert!(text.parse::<GuestPath>().is_err(), "{text}");
        }
    }
}
