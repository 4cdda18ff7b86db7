//! The round-robin file that stores the metrics history of one host or instance.
//!
//! The file consists of four rings of slots, one ring per [`MetricsRange`]. Step number `n`, which is the Unix
//! time divided by the ring's step length, is stored in slot `n % slots`. A slot, in little-endian byte order:
//!
//! ```text
//! u32   step number
//! 6 x   f32 average, f32 maximum, u16 seconds measured (in the order of METRICS)
//! u32   first four bytes of the SHA-256 of the above
//! ```
//!
//! There is no header and no write position. A slot counts only if its checksum matches and it holds the
//! expected step, so a torn write, damage, downtime and a clock that was wrong all read as gaps and need no
//! recovery. For the same reason the file is never flushed.
//!
//! A slot that another step displaces moves to a second file with the same layout, and readers look in both. A
//! clock that jumps lands anywhere in the rings, and would otherwise overwrite steps that have not expired.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use api::{Metric, MetricPoint, MetricSeries, MetricSummary, MetricsHistory, MetricsRange, Mib, Timestamp};
use sha2::{Digest as _, Sha256};

use super::sample::Sample;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// The name contains the format version, so that no agent touches a file in a format that it does not know.
const FILE_NAME: &str = "metrics-1.bin";
const DISPLACED_FILE_NAME: &str = "metrics-1-displaced.bin";

const METRICS: [Metric; 6] = [
    Metric::Cpu,
    Metric::Memory,
    Metric::DiskRead,
    Metric::DiskWrite,
    Metric::NetworkIn,
    Metric::NetworkOut,
];

const SLOT_BYTES: u32 = 68;
const FILE_BYTES: u32 = Ring::MONTH.end() * SLOT_BYTES;

/// The slots of one range.
#[derive(Debug, Clone, Copy)]
struct Ring {
    first_slot: u32,
    slots: u32,
    step_s: u32,
}

impl Ring {
    const HOUR: Self = Self::new(0, 120, 30);
    const DAY: Self = Self::new(Self::HOUR.end(), 288, 5 * 60);
    const WEEK: Self = Self::new(Self::DAY.end(), 168, 60 * 60);
    const MONTH: Self = Self::new(Self::WEEK.end(), 180, 4 * 60 * 60);

    const fn new(first_slot: u32, slots: u32, step_s: u32) -> Self {
        Self {
            first_slot,
            slots,
            step_s,
        }
    }

    const fn for_range(range: MetricsRange) -> Self {
        match range {
            MetricsRange::Hour => Self::HOUR,
            MetricsRange::Day => Self::DAY,
            MetricsRange::Week => Self::WEEK,
            MetricsRange::Month => Self::MONTH,
        }
    }

    const fn end(self) -> u32 {
        self.first_slot + self.slots
    }

    fn step_at(self, time: Timestamp) -> u32 {
        u32::try_from(time.0.as_second().max(0) / i64::from(self.step_s)).unwrap_or(u32::MAX)
    }

    /// Returns the file offset of the slot for `step`.
    const fn offset(self, step: u32) -> u32 {
        (self.first_slot + step % self.slots) * SLOT_BYTES
    }
}

/// The samples of one metric during one step.
#[derive(Debug, Clone, Copy, Default)]
struct Aggregate {
    average: f32,
    maximum: f32,
    seconds: u16,
}

impl Aggregate {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "seven digits are enough for a metric"
    )]
    fn add(&mut self, sample: &Sample) {
        let value = sample.value as f32;
        let rounded_seconds = (sample.duration.as_millis() + 500) / 1_000;
        let seconds = u16::try_from(rounded_seconds).unwrap_or(u16::MAX).max(1);
        self.seconds = self.seconds.saturating_add(seconds);
        self.average += (value - self.average) * (f32::from(seconds) / f32::from(self.seconds));
        self.maximum = self.maximum.max(value);
    }

    fn point(self) -> Option<MetricPoint> {
        (self.seconds > 0).then_some(MetricPoint {
            average: self.average,
            maximum: self.maximum,
        })
    }
}

#[derive(Debug)]
struct Slot {
    step: u32,
    aggregates: [Aggregate; METRICS.len()],
}

impl Slot {
    fn empty(step: u32) -> Self {
        Self {
            step,
            aggregates: [Aggregate::default(); METRICS.len()],
        }
    }

