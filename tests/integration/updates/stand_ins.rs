//! Hosts whose `systemctl`, `apt-get` and `rtcwake` are scripts, and whose reboots the test performs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use rustix::process::Signal;
use support::{AgentOptions, ExecTarget, TestHost, run, wait_until};

use crate::agent_host::{AgentHost, BOOT_TIMEOUT};

/// The test host's own `/usr/local/bin` comes first.
const SEARCH_PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Leaves each request in a file for [`take_request`]. A restart returns once the test has performed it, and a power
/// action fails while `inhibited` exists.
const SYSTEMCTL: &str = r#"case "$*" in
  is-system-running) if [ -e $DIR/stopping ]; then echo stopping; else echo running; fi ;;
  *reboot | *poweroff | *suspend)
    if [ -e $DIR/inhibited ]; then echo 'Operation inhibited by "Backup"' >&2; exit 1; fi
    echo "$2" >$DIR/request.new; mv $DIR/request.new $DIR/request ;;
  'restart host-runner.service')
    : >$DIR/restarting; echo restart >$DIR/request.new; mv $DIR/request.new $DIR/request
    while [ -e $DIR/restarting ]; do sleep 0.1; done ;;
esac"#;

/// An upgrade waits while `hold` exists, and fails while `broken` exists.
const APT_GET: &str = r#"case " $* " in *' upgrade '*)
  echo started >>$DIR/upgrades
  while [ -e $DIR/hold ]; do sleep 0.1; done
  if [ -e $DIR/broken ]; then echo 'E: Unable to fetch some archives' >&2; exit 100; fi
  echo finished >>$DIR/upgrades ;;
esac"#;

/// Leaves its arguments in a file for [`alarm`], and fails while `no-alarm` exists.
const RTCWAKE: &str = r#"if [ -e $DIR/no-alarm ]; then echo 'rtc0 not enabled for wakeup events' >&2; exit 1; fi
echo "$*" >$DIR/alarm"#;

/// Creates a host on which nothing can reboot the computer, set its alarm, upgrade its packages or add users to it.
pub fn host_with_stand_ins() -> TestHost {
    let netns = TestHost::new().expect("host namespace is created");
    for (name, body) in [
        ("systemctl", SYSTEMCTL),
        ("apt-get", APT_GET),
        ("rtcwake", RTCWAKE),
        ("groupadd", ":"),
        ("useradd", ":"),
    ] {
        let path = netns.dir().join(name);
        let script = format!("#!/bin/sh\nDIR={}\n{body}\n", netns.dir().display());
        fs::write(&path, script).expect("stand-in is written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("stand-in is executable");
        netns.install_binary(&path).expect("stand-in is installed");
    }
    netns
}

/// Starts an agent that finds the stand-ins. `binary` defaults to the current build.
pub fn start_agent(netns: TestHost, binary: Option<PathBuf>, with_tiny_image: bool) -> AgentHost {
    let options = AgentOptions {
        binary,
        with_tiny_image,
        environment: vec![("PATH", SEARCH_PATH.into())],
        ..AgentOptions::default()
    };
    AgentHost::start(netns, options)
}

/// Installs `agent` as the install script would, in an `/opt` of the host's own. Returns the path to run.
pub fn install_in_opt(netns: &TestHost, agent: &Path, version: &str) -> PathBuf {
    const SCRIPT: &str = r#"set -e
mount -t tmpfs -o mode=755 tmpfs /opt
mount -t tmpfs -o mode=755 tmpfs /etc/systemd/system
mkdir -p /run/systemd/system
install -D -m 755 -t "/opt/millpond/$1/bin" "$2" "$3"
ln -s "$1" /opt/millpond/current"#;
    let microvm = support::workspace_binary("microvm").expect("VMM binary is built");
    let mut command = netns.command("sh");
    run(command
        .args(["-c", SCRIPT, "sh", version])
        .arg(agent)
        .arg(microvm))
    .expect("agent is installed");
    "/opt/millpond/current/bin/host-runner".into()
}

/// Creates or removes one of the files that steer the stand-ins.
pub fn set_flag(host: &AgentHost, name: &str, is_set: bool) {
    let path = host.netns.dir().join(name);
    let result = if is_set {
        fs::write(path, "")
    } else {
        fs::remove_file(path)
    };
    result.expect("flag file is changed");
}

/// Returns what `apt-get upgrade` has logged, one word per event.
pub fn upgrades(host: &AgentHost) -> String {
    let log = fs::read_to_string(host.netns.dir().join("upgrades")).unwrap_or_default();
    log.trim().replace('\n', " ")
}

/// Returns the arguments of the last call of `rtcwake`.
pub fn alarm(host: &AgentHost) -> String {
    let arguments = fs::read_to_string(host.netns.dir().join("alarm")).unwrap_or_default();
    arguments.trim().to_owned()
}

/// Returns the pending request to `systemctl`: `reboot`, `poweroff`, `suspend` or `restart`.
pub fn take_request(host: &AgentHost) -> Option<String> {
    let path = host.netns.dir().join("request");
    let request = fs::read_to_string(&path).ok()?;
    fs::remove_file(path).expect("request is removed");
    Some(request.trim().to_owned())
}

/// Shuts the host down as systemd would: stops the agent, and then everything else.
pub fn shut_down(host: &AgentHost) {
    const AGENT: &str = "host-runner\0serve";
    set_flag(host, "stopping", true);
    assert!(host.netns.signal_processes(AGENT, Signal::TERM) > 0);
    let has_exited = || host.netns.find_processes(AGENT).is_empty().then_some(());
    wait_until("the agent has exited", BOOT_TIMEOUT, has_exited).expect("agent exits");
    host.netns.cut_power().expect("power is cut");
    set_flag(host, "stopping", false);
}

/// Starts the host's agent, after killing it if it is running.
pub fn restart_agent(host: &mut AgentHost) {
    let restarted = host.agent.restart(ExecTarget::TestHost(&host.netns));
    restarted.expect("agent starts again");
}

/// Runs the command line against the host's agent.
pub fn cli(host: &AgentHost, arguments: &[&str]) -> Output {
    cli_command(host, arguments).output().expect("command runs")
}

pub fn cli_command(host: &AgentHost, arguments: &[&str]) -> Command {
    let mut command = Command::new(support::host_runner().expect("agent binary is built"));
    command
        .arg("--socket")
        .arg(host.netns.run_path("host-runner/api.sock"));
    command.arg("--state-dir").arg(host.agent.state_dir());
    command.args(arguments);
    command
}

/// Like [`cli`], for a command that must succeed. Returns its standard output.
pub fn cli_ok(host: &AgentHost, arguments: &[&str]) -> String {
    let output = cli(host, arguments);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{arguments:?}: {stderr}\n{}",
        host.agent.log()
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Like [`cli`], for a command that must fail. Returns its standard error.
pub fn cli_error(host: &AgentHost, arguments: &[&str]) -> String {
    let output = cli(host, arguments);
    assert!(!output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}
