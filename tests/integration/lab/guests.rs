//! Tests of the microVM VMM on the lab's kvm-amd. The `lab-guests` binary runs the scenarios inside the lab
//! and writes a JSON report for each; this module makes the assertions.

mod attacks;
mod devices;
mod host_faults;
mod memory;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

use serde_json::Value;
use support::{build_debian_guest, build_lab_guest, workspace_binary};

use super::{LabOptions, SANDBOX_WARNINGS, run_in_lab};

/// The reports from one run of `lab-guests`.
struct LabSession {
    output: tempfile::TempDir,
}

impl LabSession {
    fn run(session: &str, lab: &LabOptions) -> Self {
        Self::run_with(
            session,
            lab,
            &build_lab_guest().expect("build the guest's boot files"),
        )
    }

    fn run_with(session: &str, lab: &LabOptions, boot_dir: &Path) -> Self {
        let output = tempfile::tempdir().expect("create a temporary directory");
        run_in_lab(lab, output.path(), || {
            let program = workspace_binary("lab-guests")?;
            Ok([program.into(), session.into(), boot_dir.into()].into())
        });
        let session = Self { output };
        session.assert_vmms_sandboxed();
        session
    }

    fn read(&self, name: &str) -> Value {
        let file = self.output.path().join(name);
        let text = std::fs::read_to_string(file).expect("read the session's output");
        serde_json::from_str(&text).expect("parse the report")
    }

    /// The lab's kernel supports the full sandbox, so no VMM may warn that part of it is unavailable.
    fn assert_vmms_sandboxed(&self) {
        let logs = self.read("logs.json");
        let logs = logs.as_object().expect("the logs are keyed by guest name");
        for (guest, log) in logs {
            for warning in SANDBOX_WARNINGS {
                assert!(!text(log).contains(warning), "{guest}: {log}");
            }
        }
    }

    /// Runs a session with `$FROM` set to the output of an earlier one.
    fn run_after(session: &str, lab: &LabOptions, previous: &Self) -> Self {
        let boot_dir = build_lab_guest().expect("build the guest's boot files");
        let output = tempfile::tempdir().expect("create a temporary directory");
        let mut from = OsString::from("FROM=");
        from.push(previous.output.path());
        run_in_lab(lab, output.path(), || {
            let program = workspace_binary("lab-guests")?;
            Ok([
                "env".into(),
                from.clone(),
                program.into(),
                session.into(),
                boot_dir.clone().into(),
            ]
            .into())
        });
        Self { output }
    }

    /// Returns a scenario's report. Panics if the scenario failed.
    fn report(&self, scenario: &str) -> Value {
        let report = self.read(&format!("{scenario}.json"));
        assert!(report["error"].is_null(), "{scenario}: {}", report["error"]);
        report
    }
}

fn number(value: &Value) -> i64 {
    value
        .as_i64()
        .unwrap_or_else(|| panic!("{value} is not a number"))
}

fn numbers(value: &Value) -> Vec<i64> {
    let list = value
        .as_array()
        .unwrap_or_else(|| panic!("{value} is not an array"));
    list.iter().map(number).collect()
}

fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
}

#[test]
fn vcpus_disks_pause_balloon_and_vsock_work() {
    let session = LabSession::run("machine", &LabOptions::default());
    assert!(
        session.read("logs.json")["processors"].is_string(),
        "the VMM logs should have been collected"
    );
    assert_four_vcpus_busy(&session.report("processors"));
    assert_64_vcpus_run_tasks(&session.report("most_processors"));
    assert_disks_survive_reset_and_grow(&session.report("disks"));
    assert_paused_guest_idles_and_resumes(&session.report("held"));
    assert_balloon_inflates_and_deflates_under_load(&session.report("balloon"));
    assert_vsock_works_under_seccomp(&session.report("vsock"));
}

#[test]
fn devices_work_and_sandbox_hides_host_files() {
    let session = LabSession::run("devices", &LabOptions::default());
    memory::assert_free_page_reporting_and_deflate_on_oom(&session.report("by_itself"));
    host_faults::assert_writeback_failure_reaches_guest(&session.report("failing"));
    host_faults::assert_truncated_kernel_is_diagnosed(&session.report("cut_short"));
    let devices = session.report("devices");
    devices::assert_disk_serials_discard_and_limits(&devices);
    devices::assert_console_works_both_ways(&devices);
    assert_sandbox_allows_only_snapshots(&session.report("confined"));
    devices::assert_disk_works_without_io_uring(&devices, &session.report("no_rings"));
}