    fn add(&mut self, samples: &[Sample]) {
        for (metric, aggregate) in METRICS.into_iter().zip(&mut self.aggregates) {
            for sample in samples.iter().filter(|sample| sample.metric == metric) {
                aggregate.add(sample);
            }
        }
    }

    fn seconds(&self) -> u32 {
        self.aggregates
            .iter()
            .map(|aggregate| u32::from(aggregate.seconds))
            .sum()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = self.step.to_le_bytes().to_vec();
        for aggregate in self.aggregates {
            bytes.extend(aggregate.average.to_le_bytes());
            bytes.extend(aggregate.maximum.to_le_bytes());
            bytes.extend(aggregate.seconds.to_le_bytes());
        }
        let digest = Sha256::digest(&bytes);
        bytes.extend(digest.iter().take(4));
        bytes
    }

    /// Parses the slot at the start of `bytes`. Returns `None` if it is damaged or holds another step.
    fn decode(bytes: &[u8], step: u32) -> Option<Self> {
        let mut rest = bytes.strip_prefix(&step.to_le_bytes())?;
        let mut slot = Self::empty(step);
        for aggregate in &mut slot.aggregates {
            *aggregate = Aggregate {
                average: f32::from_le_bytes(take(&mut rest)?),
                maximum: f32::from_le_bytes(take(&mut rest)?),
                seconds: u16::from_le_bytes(take(&mut rest)?),
            };
        }
        // Encoding recomputes the checksum.
        bytes.starts_with(&slot.encode()).then_some(slot)
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*head)
}

/// Returns the directory that has a subdirectory for the history of each instance.
pub fn histories_dir(state_dir: &Path) -> PathBuf {
    state_dir.join("history")
}

/// The bytes of an archive's two files.
struct Content {
    current: Vec<u8>,
    displaced: Vec<u8>,
}

impl Content {
    /// Returns the slot for `step`. It is empty if neither file has anything valid for it.
    fn slot(&self, ring: Ring, step: u32) -> Slot {
        let stored = [&self.current, &self.displaced]
            .into_iter()
            .find_map(|file| Slot::decode(file.get(ring.offset(step) as usize..)?, step));
        stored.unwrap_or_else(|| Slot::empty(step))
    }
}

/// Parses the slot at the start of `bytes`, whichever step it holds.
fn decode_any(bytes: &[u8]) -> Option<Slot> {
    Slot::decode(bytes, u32::from_le_bytes(*bytes.first_chunk()?))
}

/// An archive that is open and locked for writing.
struct Writer<'a> {
    archive: &'a MetricsArchive,
    file: File,
    content: Content,
}

impl Writer<'_> {
    fn occupant(file: &[u8], ring: Ring, step: u32) -> Option<Slot> {
        decode_any(file.get(ring.offset(step) as usize..)?)
    }

    fn put(&mut self, ring: Ring, slot: &Slot) -> io::Result<()> {
        let occupant = Self::occupant(&self.content.current, ring, slot.step);
        if let Some(occupant) = occupant.filter(|occupant| occupant.step != slot.step) {
            self.put_displaced(ring, &occupant);
        }
        write_slot(&self.file, &mut self.content.current, ring, slot)
    }

    fn put_displaced(&mut self, ring: Ring, slot: &Slot) {
        // This file is not allocated in advance, and a full disk must not stop the recording.
        let _kept = open_for_writing(&self.archive.displaced_path)
            .and_then(|file| write_slot(&file, &mut self.content.displaced, ring, slot));
    }

    /// Adds a slot of another host. Of two versions of a step, the one that measured longer has continued the
    /// other. Of different steps, the two nearest to `now` stay.
    fn merge(&mut self, ring: Ring, slot: &Slot, now: Timestamp) -> io::Result<()> {
        if self.content.slot(ring, slot.step).seconds() >= slot.seconds() {
            return Ok(());
        }
        let distance = |slot: &Slot| slot.step.abs_diff(ring.step_at(now));
        let is_nearer = |file: &[u8]| {
            Self::occupant(file, ring, slot.step).is_none_or(|other| distance(slot) <= distance(&other))
        };
        if is_nearer(&self.content.current) {
            return self.put(ring, slot);
        }
        if is_nearer(&self.content.displaced) {
            self.put_displaced(ring, slot);
        }
        Ok(())
    }
}

fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
}

