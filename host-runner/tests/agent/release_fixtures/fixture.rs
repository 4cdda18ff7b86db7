//! Unpacks the fixture of a release, and starts today's agent on it.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use support::{TestHost, run};
use tempfile::TempDir;
use uuid::Uuid;

use crate::support::{AgentOptions, TestAgent, read_disk};

pub const INPUTS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/inputs");

/// Major, minor and patch version.
pub type Version = (u32, u32, u32);

pub fn archive_name((major, minor, patch): Version) -> String {
    format!("release-{major}.{minor}.{patch}.tar.xz")
}

/// A private copy of what a release has stored. `tests/write-release-fixture.sh` describes the layout.
pub struct Fixture {
    pub version: Version,
    dir: TempDir,
}

/// An agent that sees the fixture's `/srv`, and has no route to the addresses that the fixture names.
pub struct FixtureHost {
    pub agent: TestAgent,
    _namespaces: TestHost,
}

impl Fixture {
    pub fn unpack(version: Version) -> Self {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let archive = Path::new(INPUTS_DIR).join(archive_name(version));
        run(Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .arg("-C")
            .arg(dir.path()))
        .unwrap();
        Self { version, dir }
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.dir.path().join(relative)
    }

    pub fn secret(&self, file: &str) -> String {
        let secret = std::fs::read_to_string(self.path("secrets").join(file)).unwrap();
        secret.trim().to_owned()
    }

    /// Returns what the release's agent answered to `GET /v1/ROUTE`, if it had the route.
    pub fn reported(&self, host: &str, route: &str) -> Option<Value> {
        let answer = std::fs::read(self.path(&format!("reported/{host}/{route}.json"))).ok()?;
        Some(serde_json::from_slice(&answer).unwrap())
    }

    /// Starts today's agent on the state of `atlas` or `boreas`.
    pub async fn upgrade(&self, host: &str) -> FixtureHost {
        self.start(TestHost::new().unwrap(), host, Some(self.path(host)))
            .await
    }

    /// Starts today's agent on both hosts, which are on one LAN with the addresses that they had.
    pub async fn upgrade_both(&self) -> (FixtureHost, FixtureHost) {
        let atlas = TestHost::new().unwrap();
        let boreas = TestHost::new().unwrap();

        atlas.add_veth_pair("lan", &boreas, "lan").unwrap();
        for (host, address) in [(&atlas, "192.168.77.1/24"), (&boreas, "192.168.77.2/24")] {
            run(host.command("ip").args(["address", "add", address, "dev", "lan"])).unwrap();
        }

        tokio::join!(
            self.start(atlas, "atlas", Some(self.path("atlas"))),
            self.start(boreas, "boreas", Some(self.path("boreas"))),
        )
    }

    /// Starts today's agent without any state.
    pub async fn add_new_host(&self) -> FixtureHost {
        self.start(TestHost::new().unwrap(), "castor", None).await
    }

    async fn start(
        &self,
        namespaces: TestHost,
        hostname: &str,
        initial_state: Option<PathBuf>,
    ) -> FixtureHost {
        // The pool has email addresses to notify, and this computer's mail server must not hear of that.
        const PREPARE: &str = r#"mount --bind "$1" /srv
            [ ! -e /usr/sbin/sendmail ] || mount --bind /bin/true /usr/sbin/sendmail"#;
        const SET_HOSTNAME: &str = r#"hostname "$0" && exec "$@""#;

        let mut prepare = namespaces.command("sh");
        run(prepare.args(["-ec", PREPARE, "sh"]).arg(self.path("srv"))).unwrap();

        let mut enter = namespaces.command("unshare");
        enter.args(["--uts", "sh", "-c", SET_HOSTNAME, hostname]);
        let wrapper = std::iter::once(enter.get_program()).chain(enter.get_args());

        let agent = TestAgent::start(AgentOptions {
            wrapper: wrapper.map(|word| word.to_str().unwrap().to_owned()).collect(),
            environment: vec![("HOST_RUNNER_NETWORK".to_owned(), "pool".into())],
            initial_state,
            ..AgentOptions::default()
        });
        FixtureHost {
            agent: agent.await,
            _namespaces: namespaces,
        }
    }

    /// Returns the contents of an instance's second disk, which is on the storage if the host has that.
    pub fn read_second_disk(&self, agent: &TestAgent, id: Uuid) -> Vec<u8> {
        let on_storage = std::fs::read_dir(self.path("srv/storage/millpond/instances"));
        let mut dirs = on_storage
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path());
        let dir = dirs.find(|dir| dir.to_string_lossy().contains(&id.to_string()));
        let local = agent.state_dir().join(format!("instances/{id}"));
        read_disk(&dir.unwrap_or(local), 1)
    }
}