fn assert_sandbox_allows_only_snapshots(report: &Value) {
    assert_eq!(text(&report["snapshot"]), "open", "{report}");
    assert_eq!(text(&report["outside"]), "permission denied", "{report}");
    assert_eq!(text(&report["system"]), "permission denied", "{report}");
}

fn assert_64_vcpus_run_tasks(report: &Value) {
    assert_eq!(text(&report["online"]), "0-63", "{report}");
    assert_eq!(report["ran_on"], 64, "{report}");
    assert_eq!(
        report["packages"], 1,
        "all vCPUs should be cores of one package: {report}"
    );
}

fn assert_four_vcpus_busy(report: &Value) {
    assert_eq!(report["seen"], 4, "{report}");
    assert_eq!(
        text(&report["cores"]),
        "0 1 2 3",
        "each vCPU should be its own core"
    );
    assert_eq!(text(&report["on"]), "0 1 2 3", "each vCPU should run one loop");
    let busy = numbers(&report["busy_ns"]);
    assert!(
        busy.len() == 4 && busy.iter().all(|ns| *ns >= 50_000_000),
        "every vCPU should have run: {busy:?}"
    );
}

fn assert_disks_survive_reset_and_grow(report: &Value) {
    assert_eq!(report["ending"]["ending"], "reset", "{report}");
    assert_eq!(report["ending"]["code"], 10, "{report}");
    assert_eq!(report["ending_of_sysrq"]["ending"], "reset", "{report}");
    assert_eq!(
        report["written"], report["read"],
        "both disks should keep their data across the reset"
    );
    let sums: BTreeSet<&str> = [&report["written"][0], &report["written"][1]].map(text).into();
    assert_eq!(sums.len(), 2, "the disks should hold different data: {report}");
    assert_eq!(
        text(&report["errors"]),
        "0",
        "the guest kernel should log no I/O errors"
    );
    assert_eq!(
        report["base_untouched"], true,
        "the overlay's base should be unchanged"
    );
    assert_eq!(report["overlay_is_clean"], true, "qemu-img check");
    assert_eq!(report["raw_is_clean"], true, "fsck");
    assert_eq!(
        report["grown"]["sectors"],
        160 * 2048,
        "disk size seen by the guest"
    );
    // More free space than the disk's entire previous size.
    assert!(number(&report["grown"]["free_kib"]) > 64 << 10, "{report}");
    assert_eq!(
        report["grown"]["same"], true,
        "data written beyond the old end should read back"
    );
}

fn assert_paused_guest_idles_and_resumes(report: &Value) {
    // While its guest is paused, the VMM only serves the control socket.
    let cpu_ms = numbers(&report["moved_while_held_ms"]);
    assert!(
        cpu_ms.iter().all(|ms| *ms < 100),
        "CPU time in each one-second pause: {cpu_ms:?}"
    );
    assert_eq!(
        report["went_on"], report["times"],
        "the guest should resume after every pause"
    );
    assert_eq!(text(&report["broken"]), "no", "disk data should be intact");
    assert_eq!(text(&report["stalls"]), "0", "the guest should report no stalls");
}

fn assert_balloon_inflates_and_deflates_under_load(report: &Value) {
    assert_eq!(
        numbers(&report["taken_kib"]),
        [96 << 10; 2],
        "balloon size according to the guest kernel"
    );
    assert_eq!(report["left_kib"], 0, "the balloon should deflate completely");
    for host_kib in numbers(&report["held_kib"]) {
        assert!(
            host_kib < (256 - 96 + 8) << 10,
            "the memory should return to the host: {report}"
        );
    }
    let stats = &report["stats"];
    assert_eq!(
        (&stats["target_mib"], &stats["actual_mib"]),
        (&0.into(), &0.into())
    );
    assert!(number(&stats["given_back_bytes"]) >= (2 * 96) << 20, "{stats}");
    assert!(
        number(&stats["guest"]["total_bytes"]) > 200 << 20,
        "the guest should report its memory size: {stats}"
    );
    assert_eq!(
        text(&report["broken"]),
        "no",
        "guest memory contents should be intact"
    );
    assert_eq!(
        text(&report["killed"]),
        "0",
        "no guest process should be OOM-killed"
    );
}