/// Writes a slot to a file and to the copy of its content.
fn write_slot(file: &File, content: &mut Vec<u8>, ring: Ring, slot: &Slot) -> io::Result<()> {
    let (offset, bytes) = (ring.offset(slot.step), slot.encode());
    content.resize(FILE_BYTES as usize, 0);
    content[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
    file.write_all_at(&bytes, u64::from(offset))
}

/// The metrics history of one host or instance. All methods block.
#[derive(Debug)]
pub struct MetricsArchive {
    path: PathBuf,
    displaced_path: PathBuf,
    /// The rings in use, each with the number that identifies it in an export.
    rings: &'static [(u8, Ring)],
}

impl MetricsArchive {
    /// Refers to the archive in the agent's state directory or in the directory of an instance's history.
    pub fn in_dir(dir: &Path) -> Self {
        Self {
            path: dir.join(FILE_NAME),
            displaced_path: dir.join(DISPLACED_FILE_NAME),
            rings: &[(0, Ring::HOUR), (1, Ring::DAY), (2, Ring::WEEK), (3, Ring::MONTH)],
        }
    }

    /// Refers to the month of an instance's demand, which does not depend on its size: CPU usage in percent of one vCPU,
    /// and memory without the guest's caches.
    pub fn of_demand(dir: &Path) -> Self {
        Self {
            path: dir.join("demand-1.bin"),
            displaced_path: dir.join("demand-1-displaced.bin"),
            rings: &[(4, Ring::MONTH)],
        }
    }

    fn content(&self) -> Result<Content, FileError> {
        let read = |path: &Path| read_if_exists(path).map_err(file_error("read", path));
        Ok(Content {
            current: read(&self.path)?,
            displaced: read(&self.displaced_path)?,
        })
    }

    /// Creates the file but not its directory.
    fn write(&self, change: impl FnOnce(&mut Writer) -> io::Result<()>) -> Result<(), FileError> {
        let write = || -> io::Result<()> {
            let file = open_for_writing(&self.path)?;
            // The recorder and an import may write at the same time.
            file.lock()?;
            let content = Content {
                current: read_content(&file)?,
                displaced: read_if_exists(&self.displaced_path).unwrap_or_default(),
            };
            // Allocate all blocks now, so that recording continues when the disk fills up.
            let length = content.current.len();
            file.write_all_at(
                &vec![0; (FILE_BYTES as usize).saturating_sub(length)],
                length as u64,
            )?;
            change(&mut Writer {
                archive: self,
                file,
                content,
            })
        };
        write().map_err(file_error("write", &self.path))
    }

    /// Adds samples that ended at `now` to every range.
    pub(super) fn record(&self, samples: &[Sample], now: Timestamp) -> Result<(), FileError> {
        self.write(|writer| {
            self.rings.iter().try_for_each(|&(_, ring)| {
                let mut slot = writer.content.slot(ring, ring.step_at(now));
                slot.add(samples);
                writer.put(ring, &slot)
            })
        })
    }

    /// Returns the slots that cover the time from `since` on, or all slots, each after its ring's number as one byte.
    pub fn export(&self, since: Option<Timestamp>) -> Result<Vec<u8>, FileError> {
        let content = self.content()?;
        let mut exported = Vec::new();
        for &(index, ring) in self.rings {
            let first_step = since.map_or(0, |since| ring.step_at(since));
            for file in [&content.current, &content.displaced] {
                let slots = file.chunks_exact(SLOT_BYTES as usize).take(ring.end() as usize);
                for bytes in slots.skip(ring.first_slot as usize) {
                    let step = bytes.first_chunk().map_or(0, |step| u32::from_le_bytes(*step));
                    if step >= first_step && Slot::decode(bytes, step).is_some() {
                        exported.push(index);
                        exported.extend(bytes);
                    }
                }
            }
        }
        Ok(exported)
    }

    /// Merges what [`export`](Self::export) has returned on another host, skipping damaged slots. Idempotent.
    pub fn import(&self, exported: &[u8], now: Timestamp) -> Result<(), FileError> {
        if exported.is_empty() {
            return Ok(());
        }
        let slots = exported
            .chunks_exact(1 + SLOT_BYTES as usize)
            .filter_map(|record| {
                let (index, bytes) = record.split_first()?;
                Some((
                    self.rings.iter().find(|(number, _)| number == index)?.1,
                    decode_any(bytes)?,
                ))
            });
        self.write(|writer| {
            slots
                .into_iter()
                .try_for_each(|(ring, slot)| writer.merge(ring, &slot, now))
        })
    }

    /// Takes over the archive in `dir`, if there is one. Earlier versions kept it in the instance's directory.
    pub fn absorb(&self, dir: &Path, now: Timestamp) -> Result<(), FileError> {
        let earlier = Self::in_dir(dir);
        self.import(&earlier.export(None)?, now)?;
        remove_file_if_exists(&earlier.path)
    }

    /// Returns the range that ends at `now`. It has no series if nothing was recorded.
    pub fn read(
        &self,
        range: MetricsRange,
        now: Timestamp,
        memory_total: Mib,
    ) -> Result<MetricsHistory, FileError> {
        let content = self.content()?;
        let ring = Ring::for_range(range);
        let last_step = ring.step_at(now);
        let first_step = last_step.saturating_sub(ring.slots - 1);
        let slots: Vec<Slot> = (first_step..=last_step)
            .map(|step| content.slot(ring, step))
            .collect();
        // The present step may not have a sample yet.
        let present = Ring::HOUR.step_at(now);
        let recent = [present, present.saturating_sub(1)].map(|step| content.slot(Ring::HOUR, step));
        let series = METRICS.into_iter().enumerate().filter_map(|(index, metric)| {
            let current = recent.iter().find_map(|slot| slot.aggregates[index].point());
            let aggregates: Vec<Aggregate> = slots.iter().map(|slot| slot.aggregates[index]).collect();
            to_series(metric, current.map(|point| point.average), &aggregates)
        });
        let start_ms = i64::from(first_step) * i64::from(ring.step_s) * 1_000;
        Ok(MetricsHistory {
            start: Timestamp::from_unix_ms(start_ms).unwrap_or(now),
            step_s: ring.step_s,
            memory_total_mib: memory_total,
            series: series.collect(),
        })
    }
}

fn read_if_exists(path: &Path) -> io::Result<Vec<u8>> {
    match File::open(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        opened => read_content(&opened?),
    }
}

fn read_content(file: &File) -> io::Result<Vec<u8>> {
    let mut content = Vec::with_capacity(FILE_BYTES as usize);
    file.take(u64::from(FILE_BYTES)).read_to_end(&mut content)?;
    Ok(content)
}

/// Returns `None` if the metric was not measured in any step.
fn to_series(metric: Metric, current: Option<f32>, aggregates: &[Aggregate]) -> Option<MetricSeries> {
    let seconds: f32 = aggregates.iter().map(|step| f32::from(step.seconds)).sum();
    let total: f32 = aggregates
        .iter()
        .map(|step| step.average * f32::from(step.seconds))
        .sum();
    (seconds > 0.0).then(|| MetricSeries {
        summary: MetricSummary {
            metric,
            current,
            average: total / seconds,
            maximum: aggregates.iter().map(|step| step.maximum).fold(0.0, f32::max),
        },
        points: aggregates.iter().map(|step| step.point()).collect(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HOUR: i64 = 60 * 60;
    const DAY: i64 = 24 * HOUR;

    /// Returns the time `second` seconds after an instant at which a step of every ring starts.
    fn at(second: i64) -> Timestamp {
        Timestamp::from_unix_ms((1_800_000_000 + second) * 1_000).unwrap()
    }

    fn cpu(value: f64, seconds: u64) -> [Sample; 1] {
        [Sample {
            metric: Metric::Cpu,
            value,
            duration: Duration::from_secs(seconds),
        }]
    }

    /// Returns an archive with ten-second CPU samples, given as their second and value.
    fn archive_with(samples: &[(i64, f64)]) -> (tempfile::TempDir, MetricsArchive) {
        let dir = tempfile::tempdir().unwrap();
        let archive = MetricsArchive::in_dir(dir.path());
        for &(second, value) in samples {
            archive.record(&cpu(value, 10), at(second)).unwrap();
        }
        (dir, archive)
    }

    /// Returns the start and the average of each step that has a CPU value.
    fn averages(archive: &MetricsArchive, range: MetricsRange, now: i64) -> Vec<(i64, f32)> {
        let history = archive.read(range, at(now), Mib(1)).unwrap();
        let start = (history.start.unix_ms() - at(0).unix_ms()) / 1_000;
        let starts = (start..).step_by(history.step_s as usize);
        let points = history
            .series(Metric::Cpu)
            .into_iter()
            .flat_map(|series| &series.points);
        starts
            .zip(points)
            .filter_map(|(second, point)| point.map(|point| (second, point.average)))
            .collect()
    }

    #[test]
    fn layout_matches_format_version_1() {
        let spans = MetricsRange::ALL
            .map(Ring::for_range)
            .map(|ring| i64::from(ring.slots * ring.step_s));
        assert_eq!(spans, [HOUR, DAY, 7 * DAY, 30 * DAY]);
        assert_eq!(Slot::empty(0).encode().len(), SLOT_BYTES as usize);
        let (_dir, archive) = archive_with(&[(30, 1.0)]);
        let content = std::fs::read(&archive.path).unwrap();
        assert_eq!(content.len(), 51_408);
        let step_and_cpu = [1, 0x87, 0x93, 3, 0, 0, 0x80, 0x3f, 0, 0, 0x80, 0x3f, 10, 0];
        assert!(content[68..].starts_with(&step_and_cpu));
    }

    #[test]
    fn downsampling_weights_by_duration_and_keeps_the_maximum() {
        let (_dir, archive) = archive_with(&[(0, 80.0)]);
        archive.record(&cpu(40.0, 30), at(30)).unwrap();
        assert_eq!(
            averages(&archive, MetricsRange::Hour, 30),
            [(0, 80.0), (30, 40.0)]
        );
        for range in MetricsRange::ALL {
            let history = archive.read(range, at(30), Mib(1)).unwrap();
            let summaries: Vec<_> = history.series.iter().map(|series| series.summary).collect();
            let expected = MetricSummary {
                metric: Metric::Cpu,
                current: Some(40.0),
                average: 50.0,
                maximum: 80.0,
            };
            assert_eq!(summaries, [expected], "{range:?}");
        }
        assert_eq!(averages(&archive, MetricsRange::Month, 30), [(0, 50.0)]);
    }

    #[test]
    fn downtime_is_a_gap_although_the_ring_holds_older_steps() {
        let (_dir, archive) = archive_with(&[(0, 1.0), (30, 2.0), (HOUR, 3.0), (HOUR + 60, 4.0)]);
        assert_eq!(
            averages(&archive, MetricsRange::Hour, HOUR + 60),
            [(HOUR, 3.0), (HOUR + 60, 4.0)]
        );
        let later = archive.read(MetricsRange::Hour, at(HOUR + 120), Mib(1)).unwrap();
        assert_eq!(later.series[0].summary.current, None);
    }

    #[test]
    fn file_does_not_grow_and_keeps_thirty_days() {
        let samples: Vec<_> = (0..90).map(|day| (day * DAY, 1.0)).collect();
        let (_dir, archive) = archive_with(&samples);
        assert_eq!(archive.path.metadata().unwrap().len(), u64::from(FILE_BYTES));
        assert_eq!(averages(&archive, MetricsRange::Month, 89 * DAY).len(), 30);
    }

    #[test]
    fn samples_taken_while_the_clock_was_wrong_do_not_appear() {
        let wrong = 400 * DAY + 600;
        let (_dir, archive) = archive_with(&[(0, 1.0), (wrong, 99.0), (-wrong, 99.0), (30, 2.0)]);
        assert_eq!(averages(&archive, MetricsRange::Hour, 30), [(0, 1.0), (30, 2.0)]);
        assert_eq!(averages(&archive, MetricsRange::Month, 30), [(0, 1.5)]);
        for time in [jiff::Timestamp::MIN, jiff::Timestamp::MAX].map(Timestamp) {
            archive.record(&cpu(1.0, 10), time).unwrap();
            archive.read(MetricsRange::Hour, time, Mib(1)).unwrap();
        }
    }

    #[test]
    fn clock_jump_in_either_direction_erases_nothing() {
        for jump in [HOUR / 2, DAY, 365 * DAY, 360 * DAY, -360 * DAY] {
            let right: Vec<_> = (0..120).map(|step| (step * 30, 1.0)).collect();
            let (_dir, archive) = archive_with(&right);
            let now = HOUR - 1;
            let before = [MetricsRange::Hour, MetricsRange::Day].map(|range| averages(&archive, range, now));
            for step in 0..20 {
                archive
                    .record(&cpu(99.0, 10), at(HOUR + jump + step * 30))
                    .unwrap();
            }
            let after = [MetricsRange::Hour, MetricsRange::Day].map(|range| averages(&archive, range, now));
            assert_eq!(after, before, "{jump}");
            archive.record(&cpu(4.0, 10), at(now)).unwrap();
            assert_eq!(
                averages(&archive, MetricsRange::Hour, now).last(),
                Some(&(HOUR - 30, 2.5))
            );
        }
    }

    #[test]
    fn copy_continues_the_history_and_merges_in_any_order() {
        let (_source_dir, source) = archive_with(&[(0, 10.0), (30, 20.0)]);
        let (_dir, copy) = archive_with(&[]);
        let stale = source.export(None).unwrap();
        copy.import(&stale, at(30)).unwrap();
        source.record(&cpu(30.0, 10), at(60)).unwrap();
        let recent = source.export(Some(at(60))).unwrap();
        assert_eq!(recent.len(), MetricsRange::ALL.len() * (1 + SLOT_BYTES as usize));
        copy.import(&recent, at(60)).unwrap();
        copy.record(&cpu(40.0, 10), at(90)).unwrap();
        copy.import(&stale, at(90)).unwrap();
        copy.import(&[7; 500], at(90)).unwrap();
        assert_eq!(averages(&copy, MetricsRange::Hour, 90).len(), 4);
        assert_eq!(averages(&copy, MetricsRange::Month, 90), [(0, 25.0)]);
    }

    #[test]
    fn host_that_returns_after_a_lap_displaces_nothing_newer() {
        let (_old_dir, old) = archive_with(&[(0, 1.0)]);
        let (_dir, archive) = archive_with(&[(HOUR, 2.0), (2 * HOUR, 3.0)]);
        archive.import(&old.export(None).unwrap(), at(2 * HOUR)).unwrap();
        assert_eq!(averages(&archive, MetricsRange::Hour, HOUR), [(HOUR, 2.0)]);
        assert_eq!(
            averages(&archive, MetricsRange::Hour, 2 * HOUR),
            [(2 * HOUR, 3.0)]
        );
        assert_eq!(averages(&archive, MetricsRange::Day, 2 * HOUR).len(), 3);
    }

    #[test]
    fn archive_in_the_instance_directory_is_taken_over() {
        let (instance_dir, earlier) = archive_with(&[(0, 1.0)]);
        let (_dir, archive) = archive_with(&[(30, 2.0)]);
        archive.absorb(instance_dir.path(), at(30)).unwrap();
        assert_eq!(averages(&archive, MetricsRange::Hour, 30), [(0, 1.0), (30, 2.0)]);
        assert!(!earlier.path.exists());
    }

    #[test]
    fn damage_to_any_byte_loses_only_its_slot() {
        let (_dir, archive) = archive_with(&[(0, 1.0), (30, 2.0)]);
        let intact = std::fs::read(&archive.path).unwrap();
        for offset in 0..SLOT_BYTES as usize {
            let mut damaged = intact.clone();
            damaged[offset] ^= 1;
            std::fs::write(&archive.path, damaged).unwrap();
            assert_eq!(
                averages(&archive, MetricsRange::Hour, 30),
                [(30, 2.0)],
                "{offset}"
            );
        }
    }

    #[test]
    fn recording_completes_a_file_that_a_full_disk_cut_short() {
        let (_dir, archive) = archive_with(&[(0, 1.0), (30, 2.0)]);
        let file = File::options().write(true).open(&archive.path).unwrap();
        file.set_len(u64::from(SLOT_BYTES) + 9).unwrap();
        assert_eq!(averages(&archive, MetricsRange::Hour, 30), [(0, 1.0)]);
        archive.record(&cpu(3.0, 10), at(60)).unwrap();
        assert_eq!(averages(&archive, MetricsRange::Hour, 60), [(0, 1.0), (60, 3.0)]);
        assert_eq!(file.metadata().unwrap().len(), u64::from(FILE_BYTES));
    }

    #[test]
    fn deleted_directory_is_not_recreated() {
        let (dir, archive) = archive_with(&[(0, 1.0)]);
        dir.close().unwrap();
        assert!(archive.record(&cpu(1.0, 10), at(10)).is_err());
        assert!(averages(&archive, MetricsRange::Hour, 10).is_empty());
    }
}
