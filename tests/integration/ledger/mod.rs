//! A pool with HA, and a guest whose acknowledged writes can be checked after any failure.
//!
//! The ledger guest (`guest.s`) writes numbered, synced records and [reports](report) each acknowledgement.
//! On request it lists the records on its disks, so the check sees what a guest sees, on any storage.

pub mod report;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use api::client::GuestStream;
use api::{
    AddStorage, DiskSpec, Instance, Mib, REPLICATION_SYNCHRONOUS, ReplicationConfig, RunState, SyncState,
};
use support::{AgentOptions, TestHost, run, wait_until_async};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use uuid::Uuid;

use self::report::{Line, Record, Report};
use crate::agent_host::{AgentHost, BOOT_TIMEOUT, add_shared_storage};
use crate::boot_sector;
use crate::chaos::faults::{Fault, FillableDisk};
use crate::failover::form_ha_pool;
use crate::witness_container::{Nas, Office};

/// Index of the host on which instances are created.
pub const OWNER: usize = 0;
/// Index of the host that stores their replicas.
pub const REPLICA: usize = 1;
/// Index of the third host.
pub const WITNESS: usize = 2;

/// Room for the records of half an hour.
pub const DISK_SIZE: Mib = Mib(128);
/// Number of records that [`LedgerPool::write_burst`] writes.
pub const BURST_RECORDS: u16 = 1000;
/// Number of acknowledgements that show that a guest is writing. They take about a second.
const PROGRESS_RECORDS: u32 = 16;

/// An instance that runs the ledger guest.
#[derive(Debug, Clone, Copy)]
pub struct Ledger {
    pub id: Uuid,
    disk_count: usize,
}

#[derive(Default)]
struct PoolOptions {
    replica_disk: Option<FillableDisk>,
    has_tiny_linux: bool,
    debian: Option<PathBuf>,
}

/// Hosts with HA, whose guests have a [report](Report) port.
pub struct LedgerPool<const HOST_COUNT: usize = 3> {
    pub hosts: [AgentHost; HOST_COUNT],
    pub host_ids: [Uuid; HOST_COUNT],
    /// Memory of the ledgers that are created from now on.
    pub guest_memory: Mib,
    _switch: TestHost,
    _replica_disk: Option<FillableDisk>,
}

impl LedgerPool {
    pub async fn start() -> Self {
        Self::start_with(PoolOptions::default()).await
    }

    /// Starts a pool in which [`Fault::DiskFull`] can be injected on [`REPLICA`].
    pub async fn start_with_fillable_replica() -> Self {
        Self::start_with(PoolOptions {
            replica_disk: Some(FillableDisk::mount()),
            ..PoolOptions::default()
        })
        .await
    }

    /// Starts a pool whose [`OWNER`] has the Tiny Linux image.
    pub async fn start_with_tiny_linux() -> Self {
        Self::start_with(PoolOptions {
            has_tiny_linux: true,
            ..PoolOptions::default()
        })
        .await
    }

    /// Starts a pool with the QEMU of the Debian root file system `debian`.
    pub async fn start_with_qemu_of(debian: PathBuf) -> Self {
        Self::start_with(PoolOptions {
            debian: Some(debian),
            ..PoolOptions::default()
        })
        .await
    }

    async fn start_with(options: PoolOptions) -> Self {
        let PoolOptions {
            replica_disk,
            has_tiny_linux,
            debian,
        } = options;
        let start = |host| {
            let disk = replica_disk.as_ref().filter(|_| host == REPLICA);
            let options = AgentOptions {
                state_dir: disk.map(FillableDisk::state_dir),
                with_tiny_image: has_tiny_linux && host == OWNER,
                ..AgentOptions::default()
            };
            start_host(options, debian.as_deref())
        };
        let (hosts, switch) = form_ha_pool(std::array::from_fn(start)).await;
        Self::of(hosts, switch, replica_disk).await
    }
}

fn start_host(options: AgentOptions, debian: Option<&Path>) -> AgentHost {
    let netns = TestHost::new().expect("host namespace is created");
    report::add_report_port(&netns, debian);
    AgentHost::start(netns, options)
}

impl LedgerPool<2> {
    /// Starts two hosts, whose third voter is a witness container. Also returns its NAS and its Compose file.
    pub async fn start_office() -> (Self, Nas, String) {
        let hosts = [(); 2].map(|()| start_host(AgentOptions::default(), None));
        let office = Box::pin(Office::form(hosts)).await;
        (
            Self::of(office.hosts, office.switch, None).await,
            office.nas,
            office.compose,
        )
    }
}

