//! `millpondctl pool dump`, which exports a running pool as an inventory file.

use std::process::{Command, Output};

use api::{DiskSpec, HostInfo, Instance, Mib};
use hyper::StatusCode;
use planner::inventory::{Activity, Inventory};
use uuid::Uuid;

use crate::support::{AGENT_BINARY, AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};

/// An SSH address on which nothing listens.
const UNREACHABLE_HOST: &str = "nobody@127.0.0.1:1";

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

async fn run(mut command: Command) -> Output {
    tokio::task::spawn_blocking(move || command.output().unwrap())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn dump_matches_host_and_instances_reported_by_agent() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut create = tiny_request("web-1");
    create.start = false;
    create.spec.disks = vec![DiskSpec::new(Mib(64))];
    agent
        .create(id, &create)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    let info: HostInfo = agent.get("/v1/host").await;

    // Periodic usage samples start two seconds after the agent; the snapshot already has the one taken at
    // startup.
    let inventory = eventually(
        "the dump includes the host's usage",
        DEFAULT_TIMEOUT,
        async || {
            let output = run(agent.command(&["pool", "dump"])).await;
            assert!(output.status.success(), "{}", stderr_of(&output));
            let inventory = Inventory::from_json(&String::from_utf8(output.stdout).unwrap()).unwrap();
            (inventory.machines[0].usage.is_some()).then_some(inventory)
        },
    )
    .await;

    let [host] = &inventory.machines[..] else {
        panic!("expected one host: {inventory:?}");
    };
    assert_eq!((host.id, &host.name), (info.id, &info.hostname));
    assert_eq!(
        (host.threads, host.memory_mib),
        (info.threads, info.memory_total_mib)
    );
    assert_eq!(
        host.reserved.memory_mib,
        info.memory_total_mib.saturating_sub(info.memory_offered_mib)
    );
    assert_eq!(host.instance_overhead_mib, info.instance_overhead_mib);
    assert!(host.reported.is_some());
    assert_eq!(host.images[0].name, "tiny-linux");
    let usage = host.usage.as_ref().unwrap();
    assert!(usage.measured().all(|threads| threads <= f64::from(info.threads)));
    assert!(!planner::inventory::UsageSeries::is_stale(
        usage,
        inventory.taken_at_s
    ));

    let [instance] = &inventory.instances[..] else {
        panic!("expected one instance: {inventory:?}");
    };
    assert_eq!((instance.id, instance.machine), (id, Some(info.id)));
    assert_eq!(
        (instance.name.as_str(), instance.activity),
        ("web-1", Activity::Stopped)
    );
    assert_eq!(
        (instance.needs.memory_mib, instance.needs.disk_mib()),
        (Mib(128), Mib(64))
    );
    assert_eq!(instance.needs.image.as_deref(), Some("tiny-linux"));
    assert_drains_to_host_without_image(&agent, inventory);
}