fn assert_vsock_works_under_seccomp(report: &Value) {
    assert_eq!(
        text(&report["answer"]),
        "POND",
        "the guest should reply to the host"
    );
    assert_eq!(report["megabyte_came_back"], true, "{report}");
    assert_eq!(text(&report["guest_said"]), "water");
    assert_eq!(
        text(&report["guest_heard"]),
        "heard water",
        "the host should reply to the guest"
    );
    let modes = report["seccomp"]
        .as_array()
        .expect("the seccomp modes are an array");
    assert!(
        modes.len() >= 4 && modes.iter().all(|mode| mode == "2"),
        "every thread should have a seccomp filter: {modes:?}"
    );
}

#[test]
fn guests_resume_from_snapshots_and_keep_connections() {
    let session = LabSession::run("moves", &LabOptions::default());
    assert_snapshot_chain_restores(&session.report("chain"));
    memory::assert_memory_layouts_survive_restore(&session.report("kinds_of_memory"));
    assert_tcp_connection_survives_restore(&session.report("connection"));
    assert_tsc_clock_correct_after_restore(&session.report("counter"));
    host_faults::assert_failed_snapshot_is_cleaned_up(&session.report("no_room"));
}

fn assert_snapshot_chain_restores(report: &Value) {
    let sizes_mib = numbers(&report["taken_mib"]);
    assert!(sizes_mib.iter().all(|mib| *mib > 0), "{sizes_mib:?}");
    assert!(
        sizes_mib.last() < sizes_mib.first(),
        "an incremental snapshot should be smaller than the full one: {sizes_mib:?}"
    );
    assert_eq!(
        report["written"], report["found"],
        "memory data from every snapshot should be restored"
    );
    assert_eq!(
        report["on_disk"], report["written"][2],
        "the disk should hold the last snapshot's data"
    );
    let counted = numbers(&report["counted"]);
    assert!(counted[0] < counted[1], "the counter should advance: {counted:?}");
    // After four seconds of downtime, the guest clock's offset must be unchanged.
    let ahead = numbers(&report["clock_ahead_ms"]);
    assert!(
        (ahead[1] - ahead[0]).abs() < 1500,
        "the guest clock should catch up: {ahead:?}"
    );
    let extended = &report["longer"];
    assert!(
        number(&extended["added_mib"]) < sizes_mib[0],
        "the new snapshot should hold only changes since the restore: {extended}"
    );
    let expected = serde_json::json!([report["written"][0], report["written"][2], extended["written"]]);
    assert_eq!(
        extended["found"], expected,
        "a restored VM should extend its chain"
    );
    assert!(
        text(&extended["refused"]).contains("an incremental snapshot needs a parent"),
        "{extended}"
    );
    assert!(
        number(&extended["again_mib"]) > 0,
        "a new full snapshot should succeed"
    );
    assert_eq!(text(&report["stalls"]), "0", "the guest should report no stalls");
    assert!(
        text(&report["refused"]).contains("does not follow the previous snapshot in the chain"),
        "{report}"
    );
}

fn assert_tsc_clock_correct_after_restore(report: &Value) {
    assert_eq!(report["sources"], serde_json::json!(["tsc", "tsc"]), "{report}");
    // Without correction, the guest clock would lag by the four seconds of downtime.
    let ahead = numbers(&report["clock_ahead_ms"]);
    assert!(
        (ahead[1] - ahead[0]).abs() < 1500,
        "the guest clock should catch up: {report}"
    );
    assert_eq!(
        text(&report["stalls"]),
        "0",
        "the guest should report no stalls: {report}"
    );
}

/// The default lab CPU without AVX2 and BMI2.
const REDUCED_CPU: &str = "EPYC,-avx2,-bmi2";

#[test]
fn restore_on_reduced_cpu_requires_pool_cpu_model() {
    let (full, reduced) = (
        LabOptions::default(),
        LabOptions {
            cpu_model: REDUCED_CPU,
            ..LabOptions::default()
        },
    );
    let features = LabSession::run("features", &reduced);
    let saved = LabSession::run_after("leave", &full, &features);
    let report = saved.report("leave");
    assert_eq!(
        report["words"],
        features.report("features")["offered"],
        "the pool model should equal the reduced CPU's features"
    );
    assert_eq!(
        text(&report["host"]["different"]),
        "2",
        "both vCPUs should show the extra features: {}",
        report["host"]
    );
    assert_eq!(text(&report["pool"]["different"]), "0", "{}", report["pool"]);
    let report = LabSession::run_after("arrive", &reduced, &saved).report("arrive");
    let counted = numbers(&report["counted"]);
    assert!(counted[0] < counted[1], "the counter should advance: {counted:?}");
    let refused = text(&report["refused"]);
    assert!(
        refused.contains("lacks features exposed to the guest")
            && refused.contains("avx2")
            && refused.contains("bmi2"),
        "{refused}"
    );
}