impl<const HOST_COUNT: usize> LedgerPool<HOST_COUNT> {
    async fn of(
        hosts: [AgentHost; HOST_COUNT],
        switch: TestHost,
        replica_disk: Option<FillableDisk>,
    ) -> Self {
        let mut host_ids = [Uuid::nil(); HOST_COUNT];
        for (id, host) in host_ids.iter_mut().zip(&hosts) {
            *id = host.info().await.id;
        }
        Self {
            hosts,
            host_ids,
            guest_memory: Mib(64),
            _switch: switch,
            _replica_disk: replica_disk,
        }
    }

    /// Creates a ledger on [`OWNER`] and waits until it is writing. Without `storage`, its disks are local.
    pub async fn create_ledger(&self, name: &str, disk_count: usize, storage: Option<&str>) -> Ledger {
        let disk = DiskSpec {
            storage: storage.map(str::to_owned),
            ..DiskSpec::new(DISK_SIZE)
        };
        boot_sector::import_image(&self.hosts[OWNER], name, &assemble_guest(disk_count));
        self.create_from_image(name, vec![disk; disk_count]).await
    }

    /// Creates a ledger with one `disk` whose second half is full, so that its first replication takes a while.
    pub async fn create_half_full_ledger(&self, name: &str, disk: DiskSpec) -> Ledger {
        let size = usize::try_from(disk.size_mib.bytes()).expect("the disk fits into memory");
        let mut contents = boot_sector::build_disk(&assemble_guest(1));
        contents.resize(size / 2, 0);
        contents.resize(size, 0xaa);
        boot_sector::import_disk(&self.hosts[OWNER], name, &contents);
        self.create_from_image(name, vec![disk]).await
    }

    async fn create_from_image(&self, name: &str, disks: Vec<DiskSpec>) -> Ledger {
        let (owner, disk_count) = (&self.hosts[OWNER], disks.len());
        let created = owner.create_instance_with(name, |spec| {
            (spec.image, spec.first_boot) = (name.to_owned(), Some(boot_sector::cloud_init_settings()));
            (spec.memory_mib, spec.disks, spec.ports) = (self.guest_memory, disks, Vec::new());
        });
        let id = created.await;
        let ledger = Ledger { id, disk_count };
        self.wait_for_writes(OWNER, ledger).await;
        ledger
    }

    /// Creates a ledger and waits until its synchronous replica is in sync.
    pub async fn create_synchronous_ledger(&self, name: &str, disk_count: usize) -> Ledger {
        let ledger = self.create_ledger(name, disk_count, None).await;
        self.protect(ledger.id, REPLICATION_SYNCHRONOUS).await;
        self.wait_for_writes(OWNER, ledger).await;
        ledger
    }

    /// Creates a ledger on a storage that all hosts share, and waits until HA has protected it unasked. Also returns
    /// the storage's directory, and the host that stands by.
    pub async fn create_shared_ledger(&self, name: &str) -> (Ledger, TempDir, usize) {
        let (nas, storage) = add_shared_storage(&self.hosts.each_ref()).await;
        let ledger = self.create_ledger(name, 2, Some(&storage)).await;

        let replication = self.wait_until_protected(OWNER, ledger).await.copy;
        let standby = replication.expect("the instance is replicated").machine;
        let standby = self.host_ids.iter().position(|host| *host == standby);
        (ledger, nas, standby.expect("a host of the pool stands by"))
    }

    /// Creates a ledger with a synchronous replica, on a disk of its own that [`kill_disk`](Self::kill_disk) can fail.
    pub async fn create_ledger_on_own_disk(&self, name: &str) -> Ledger {
        const MOUNT: &str = "mount -t tmpfs -o mode=755 disks /mnt; cd /mnt; mkdir ssd
truncate -s 8G disk; mkfs.ext4 -q disk; mount -o loop disk ssd";
        let owner = &self.hosts[OWNER];
        owner.exec("sh", &["-ec", MOUNT]);
        let request = AddStorage {
            path: "/mnt/ssd".to_owned(),
            name: Some("ssd".to_owned()),
        };
        let added = owner.client.add_storage(&owner.context, &request).await;
        added.expect("storage is added");

        let ledger = self.create_ledger(name, 1, Some("ssd")).await;
        self.protect(ledger.id, REPLICATION_SYNCHRONOUS).await;
        self.wait_until_protected(OWNER, ledger).await;
        ledger
    }

    /// Makes every further request to that disk fail.
    pub fn kill_disk(&self) {
        const SHRINK: &str =
            r#"truncate -s 0 /mnt/disk; losetup --set-capacity "$(findmnt -no SOURCE /mnt/ssd)""#;
        self.hosts[OWNER].exec("sh", &["-ec", SHRINK]);
    }

