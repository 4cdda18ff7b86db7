//! Random edits of every gossiped store through random hosts, during partitions, crashes and full disks.
//!
//! Once the hosts agree again, every confirmed change is present, superseded by a later one of the same field, or
//! reported as overruled. `make sequences` runs many seeds.

mod settings;

use api::client::ForwardedRequest;
use api::{OverruledChange, Problem};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use support::{AgentOptions, ExecTarget, TestHost, wait_until_async};
use tempfile::TempDir;
use uuid::Uuid;

use self::settings::{Request, SETTINGS, Setting, creations, request};
use crate::agent_host::AgentHost;
use crate::cluster_setup::{CLUSTER_TIMEOUT, connect_pool};
use crate::failover::set_link_state;
use crate::seeds::{env_number, failed_seeds, run_seeds};

const HOSTS: usize = 3;
/// Length of a sequence unless `STEPS` is set. A step is one fault, and edits through every host.
const DEFAULT_STEPS: u64 = 3;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Partition,
    Crash,
    FullDisk,
}

#[derive(Debug)]
struct Edit {
    setting: &'static Setting,
    value: Value,
    host: usize,
    /// An edit supersedes only those of earlier steps, so a conflict across a partition has to be reported.
    step: u64,
    is_confirmed: bool,
}

struct Pool {
    hosts: Vec<AgentHost>,
    ids: Vec<Uuid>,
    _switch: TestHost,
    _mount_point: TempDir,
}

impl Pool {
    /// Starts hosts whose state directories are small file systems of their own.
    async fn start() -> Self {
        let mount_point = tempfile::tempdir().expect("directory is created");
        let start_host = |_| {
            let netns = TestHost::new().expect("host namespace is created");
            let mut mount = netns.command("mount");
            mount
                .args(["-t", "tmpfs", "-o", "size=32m", "tmpfs"])
                .arg(mount_point.path());
            assert!(mount.status().expect("mount runs").success());

            let options = AgentOptions {
                state_dir: Some(mount_point.path().join("state")),
                ..AgentOptions::default()
            };
            AgentHost::start(netns, options)
        };

        let hosts: Vec<AgentHost> = (0..HOSTS).map(start_host).collect();
        let switch = connect_pool(&hosts).await;
        let ids = join_all(hosts.iter().map(async |host| host.info().await.id)).await;
        Self {
            hosts,
            ids,
            _switch: switch,
            _mount_point: mount_point,
        }
    }