#[test]
fn guests_have_networking_and_queue_pair_per_vcpu() {
    let session = LabSession::run("network", &LabOptions::default());
    assert_both_datapaths_work(&session.report("network"));
    assert_queue_pairs_survive_restore(&session.report("pairs"));
}

fn assert_both_datapaths_work(report: &Value) {
    for datapath in ["kernel", "monitor"] {
        let result = &report[datapath];
        assert!(
            text(&result["address"]).starts_with("10.77.0.1"),
            "the address should come from DHCP: {result}"
        );
        assert!(text(&result["ping"]).contains("5 packets received"), "{result}");
        assert_eq!(result["page_bytes"], 3 << 20, "download from the host");
        assert_eq!(text(&result["served"]), "a pond", "page served to the host");
    }
    assert_eq!(report["kernel"]["stats"]["path"], "kernel", "{report}");
    assert_eq!(report["monitor"]["stats"]["path"], "own", "{report}");
    assert_eq!(report["leases"], 2);
}

fn assert_tcp_connection_survives_restore(report: &Value) {
    for (datapath, path) in [("kernel", "kernel"), ("monitor", "own")] {
        let result = &report[datapath];
        assert_eq!(
            result["missing"],
            serde_json::json!([0, 0]),
            "each end should receive every line in order: {result}"
        );
        assert_eq!(
            result["port"][0], result["port"][1],
            "the connection should be the original one: {result}"
        );
        assert!(!text(&result["port"][0]).is_empty(), "{result}");
        assert_eq!(result["path"], path, "{result}");
    }
    assert_eq!(
        text(&report["stalls"]),
        "0",
        "the peer should report no stalls: {report}"
    );
}

fn assert_queue_pairs_survive_restore(report: &Value) {
    for datapath in ["kernel", "monitor"] {
        let result = &report[datapath];
        assert_eq!(
            text(&result["queues"]),
            "rx-0 rx-1 rx-2 rx-3 tx-0 tx-1 tx-2 tx-3",
            "{result}"
        );
        for (phase, pairs) in [
            ("at_first", 4),
            ("of_two", 2),
            ("of_four", 4),
            ("logged", 4),
            ("restored", 4),
        ] {
            assert_traffic_uses_pairs(&result[phase], pairs, &format!("{datapath}, {phase}"));
        }
        assert_eq!(
            numbers(&result["tap_queues_left"]),
            [0, 0],
            "the tap should have no queues after the VMM exits"
        );
        assert!(number(&result["increment_mib"]) > 0, "{result}");
        assert_eq!(result["stats"]["queue_pairs"]["most"], 4, "{result}");
        assert_eq!(result["stats"]["queue_pairs"]["in_use"], 4, "{result}");
        assert_eq!(text(&result["stalls"]), "0", "the guest should report no stalls");
    }
    assert_eq!(report["kernel"]["stats"]["path"], "kernel", "{report}");
    assert_eq!(report["monitor"]["stats"]["path"], "own", "{report}");
    // The VMM's counters since the restore must reflect the traffic that the guest driver counted.
    let per_pair = report["monitor"]["stats"]["queue_pairs"]["each"]
        .as_array()
        .expect("the per-pair statistics are an array");
    assert!(
        per_pair
            .iter()
            .all(|pair| number(&pair["sent"]["frames"]) >= 15 && number(&pair["received"]["frames"]) >= 15),
        "{per_pair:?}"
    );
    assert_eq!(
        text(&report["one"]["queues"]),
        "rx-0 tx-0",
        "a single-queue tap should give one pair"
    );
    assert!(
        text(&report["one"]["stats"]["queue_pairs"]["one_because"]).contains("multi_queue"),
        "{report}"
    );
    let restored = &report["moved"];
    assert_eq!(
        numbers(&restored["received"]),
        [5, 5],
        "a single-queue guest should resume on a multiqueue tap: {restored}"
    );
    let refused = text(&restored["refused"]);
    assert!(
        refused.contains("has 4 queue pairs, but the backend supports only 1")
            && refused.contains("multi_queue"),
        "a guest with four pairs should be rejected on a single-queue tap: {refused}"
    );
}