    /// Enables replication with HA from [`OWNER`] to [`REPLICA`], and waits until a failover is possible.
    pub async fn protect(&self, id: Uuid, every_minutes: u32) {
        self.enable_replication(id, every_minutes).await;
        self.wait_for(OWNER, id, "HA protects the instance", can_fail_over)
            .await;
    }

    pub async fn enable_replication(&self, id: Uuid, every_minutes: u32) {
        let config = ReplicationConfig {
            machine: self.host_ids[REPLICA],
            every_minutes,
            failover: true,
        };
        let owner = &self.hosts[OWNER];
        let enabled = owner.client.enable_replication(&owner.context, id, &config).await;
        enabled.expect("replication is enabled");
    }

    /// Returns the logs of all agents, for a failure message.
    pub fn logs(&self) -> String {
        let logs = self.hosts.iter().zip(self.host_ids).enumerate();
        let logs = logs.map(|(index, (host, id))| format!("== host {index} ({id})\n{}", host.agent.log()));
        logs.collect::<Vec<_>>().join("\n")
    }

    /// Polls until `condition` returns a value.
    pub async fn wait<T>(&self, description: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
        let outcome = wait_until_async(description, BOOT_TIMEOUT, condition).await;
        outcome.unwrap_or_else(|err| panic!("{}\n{err}", self.logs()))
    }

    pub async fn instance(&self, host: usize, id: Uuid) -> Option<Instance> {
        let host = &self.hosts[host];
        host.client.instance(&host.context, id).await.ok()
    }

    pub async fn wait_for(
        &self,
        host: usize,
        id: Uuid,
        description: &str,
        condition: impl Fn(&Instance) -> bool,
    ) -> Instance {
        let mut last = None;
        let wait = wait_until_async(description, BOOT_TIMEOUT, async || {
            last = self.instance(host, id).await;
            let failed = last
                .as_ref()
                .filter(|instance| instance.state == RunState::Failed);
            let failure = failed.and_then(|instance| instance.failure.as_ref());
            assert!(
                failure.is_none(),
                "{}\nthe instance failed on host {host}: {failure:?}",
                self.logs()
            );
            last.clone().filter(&condition)
        });
        let outcome = wait.await;
        outcome.unwrap_or_else(|err| {
            let last = serde_json::json!(last.map(|last| (last.state, last.copy, last.moving)));
            panic!("{}\n{err}; last seen on host {host}: {last}", self.logs())
        })
    }

    pub fn report(&self, host: usize, id: Uuid) -> Report {
        Report::new(&self.hosts[host].netns, id)
    }

    /// Waits until the guest on `host` has acknowledged more writes. Returns the longest pause before one.
    pub async fn wait_for_writes(&self, host: usize, ledger: Ledger) -> Duration {
        let report = self.report(host, ledger.id);
        let (mut last_line, mut last_at) = (report.last_line(), Instant::now());
        let (mut count, mut longest_pause) = (0, Duration::ZERO);
        let has_progressed = async || {
            let line = report.last_line();
            assert_ne!(
                line,
                Some(Line::DiskFailed),
                "{}\nthe guest got an I/O error",
                self.logs()
            );
            if line != last_line && matches!(line, Some(Line::Acknowledged(_))) {
                (count, longest_pause) = (count + 1, longest_pause.max(last_at.elapsed()));
                (last_line, last_at) = (line, Instant::now());
            }
            (count >= PROGRESS_RECORDS).then_some(longest_pause)
        };
        self.wait(
            &format!("the guest on host {host} acknowledges writes"),
            has_progressed,
        )
        .await
    }

    /// Waits until the guest on `host` is writing and HA could fail it over.
    pub async fn wait_until_protected(&self, host: usize, ledger: Ledger) -> Instance {
        // A mirror may still be reported as in sync just before it ends, so look twice.
        self.wait_for(host, ledger.id, "HA protects the instance", can_fail_over)
            .await;
        self.wait_for_writes(host, ledger).await;
        self.wait_for(host, ledger.id, "HA still protects the instance", can_fail_over)
            .await
    }

    /// Cuts the power of `from`, and waits until HA runs the instance on `to`.
    pub async fn fail_over(&mut self, id: Uuid, from: usize, to: usize) -> Instance {
        Fault::PowerLoss.inject(&mut self.hosts[from]);
        self.wait_for_failover(id, from, to).await
    }

    /// Waits until `to` runs the instance in place of `from`.
    pub async fn wait_for_failover(&self, id: Uuid, from: usize, to: usize) -> Instance {
        let has_failed_over = |instance: &Instance| {
            let from_host = instance.recovered.as_ref().map(|recovered| recovered.from);
            instance.state == RunState::Running && from_host == Some(self.host_ids[from])
        };
        self.wait_for(to, id, "the instance fails over", has_failed_over)
            .await
    }

