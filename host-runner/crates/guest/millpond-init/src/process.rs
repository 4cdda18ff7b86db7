//! Starts processes in the container. Each begins as another run of this program, which enters the container on its
//! single thread and then replaces itself with the command.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};

use api_types::guest_session::GuestCommand;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{self, Gid, Pid, Uid};

use crate::context::Context as _;
use crate::namespaces;
use crate::root::on_own_thread;
use crate::state::Container;
use crate::user::User;

pub const ENTER_ARGUMENT: &str = "--enter";
/// Carries the command. The container's own variables, such as `LD_PRELOAD`, must not affect this program.
const COMMAND_VARIABLE: &str = "MILLPOND_COMMAND";
/// Carries the [`Role`]: [`MAIN_ROLE`], the ID of the process to join, or nothing.
const ROLE_VARIABLE: &str = "MILLPOND_ROLE";
const MAIN_ROLE: &str = "main";
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// How a process relates to the image's process.
#[derive(Clone, Copy)]
pub enum Role<'a> {
    /// It is that process, and PID 1 of a new namespace.
    Main,
    /// It joins that process, which has this ID and this PID namespace.
    Beside(u32, &'a File),
    /// That process does not run. It has namespaces of its own, and stays out of the cgroup, which the next run renews.
    Alone,
}

/// Starts a command with the container's environment, user and directory as defaults.
pub fn spawn(
    container: &Container,
    mut command: GuestCommand,
    role: Role<'_>,
    [stdin, stdout, stderr]: [Stdio; 3],
) -> io::Result<Child> {
    let settings = &container.config.settings;
    let defaults = [("PATH", DEFAULT_PATH), ("HOSTNAME", &container.config.hostname)];
    let defaults = defaults
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    command.environment = defaults
        .chain(settings.environment.clone())
        .chain(command.environment)
        .collect();
    command.user = command.user.or_else(|| settings.user.clone());
    command.directory = command.directory.or_else(|| settings.directory.clone());
    let mut helper = Command::new("/init");
    helper
        .arg(ENTER_ARGUMENT)
        .env(COMMAND_VARIABLE, serde_json::to_string(&command)?);
    helper.stdin(stdin).stdout(stdout).stderr(stderr);

    on_own_thread(move || {
        match role {
            Role::Main => {
                helper.env(ROLE_VARIABLE, MAIN_ROLE);
                unshare(CloneFlags::CLONE_NEWPID)?;
            }
            Role::Beside(pid, namespace) => {
                helper.env(ROLE_VARIABLE, pid.to_string());
                setns(namespace, CloneFlags::CLONE_NEWPID)?;
            }
            Role::Alone => unshare(CloneFlags::CLONE_NEWPID)?,
        }
        helper.spawn()
    })
}

/// Signals a process and its descendants, if they still exist.
pub fn signal_group(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(child.id().cast_signed());
    // It has no group of its own before it has entered the container.
    let _may_have_exited = killpg(pid, signal).or_else(|_| nix::sys::signal::kill(pid, signal));
}

/// Returns the status as a shell reports it.
pub fn status_number(status: ExitStatus) -> u8 {
    let number = status.code().or(status.signal().map(|signal| 128 + signal));
    number
        .and_then(|number| number.try_into().ok())
        .unwrap_or(u8::MAX)
}

/// The other half of [`spawn`]. Returns only on failure, with a shell's status for it.
pub fn enter() -> ExitCode {
    let (message, status) = match prepare() {
        Ok(mut command) => {
            let error = command.exec();
            let status = if error.kind() == io::ErrorKind::NotFound {
                127
            } else {
                126
            };
            (
                format!("cannot run {}: {error}", command.get_program().display()),
                status,
            )
        }
        Err(error) => (error.to_string(), 126),
    };
    eprintln!("millpond: {message}");
    status.into()
}

fn prepare() -> io::Result<Command> {
    let request: GuestCommand =
        serde_json::from_str(&std::env::var(COMMAND_VARIABLE).map_err(io::Error::other)?)?;
    rustix::process::setsid()?;
    if request.terminal.is_some() {
        rustix::process::ioctl_tiocsctty(io::stdin())?;
    }
    fs::write("/proc/self/oom_score_adj", "0")?;

    let entered = match std::env::var(ROLE_VARIABLE).as_deref() {
        Ok(MAIN_ROLE) => namespaces::create(),
        Ok(pid) => namespaces::join(pid.parse().map_err(io::Error::other)?),
        Err(_) => namespaces::create_mounts(),
    };
    entered.cannot("enter the container")?;

    let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let user = User::resolve(
        &request.user.unwrap_or_default(),
        &read("/etc/passwd"),
        &read("/etc/group"),
    );
    let user = user.map_err(io::Error::other)?;
    // Images log to /dev/stdout, and opening that needs permission on the pipe.
    for stream in ["0", "1", "2"].map(|number| Path::new("/proc/self/fd").join(number)) {
        if !fs::read_link(&stream)?.ends_with("null") {
            std::os::unix::fs::chown(stream, Some(user.uid), None)?;
        }
    }
    let directory = request.directory.as_deref().unwrap_or("/");
    std::env::set_current_dir(directory).cannot(format_args!("change to {directory}"))?;
    let groups: Vec<Gid> = user.groups.iter().copied().map(Gid::from_raw).collect();
    unistd::setgroups(&groups)?;
    unistd::setgid(groups[0])?;
    unistd::setuid(Uid::from_raw(user.uid))?;
    let mut words = request.arguments.into_iter();
    let mut command = Command::new(words.next().unwrap_or_default());
    command
        .args(words)
        .env_clear()
        .env("HOME", user.home)
        .envs(request.environment);
    Ok(command)
}
