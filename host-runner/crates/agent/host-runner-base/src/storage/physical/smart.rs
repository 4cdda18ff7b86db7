//! Reads the health of disks with `smartctl --json`, which smartmontools has had since 7.0.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{DiskFinding, PhysicalDisk, PhysicalDiskHealth, PhysicalDiskState};
use serde::Deserialize;

use super::attributes::Attributes;
use super::program;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::packages::{Package, find_program};

const PROGRAM: &str = "smartctl";
const PACKAGE: Package = Package {
    debian: "smartmontools",
    rpm: "smartmontools",
};
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Without a network, each attempt to install takes minutes to fail.
const INSTALL_RETRY_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const WORN_PERCENT_MIN: u32 = 90;
/// The page and the offset of the Percentage Used Endurance Indicator. Source: ATA Command Set, Device Statistics log.
const ATA_ENDURANCE_STATISTIC: (u32, u32) = (7, 8);

/// Bits of an NVMe disk's critical warning. Source: NVM Express Base Specification, SMART / Health Information.
const NVME_SPARE_LOW: u8 = 1;
const NVME_TEMPERATURE: u8 = 1 << 1;
const NVME_READ_ONLY: u8 = 1 << 3;

/// The last health reading of each disk.
#[derive(Debug, Default)]
pub struct HealthReadings {
    by_disk: Mutex<BTreeMap<String, (Instant, PhysicalDiskHealth)>>,
    last_install: Mutex<Option<Instant>>,
}

impl HealthReadings {
    fn readings(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, PhysicalDiskHealth)>> {
        self.by_disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives each disk its health, which is read again if it is older than `age_max`.
    pub async fn fill_in(&self, disks: &mut [PhysicalDisk], age_max: Duration) {
        self.readings()
            .retain(|id, _| disks.iter().any(|disk| disk.id == *id));

        let has_smart = disks.iter().any(|disk| device_type(disk).is_some());
        let obstacle = if has_smart { self.find_obstacle() } else { None };

        let updates = disks.iter_mut().map(async |disk| {
            disk.health = match (device_type(disk), obstacle) {
                (None, _) => unknown("this kind of disk does not report its health"),
                (Some(_), Some(obstacle)) => unknown(obstacle),
                (Some(device_type), None) => self.current(disk, device_type, age_max).await,
            };
        });
        futures::future::join_all(updates).await;
    }

    /// Returns why no disk can be read. Starts installing smartmontools if that is the reason.
    fn find_obstacle(&self) -> Option<&'static str> {
        if !rustix::process::geteuid().is_root() {
            return Some("only an agent that runs as root can read it");
        }
        if find_program(PROGRAM).is_some() {
            return None;
        }

        let mut last_install = self.last_install.lock().unwrap_or_else(PoisonError::into_inner);
        if last_install.is_none_or(|at| at.elapsed() >= INSTALL_RETRY_INTERVAL) {
            *last_install = Some(Instant::now());
            tokio::spawn(async {
                if let Err(reason) = PACKAGE.install().await {
                    tracing::warn!(reason, "cannot read the health of the disks");
                }
            });
        }
        Some("the package smartmontools is not installed yet")
    }

    async fn current(
        &self,
        disk: &PhysicalDisk,
        device_type: &'static str,
        age_max: Duration,
    ) -> PhysicalDiskHealth {
        let previous = self.readings().get(&disk.id).cloned();
        if let Some((read_at, health)) = &previous
            && read_at.elapsed() < age_max
        {
            return health.clone();
        }

        // With a type, smartctl skips its detection, which can wake the disk.
        let device = format!("/dev/{}", disk.device);
        let read = spawn_blocking_thread(move || {
            let arguments = [
                "--json",
                "--nocheck=standby",
                "--health",
                "--attributes",
                "--log=ssd",
                "--device",
                device_type,
                &device,
            ];
            program::output(PROGRAM, &arguments, "", READ_TIMEOUT)
        });
        let reading = match read.await {
            Ok(Ok(output)) => parse(&output.stdout),
            Ok(Err(error)) => unknown(&error.to_string()),
            Err(error) => unknown(&error.to_string()),
        };

        let health = keep_earlier(reading, previous.map(|(_, health)| health));
        self.readings()
            .insert(disk.id.clone(), (Instant::now(), health.clone()));
        health
    }
}

/// A disk that is asleep, or that has stopped answering after it reported a failure, is no better than before.
fn keep_earlier(reading: PhysicalDiskHealth, earlier: Option<PhysicalDiskHealth>) -> PhysicalDiskHealth {
    let is_unread = reading.state == PhysicalDiskState::Unknown;
    match earlier {
        Some(earlier) if is_unread && (reading.is_asleep || earlier.state == PhysicalDiskState::Failing) => {
            PhysicalDiskHealth {
                is_asleep: reading.is_asleep,
                ..earlier
            }
        }
        _ => reading,
    }
}