    /// Types on the guest's console. The caller keeps the console open until the keys have had their effect.
    async fn press(&self, host: usize, ledger: Ledger, keys: &[u8]) -> GuestStream {
        let host = &self.hosts[host];
        let open = async || host.client.console(&host.context, ledger.id).await.ok();
        let mut console = self.wait("the console opens", open).await;
        console.write_all(keys).await.expect("keys are sent");
        console
    }

    /// Types `keys`, of which the last must request a listing, and returns the listing.
    async fn list(&self, host: usize, ledger: Ledger, keys: &[u8]) -> Vec<Line> {
        // The firmware drops keys that arrive before the guest has booted.
        self.wait_for_writes(host, ledger).await;
        let report = self.report(host, ledger.id);
        let offset = report.size();
        let _console = self.press(host, ledger, keys).await;
        let listing = async || {
            let lines = report::parse(&report.read_from(offset));
            report::first_listing(&lines).map(<[Line]>::to_vec)
        };
        self.wait("the guest lists its records", listing).await
    }

    /// Returns the records that were acknowledged on any host, and that the guest on `host` does not find.
    pub async fn lost_records(&self, host: usize, ledger: Ledger) -> Vec<Record> {
        let history: [_; HOST_COUNT] = std::array::from_fn(|host| self.report(host, ledger.id).read_from(0));
        let history = report::parse(&history.concat());
        let listing = self.list(host, ledger, b"l").await;
        report::lost_records(&history, &listing, ledger.disk_count)
    }

    pub async fn assert_nothing_lost(&self, host: usize, ledger: Ledger) {
        let lost = self.lost_records(host, ledger).await;
        assert!(lost.is_empty(), "{}\nhost {host} lacks {lost:?}", self.logs());
    }

    /// Makes the guest stop writing, except for [bursts](Self::write_burst).
    pub async fn stop_writes(&self, host: usize, ledger: Ledger) {
        self.list(host, ledger, b"ql").await;
    }

    /// Makes the guest write [`BURST_RECORDS`] records at full speed, and returns the time that it took.
    pub async fn write_burst(&self, host: usize, ledger: Ledger) -> Duration {
        let report = self.report(host, ledger.id);
        let next_number = || match report.last_line()? {
            Line::Acknowledged(record) => Some(record.number + 1),
            Line::ListingEnds { next_number } => Some(next_number),
            Line::DiskFailed => panic!("{}\nthe guest got an I/O error", self.logs()),
            _ => None,
        };
        let mut number = next_number().expect("the guest is ready");
        let end = number + BURST_RECORDS;
        let _console = self.press(host, ledger, b"b").await;
        let started = Instant::now();
        // On a busy disk a burst can take minutes, so the timeout applies to each step.
        while number < end {
            let has_progressed = async || next_number().filter(|next| *next > number);
            number = self.wait("the guest continues its burst", has_progressed).await;
        }
        started.elapsed()
    }
}

/// Returns whether the instance is running and HA would restart it from its replica.
pub fn can_fail_over(instance: &Instance) -> bool {
    instance.state == RunState::Running
        && instance.copy.as_ref().is_some_and(|copy| {
            copy.is_guarded && (!copy.is_synchronous() || copy.sync == Some(SyncState::InSync))
        })
}

/// Returns the machine code of the guest.
fn assemble_guest(disk_count: usize) -> Vec<u8> {
    assemble(disk_count, BURST_RECORDS, false)
}

/// Returns the machine code of a guest with one disk that reports on its console.
pub fn assemble_console_guest(burst_records: u16) -> Vec<u8> {
    assemble(1, burst_records, true)
}

fn assemble(disk_count: usize, burst_records: u16, on_console: bool) -> Vec<u8> {
    const BUILD_SCRIPT: &str =
        "as --32 --defsym DISKS=$0 --defsym BURST=$1 --defsym ON_CONSOLE=$2 -o guest.o guest.s
ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o guest guest.o";
    let dir = tempfile::tempdir().expect("temporary directory is created");
    std::fs::write(dir.path().join("guest.s"), include_str!("guest.s")).expect("source is written");
    run(Command::new("sh")
        .args(["-ec", BUILD_SCRIPT])
        .args([disk_count, burst_records.into(), on_console.into()].map(|value| value.to_string()))
        .current_dir(dir.path()))
    .expect("the guest is assembled");
    std::fs::read(dir.path().join("guest")).expect("the guest is read")
}