/// Checks that each vCPU's pings used its own queue pair, or that two vCPUs shared one if there are fewer
/// pairs.
fn assert_traffic_uses_pairs(round: &Value, pairs: usize, phase: &str) {
    assert_eq!(
        numbers(&round["received"]),
        [20; 4],
        "{phase}: every ping should get a reply"
    );
    for direction in ["receive", "transmit"] {
        let frames = numbers(&round[direction]);
        let (used, unused) = frames.split_at(pairs);
        assert!(used.iter().all(|frames| *frames >= 15), "{phase}: {round}");
        assert!(unused.iter().all(|frames| *frames == 0), "{phase}: {round}");
    }
    let attached = i64::try_from(pairs).expect("the pair count is small");
    assert_eq!(numbers(&round["tap_queues"]), [attached, 4 - attached], "{phase}");
}

#[test]
fn thirty_guests_run_concurrently_and_serve_http() {
    let lab = LabOptions {
        memory_mib: 6144,
        ..LabOptions::default()
    };
    assert_thirty_guests_respond(&LabSession::run("crowd", &lab).report("thirty"));
}

#[test]
fn hostile_guest_cannot_harm_vmm() {
    let session = LabSession::run("attacks", &LabOptions::default());
    attacks::assert_devices_survive_attacks(&session.report("hostile"));
    attacks::assert_guest_survives_port_and_msr_sweep(&session.report("sweep"));
}

fn assert_thirty_guests_respond(report: &Value) {
    let pages: Vec<&str> = report["answers"]
        .as_array()
        .expect("the pages are an array")
        .iter()
        .map(text)
        .collect();
    let expected: Vec<String> = (1..=30).map(|guest| format!("guest {guest}")).collect();
    assert_eq!(pages, expected);
    // The guests share the pages mapped from the kernel file; a page becomes private only when a guest writes
    // to it.
    let (rss_per_guest, total_pss) = (
        &report["of_the_kernel_kib_each"],
        &report["of_the_kernel_kib_in_all"],
    );
    assert!(
        number(rss_per_guest) > 512,
        "each guest should have touched the mapped kernel: {report}"
    );
    assert!(
        number(total_pss) < 15 * number(rss_per_guest),
        "the guests should share at least half of the mapped kernel: {report}"
    );
}

#[test]
fn debian_boots_from_disk_with_bzimage_and_elf_kernel() {
    let boot_dir = build_debian_guest().expect("build the Debian guest");
    let report = LabSession::run_with("debian", &LabOptions::default(), &boot_dir).report("debian");
    // The kernel's PVH stub reports loader type 0xb; a loader without an assigned ID is 0xf.
    for (boot, loader) in [("image", 0xff), ("elf", 0xb0)] {
        let result = &report[boot];
        assert_eq!(number(&result["loader"]), loader, "{report}");
        let release = text(&result["release"]);
        assert!(release.ends_with("-cloud-amd64"), "{report}");
        let package = format!("linux-image-{release}: ");
        assert!(text(&result["packaged"]).starts_with(&package), "{report}");
        assert!(text(&result["system"]).ends_with("systemd"), "{report}");
        let root: Vec<&str> = text(&result["root"]).split_whitespace().collect();
        assert_eq!(root[..2], ["/dev/vda", "ext4"], "{report}");
        assert_eq!(root[2].split(',').next(), Some("rw"), "{report}");
        assert_eq!(text(&result["failed"]), "", "no systemd unit should have failed");
        let exit = &result["end"]["end"];
        assert_eq!(
            (&exit["ending"], &exit["code"]),
            (&"powered_off".into(), &0.into()),
            "{report}"
        );
    }
    assert_eq!(report["image"]["written"], report["elf"]["read"], "{report}");
    assert_eq!(
        report["elf"]["recovered"], "0",
        "the file system should have been unmounted cleanly: {report}"
    );
    let open_flags = report["image"]["base_is_open"]
        .as_array()
        .expect("the base disk's open flags are an array");
    let is_read_only = |flags: &Value| text(flags).ends_with('0');
    assert!(
        !open_flags.is_empty() && open_flags.iter().all(is_read_only),
        "{report}"
    );
    assert!(report["base_samples"].as_u64() > Some(50), "{report}");
    assert_eq!(
        report["base_untouched"], true,
        "the overlay's base should be unchanged"
    );
    assert_eq!(report["overlay_is_clean"], true, "qemu-img check");
}
