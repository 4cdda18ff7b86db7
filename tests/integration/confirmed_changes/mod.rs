//! Random edits of every gossiped store through random hosts, during partitions, crashes and full disks.
//!
//! Once the hosts agree again, every confirmed change is present, superseded by a later one of the same field, or
//! reported as overruled. `make sequences` runs many seeds.

mod settings;

use api::client::ForwardedRequest;
use api::{ChangedObject, OverruledChange, Problem};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use support::{AgentOptions, ExecTarget, TestHost, wait_until_async};
use tempfile::TempDir;
use uuid::Uuid;

use self::settings::{Request, SETTINGS, Setting, creations, gateway_creation, request};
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

        let edit = setting.object.edit(changes, &read, self.ids[host]);
        let outcome = self.send(host, &edit).await;
        outcome
            .inspect_err(|refusal| eprintln!("host {host} refuses {}: {refusal}", setting.pointer))
            .is_ok()
    }

    /// Passes the cluster configuration around as a desktop app does, because hosts do not gossip its gateways.
    async fn relay_gateways(&self) -> Option<()> {
        for host in 0..HOSTS {
            let pool = self
                .send(host, &request("GET", "/v1/pool", Value::Null))
                .await
                .ok()?;
            let relayed = request("PUT", "/v1/pool", json!({"pool": pool}));
            self.send((host + 1) % HOSTS, &relayed).await.ok()?;
        }
        Some(())
    }

    /// Returns the value of each setting, if all hosts have the same.
    async fn agreed_values(&self) -> Option<Vec<Value>> {
        self.relay_gateways().await?;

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

    async fn problems(&self) -> Vec<Problem> {
        let hosts = join_all(self.hosts.iter().map(AgentHost::info)).await;
        let health = hosts.into_iter().filter_map(|host| host.health);
        health.flat_map(|health| health.problems).collect()
    }

    async fn reported_changes(&self) -> Vec<OverruledChange> {
        let mut reported = Vec::new();
        for problem in self.problems().await {
            if let Problem::ChangesOverruled { changes } = problem {
                reported.extend(changes);
            }
        }
        reported
    }

    async fn confirm(&self, host: usize, request: &Request) -> Value {
        let response = self.send(host, request).await;
        response.unwrap_or_else(|refusal| panic!("{request:?}: {refusal}"))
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
        pool.confirm(0, &creation).await;
    }
    let config = pool.confirm(0, &request("GET", "/v1/pool", Value::Null)).await;
    pool.confirm(0, &gateway_creation(config)).await;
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
    dismiss_through_one_host(&pool).await;

    assert_edits_of_deleted_objects_are_reported(&mut pool).await;
    assert_name_given_twice_is_reported(&mut pool).await;
}

async fn dismiss_through_one_host(pool: &Pool) {
    let dismissal = request("DELETE", "/v1/overruled-changes", Value::Null);
    let quiet = wait_until_async("no host reports a change", CLUSTER_TIMEOUT, async || {
        // Again and again, because this host may have yet to hear of a report.
        pool.confirm(0, &dismissal).await;
        pool.relay_gateways().await?;
        pool.reported_changes().await.is_empty().then_some(())
    });
    quiet.await.expect("a dismissal reaches all hosts");
}

async fn assert_edits_of_deleted_objects_are_reported(pool: &mut Pool) {
    const KINDS: [ChangedObject; 3] = [
        ChangedObject::User,
        ChangedObject::BackupJob,
        ChangedObject::BackupTarget,
    ];
    let users = pool
        .confirm(0, &request("GET", "/v1/user-set", Value::Null))
        .await;
    let user = users["users"][0]["user"]["id"].as_str().expect("user exists");

    pool.begin(Fault::Partition, 1);
    for kind in KINDS {
        let setting = SETTINGS.iter().find(|setting| setting.object.kind == kind);
        assert!(
            pool.edit(1, setting.expect("kind has a setting"), &json!("last"))
                .await
        );
    }
    // The target is in use until the job has gone.
    for path in [
        &format!("/v1/users/{user}"),
        "/v1/backup-jobs/ID",
        "/v1/backup-targets/ID",
    ] {
        pool.confirm(0, &request("DELETE", path, Value::Null)).await;
    }
    pool.end(Fault::Partition, 1);

    let reported = wait_until_async("the edits are reported", CLUSTER_TIMEOUT, async || {
        let mut kinds: Vec<_> = pool
            .reported_changes()
            .await
            .iter()
            .map(|change| change.object)
            .collect();
        kinds.sort();
        (kinds == KINDS).then_some(())
    });
    reported.await.expect("hosts report what a partition has cost");
    dismiss_through_one_host(pool).await;
}

async fn assert_name_given_twice_is_reported(pool: &mut Pool) {
    let users = json!({"users": [{"name": "twin", "role": "viewer"}]});
    pool.begin(Fault::Partition, 1);
    for host in [0, 1] {
        pool.confirm(host, &request("POST", "/v1/users", users.clone()))
            .await;
    }
    pool.end(Fault::Partition, 1);

    let expected = Problem::DuplicateNames {
        object: api::NamedObject::User,
        names: vec!["twin".to_owned()],
    };
    let reported = wait_until_async("the name is reported", CLUSTER_TIMEOUT, async || {
        pool.problems().await.contains(&expected).then_some(())
    });
    reported.await.expect("a host reports the two users");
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
    let with_new_id = |collection: &str| {
        let creation = creations()
            .into_iter()
            .find(|creation| creation.path.starts_with(collection));
        Request {
            path: format!("{collection}/{}", Uuid::now_v7()),
            ..creation.expect("an object is created")
        }
    };
    let service = |_| with_new_id("/v1/services");
    let target = |_| with_new_id("/v1/backup-targets");
    let job = |_| {
        let creation = with_new_id("/v1/backup-jobs");
        let job = &creation.body["jobs"][0];
        request(
            "PUT",
            &creation.path,
            json!({"spec": job["spec"], "recovery_key": job["recovery_key"]}),
        )
    };

    // Services that exist under other names.
    let mut renames = Vec::new();
    for (number, host) in (0..6).zip((0..HOSTS).cycle()) {
        let mut creation = service(number);
        creation.body["spec"]["name"] = json!(format!("web{number}"));
        pool.confirm(host, &creation).await;
        renames.push(request(
            "PUT",
            &creation.path,
            json!({"generation": 100, "spec": {"name": "shop"}}),
        ));
    }

    for requests in [
        (0..6).map(user).collect::<Vec<_>>(),
        (0..6).map(service).collect(),
        (0..6).map(target).collect(),
        (0..6).map(job).collect(),
        renames,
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
