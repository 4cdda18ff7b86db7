//! The life of a pool on hosts with their own kernels, systemd, AppArmor, WireGuard and disks: `make test-real-hosts`.
//!
//! The test has only what a user has: the agent's package, SSH and `millpondctl`. The hosts emulate SVM, so their
//! guests run on KVM. Killing an emulator loses the host's page cache, as a power cut does.

mod site;
mod writer;

use std::fs;
use std::path::{Path, PathBuf};

use api::{HaState, HostInfo, Instance, RunState};
use serde::Deserialize;
use support::{ExecTarget, SshServer, SshServerOptions, USER};

use self::site::{DESKTOP_ADDRESS, Site};
use self::writer::{BURST_RECORDS, Writer};
use crate::boot_sector::build_disk;
use crate::cli_guides::lan::{HOST_NAMES, VIRTUAL_IP};
use crate::ledger::{assemble_console_guest, can_fail_over};
use crate::updates::nut::NutServer;

type Step = (&'static str, fn(&mut Pool));

/// The steps after the setup. `STEPS`, a list separated by commas, selects some of them.
const STEPS: [Step; 8] = [
    ("update", Pool::update),
    ("failover", Pool::fail_one_host),
    ("snapshot", Pool::black_out_during_snapshot),
    ("migration", Pool::black_out_during_migration),
    ("backup", Pool::black_out_during_backup),
    ("ups", Pool::shut_down_on_low_battery),
    ("replacement", Pool::replace_destroyed_host),
    ("restore", Pool::restore_after_total_loss),
];

#[test]
#[ignore = "needs the packages; run `make test-real-hosts`"]
fn pool_survives_update_power_cuts_and_total_loss() {
    let selection = std::env::var("STEPS").unwrap_or_default();
    let is_known = |step: &str| STEPS.iter().any(|(name, _)| *name == step);
    assert!(
        selection.split_terminator(',').all(is_known),
        "unknown step in {selection}"
    );
    let is_selected = |name: &str| selection.is_empty() || selection.split(',').any(|step| step == name);
    let path_in =
        |variable| PathBuf::from(std::env::var_os(variable).expect("the Makefile names the packages"));
    let first_package = path_in(if is_selected("update") {
        "RELEASED_PACKAGE"
    } else {
        "PACKAGE"
    });
    let mut pool = Pool::build(path_in("PACKAGE"), &first_package);
    for (name, step) in STEPS.into_iter().filter(|(name, _)| is_selected(name)) {
        pool.site.note(&format!("== {name}"));
        step(&mut pool);
    }
}

/// A row of `host list`.
#[derive(Deserialize)]
struct ListedHost {
    id: uuid::Uuid,
    name: String,
    host: Option<HostInfo>,
}

/// A row of `instance list`.
#[derive(Deserialize)]
struct ListedInstance {
    machine_name: String,
    #[serde(flatten)]
    instance: Instance,
}

struct Pool {
    nas: Option<SshServer>,
    site: Site,
    package: PathBuf,
    /// Has a synchronous replica.
    db: Writer,
    /// Has a scheduled replica.
    files: Writer,
    /// For each acknowledged change, a command and a text that it must print.
    changes: Vec<(String, String)>,
}

impl Pool {
    fn build(package: PathBuf, first_package: &Path) -> Self {
        let mut site = Site::new(&package);
        site.install_hosts(&HOST_NAMES, first_package);
        for host in HOST_NAMES {
            site.ssh(host, "aa-enabled --quiet && test -c /dev/kvm");
        }
        site.cli("host add root@borea --wait");
        site.cli("host add root@cygnus --wait");
        site.ssh("cygnus", "ip -o link show type wireguard | grep -q pond");
        site.cli("ha enable --wait");
        site.cli(&format!("pool set --virtual-ip {VIRTUAL_IP}"));
        let disk = build_disk(&assemble_console_guest(BURST_RECORDS));
        fs::write(site.desktop.home().join("ledger.raw"), disk).expect("disk is written");
        let replace = if first_package == package { "--replace" } else { "" };
        for (name, host, replication) in [
            ("db", "atlas", "--to borea --sync"),
            ("files", "cygnus", "--to borea --every-minutes 1"),
        ] {
            // Each host uses its own CLI, because the current one uploads nothing to the released agent.
            site.shell(&format!("scp -q ledger.raw {host}:/tmp/"));
            site.ssh(
                host,
                &format!("host-runner image upload ledger /tmp/ledger.raw --wait {replace}"),
            );
            site.cli(&format!(
                "instance create {name} --image ledger --on {host} --memory 256MiB --disk 64MiB"
            ));
            site.cli(&format!(
                "replication enable {name} {replication} --failover --wait"
            ));
        }
        site.cli("instance create page --image tiny-linux --on atlas --memory 128MiB --disk 0 --stopped");
        site.cli("service create shop --like page --member-port 80 --port 8080 --members 1 --wait");
        let mut pool = Self {
            nas: None,
            site,
            package,
            db: Writer::new("db"),
            files: Writer::new("files"),
            changes: Vec::new(),
        };
        pool.add_backup_target();
        pool.site.cli("backup job set nightly --at 02:00 --time-zone UTC --to nas --instance db --instance files --key-file key.txt");
        pool.verify();
        pool.site.cli("backup job run nightly --wait");
        pool
    }

    /// Adds the folder `backups` on the desktop's SFTP server as the target `nas`.
    fn add_backup_target(&mut self) {
        let netns = &self.site.desktop.0;
        let mut options = SshServerOptions {
            config: "Subsystem sftp internal-sftp".to_owned(),
            ..SshServerOptions::default()
        };
        let start = || SshServer::start(ExecTarget::TestHost(netns), &options).expect("sshd starts");
        let server = self.nas.take().unwrap_or_else(start);
        let folder = netns.dir().join("home/backups").display().to_string();
        self.site.shell(&format!("install -d -o {USER} {folder}"));
        let listing = self
            .site
            .shell(&format!("echo {} | ssh-keygen -lf -", server.host_keys[0].public));
        let fingerprint = listing.split(' ').nth(1).expect("key has a fingerprint");
        let key = self.site.cli(&format!(
            "backup target set-sftp nas --server {DESKTOP_ADDRESS} --user {USER} --path {folder} --fingerprint {fingerprint}"
        ));
        options.authorized_keys.push(key.trim().to_owned());
        self.nas = Some(
            server
                .restart(ExecTarget::TestHost(netns), &options)
                .expect("sshd restarts"),
        );
    }

    fn instance(&self, name: &str) -> ListedInstance {
        self.site.wait(&format!("{name} is listed"), || {
            self.site.query(&format!("instance show {name}"))
        })
    }

    /// Returns a host with power other than `host`.
    fn other_host(&self, host: &str) -> &'static str {
        let mut hosts = self.site.powered_hosts().into_iter();
        hosts
            .find(|other| *other != host)
            .expect("another host has power")
    }

    /// Returns what keeps the pool from being fully protected and free of problems.
    fn check_health(&self) -> Result<(), String> {
        for ListedHost { name, host, .. } in self.site.query::<Vec<ListedHost>>("host list")? {
            let host = host.ok_or(format!("{name} is unreachable"))?;
            if !(host.failover.as_ref()).is_some_and(|ha| ha.state == HaState::Ready && ha.silent.is_empty())
            {
                return Err(format!(
                    "HA on {name}: {:?}",
                    host.failover.map(|ha| (ha.state, ha.trouble))
                ));
            }
            if let Some(problem) = host.health.and_then(|health| health.problems.into_iter().next()) {
                return Err(format!("{name} reports {problem:?}"));
            }
        }
        let instances: Vec<ListedInstance> = self.site.query("instance list")?;
        for name in [self.db.name, self.files.name] {
            let mut named = instances
                .iter()
                .map(|row| &row.instance)
                .filter(|instance| instance.spec.name == name);
            let instance = named.next().ok_or(format!("no host has {name}"))?;
            let problem = instance.copy.as_ref().and_then(|copy| copy.problem.as_ref());
            if !can_fail_over(instance) || problem.is_some() || named.next().is_some() {
                return Err(format!(
                    "{name} is {:?} and not protected: {problem:?}",
                    instance.state
                ));
            }
        }
        self.site
            .try_shell(&format!(
                "curl -fsS -m 20 http://{VIRTUAL_IP}:8080/ | grep -q shop-"
            ))
            .map(drop)
    }

    /// Waits until the pool is healthy without help, asserts that nothing acknowledged is lost, and writes more.
    fn verify(&mut self) {
        self.site.wait("the pool is healthy", || self.check_health());
        self.db.write(&self.site);
        self.files.write(&self.site);
        for (command, text) in std::mem::take(&mut self.changes) {
            self.site.wait("a change is visible", || {
                let output = self.site.try_shell(&format!("millpondctl {command}"))?;
                (output.contains(&text).then_some(())).ok_or(format!("`{command}` lacks {text}"))
            });
        }
    }

    /// Changes each kind of stored state. The kernel would write it back by itself only after 30 seconds.
    fn make_changes(&mut self, name: &str) {
        let changes = [
            (format!("token create {name}"), "token list"),
            (format!("user add {name}"), "user list"),
            (
                format!("firewall add group:{name} in drop --comment {name}"),
                &format!("firewall show group:{name}"),
            ),
            (format!("instance edit files --tag {name}"), "instance show files"),
            (
                format!("instance create {name} --image ledger --on cygnus --disk 8MiB --stopped"),
                &format!("instance show {name}"),
            ),
        ];
        let site = &self.site;
        std::thread::scope(|scope| {
            for (change, _) in &changes {
                scope.spawn(move || site.cli(change));
            }
        });
        self.changes
            .extend(changes.map(|(_, query)| (query.to_owned(), name.to_owned())));
    }

    /// Updates the agents from the released package, upgrades the hosts' other packages, and reboots them.
    fn update(&mut self) {
        let boot_ids =
            |site: &Site| HOST_NAMES.map(|host| site.ssh(host, "cat /proc/sys/kernel/random/boot_id"));
        let (old_boot_ids, version) = (boot_ids(&self.site), self.site.shell("host-runner --version"));
        for host in HOST_NAMES {
            assert_ne!(
                self.site.ssh(host, "host-runner --version"),
                version,
                "the version was not raised"
            );
            self.site.ssh(host, "host-runner update trust --yes");
        }
        self.site.install_package("atlas", &self.package);
        self.verify();
        self.site.cli("update start --packages --yes --wait");
        for ((host, old), new) in HOST_NAMES.into_iter().zip(old_boot_ids).zip(boot_ids(&self.site)) {
            assert_ne!(old, new, "{host} has not rebooted");
            assert_eq!(self.site.ssh(host, "host-runner --version"), version);
            assert_eq!(self.site.ssh(host, "dpkg-query -W site-notes"), "site-notes\t2\n");
        }
        self.verify();
    }

    fn fail_one_host(&mut self) {
        self.site.entry = "cygnus";
        let mut console = self.db.verify(&self.site);
        Writer::start_writes(&mut console, BURST_RECORDS / 4);
        self.site.cut_power(&["atlas"]);
        self.db.finish_writes(&console);
        self.wait_for_failover("db", "borea");
        self.db.write(&self.site);
        self.site.power_on(&["atlas"]);
        self.verify();
    }

    fn wait_for_failover(&self, name: &str, host: &str) {
        self.site.wait(&format!("{name} runs on {host}"), || {
            let ListedInstance { instance, .. } =
                self.site.query(&format!("instance show {name} --on {host}"))?;
            (instance.state == RunState::Running)
                .then_some(())
                .ok_or(format!("{:?}", instance.state))
        });
    }

    fn black_out_during_snapshot(&mut self) {
        // A snapshot appears in its instance before it is complete.
        let command = "snapshot create files before-cut --memory";
        self.black_out_during("snapshot", "files", command, "before-cut");
    }

    fn black_out_during_migration(&mut self) {
        let destination = self.other_host(&self.instance("db").machine_name);
        let command = format!("instance migrate db --to {destination} --wait");
        self.black_out_during("migration", "db", &command, r#""step":"carrying""#);
    }

    fn black_out_during_backup(&mut self) {
        let is_writing = r#""kind":"copy_disks","subject":null,"state":"running""#;
        self.black_out_during("backup", "db", "backup job run nightly --wait", is_writing);
    }

    /// Runs `command` while `db` is writing, and cuts the power of all hosts when an event on the host of `subject`
    /// contains `marker`.
    fn black_out_during(&mut self, name: &str, subject: &str, command: &str, marker: &str) {
        let events = self
            .site
            .spawn_cli(&format!("host events {}", self.instance(subject).machine_name));
        let mut console = self.db.verify(&self.site);
        self.make_changes(name);
        Writer::start_writes(&mut console, 1);
        let earlier_events = events.output().len();
        let mut operation = self.site.spawn_cli(command);
        events.wait_for("the operation is under way", |output| {
            (output[earlier_events..].contains(marker) || !operation.is_running()).then_some(())
        });
        assert!(operation.is_running(), "`{command}` ended before the power cut");
        self.site.cut_power(&HOST_NAMES);
        self.db.finish_writes(&console);
        drop((events, console, operation));
        self.site.power_on(&HOST_NAMES);
        self.verify();
        // What the interrupted operation has left behind must not keep it from being repeated.
        self.site.cli(&command.replace("before-cut", "after-cut"));
        self.verify();
    }

    fn shut_down_on_low_battery(&mut self) {
        let nut = NutServer::start(&self.site.desktop.0, DESKTOP_ADDRESS);
        let owners = |pool: &Self| ["db", "files"].map(|name| pool.instance(name).machine_name);
        let owners_before = owners(self);
        for host in HOST_NAMES {
            let set = format!("millpondctl ups set rack --server {DESKTOP_ADDRESS} --on {host}");
            self.site
                .wait("the UPS is monitored", || self.site.try_shell(&set));
            self.site.ssh(
                host,
                "systemd-run systemd-inhibit --what=shutdown --mode=block --who=archiver sleep infinity",
            );
            self.site.wait("the inhibitor is held", || {
                self.site
                    .try_shell(&format!("ssh {host} systemd-inhibit --list | grep archiver"))
            });
        }
        nut.report("OB LB", 5);
        self.site.wait("all hosts are off", || {
            let hosts = self.site.powered_hosts();
            hosts
                .is_empty()
                .then_some(())
                .ok_or(format!("{hosts:?} have power"))
        });
        nut.report("OL", 100);
        self.site.power_on(&HOST_NAMES);
        self.verify();
        assert_eq!(
            owners(self),
            owners_before,
            "an orderly shutdown caused a failover"
        );
        for host in HOST_NAMES {
            self.site.cli(&format!("ups disable --on {host}"));
        }
    }

    fn replace_destroyed_host(&mut self) {
        self.site.entry = "atlas";
        let written_at = Some(self.site.now());
        self.site.wait("the replica of files has its last write", || {
            let ListedInstance { instance, .. } = self.site.query("instance show files")?;
            let is_newer = instance.copy.is_some_and(|copy| copy.taken_at > written_at);
            is_newer.then_some(()).ok_or_else(|| "it is older".to_owned())
        });
        self.site.destroy(&["cygnus"]);
        self.wait_for_failover("files", "borea");
        self.site.install_hosts(&["draco"], &self.package);
        self.site.cli("host add root@draco --wait");
        self.site
            .cli("host replace cygnus --by draco --force --yes --wait");
        self.verify();
    }

    fn restore_after_total_loss(&mut self) {
        self.site.cli("backup job run nightly --wait");
        let key = self.site.shell("cat key.txt");
        self.site.destroy(&self.site.powered_hosts());
        self.site.reset_desktop();
        fs::write(self.site.desktop.home().join("key.txt"), key).expect("key is written");

        self.site.entry = "atlas";
        self.site.install_hosts(&["atlas", "borea"], &self.package);
        self.add_backup_target();
        self.site
            .cli("backup restore-all --from nas --key-file key.txt --yes --wait");
        self.db.write(&self.site);
        self.files.write(&self.site);
        self.site.cli("host add root@borea --wait");
        // The restored pool still lists the lost hosts, two of them under the names of the new ones.
        let hosts: Vec<ListedHost> = self.site.query("host list").expect("hosts are listed");
        let lost = hosts.iter().filter(|row| row.host.is_none());
        let lost: Vec<String> = lost.map(|row| row.id.to_string()).collect();
        self.site
            .cli(&format!("ha recover --failed {} --yes --wait", lost.join(",")));
        self.site.cli("instance migrate files --to borea --wait");
        self.files.verify(&self.site);
    }
}
