//! Tests writing and reading snapshot chains and single-file snapshots.

use super::*;

/// Returns a minimal VM state.
pub(super) fn minimal_state() -> VmState {
    VmState {
        id: [7; 16],
        parent: None,
        shape: VmShape {
            vcpus: 0,
            memory_mib: 64,
            devices: Vec::new(),
        },
        runs: vec![PageRun { start: 0, pages: 2 }],
        zeroes: Vec::new(),
        irqchips: Default::default(),
        timer: kvm_pit_state2::default(),
        clock: kvm_clock_data::default(),
        taken_at_ns: 0,
        vcpus: Vec::new(),
        serial: SerialState::default(),
        transports: Vec::new(),
    }
}

fn guest_memory() -> GuestMemory {
    crate::memory::create(64, crate::memory::MemoryBacking::Shared).unwrap()
}

fn poke(memory: &GuestMemory, page: u64, value: u8) {
    use vm_memory::Bytes as _;
    memory
        .write_obj(value, vm_memory::GuestAddress(page * PAGE_SIZE))
        .unwrap();
}

fn peek(memory: &GuestMemory, page: u64) -> u8 {
    use vm_memory::Bytes as _;
    memory
        .read_obj(vm_memory::GuestAddress(page * PAGE_SIZE))
        .unwrap()
}

/// Writes a full snapshot and an increment that changes page 2.
fn write_chain(dir: &Path) -> [PathBuf; 2] {
    let memory = guest_memory();
    poke(&memory, 1, 11);
    poke(&memory, 2, 20);
    let full = VmState {
        id: [1; 16],
        runs: vec![PageRun {
            start: PAGE_SIZE,
            pages: 2,
        }],
        ..minimal_state()
    };
    write(&dir.join("full"), &full, &memory).unwrap();
    poke(&memory, 2, 22);
    let increment = VmState {
        id: [2; 16],
        parent: Some([1; 16]),
        runs: vec![PageRun {
            start: 2 * PAGE_SIZE,
            pages: 1,
        }],
        ..minimal_state()
    };
    write(&dir.join("more"), &increment, &memory).unwrap();
    [dir.join("full"), dir.join("more")]
}

#[test]
fn snapshot_is_readable_only_by_owner() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&full), 0o700);
    assert_eq!(
        [MEMORY_FILE_NAME, STATE_FILE_NAME].map(|file| mode(&full.join(file))),
        [0o600; 2]
    );
}

#[test]
fn chain_restores_memory_of_last_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let chain = write_chain(dir.path());
    let memory = guest_memory();
    let state = read(&chain, &minimal_state().shape, &memory).unwrap();
    assert_eq!((state.id, peek(&memory, 1), peek(&memory, 2)), ([2; 16], 11, 22));
}

#[test]
fn discarded_page_restores_as_zero_and_takes_no_space() {
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    let path = dir.path().join("given-back");
    let discarded = VmState {
        id: [2; 16],
        parent: Some([1; 16]),
        runs: Vec::new(),
        zeroes: vec![PageRun {
            start: 2 * PAGE_SIZE,
            pages: 9,
        }],
        ..minimal_state()
    };
    let info = write(&path, &discarded, &guest_memory()).unwrap();
    assert_eq!((info.incremental, info.memory_mib), (true, 0));
    let memory = guest_memory();
    read(&[full, path], &minimal_state().shape, &memory).unwrap();
    assert_eq!((peek(&memory, 1), peek(&memory, 2)), (11, 0));
}

#[test]
fn unordered_or_incomplete_chain_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let [full, increment] = write_chain(dir.path());
    for invalid in [
        vec![increment.clone()],
        vec![increment.clone(), full.clone()],
        vec![full.clone(), full],
    ] {
        let error = read(&invalid, &minimal_state().shape, &guest_memory()).unwrap_err();
        assert!(matches!(error, RestoreError::BrokenChain { .. }), "{error}");
    }
    assert!(matches!(
        read(&[], &minimal_state().shape, &guest_memory()),
        Err(RestoreError::ChainLength(0))
    ));
}

#[test]
fn shape_mismatch_error_reports_both_shapes() {
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    let shape = VmShape {
        vcpus: 2,
        memory_mib: 64,
        devices: vec!["disk root".to_owned()],
    };
    let error = read(&[full], &shape, &guest_memory()).unwrap_err().to_string();
    assert!(
        error.contains("no devices") && error.contains("2 vCPUs") && error.contains("disk root"),
        "{error}"
    );
}

#[test]
fn state_missing_declared_vcpu_or_device_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    for (name, shape) in [
        (
            "vcpu",
            VmShape {
                vcpus: 1,
                ..minimal_state().shape
            },
        ),
        (
            "device",
            VmShape {
                devices: vec!["entropy".to_owned()],
                ..minimal_state().shape
            },
        ),
    ] {
        let path = dir.path().join(name);
        let incomplete = VmState {
            shape: shape.clone(),
            runs: Vec::new(),
            ..minimal_state()
        };
        write(&path, &incomplete, &guest_memory()).unwrap();
        let error = read(&[path], &shape, &guest_memory()).unwrap_err();
        assert!(
            matches!(
                error,
                RestoreError::InconsistentState {
                    vcpus: 0,
                    devices: 0,
                    ..
                }
            ),
            "{error}"
        );
    }
}

#[test]
fn wrong_memory_size_error_reports_both_sizes() {
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    for length in [0, 2 * PAGE_SIZE - 1, 2 * PAGE_SIZE + 1] {
        let file = fs::OpenOptions::new()
            .write(true)
            .open(full.join(MEMORY_FILE_NAME))
            .unwrap();
        file.set_len(length).unwrap();
        let error = read(
            std::slice::from_ref(&full),
            &minimal_state().shape,
            &guest_memory(),
        )
        .unwrap_err();
        assert!(
            matches!(error, RestoreError::MemorySize { found, expected: 8192, .. } if found == length),
            "{error}"
        );
    }
}

