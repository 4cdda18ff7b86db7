//! A throwaway Ceph cluster: one monitor, one manager and OSDs on sparse files, without systemd or containers.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

use api::AttachCeph;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{Process, TestError, run, wait_until};

const START_TIMEOUT: Duration = Duration::from_secs(240);

/// Where and how large a [`CephCluster`] is.
#[derive(Debug, Clone)]
pub struct CephOptions {
    /// The address on which all daemons listen.
    pub address: IpAddr,
    /// The network namespace that has `address`, such as [`TestHost::namespace`](crate::TestHost::namespace).
    pub namespace: Option<String>,
    /// Number of OSDs, and of copies of each object.
    pub osds: u8,
}

impl Default for CephOptions {
    fn default() -> Self {
        Self {
            address: Ipv4Addr::LOCALHOST.into(),
            namespace: None,
            osds: 1,
        }
    }
}

/// A running Ceph cluster with an RBD pool and a user for it. Starting takes 15 to 60 seconds.
#[derive(Debug)]
pub struct CephCluster {
    /// Declared first, so that the daemons are killed before their directory is removed.
    daemons: Vec<Process>,
    dir: tempfile::TempDir,
    namespace: Option<String>,
    monitor: SocketAddr,
    key: String,
}

impl CephCluster {
    /// Name of the RBD pool.
    pub const POOL: &'static str = "vms";
    /// The user that has Ceph's `rbd` profile for the pool.
    pub const USER: &'static str = "millpond";

    /// Starts a cluster with one OSD on the loopback address.
    pub fn start() -> Result<Self, TestError> {
        Self::start_with(&CephOptions::default())
    }

    /// Starts a cluster and waits until its pool is usable.
    pub fn start_with(options: &CephOptions) -> Result<Self, TestError> {
        if run(Command::new("ceph-mon").arg("--version")).is_err() {
            return Err(TestError::ProgramNotFound {
                program: "ceph-mon".to_owned(),
                remedy: "run host-runner/tools/setup.sh test-long",
            });
        }
        let dir = tempfile::Builder::new().prefix("millpond-ceph-").tempdir();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let free = listener.and_then(|listener| listener.local_addr());
        let mut cluster = Self {
            daemons: Vec::new(),
            dir: dir.map_err(TestError::io("create the Ceph cluster's directory"))?,
            namespace: options.namespace.clone(),
            monitor: SocketAddr::new(
                options.address,
                free.map_err(TestError::io("find a free port"))?.port(),
            ),
            key: String::new(),
        };
        cluster.start_daemons(options)?;
        cluster.create_pool(Self::POOL)?;
        // Makes clone format 2 the default.
        cluster.ceph(&["osd", "set-require-min-compat-client", "mimic"])?;
        let profile = format!("profile rbd pool={}", Self::POOL);
        cluster.key = cluster.add_user(
            Self::USER,
            &["mon", "profile rbd", "osd", &profile, "mgr", &profile],
        )?;
        Ok(cluster)
    }

    /// Returns the monitor's address and port.
    pub fn monitor(&self) -> String {
        self.monitor.to_string()
    }

    /// Returns the key of [`USER`](Self::USER).
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the request that attaches the pool to an agent, as the storage [`POOL`](Self::POOL).
    pub fn attach_request(&self) -> AttachCeph {
        AttachCeph {
            monitors: vec![self.monitor()],
            pool: Self::POOL.to_owned(),
            user: Some(Self::USER.to_owned()),
            key: Some(self.key.clone()),
            ..AttachCeph::default()
        }
    }

    /// Runs `ceph` as the administrator and returns its output.
    pub fn ceph(&self, args: &[&str]) -> Result<String, TestError> {
        run(self.command("timeout").args(["120", "ceph"]).args(args))
    }

    /// Runs `rbd` as the administrator and returns its output.
    pub fn rbd(&self, args: &[&str]) -> Result<String, TestError> {
        run(self.command("timeout").args(["120", "rbd"]).args(args))
    }

    /// Creates a user with capabilities such as `["mon", "allow r"]`, and returns its key.
    pub fn add_user(&self, name: &str, capabilities: &[&str]) -> Result<String, TestError> {
        let entity = format!("client.{name}");
        let key = self.ceph(&[&["auth", "get-or-create-key", entity.as_str()], capabilities].concat())?;
        Ok(key.trim().to_owned())
    }