/// Returns smartctl's type for a disk, or `None` if it has no health to report, like a virtual disk or an SD card.
fn device_type(disk: &PhysicalDisk) -> Option<&'static str> {
    match disk.transport.as_deref() {
        _ if disk.device.starts_with("nvme") => Some("nvme"),
        Some("sata" | "ata") => Some("sat"),
        // Only smartctl's own table knows how to talk through a USB bridge.
        Some("usb" | "sas") => Some("auto"),
        _ => None,
    }
}

fn unknown(problem: &str) -> PhysicalDiskHealth {
    PhysicalDiskHealth {
        problem: Some(problem.to_owned()),
        ..PhysicalDiskHealth::default()
    }
}

/// The members of smartctl's output that are used. Its exit status is not: that also counts errors of long ago.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Report {
    smartctl: Run,
    smart_status: Option<Status>,
    temperature: Temperature,
    power_on_time: PowerOnTime,
    ata_smart_attributes: Attributes,
    ata_device_statistics: Statistics,
    nvme_smart_health_information_log: Option<NvmeLog>,
    scsi_grown_defect_list: u64,
    scsi_percentage_used_endurance_indicator: Option<u32>,
    /// Since smartmontools 7.5.
    endurance_used: Endurance,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Run {
    messages: Vec<Message>,
}

#[derive(Debug, Deserialize)]
struct Message {
    string: String,
}

