//! What fails on a machine, and how it is put right.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::process::Signal;
use support::{AgentOptions, Machine, Place, run};

use crate::failover::cables;
use crate::pool_scene::Scene;

/// What the command lines of a machine's processes have.
const AGENT: &str = "\0serve\0";
const GUARD: &str = "\0guard\0";
const STORE: &str = "\0--initial-cluster=";
/// In a machine's folder: by how much its agent's calendar is wrong.
const CLOCK: &str = "clock";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It loses its power, and starts again afterwards.
    Unplugged,
    /// All that runs there stands still, and no watchdog notices, as in a virtual machine that is paused.
    Frozen,
    /// It hears nobody.
    Deaf,
    /// Nobody hears it.
    Mute,
    /// Both.
    CutOff,
    /// Its agent is gone.
    AgentKilled,
    /// Its agent stands still.
    AgentStopped,
    /// What ends its guests in time is gone.
    GuardKilled,
    /// Its etcd is gone.
    StoreKilled,
    /// Its etcd is gone with all its data.
    StoreLost,
    /// Its etcd waits a second for each write.
    SlowDisk,
    /// Its agent's calendar jumps by so many hours, and back afterwards.
    ClockJumps(i8),
}

/// A machine to which each of them can happen.
pub fn machine() -> Scene {
    let machine = Machine::new().expect("a machine");
    set_clock(&machine, 0);
    let environment = vec![
        ("LD_PRELOAD", faketime().into()),
        ("FAKETIME_TIMESTAMP_FILE", machine.folder().join(CLOCK).into()),
        ("FAKETIME_CACHE_DURATION", "1".into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("FAKETIME_DISABLE_SHM", "1".into()),
        ("NO_FAKE_STAT", "1".into()),
    ];
    Scene::with(
        machine,
        AgentOptions {
            environment,
            ..AgentOptions::default()
        },
    )
}

fn faketime() -> PathBuf {
    let folders = ["/usr/lib/x86_64-linux-gnu", "/usr/lib64", "/usr/lib"];
    let places = folders.map(|folder| Path::new(folder).join("faketime/libfaketimeMT.so.1"));
    places
        .into_iter()
        .find(|place| place.exists())
        .expect("libfaketime is installed")
}

fn set_clock(machine: &Machine, hours: i8) {
    let next = machine.folder().join("clock.next");
    fs::write(&next, format!("{hours:+}h\n")).expect("written");
    fs::rename(next, machine.folder().join(CLOCK)).expect("the clock is set");
}

impl Fault {
    pub const ALL: [Self; 13] = [
        Self::Unplugged,
        Self::Frozen,
        Self::Deaf,
        Self::Mute,
        Self::CutOff,
        Self::AgentKilled,
        Self::AgentStopped,
        Self::GuardKilled,
        Self::StoreKilled,
        Self::StoreLost,
        Self::SlowDisk,
        Self::ClockJumps(-25),
        Self::ClockJumps(25),
    ];

    /// Whether the machine cannot say any more that it is there.
    pub fn silences(self) -> bool {
        matches!(
            self,
            Self::Unplugged
                | Self::Frozen
                | Self::Deaf
                | Self::Mute
                | Self::CutOff
                | Self::AgentKilled
                | Self::AgentStopped
        )
    }

    /// Whether the pool's store has to do without the machine, or to wait for it.
    pub fn hinders_store(self) -> bool {
        !matches!(
            self,
            Self::AgentKilled | Self::AgentStopped | Self::GuardKilled | Self::ClockJumps(_)
        )
    }

    /// Has it happen. Returns the process that keeps it up, where it takes one.
    pub fn begin(self, scene: &mut Scene) -> Option<Child> {
        let machine = &scene.machine;
        let hit = |text, signal| assert_ne!(machine.signal(text, signal), 0, "{self:?} has hit nothing");
        let cut = |hook, way| {
            let chain = format!("type filter hook {hook} priority -300; policy drop; meta {way} lo accept;");
            run(machine
                .command("nft")
                .arg(format!("table inet cut {{ chain {hook} {{ {chain} }}; }}")))
            .expect("it is cut");
        };
        match self {
            Self::Unplugged => {
                cables(scene, "down");
                machine.lose_power().expect("it is off");
            }
            Self::Frozen => hit("", Signal::STOP),
            Self::Deaf => cut("input", "iifname"),
            Self::Mute => cut("output", "oifname"),
            Self::CutOff => cables(scene, "down"),
            Self::AgentKilled => scene.agent.kill(),
            Self::AgentStopped => hit(AGENT, Signal::STOP),
            Self::GuardKilled => hit(GUARD, Signal::KILL),
            Self::StoreKilled => hit(STORE, Signal::KILL),
            Self::StoreLost => {
                hit(STORE, Signal::STOP);
                let mut remove = machine.command("sh");
                run(remove
                    .args(["-c", r#"rm -r "$0"/store/*/data/member"#])
                    .arg(scene.agent.state_dir()))
                .expect("its data is lost");
                hit(STORE, Signal::KILL);
            }
            Self::SlowDisk => {
                let etcd = *machine.processes(STORE).first().expect("its etcd");
                let mut slow = machine.command("strace");
                slow.args([
                    "-f",
                    "-e",
                    "trace=fdatasync",
                    "-e",
                    "inject=fdatasync:delay_enter=1000000",
                    "-p",
                    &etcd.to_string(),
                ]);
                return Some(slow.stderr(Stdio::null()).spawn().expect("strace"));
            }
            Self::ClockJumps(hours) => set_clock(machine, hours),
        }
        None
    }

    /// Puts right what the machine cannot by itself.
    pub fn end(self, scene: &mut Scene, process: Option<Child>) {
        if let Some(mut process) = process {
            assert_eq!(
                process.try_wait().expect("a process"),
                None,
                "{self:?} has ended early"
            );
            process.kill().and_then(|()| process.wait()).expect("it ends");
        }
        match self {
            Self::Unplugged | Self::AgentKilled => {
                cables(scene, "up");
                let again = scene.agent.start_again(Place::Machine(&scene.machine));
                again.expect("the agent starts again");
            }
            Self::Frozen | Self::AgentStopped => drop(scene.machine.signal("", Signal::CONT)),
            Self::Deaf | Self::Mute => drop(scene.there("nft", &["delete table inet cut"])),
            Self::CutOff => cables(scene, "up"),
            Self::ClockJumps(_) => set_clock(&scene.machine, 0),
            Self::GuardKilled | Self::StoreKilled | Self::StoreLost | Self::SlowDisk => {}
        }
    }
}