fn assert_drains_to_host_without_image(agent: &TestAgent, mut inventory: Inventory) {
    let first = inventory.machines[0].clone();
    inventory.machines.push(planner::inventory::Host {
        id: Uuid::now_v7(),
        name: "bare".to_owned(),
        images: Vec::new(),
        fetches: Vec::new(),
        ..first.clone()
    });
    let file = agent.state_dir().join("pool.json");
    // Inventories from the previous release have no `may_leave`, and keep their old result: the instance is
    // unschedulable.
    for (may_leave, code) in [(inventory.instances[0].needs.disks[0].may_leave, 0), (false, 3)] {
        inventory.instances[0].needs.disks[0].may_leave = may_leave;
        std::fs::write(&file, serde_json::to_vec(&inventory).unwrap()).unwrap();
        let output = crate::plan::run_plan_with(&file, &["drain", "--host", &first.name]);
        assert_eq!(
            output.status.code(),
            Some(code),
            "{}",
            crate::plan::stdout_of(&output)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn output_option_writes_dump_to_file() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let file = agent.state_dir().join("pool.json");
    let mut command = agent.command(&["pool", "dump"]);
    command.arg("--output").arg(&file);
    let output = run(command).await;
    assert!(
        output.status.success() && output.stdout.is_empty(),
        "{}",
        stderr_of(&output)
    );
    let text = std::fs::read_to_string(file).unwrap();
    assert_eq!(Inventory::from_json(&text).unwrap().machines.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_host_fails_dump_unless_skipped() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let arguments = ["pool", "dump", "--local", "--host", UNREACHABLE_HOST];
    let failed = run(agent.command(&arguments)).await;
    assert_eq!(failed.status.code(), Some(1));
    assert!(failed.stdout.is_empty());
    let stderr = stderr_of(&failed);
    assert!(
        stderr.contains(&format!("cannot query {UNREACHABLE_HOST}")),
        "{stderr}"
    );
    assert!(
        stderr.contains("cannot query 1 of 2 hosts") && stderr.contains("--skip-unreachable"),
        "{stderr}"
    );

    let mut command = agent.command(&arguments);
    command.arg("--skip-unreachable");
    let partial = run(command).await;
    assert!(partial.status.success(), "{}", stderr_of(&partial));
    assert!(stderr_of(&partial).contains(&format!("cannot query {UNREACHABLE_HOST}")));
    let inventory = Inventory::from_json(&String::from_utf8(partial.stdout).unwrap()).unwrap();
    assert_eq!(inventory.machines.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_stdout_is_not_an_error() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = agent.command(&["pool", "dump"]);
    command.stdout(writer);
    let output = run(command).await;
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert_eq!(stderr_of(&output), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_is_reported_for_stdout_and_file_output() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut to_stdout = agent.command(&["pool", "dump"]);
    to_stdout.stdout(full);
    for command in [
        to_stdout,
        agent.command(&["pool", "dump", "--output", "/dev/full"]),
    ] {
        let output = run(command).await;
        assert_eq!(output.status.code(), Some(1));
        let stderr = stderr_of(&output);
        assert!(
            stderr.contains("cannot write") && stderr.contains("No space left"),
            "{stderr}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_keeps_previous_file_and_leaves_no_partial_one() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    // Write to a one-page tmpfs in a private mount namespace, then print what it contains.
    let script = r#"
        folder=$1; shift
        mount -t tmpfs -o size=4k,mode=700 tmpfs "$folder"
        printf old > "$folder/pool.json"
        "$@" --output "$folder/pool.json" && exit 9
        printf 'then:%s:%s' "$(ls -A "$folder")" "$(cat "$folder/pool.json")""#;
    let dir = tempfile::tempdir().unwrap();
    let dump = agent.command(&["pool", "dump"]);
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-uc", script, "sh"]).arg(dir.path());
    command.arg(dump.get_program()).args(dump.get_args());
    command.envs(dump.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = run(command).await;
    let stderr = stderr_of(&output);
    assert!(
        stderr.contains("cannot write") && stderr.contains("No space left"),
        "{stderr}"
    );
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "then:pool.json:old",
        "{stderr}"
    );
}

#[test]
fn dump_fails_if_no_agent_is_listening() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(AGENT_BINARY)
        .args(["pool", "dump", "--runtime-dir"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr_of(&output).contains("no agent is listening on") && output.stdout.is_empty(),
        "{}",
        stderr_of(&output)
    );
}

#[test]
fn invalid_address_is_a_usage_error() {
    let output = Command::new(AGENT_BINARY)
        .args(["pool", "dump", "--host", "atlas:70000"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(
        stderr_of(&output).contains("expected a port from 1 to 65535"),
        "{}",
        stderr_of(&output)
    );
}

#[test]
fn printed_schema_matches_committed_file() {
    let output = Command::new(AGENT_BINARY)
        .args(["pool", "schema"])
        .output()
        .unwrap();
    assert!(output.status.success());
    assert!(
        String::from_utf8(output.stdout).unwrap() == include_str!("../../docs/inventory.schema.json"),
        "docs/inventory.schema.json is out of date"
    );
}