#[derive(Debug, Deserialize)]
struct Status {
    passed: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
struct Temperature {
    current: Option<i16>,
    /// The limit of a SAS disk, or 0 if it has none.
    drive_trip: Option<i16>,
}

#[derive(Debug, Default, Deserialize)]
struct PowerOnTime {
    hours: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Statistics {
    pages: Vec<StatisticsPage>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StatisticsPage {
    number: u32,
    table: Vec<Statistic>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Statistic {
    offset: u32,
    /// Absent until the disk knows it.
    value: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
struct Endurance {
    current_percent: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NvmeLog {
    critical_warning: u8,
    percentage_used: u32,
    /// A counter of 128 bits, which some firmware fills with nonsense.
    media_errors: f64,
}

impl Report {
    /// Returns the percentage of its write endurance that a SATA or SAS disk has used. The standard counters win over the
    /// vendors' attributes.
    fn wear_percent(&self) -> Option<u32> {
        let ata = self.ata_device_statistics.pages.iter().find_map(|page| {
            let mut statistics = page.table.iter();
            let found = statistics.find(|entry| (page.number, entry.offset) == ATA_ENDURANCE_STATISTIC)?;
            u32::try_from(found.value?).ok()
        });
        let attributes = &self.ata_smart_attributes;
        let summary = self.endurance_used.current_percent;

        ata.or(self.scsi_percentage_used_endurance_indicator)
            .or(summary.filter(|percent| !attributes.is_source_of(*percent)))
            .or_else(|| attributes.wear_percent())
    }

    fn sata_and_sas_findings(&self, has_passed: bool) -> Vec<DiskFinding> {
        let attributes = &self.ata_smart_attributes;
        let unreadable = attributes.counter("Current_Pending_Sector");
        let defects = u32::try_from(self.scsi_grown_defect_list).unwrap_or(u32::MAX);
        let reallocated = attributes.counter("Reallocated_Sector_Ct").max(defects);
        // This one stays after the sectors have been rewritten.
        let uncorrectable = attributes.counter("Offline_Uncorrectable");
        let percent = self.wear_percent().unwrap_or(0);

        let limit = self.temperature.drive_trip.filter(|limit| *limit > 0);
        let is_overheated =
            attributes.is_overheated() || (limit.is_some() && self.temperature.current >= limit);

        let findings = [
            (!has_passed).then_some(DiskFinding::FailurePredicted),
            (unreadable > 0).then_some(DiskFinding::UnreadableSectors { count: unreadable }),
            (reallocated > 0).then_some(DiskFinding::ReallocatedSectors { count: reallocated }),
            (uncorrectable > 0).then_some(DiskFinding::MediaErrors { count: uncorrectable }),
            (percent >= WORN_PERCENT_MIN).then_some(DiskFinding::Worn { percent }),
            is_overheated.then_some(DiskFinding::Overheated),
        ];
        findings.into_iter().flatten().collect()
    }

    fn findings(&self, has_passed: bool) -> Vec<DiskFinding> {
        let Some(log) = &self.nvme_smart_health_information_log else {
            return self.sata_and_sas_findings(has_passed);
        };

        // smartctl fails an NVMe disk for any warning, even for heat.
        let is_set = |bits: u8| log.critical_warning & bits != 0;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the cast saturates"
        )]
        let media_errors = log.media_errors as u32;
        let percent = log.percentage_used;
        let findings = [
            is_set(!(NVME_SPARE_LOW | NVME_TEMPERATURE | NVME_READ_ONLY))
                .then_some(DiskFinding::FailurePredicted),
            is_set(NVME_SPARE_LOW).then_some(DiskFinding::SpareExhausted),
            is_set(NVME_READ_ONLY).then_some(DiskFinding::ReadOnly),
            (media_errors > 0).then_some(DiskFinding::MediaErrors { count: media_errors }),
            (percent >= WORN_PERCENT_MIN).then_some(DiskFinding::Worn { percent }),
            is_set(NVME_TEMPERATURE).then_some(DiskFinding::Overheated),
        ];
        findings.into_iter().flatten().collect()
    }
}

fn parse(output: &[u8]) -> PhysicalDiskHealth {
    let Ok(report) = serde_json::from_slice::<Report>(output) else {
        return unknown("smartctl's output cannot be read; it needs smartmontools 7.0 or later");
    };

    let Some(has_passed) = report.smart_status.as_ref().and_then(|status| status.passed) else {
        let messages = &report.smartctl.messages;
        // As in "Device is in STANDBY mode, exit(2)".
        if messages
            .iter()
            .any(|message| message.string.contains(" mode, exit("))
        {
            return PhysicalDiskHealth {
                is_asleep: true,
                ..PhysicalDiskHealth::default()
            };
        }
        return unknown(
            messages
                .first()
                .map_or("the disk does not report its health", |message| &message.string),
        );
    };

    let findings = report.findings(has_passed);
    PhysicalDiskHealth {
        state: state_of(&findings),
        findings,
        is_asleep: false,
        temperature_c: report.temperature.current,
        power_on_hours: report.power_on_time.hours.and_then(|hours| hours.try_into().ok()),
        problem: None,
    }
}

/// Returns the overall state of a disk with these findings.
pub fn state_of(findings: &[DiskFinding]) -> PhysicalDiskState {
    if findings.iter().any(|finding| finding.is_failure()) {
        PhysicalDiskState::Failing
    } else if findings.is_empty() {
        PhysicalDiskState::Healthy
    } else {
        PhysicalDiskState::Warning
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(report: &Value) -> PhysicalDiskHealth {
        parse(report.to_string().as_bytes())
    }

    fn ata(attributes: &[(&str, &str)]) -> PhysicalDiskHealth {
        let table = attributes
            .iter()
            .map(|(name, raw)| json!({ "name": name, "raw": { "string": raw } }));
        read(
            &json!({ "smart_status": { "passed": true }, "ata_smart_attributes": { "table": table.collect::<Vec<_>>() } }),
        )
    }

    #[test]
    fn unreadable_sectors_fail_a_disk_that_passes_its_own_assessment() {
        let health = ata(&[
            ("Current_Pending_Sector", "8"),
            ("Reallocated_Sector_Ct", "24 (0 3)"),
        ]);

        assert_eq!(health.state, PhysicalDiskState::Failing);
        assert_eq!(
            health.findings,
            [
                DiskFinding::UnreadableSectors { count: 8 },
                DiskFinding::ReallocatedSectors { count: 24 }
            ]
        );
    }

    #[test]
    fn old_damage_and_vendor_counters_raise_no_alarm() {
        assert_eq!(
            ata(&[("Reallocated_Sector_Ct", "3")]).state,
            PhysicalDiskState::Warning
        );
        assert_eq!(
            ata(&[
                ("Raw_Read_Error_Rate", "118233048"),
                ("Current_Pending_ECC_Cnt", "1")
            ])
            .state,
            PhysicalDiskState::Healthy
        );
    }

    /// Returns the findings of a disk that passes its own assessment.
    fn findings(mut report: Value) -> Vec<DiskFinding> {
        report["smart_status"] = json!({ "passed": true });
        let health = read(&report);
        assert_eq!(health.problem, None);
        health.findings
    }

    fn with_attribute(id: u8, name: &str, value: u32, raw: u64) -> Value {
        let attribute = json!({ "id": id, "name": name, "value": value, "raw": { "value": raw } });
        json!({ "ata_smart_attributes": { "table": [attribute] } })
    }

    #[test]
    fn wear_is_read_from_each_vendors_attribute() {
        for (id, name, value, raw, wear) in [
            (177, "Wear_Leveling_Count", 2, 5887, Some(98)),
            (177, "Wear_Leveling_Count", 10, 2700, Some(90)),
            (177, "Wear_Leveling_Count", 11, 2670, None),
            (173, "Wear_Leveling_Count", 200, 0, None),
            (233, "Media_Wearout_Indicator", 1, 0, Some(99)),
            (202, "Percent_Lifetime_Remain", 0, 104, Some(100)),
            (202, "Percent_Lifetime_Used", 5, 95, Some(95)),
            (202, "Percent_Lifetime_Used", 95, 5, None),
            (231, "SSD_Life_Left", 3, 3, Some(97)),
            (231, "SSD_Life_Left", 10, 0, Some(90)),
            (231, "SSD_Life_Left", 3, 97, None),
            (169, "Remaining_Lifetime_Perc", 100, 4, Some(96)),
            (169, "Remaining_Lifetime_Perc", 93, 93, None),
            // Western Digital and SanDisk.
            (230, "Media_Wearout_Indicator", 1, 0x011e_000a_011e, None),
            (230, "Media_Wearout_Indicator", 93, 0x5d1e_000a_5d1e, Some(93)),
            (230, "Media_Wearout_Indicator", 100, 0x0523_023c_0523, None),
            (230, "Media_Wearout_Indicator", 100, 0x5f23_023c_5f23, Some(95)),
            // A SandForce controller that smartctl does not know.
            (177, "Wear_Leveling_Count", 0, 96, None),
            (233, "Media_Wearout_Indicator", 0, 9261, None),
            (177, "Wear_Range_Delta", 1, 1, None),
        ] {
            let expected = Vec::from_iter(wear.map(|percent| DiskFinding::Worn { percent }));
            assert_eq!(
                findings(with_attribute(id, name, value, raw)),
                expected,
                "{name} {value} {raw}"
            );
        }
    }

    #[test]
    fn standard_wear_counters_win_over_attributes_and_guesses() {
        let worn = [DiskFinding::Worn { percent: 99 }];
        let with_statistic = |attribute: u32, percent: u32| {
            let mut report = with_attribute(177, "Wear_Leveling_Count", attribute, 0);
            let page = json!({ "number": 7, "table": [{ "offset": 8, "value": percent }] });
            report["ata_device_statistics"] = json!({ "pages": [page] });
            report
        };
        let mut guessed = with_attribute(177, "Wear_Leveling_Count", 0, 96);
        guessed["endurance_used"] = json!({ "current_percent": 100 });

        assert_eq!(
            findings(json!({ "scsi_percentage_used_endurance_indicator": 99 })),
            worn
        );
        assert_eq!(
            findings(json!({ "endurance_used": { "current_percent": 99 } })),
            worn
        );
        assert_eq!(findings(with_statistic(100, 99)), worn);
        assert_eq!(findings(with_statistic(1, 20)), []);
        assert_eq!(findings(guessed), []);
    }

    #[test]
    fn sata_and_sas_disks_are_too_hot_by_their_own_limit() {
        let sas = |limit: u8| findings(json!({ "temperature": { "current": 65, "drive_trip": limit } }));
        let sata = |when_failed: &str| {
            let attribute = json!({ "id": 190, "when_failed": when_failed });
            findings(json!({ "ata_smart_attributes": { "table": [attribute] } }))
        };

        assert_eq!([sas(60), sata("now")].concat(), [DiskFinding::Overheated; 2]);
        assert_eq!([sas(70), sas(0), sata("past")].concat(), []);
    }

    #[test]
    fn hot_nvme_disk_is_not_failing() {
        let state = |warning: u8| {
            let log = json!({ "critical_warning": warning, "percentage_used": 3, "media_errors": 0 });
            json!(read(&json!({ "smart_status": { "passed": warning == 0 }, "nvme_smart_health_information_log": log })).state)
        };

        assert_eq!(
            [0, 1, 2, 4, 8, 16].map(state),
            ["healthy", "failing", "warning", "failing", "failing", "failing"]
        );
    }

    #[test]
    fn sleep_and_silence_do_not_clear_a_failure() {
        let said = |text: &str| read(&json!({ "smartctl": { "messages": [{ "string": text }] } }));
        let asleep = said("Device is in STANDBY mode, exit(2)");
        let silent = said("Smartctl open device: /dev/sda failed: No such device");
        let failing = ata(&[("Current_Pending_Sector", "8")]);
        let healthy = ata(&[]);

        let after = |reading: &PhysicalDiskHealth, earlier: &PhysicalDiskHealth| {
            let health = keep_earlier(reading.clone(), Some(earlier.clone()));
            (health.state, health.is_asleep)
        };
        assert_eq!(after(&asleep, &healthy), (PhysicalDiskState::Healthy, true));
        assert_eq!(after(&asleep, &failing), (PhysicalDiskState::Failing, true));
        assert_eq!(after(&silent, &failing), (PhysicalDiskState::Failing, false));
        assert_eq!(after(&silent, &healthy), (PhysicalDiskState::Unknown, false));
    }

    #[test]
    fn output_of_an_old_smartctl_names_the_version_needed() {
        let health = parse(b"=======> UNRECOGNIZED OPTION: json");
        assert!(health.problem.unwrap().contains("7.0"));
    }
}