    /// Returns the response, or else the refusal.
    async fn send(&self, host: usize, request: &Request) -> Result<Value, String> {
        let host = &self.hosts[host];
        let body = Some(&request.body).filter(|body| !body.is_null());
        let forwarded = ForwardedRequest {
            method: request.method.parse().expect("method is valid"),
            path: request.path.clone(),
            body: body.map(Value::to_string).unwrap_or_default().into(),
            headers: Vec::new(),
        };

        match host.client.forward(&host.context, forwarded).await {
            Ok((200..300, body)) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
            Ok((_, body)) => Err(String::from_utf8_lossy(&body).into_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns a host's copy of the object that has this setting.
    async fn read(&self, host: usize, setting: &Setting) -> Option<Value> {
        let (path, pointer) = setting.object.read;
        let response = self.send(host, &request("GET", path, Value::Null)).await;
        response.ok()?.pointer(pointer).cloned()
    }

    /// Returns whether the host has confirmed a change. A request for the value that it had already is none.
    async fn edit(&self, host: usize, setting: &Setting, value: &Value) -> bool {
        let read = self
            .read(host, setting)
            .await
            .expect("every host has every object");
        let present = read.pointer(setting.pointer).cloned().unwrap_or_default();
        if present == *value {
            return false;
        }

        let value = match present {
            Value::Array(mut items) => {
                items.push(value.clone());
                Value::Array(items)
            }
            _ => value.clone(),
        };
        let names = setting.pointer.rsplit('/').filter(|name| !name.is_empty());
        let changes = names.fold(value, |inner, name| json!({name: inner}));

        let outcome = self.send(host, &setting.object.edit(changes, &read)).await;
        outcome
            .inspect_err(|refusal| eprintln!("host {host} refuses {}: {refusal}", setting.pointer))
            .is_ok()
    }

    /// Returns the value of each setting, if all hosts have the same.
    async fn agreed_values(&self) -> Option<Vec<Value>> {
        let mut values = Vec::new();
        for setting in &SETTINGS {
            let copies = join_all((0..HOSTS).map(|host| self.read(host, setting))).await;
            let object = copies[0].as_ref()?;
            if copies.iter().any(|copy| *copy != copies[0]) {
                return None;
            }
            values.push(object.pointer(setting.pointer).cloned().unwrap_or_default());
        }
        Some(values)
    }

    async fn reported_changes(&self) -> Vec<OverruledChange> {
        let mut reported = Vec::new();
        for host in &self.hosts {
            for problem in host
                .info()
                .await
                .health
                .into_iter()
                .flat_map(|health| health.problems)
            {
                if let Problem::ChangesOverruled { changes } = problem {
                    reported.extend(changes);
                }
            }
        }
        reported
    }

    fn filler(&self, host: usize) -> String {
        let filler = self.hosts[host].agent.state_dir().with_file_name("filler");
        filler.display().to_string()
    }

    fn begin(&self, fault: Fault, host: usize) {
        match fault {
            // A crash loses most while the other hosts have yet to hear of the changes.
            Fault::Partition | Fault::Crash => set_link_state(&self.hosts[host], "down"),
            Fault::FullDisk => {
                let script = r#"cat /dev/zero >"$0"; df --output=avail "$0""#;
                let available = self.hosts[host].exec("sh", &["-c", script, &self.filler(host)]);
                assert_eq!(available.split_whitespace().last(), Some("0"));
            }
        }
    }

    fn end(&mut self, fault: Fault, host: usize) {
        match fault {
            Fault::Partition => set_link_state(&self.hosts[host], "up"),
            Fault::Crash => {
                let host = &mut self.hosts[host];
                host.agent.kill();
                set_link_state(host, "up");
                let restarted = host.agent.restart(ExecTarget::TestHost(&host.netns));
                restarted.expect("agent restarts");
            }
            Fault::FullDisk => drop(self.hosts[host].exec("rm", &[&self.filler(host)])),
        }
    }

    /// Returns the confirmed edits that have vanished without a report, or `None` while the hosts disagree.
    async fn lost<'a>(&self, edits: &'a [Edit]) -> Option<Vec<&'a Edit>> {
        let (values, reported) = (self.agreed_values().await?, self.reported_changes().await);

        let mut lost = Vec::new();
        for (setting, present) in SETTINGS.iter().zip(&values) {
            let of_setting: Vec<&Edit> = edits
                .iter()
                .filter(|edit| std::ptr::eq(edit.setting, setting))
                .collect();

            for &edit in of_setting.iter().filter(|edit| edit.is_confirmed) {
                let is_present = *present == edit.value
                    || present
                        .as_array()
                        .is_some_and(|items| items.contains(&edit.value));
                let is_later =
                    |other: &&Edit| other.step > edit.step && (other.is_confirmed || other.value == *present);
                let is_superseded = !setting.is_list() && of_setting.iter().any(is_later);
                let is_reported = reported.iter().any(|change| {
                    (change.object, change.field.as_str(), change.host)
                        == (setting.object.kind, setting.field, self.ids[edit.host])
                });

                if !(is_present || is_superseded || is_reported) {
                    lost.push(edit);
                }
            }
        }
        Some(lost)
    }
}

/// Chooses one step's edits. Each setting may be edited through the faulty host, through another, or, while the faulty
/// one is cut off, through both.
fn choose_edits(rng: &mut ChaCha8Rng, step: u64, fault: Fault, faulty: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    for setting in &SETTINGS {
        let other = (faulty + rng.random_range(1..HOSTS)) % HOSTS;
        let hosts = match (rng.random_range(0..5), fault) {
            (0, _) => vec![],
            (1, Fault::Partition | Fault::Crash) => vec![faulty, other],
            (1 | 2, _) => vec![faulty],
            _ => vec![other],
        };

        edits.extend(hosts.into_iter().map(|host| Edit {
            setting,
            value: (setting.value)(rng.random_range(0..1_000_000)),
            host,
            step,
            is_confirmed: false,
        }));
    }
    edits
}

async fn run_sequence(seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut pool = Pool::start().await;
    for creation in creations() {
        let created = pool.send(0, &creation).await;
        created.unwrap_or_else(|refusal| panic!("{creation:?}: {refusal}"));
    }
    let known = wait_until_async("all hosts have the objects", CLUSTER_TIMEOUT, async || {
        pool.agreed_values().await
    });
    known.await.expect("objects are gossiped");

    let mut faults = [Fault::Partition, Fault::Crash, Fault::FullDisk];
    faults.shuffle(&mut rng);
    let mut edits = Vec::new();
    for (step, fault) in (0..env_number("STEPS", DEFAULT_STEPS)).zip(faults.into_iter().cycle()) {
        let faulty = rng.random_range(0..HOSTS);
        eprintln!("seed {seed}, step {step}: {fault:?} on host {faulty}");

        pool.begin(fault, faulty);
        let mut chosen = choose_edits(&mut rng, step, fault, faulty);
        let requests = chosen.iter_mut().map(async |edit| {
            edit.is_confirmed = pool.edit(edit.host, edit.setting, &edit.value).await;
        });
        join_all(requests).await;
        pool.end(fault, faulty);

        let confirmed = chosen.iter().filter(|edit| edit.is_confirmed).count();
        assert!(
            confirmed * 3 > chosen.len(),
            "seed {seed}: only {confirmed} edits are confirmed"
        );
        edits.extend(chosen);

        // Some steps begin before the hosts agree again.
        if rng.random_bool(0.5) {
            assert_nothing_is_lost(&pool, &edits, seed).await;
        }
    }
    assert_nothing_is_lost(&pool, &edits, seed).await;

    let dismissed = pool
        .send(0, &request("DELETE", "/v1/overruled-changes", Value::Null))
        .await;
    dismissed.expect("changes are dismissed");
    let quiet = wait_until_async("no host reports a change", CLUSTER_TIMEOUT, async || {
        pool.reported_changes().await.is_empty().then_some(())
    });
    quiet.await.expect("a dismissal reaches all hosts");
}

async fn assert_nothing_is_lost(pool: &Pool, edits: &[Edit], seed: u64) {
    let mut lost = None;
    let settled = wait_until_async(
        "the hosts agree and have lost nothing",
        CLUSTER_TIMEOUT,
        async || {
            lost = pool.lost(edits).await;
            lost.as_ref()?.is_empty().then_some(())
        },
    );
    settled
        .await
        .unwrap_or_else(|error| panic!("seed {seed}: {error}; lost: {lost:#?}"));
}

#[test]
fn every_confirmed_change_holds_or_is_reported() {
    let failed = failed_seeds(&run_seeds(1, run_sequence));
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}

#[tokio::test(flavor = "multi_thread")]
async fn name_that_all_hosts_are_asked_for_at_once_is_given_once() {
    let pool = Pool::start().await;
    let user = |_| {
        request(
            "POST",
            "/v1/users",
            json!({"users": [{"name": "mei", "role": "owner"}]}),
        )
    };
    let service = |_| {
        let creation = creations()
            .into_iter()
            .find(|creation| creation.path.starts_with("/v1/services"));
        Request {
            path: format!("/v1/services/{}", Uuid::now_v7()),
            ..creation.expect("a service is created")
        }
    };

    for requests in [
        (0..6).map(user).collect::<Vec<_>>(),
        (0..6).map(service).collect(),
    ] {
        let sent = requests.iter().zip((0..HOSTS).cycle());
        let outcomes = join_all(sent.map(|(request, host)| pool.send(host, request))).await;

        let refusals: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
        assert_eq!(refusals.len(), requests.len() - 1, "{refusals:?}");
        assert!(
            refusals.iter().all(|refusal| refusal.contains("name_taken")),
            "{refusals:?}"
        );
    }
}
