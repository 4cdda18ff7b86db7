//! Creating instances on a full disk. A rejected create leaves no database row and no directory, so the
//! instance cannot appear later.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use api::{CreateInstance, ErrorCode, Instance};
use hyper::StatusCode;
use uuid::Uuid;

use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};

/// Inode limit of the small file system.
const INODE_LIMIT: u32 = 400;
const PAGE_BYTES: u64 = 4096;

/// Starts an agent whose state directory is a small tmpfs in a private mount namespace. Also returns the path
/// under which the test can reach that tmpfs.
pub async fn agent_on_small_disk() -> (TestAgent, PathBuf) {
    let probe = std::process::Command::new("unshare")
        .args(["-rm", "true"])
        .output();
    assert!(
        probe.is_ok_and(|output| output.status.success()),
        "these tests need a mount namespace: run them as root, or allow user namespaces \
         (sysctl -w kernel.unprivileged_userns_clone=1 kernel.apparmor_restrict_unprivileged_userns=0)"
    );
    // The wrapper mounts a tmpfs over the state directory (the argument after `--state-dir`) and copies the
    // image into it.
    let script = format!(
        r#"
        while [ $# -gt 0 ]; do case "$1" in --) shift; break;; esac; shift; done
        for argument in "$@"; do [ "$last" = --state-dir ] && state=$argument; last=$argument; done
        cp -a "$state" "$state.copy"
        mount -t tmpfs -o size=64m,nr_inodes={INODE_LIMIT} tmpfs "$state" && mkdir "$state/images"
        # On another file system than the instances: their disks begin with copies.
        mount -t tmpfs -o size=64m tmpfs "$state/images" && cp -a "$state.copy/." "$state/"
        exec "$@""#
    );
    let wrapper = ["unshare", "-rm", "sh", "-ec", &script, "sh", "--"]
        .map(str::to_owned)
        .to_vec();
    let agent = TestAgent::start(AgentOptions {
        wrapper,
        ..AgentOptions::with_tiny_image()
    })
    .await;
    let state_dir = format!("/proc/{}/root{}", agent.pid(), agent.state_dir().display());
    (agent, state_dir.into())
}

/// Writes to `path` until the file system has no free byte left.
pub fn fill_disk(path: &Path) {
    let mut file = std::fs::File::create(path).unwrap();
    for size in [1 << 20, 4096, 1] {
        let chunk = vec![b'x'; size];
        while file.write_all(&chunk).is_ok() {}
    }
}

/// Creates files in a new directory until no inodes are left.
pub fn exhaust_inodes(dir: &Path) {
    std::fs::create_dir(dir).unwrap();
    for number in 0..=INODE_LIMIT {
        if std::fs::File::create(dir.join(number.to_string())).is_err() {
            return;
        }
    }
    panic!("the file system has more than {INODE_LIMIT} inodes");
}

/// Returns the instance IDs that a newly started agent would find in the database.
async fn persisted_ids(state_dir: &Path) -> Vec<Uuid> {
    let copy = tempfile::tempdir().unwrap();
    for name in ["ledger.sqlite", "ledger.sqlite-wal"] {
        std::fs::copy(state_dir.join(name), copy.path().join(name)).unwrap();
    }
    let db = host_runner_base::state::db::InstanceDb::open(copy.path())
        .await
        .unwrap();
    let loaded = db.load().await.unwrap();
    db.close().await;
    loaded.records.iter().map(|record| record.id).collect()
}

async fn assert_no_instance_state(agent: &TestAgent, state_dir: &Path) {
    let instances: Vec<Instance> = agent.get("/v1/instances").await;
    assert!(instances.is_empty(), "{instances:?}");
    assert_eq!(persisted_ids(state_dir).await, Vec::<Uuid>::new());
    let remaining = std::fs::read_dir(state_dir.join("instances")).unwrap().count();
    assert_eq!(remaining, 0);
}

/// Retries a create until the agent accepts it.
pub async fn create_when_space_is_free(agent: &TestAgent, body: &CreateInstance) -> Uuid {
    let id = Uuid::now_v7();
    eventually("the create succeeds", DEFAULT_TIMEOUT, async || {
        let response = agent.create(id, body).await;
        (response.status.is_success()).then_some(())
    })
    .await;
    id
}

fn stopped_request() -> CreateInstance {
    let mut body = tiny_request("tiny-1");
    body.start = false;
    body
}

#[tokio::test]
async fn create_on_full_disk_is_rejected_and_leaves_nothing() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let filler = state_dir.join("filler");
    fill_disk(&filler);
    let response = agent.create(Uuid::now_v7(), &stopped_request()).await;
    let error = response.expect_error(StatusCode::INSUFFICIENT_STORAGE, ErrorCode::DiskFull);
    assert!(error.details.contains_key("path"), "{error:?}");
    assert_no_instance_state(&agent, &state_dir).await;

    std::fs::remove_file(&filler).unwrap();
    create_when_space_is_free(&agent, &stopped_request()).await;
}

/// Frees one page at a time, so that a different step of the create runs out of space first: writing the row,
/// creating the directory, or rolling back the row.
#[tokio::test]
async fn create_is_rolled_back_whichever_step_runs_out_of_space() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let (filler, inodes) = (state_dir.join("filler"), state_dir.join("inodes"));
    fill_disk(&filler);
    exhaust_inodes_on_full_disk(&filler, &inodes);
    let file = std::fs::File::options().write(true).open(&filler).unwrap();
    for _ in 0..24 {
        let response = agent.create(Uuid::now_v7(), &tiny_request("tiny-1")).await;
        response.expect_error(StatusCode::INSUFFICIENT_STORAGE, ErrorCode::DiskFull);
        assert_no_instance_state(&agent, &state_dir).await;
        file.set_len(file.metadata().unwrap().len() - PAGE_BYTES).unwrap();
    }
    let usage: api::HostUsage = agent.get("/v1/usage").await;
    assert_eq!(usage.memory_promised_mib, api::Mib::ZERO);

    std::fs::remove_dir_all(&inodes).unwrap();
    std::fs::remove_file(&filler).unwrap();
    let id = create_when_space_is_free(&agent, &stopped_request()).await;
    assert_eq!(persisted_ids(&state_dir).await, [id]);
}

/// Exhausts the inodes of a file system that `filler` has filled. The new directory may need pages too, so
/// this shrinks `filler` first and regrows it afterwards.
fn exhaust_inodes_on_full_disk(filler: &Path, dir: &Path) {
    let file = std::fs::File::options().write(true).open(filler).unwrap();
    let filler_bytes = file.metadata().unwrap().len();
    file.set_len(filler_bytes - 64 * PAGE_BYTES).unwrap();
    exhaust_inodes(dir);
    let mut file = std::fs::File::options().append(true).open(filler).unwrap();
    while file.write_all(b"x").is_ok() {}
}