    /// Freezes all daemons, as if the cluster's network had failed.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Undoes [`pause`](Self::pause).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        for daemon in &self.daemons {
            if let Some(pid) = i32::try_from(daemon.id()).ok().and_then(Pid::from_raw) {
                // A test may have killed the daemon.
                let _ = kill_process(pid, signal);
            }
        }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(if self.namespace.is_some() { "ip" } else { program });
        if let Some(namespace) = &self.namespace {
            command.args(["netns", "exec", namespace, program]);
        }
        command
            .current_dir(self.dir.path())
            .env("CEPH_CONF", self.dir.path().join("ceph.conf"));
        command
    }

    fn run_line(&self, program: &str, line: &str) -> Result<(), TestError> {
        run(self.command(program).args(line.split(' '))).map(drop)
    }

    fn start_daemons(&mut self, options: &CephOptions) -> Result<(), TestError> {
        let fsid = random_uuid()?;
        fs::write(self.dir.path().join("ceph.conf"), self.config(&fsid, options))
            .map_err(TestError::io("write ceph.conf"))?;
        self.run_line("ceph-authtool", "--create-keyring keyring")?;
        let osds = (0..options.osds).map(|id| format!("osd.{id}"));
        for entity in ["mon.", "mgr.a", "client.admin"]
            .map(str::to_owned)
            .into_iter()
            .chain(osds)
        {
            let capabilities = ["mon", "osd", "mgr"].map(|service| ["--cap", service, "allow *"]);
            run(self
                .command("ceph-authtool")
                .args(["keyring", "-g", "-n", &entity])
                .args(capabilities.concat()))?;
        }
        self.run_line(
            "monmaptool",
            &format!("--create --fsid {fsid} --addv a [v2:{}] monmap", self.monitor),
        )?;
        self.run_line("ceph-mon", "--mkfs -i a --monmap monmap --keyring keyring")?;
        self.start_daemon("mon", "a")?;
        self.run_line("mkdir", "mgr.a")?;
        self.start_daemon("mgr", "a")?;
        for id in (0..options.osds).map(|id| id.to_string()) {
            let uuid = random_uuid()?;
            self.ceph(&["osd", "new", &uuid, &id])?;
            self.run_line("mkdir", &format!("osd.{id}"))?;
            self.run_line("ceph-osd", &format!("--mkfs -i {id} --osd-uuid {uuid}"))?;
            self.start_daemon("osd", &id)?;
        }
        Ok(())
    }

    fn start_daemon(&mut self, kind: &str, id: &str) -> Result<(), TestError> {
        let program = format!("ceph-{kind}");
        let log = self.dir.path().join(format!("{kind}.{id}.out"));
        let mut command = self.command(&program);
        // Debian 13's OSD looks for its plugins under a relative path.
        command.args(["-f", "-i", id]).current_dir("/");
        let daemon = Process::start(&program, &mut command, &log)?;
        self.daemons.push(daemon);
        Ok(())
    }

    /// Creates an RBD pool, and waits until the monitor knows its capacity.
    fn create_pool(&self, name: &str) -> Result<(), TestError> {
        self.ceph(&["osd", "pool", "create", name, "8"])?;
        self.rbd(&["pool", "init", name])?;
        wait_until("Ceph reports the pool's capacity", START_TIMEOUT, || {
            let usage: Value = serde_json::from_str(&self.ceph(&["df", "--format", "json"]).ok()?).ok()?;
            let pool = usage["pools"]
                .as_array()?
                .iter()
                .find(|pool| pool["name"] == name)?;
            (pool["stats"]["max_avail"].as_u64()? > 0).then_some(())
        })
    }

    fn config(&self, fsid: &str, options: &CephOptions) -> String {
        let (dir, monitor, address) = (self.dir.path().display(), self.monitor, options.address);
        let (copies, is_ipv4, is_ipv6) = (options.osds, address.is_ipv4(), address.is_ipv6());
        format!(
            "[global]
fsid = {fsid}
mon_host = [v2:{monitor}]
ms_bind_ipv4 = {is_ipv4}
ms_bind_ipv6 = {is_ipv6}
run_dir = {dir}
crash_dir = {dir}/crash
admin_socket =
log_file = {dir}/$name.log
mon_cluster_log_file = {dir}/cluster.log
keyring = {dir}/keyring
auth_allow_insecure_global_id_reclaim = false
osd_pool_default_size = {copies}
osd_pool_default_pg_autoscale_mode = off
mon_warn_on_pool_no_redundancy = false
mon_data_avail_warn = 1
mon_data_avail_crit = 0
paxos_propose_interval = 0.05
[mon]
mon_data = {dir}/$name
keyring = {dir}/$name/keyring
mgr_initial_modules =
[mgr]
public_addr = {address}
mgr_data = {dir}/$name
[osd]
public_addr = {address}
cluster_addr = {address}
# Each OSD counts as a host: a silent one is marked down only when two hosts report it.
crush_location = root=default host=h$id
osd_data = {dir}/$name
osd_objectstore = bluestore
bluestore_block_create = true
bluestore_block_size = 16G
osd_memory_target = 939524096
# Ceph 17 and later would otherwise benchmark each OSD at its first start.
osd_op_queue = wpq
"
        )
    }
}

fn random_uuid() -> Result<String, TestError> {
    let uuid =
        fs::read_to_string("/proc/sys/kernel/random/uuid").map_err(TestError::io("generate a UUID"))?;
    Ok(uuid.trim().to_owned())
}
