//! The host faults that the chaos test injects, and how each is cleared.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use support::{AgentOptions, ExecTarget, TestHost, run};
use tempfile::TempDir;

use crate::agent_host::AgentHost;
use crate::failover::set_link_state;

/// Command-line patterns that identify the agent, the lease guard and etcd.
pub const AGENT_CMDLINE: &str = "\0serve\0";
const LEASE_GUARD_CMDLINE: &str = "\0guard\0";
const ETCD_CMDLINE: &str = "\0--initial-cluster=";
/// File in the host's directory that holds the libfaketime offset of the agent's wall clock.
const CLOCK_OFFSET_FILE: &str = "clock";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The host loses power and boots again afterwards.
    PowerLoss,
    /// All processes on the host are suspended without any watchdog firing, as in a paused virtual machine.
    Frozen,
    /// The host's inbound packets are dropped.
    InboundBlocked,
    /// The host's outbound packets are dropped.
    OutboundBlocked,
    /// The host's links are down.
    Partitioned,
    /// The agent gets `SIGKILL`.
    AgentKilled,
    /// The agent gets `SIGSTOP`.
    AgentStopped,
    /// The lease guard, which kills a guest when its lease expires, gets `SIGKILL`.
    LeaseGuardKilled,
    /// The host's etcd gets `SIGKILL`.
    EtcdKilled,
    /// The host's etcd is killed and its data is deleted.
    EtcdDataLost,
    /// Every `fdatasync` of the host's etcd is delayed by one second.
    SlowDisk,
    /// The agent's wall clock jumps by this many hours, and back when the fault is cleared.
    ClockJump(i8),
    /// The file system of the agent's state has no space left. It must be a [`FillableDisk`].
    DiskFull,
}

/// A file system for one agent's state, which can be filled at no cost. Mount it before the host is created.
pub struct FillableDisk(TempDir);

impl FillableDisk {
    /// Size of the file system while it is not full.
    const SIZE: &str = "size=16g";

    pub fn mount() -> Self {
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let options = format!("mode=755,{}", Self::SIZE);
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", &options, "disk"])
            .arg(dir.path()))
        .expect("tmpfs is mounted");
        Self(dir)
    }

    pub fn state_dir(&self) -> PathBuf {
        self.0.path().join("state")
    }

    /// Runs a shell script in the root of the host's disk.
    fn run_script(host: &AgentHost, script: &str) {
        let root = host
            .agent
            .state_dir()
            .parent()
            .expect("state directory has a parent");
        run(Command::new("sh").args(["-ec", script]).current_dir(root)).expect("the disk is resized");
    }

    /// Shrinks the file system to little more than it contains, and fills the rest.
    fn fill(host: &AgentHost) {
        const SCRIPT: &str = r#"used_kib=$(df -k --output=used . | tail -n 1)
mount -o "remount,size=$((used_kib + 8192))k" "$PWD"
! cat /dev/zero >filler"#;
        Self::run_script(host, SCRIPT);
    }

    fn free(host: &AgentHost) {
        Self::run_script(
            host,
            &format!(r#"mount -o remount,{} "$PWD"; rm filler"#, Self::SIZE),
        );
    }
}

impl Drop for FillableDisk {
    fn drop(&mut self) {
        // Lazily, because killed processes may not have closed their files yet.
        let _unmounted = run(Command::new("umount").arg("--lazy").arg(self.0.path()));
    }
}

/// Starts a host on which any of [`Fault::ALL`] can be injected. Its agent runs under libfaketime.
pub fn start_host() -> AgentHost {
    let netns = TestHost::new().expect("host namespace is created");
    let environment = fake_clock_environment(&netns);
    AgentHost::with_options(
        netns,
        AgentOptions {
            environment,
            ..AgentOptions::default()
        },
    )
}