#[test]
fn flipped_bit_is_detected_in_any_snapshot_of_chain() {
    for index in [0, 1] {
        let dir = tempfile::tempdir().unwrap();
        let chain = write_chain(dir.path());
        let path = chain[index].join(MEMORY_FILE_NAME);
        let original = fs::read(&path).unwrap();
        for offset in [0, 1000, original.len() - 1] {
            let mut altered = original.clone();
            altered[offset] ^= 0x10;
            fs::write(&path, altered).unwrap();
            let error = read(&chain, &minimal_state().shape, &guest_memory()).unwrap_err();
            assert!(
                matches!(&error, RestoreError::MemoryChecksum { path: reported } if *reported == path),
                "{error}"
            );
            assert!(
                error.to_string().contains("another copy"),
                "should suggest a remedy: {error}"
            );
        }
        fs::write(&path, original).unwrap();
        read(&chain, &minimal_state().shape, &guest_memory()).unwrap();
    }
}

#[test]
fn memory_file_from_other_snapshot_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    let other = dir.path().join("other");
    let memory = guest_memory();
    poke(&memory, 1, 12);
    let runs = vec![PageRun {
        start: PAGE_SIZE,
        pages: 2,
    }];
    write(
        &other,
        &VmState {
            runs,
            ..minimal_state()
        },
        &memory,
    )
    .unwrap();
    fs::copy(other.join(MEMORY_FILE_NAME), full.join(MEMORY_FILE_NAME)).unwrap();
    let error = read(&[full], &minimal_state().shape, &guest_memory()).unwrap_err();
    assert!(matches!(error, RestoreError::MemoryChecksum { .. }), "{error}");
}

#[test]
fn version_without_memory_checksum_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    let path = full.join(STATE_FILE_NAME);
    let body = postcard::to_stdvec(&state_file::read(&path).unwrap().state).unwrap();
    let mut old = [state_file::header(&body), body].concat();
    old[8..12].copy_from_slice(&3_u32.to_le_bytes());
    fs::write(path, old).unwrap();
    let memory = guest_memory();
    read(&[full], &minimal_state().shape, &memory).unwrap();
    assert_eq!(peek(&memory, 1), 11);
}

#[test]
fn pages_outside_memory_are_rejected_before_writing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("odd");
    fs::create_dir(&path).unwrap();
    let outside = vec![PageRun {
        start: 64 << 20,
        pages: 1,
    }];
    let invalid = VmState {
        runs: outside.clone(),
        ..minimal_state()
    };
    state_file::write(&path.join(STATE_FILE_NAME), &invalid, 0).unwrap();
    fs::write(path.join(MEMORY_FILE_NAME), [0; 4096]).unwrap();
    let cleared = dir.path().join("cleared");
    let invalid = VmState {
        runs: Vec::new(),
        zeroes: outside,
        ..minimal_state()
    };
    write(&cleared, &invalid, &guest_memory()).unwrap();
    for path in [path, cleared] {
        assert!(matches!(
            read(&[path], &minimal_state().shape, &guest_memory()),
            Err(RestoreError::PagesOutOfRange { .. })
        ));
    }
}

#[test]
fn failed_write_cleans_up_and_never_overwrites() {
    let dir = tempfile::tempdir().unwrap();
    let [full, _] = write_chain(dir.path());
    assert!(matches!(
        write(&full, &minimal_state(), &guest_memory()),
        Err(SaveError::VmState(VmStateError::File {
            operation: "create the directory",
            ..
        }))
    ));
    let outside = VmState {
        runs: vec![PageRun {
            start: 1 << 40,
            pages: 1,
        }],
        ..minimal_state()
    };
    let path = dir.path().join("new");
    assert!(write(&path, &outside, &guest_memory()).is_err());
    assert!(!path.exists());
}

#[test]
fn snapshot_name_cannot_escape_directory() {
    let root = Path::new("/somewhere");
    assert_eq!(
        resolve_path(Some(root), "before-update_2").unwrap(),
        root.join("before-update_2")
    );
    for name in ["", "..", "a/b", "a b", &"x".repeat(65)] {
        assert!(
            matches!(resolve_path(Some(root), name), Err(SaveError::InvalidName)),
            "{name:?}"
        );
    }
    assert!(matches!(resolve_path(None, "a"), Err(SaveError::NoDirectory)));
}

#[test]
fn single_file_round_trips_and_detects_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("memory");
    let memory = guest_memory();
    poke(&memory, 1, 11);
    let written = single_file::write(&File::create(&path).unwrap(), &minimal_state(), &memory).unwrap();
    assert_eq!((written.incremental, written.memory_mib), (false, 1));
    let restored = guest_memory();
    let read = |path: &Path, memory: &GuestMemory| {
        single_file::read(&File::open(path).unwrap(), path, &minimal_state().shape, memory)
    };
    assert_eq!(read(&path, &restored).unwrap().id, minimal_state().id);
    assert_eq!(peek(&restored, 1), 11);

    let bytes = fs::read(&path).unwrap();
    for length in [0, 7, 8, 4096, bytes.len() - 1] {
        fs::write(&path, &bytes[..length]).unwrap();
        assert!(read(&path, &guest_memory()).is_err(), "{length}");
    }
    let mut damaged = bytes;
    damaged[4096] ^= 1;
    fs::write(&path, &damaged).unwrap();
    let error = read(&path, &guest_memory()).unwrap_err();
    assert!(matches!(error, RestoreError::MemoryChecksum { .. }), "{error}");
}
