//! Tests of the microVM driver against a fake VMM with scripted responses but a real process and socket.

use std::fs::File;
use std::path::Path;

use microvm_api::{RunState, VmIdentity, VmInfo, VmStatus};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;

use super::*;
use crate::hypervisor::GuestStatus;

fn new_driver(dir: &Path) -> MicrovmDriver {
    let files = InstanceFiles::open(&dir.join("state"), &dir.join("run")).unwrap();
    MicrovmDriver::new(
        files,
        &HardwareVirtualization {
            available: true,
            reason: "AMD-V through KVM".into(),
        },
    )
}

/// Creates an instance and serves its control socket from this process. The fake VM reports `reported_id`, or
/// the instance's ID if that is nil.
fn serve_fake_vmm(
    microvm: &MicrovmDriver,
    reported_id: Uuid,
    state: RunState,
    full_disk: Option<&str>,
) -> Uuid {
    let id = Uuid::now_v7();
    microvm
        .files
        .provision(
            id,
            &crate::hypervisor::instance_dir::NewDisks::default(),
            &mut |_| std::ops::ControlFlow::Continue(()),
        )
        .unwrap();
    create_private_dir(&microvm.files.runtime_dir(id)).unwrap();
    let name = if reported_id.is_nil() { id } else { reported_id };
    let status = VmStatus {
        state,
        full_disk: full_disk.map(str::to_owned),
    };
    let vm = VmInfo {
        identity: VmIdentity {
            id: name.to_string(),
            vcpus: 1,
            memory_mib: 64,
            version: "0.1.0".into(),
        },
        status,
    };
    let listener = UnixListener::bind(microvm.runtime_file(id, API_SOCKET)).unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let body = match request.get(..length) {
                Some(request) if request.starts_with(b"GET /v1/machine ") => serde_json::to_string(&vm),
                _ => serde_json::to_string(&vm.status),
            };
            let body = body.unwrap();
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                body.len()
            );
            let _client_gone = stream.write_all((head + &body).as_bytes()).await;
        }
    });
    id
}

/// Takes the instance's lock, as its VMM would.
fn hold_lock(microvm: &MicrovmDriver, id: Uuid) -> File {
    let lock = File::options()
        .write(true)
        .open(microvm.files.lock_path(id))
        .unwrap();
    lock.try_lock().unwrap();
    lock
}

#[tokio::test]
async fn guest_is_adopted_by_lock_and_reported_id() {
    let dir = tempfile::tempdir().unwrap();
    let microvm = new_driver(dir.path());
    let id = serve_fake_vmm(&microvm, Uuid::nil(), RunState::Running, None);
    assert!(microvm.find(id).await.unwrap().is_none(), "lock is not held yet");
    let _lock = hold_lock(&microvm, id);
    let mut guest = microvm.find(id).await.unwrap().unwrap();
    assert_eq!(guest.pid(), std::process::id());
    assert_eq!(guest.status().await, Some(GuestStatus::Running));
}

#[tokio::test]
async fn vm_with_different_id_is_not_adopted() {
    let dir = tempfile::tempdir().unwrap();
    let microvm = new_driver(dir.path());
    let id = serve_fake_vmm(&microvm, Uuid::from_u128(7), RunState::Running, None);
    let _lock = hold_lock(&microvm, id);
    let error = microvm.find(id).await.unwrap_err();
    assert!(
        matches!(error, HypervisorError::IdentityMismatch { .. }),
        "{error}"
    );
}

#[tokio::test]
async fn unidentified_lock_holder_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let microvm = new_driver(dir.path());
    let id = Uuid::now_v7();
    microvm
        .files
        .provision(
            id,
            &crate::hypervisor::instance_dir::NewDisks::default(),
            &mut |_| std::ops::ControlFlow::Continue(()),
        )
        .unwrap();
    let _lock = hold_lock(&microvm, id);
    // This process is running but is not a VMM, so its PID alone must not be trusted.
    std::fs::write(microvm.files.lock_path(id), std::process::id().to_string()).unwrap();
    let error = microvm.find(id).await.unwrap_err();
    assert!(
        matches!(error, HypervisorError::LockHolderNotFound { .. }),
        "{error}"
    );
}

#[tokio::test]
async fn prelaunch_is_distinguished_from_paused() {
    let dir = tempfile::tempdir().unwrap();
    let microvm = new_driver(dir.path());
    let id = serve_fake_vmm(&microvm, Uuid::nil(), RunState::Paused, None);
    let _lock = hold_lock(&microvm, id);
    let mut guest = microvm.find(id).await.unwrap().unwrap();
    assert_eq!(guest.status().await, Some(GuestStatus::Prelaunch));
    guest.power_on().await.unwrap();
    assert_eq!(guest.status().await, Some(GuestStatus::Paused));
}

#[tokio::test]
async fn full_disk_is_a_fault_but_plain_pause_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let microvm = new_driver(dir.path());
    for (full_disk, fault) in [(Some("disk"), Some(api::ErrorCode::DiskFull)), (None, None)] {
        let id = serve_fake_vmm(&microvm, Uuid::nil(), RunState::Paused, full_disk);
        let _lock = hold_lock(&microvm, id);
        let mut guest = microvm.find(id).await.unwrap().unwrap();
        guest.power_on().await.unwrap();
        assert_eq!(guest.status().await, Some(GuestStatus::Paused));
        let found = guest.fault().map(|fault| fault.to_api().code);
        assert_eq!(found, fault, "{full_disk:?}");
    }
}

#[tokio::test]
async fn log_tail_combines_console_and_vmm_log() {
    let dir = tempfile::tempdir().unwrap();
    let microvm = new_driver(dir.path());
    let id = Uuid::now_v7();
    let runtime_dir = microvm.files.runtime_dir(id);
    create_private_dir(&runtime_dir).unwrap();
    std::fs::write(
        runtime_dir.join(STDERR_FILE),
        format!("{}\nmicrovm: the guest reset itself\n", "é".repeat(9_000)),
    )
    .unwrap();
    let mut console = replay::ReplayBuffer::start(&runtime_dir).unwrap();
    console.push(&vec![b'x'; 9_000]);
    console.push(b"\x1b[31mKernel panic - not syncing: Attempted to kill init!\r\n");
    std::fs::write(
        runtime_dir.join(EXIT_RECORD_FILE),
        r#"{"ending":"panicked","reason":[]}"#,
    )
    .unwrap();
    let tail = microvm.log_tail(id);
    assert!(tail.len() <= LOG_BYTES_MAX, "{}", tail.len());
    assert!(
        tail.contains("[31mKernel panic - not syncing: Attempted to kill init!\n"),
        "{tail}"
    );
    assert!(tail.ends_with("microvm: the guest reset itself"), "{tail}");
    assert_eq!(microvm.exit_reason(id), GuestExitReason::Unknown);
    // The exit record decides, not an earlier panic message on the console.
    std::fs::write(runtime_dir.join(EXIT_RECORD_FILE), r#"{"ending":"reset"}"#).unwrap();
    assert_eq!(microvm.exit_reason(id), GuestExitReason::Reset);
}