/// Returns the environment of an agent whose wall clock follows [`set_clock_offset`].
pub fn fake_clock_environment(netns: &TestHost) -> Vec<(&'static str, OsString)> {
    set_clock_offset(netns, 0);
    vec![
        ("LD_PRELOAD", libfaketime_path().into()),
        (
            "FAKETIME_TIMESTAMP_FILE",
            netns.dir().join(CLOCK_OFFSET_FILE).into(),
        ),
        ("FAKETIME_CACHE_DURATION", "1".into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("FAKETIME_DISABLE_SHM", "1".into()),
        ("NO_FAKE_STAT", "1".into()),
    ]
}

pub fn libfaketime_path() -> PathBuf {
    let dirs = ["/usr/lib/x86_64-linux-gnu", "/usr/lib64", "/usr/lib"];
    let candidates = dirs.map(|dir| Path::new(dir).join("faketime/libfaketimeMT.so.1"));
    candidates
        .into_iter()
        .find(|path| path.exists())
        .expect("libfaketime is installed")
}

pub fn set_clock_offset(netns: &TestHost, hours: i32) {
    let next = netns.dir().join("clock.next");
    fs::write(&next, format!("{hours:+}h\n")).expect("clock offset is written");
    fs::rename(next, netns.dir().join(CLOCK_OFFSET_FILE)).expect("clock offset file is replaced");
}

impl Fault {
    /// The faults that need no special disk.
    pub const ALL: [Self; 13] = [
        Self::PowerLoss,
        Self::Frozen,
        Self::InboundBlocked,
        Self::OutboundBlocked,
        Self::Partitioned,
        Self::AgentKilled,
        Self::AgentStopped,
        Self::LeaseGuardKilled,
        Self::EtcdKilled,
        Self::EtcdDataLost,
        Self::SlowDisk,
        Self::ClockJump(-25),
        Self::ClockJump(25),
    ];

    /// Returns whether the fault stops the host's heartbeats.
    pub fn stops_heartbeats(self) -> bool {
        matches!(
            self,
            Self::PowerLoss
                | Self::Frozen
                | Self::InboundBlocked
                | Self::OutboundBlocked
                | Self::Partitioned
                | Self::AgentKilled
                | Self::AgentStopped
        )
    }

    /// Returns whether the fault removes the host from the cluster store's quorum or slows it down.
    pub fn degrades_store(self) -> bool {
        !matches!(
            self,
            Self::AgentKilled | Self::AgentStopped | Self::LeaseGuardKilled | Self::ClockJump(_)
        )
    }

    /// Injects the fault. Returns the helper process that sustains it, if it needs one.
    pub fn inject(self, host: &mut AgentHost) -> Option<Child> {
        let netns = &host.netns;
        let send_signal = |pattern, signal| {
            assert_ne!(
                netns.signal_processes(pattern, signal),
                0,
                "{self:?} matched no process"
            );
        };
        let drop_packets = |hook, interface_key| {
            let chain = format!(
                "type filter hook {hook} priority -300; policy drop; meta {interface_key} lo accept;"
            );
            run(netns
                .command("nft")
                .arg(format!("table inet cut {{ chain {hook} {{ {chain} }}; }}")))
            .expect("drop rule is installed");
        };
        match self {
            Self::PowerLoss => {
                set_link_state(host, "down");
                netns.cut_power().expect("host powers off");
            }
            Self::Frozen => send_signal("", Signal::STOP),
            Self::InboundBlocked => drop_packets("input", "iifname"),
            Self::OutboundBlocked => drop_packets("output", "oifname"),
            Self::Partitioned => set_link_state(host, "down"),
            Self::AgentKilled => host.agent.kill(),
            Self::AgentStopped => send_signal(AGENT_CMDLINE, Signal::STOP),
            Self::LeaseGuardKilled => send_signal(LEASE_GUARD_CMDLINE, Signal::KILL),
            Self::EtcdKilled => send_signal(ETCD_CMDLINE, Signal::KILL),
            Self::EtcdDataLost => {
                send_signal(ETCD_CMDLINE, Signal::STOP);
                let mut remove = netns.command("sh");
                run(remove
                    .args(["-c", r#"rm -r "$0"/store/*/data/member"#])
                    .arg(host.agent.state_dir()))
                .expect("etcd data is deleted");
                send_signal(ETCD_CMDLINE, Signal::KILL);
            }
            Self::SlowDisk => {
                let etcd = *netns
                    .find_processes(ETCD_CMDLINE)
                    .first()
                    .expect("etcd is running");
                let mut strace = netns.command("strace");
                strace.args([
                    "-f",
                    "-e",
                    "trace=fdatasync",
                    "-e",
                    "inject=fdatasync:delay_enter=1000000",
                    "-p",
                    &etcd.to_string(),
                ]);
                return Some(strace.stderr(Stdio::null()).spawn().expect("strace starts"));
            }
            Self::ClockJump(hours) => set_clock_offset(netns, hours.into()),
            Self::DiskFull => FillableDisk::fill(host),
        }
        None
    }

    /// Clears the fault, except for the parts that the host must recover from on its own.
    pub fn clear(self, host: &mut AgentHost, process: Option<Child>) {
        if let Some(mut process) = process {
            assert_eq!(
                process.try_wait().expect("helper process can be polled"),
                None,
                "the helper process for {self:?} exited early"
            );
            process
                .kill()
                .and_then(|()| process.wait())
                .expect("helper process is killed");
        }
        match self {
            Self::PowerLoss | Self::AgentKilled => {
                set_link_state(host, "up");
                let restarted = host.agent.restart(ExecTarget::TestHost(&host.netns));
                restarted.expect("agent restarts");
            }
            Self::Frozen | Self::AgentStopped => drop(host.netns.signal_processes("", Signal::CONT)),
            Self::InboundBlocked | Self::OutboundBlocked => {
                drop(host.exec("nft", &["delete table inet cut"]));
            }
            Self::Partitioned => set_link_state(host, "up"),
            Self::ClockJump(_) => set_clock_offset(&host.netns, 0),
            Self::DiskFull => FillableDisk::free(host),
            Self::LeaseGuardKilled | Self::EtcdKilled | Self::EtcdDataLost | Self::SlowDisk => {}
        }
    }
}
