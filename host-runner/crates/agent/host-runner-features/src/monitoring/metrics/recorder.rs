//! The background job that records the metrics history.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{Metric, Mib};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::archive::{MetricsArchive, histories_dir};
use super::counters::{Counters, UsageCounters};
use super::sample::{Reading, Sample};
use crate::compute::manager::InstanceManager;
use crate::compute::reconciler::IoReading;
use crate::host::{ProcessSampler, UsageSampler};
use crate::network::guest_tap_names;
use crate::state::db::InstanceRecord;
use crate::sys::fs::create_private_dir;
use crate::sys::periodic::Periodic;
use crate::sys::{clock, io_counters};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const SYSFS: &str = "/sys";

/// Records the metrics of the host and its running guests until `cancel` fires, and publishes each pass's
/// counters in `latest`.
pub async fn run_recorder(
    instances: Arc<InstanceManager>,
    latest: watch::Sender<Arc<UsageCounters>>,
    cancel: CancellationToken,
) {
    let state_dir = instances.files.agent_state_dir();
    let mut recorder = Recorder {
        host_sampler: UsageSampler::new(state_dir),
        host: ArchiveWriter::new(state_dir),
        guests: HashMap::new(),
    };
    let mut schedule = Periodic::fixed_rate(SAMPLE_INTERVAL, &cancel);
    while schedule.next_pass().await {
        let running: Vec<RunningGuest> = instances
            .registry
            .read(|records| {
                let running = |record| RunningGuest::from_record(record, &instances);
                records.values().filter_map(running).collect()
            })
            .await;
        let pass = tokio::task::spawn_blocking(move || {
            let counters = UsageCounters {
                host: recorder.record_host(),
                instances: recorder.record_guests(&running),
            };
            (recorder, counters)
        });
        match pass.await {
            Ok((returned, counters)) => {
                recorder = returned;
                latest.send_replace(Arc::new(counters));
            }
            Err(error) => {
                tracing::error!(%error, "metrics are no longer recorded; restart the agent");
                return;
            }
        }
    }
}

struct RunningGuest {
    id: Uuid,
    pid: u32,
    vcpus: u32,
    /// The memory that the guest reports as used.
    used_memory: Option<Mib>,
    dir: PathBuf,
    /// `None` with user-mode networking.
    taps: Option<Vec<String>>,
    io: Option<IoReading>,
}

impl RunningGuest {
    fn from_record(record: &InstanceRecord, instances: &InstanceManager) -> Option<Self> {
        Some(Self {
            id: record.id,
            pid: record.runtime.pid?,
            vcpus: record.spec.vcpus,
            used_memory: record
                .runtime
                .usage
                .as_ref()
                .and_then(|usage| usage.guest_memory_mib),
            dir: histories_dir(instances.files.agent_state_dir()).join(record.id.to_string()),
            taps: guest_tap_names(record),
            io: instances.reconciler.io_reading(record.id),
        })
    }

    fn record_demand(&self, reading: &Reading) {
        let cpu = (
            Metric::Cpu,
            reading.cpu_percent.min(100.0) * f64::from(self.vcpus),
        );
        let values = self
            .used_memory
            .map(|used| (Metric::Memory, f64::from(used.0)))
            .into_iter()
            .chain([cpu]);
        let samples: Vec<Sample> = values
            .map(|(metric, value)| Sample {
                metric,
                value,
                duration: SAMPLE_INTERVAL,
            })
            .collect();
        // The archive beside it fails for the same reasons, and logs them.
        let _recorded = MetricsArchive::of_demand(&self.dir).record(&samples, clock::now());
    }

    /// Returns `None` if the guest has exited or cannot be inspected.
    fn read(&self, sampler: &mut ProcessSampler) -> Option<Reading> {
        let usage = sampler.sample().ok()??;
        let at = Instant::now();
        let network = match &self.taps {
            Some(taps) => io_counters::guest_taps(Path::new(SYSFS), taps).map(|counters| (at, counters)),
            None => self.io.and_then(|io| Some((io.at, io.counters.network?))),
        };
        Some(Reading {
            at,
            cpu_percent: usage.cpu_percent / f64::from(self.vcpus.max(1)),
            memory: usage.memory_mib,
            disk: self.io.and_then(|io| Some((io.at, io.counters.disk?))),
            network,
        })
    }
}

struct Recorder {
    host_sampler: UsageSampler,
    host: ArchiveWriter,
    /// Keyed by instance and PID, so that the counters of two runs are never compared.
    guests: HashMap<(Uuid, u32), (ProcessSampler, ArchiveWriter)>,
}

impl Recorder {
    fn record_host(&mut self) -> Option<Counters> {
        // The live usage sampler reads the same files and logs any error.
        let usage = self.host_sampler.sample().ok()?;
        let (at, sysfs) = (Instant::now(), Path::new(SYSFS));
        let reading = Reading {
            at,
            cpu_percent: usage.cpu_percent,
            memory: usage.memory_used,
            disk: io_counters::physical_disks(sysfs).map(|counters| (at, counters)),
            network: io_counters::physical_interfaces(sysfs).map(|counters| (at, counters)),
        };
        self.host.push(reading);
        Some(to_counters(self.host_sampler.cpu_time(), &reading))
    }

    fn record_guests(&mut self, running: &[RunningGuest]) -> HashMap<Uuid, Counters> {
        let mut counters = HashMap::with_capacity(running.len());
        let mut known = std::mem::take(&mut self.guests);
        for guest in running {
            let key = (guest.id, guest.pid);
            let (mut sampler, mut writer) = known
                .remove(&key)
                .unwrap_or_else(|| (ProcessSampler::new(guest.pid), ArchiveWriter::new(&guest.dir)));
            if let Some(reading) = guest.read(&mut sampler) {
                writer.push(reading);
                guest.record_demand(&reading);
                counters.insert(guest.id, to_counters(sampler.cpu_time(), &reading));
                self.guests.insert(key, (sampler, writer));
            }
        }
        counters
    }
}

fn to_counters(cpu: Duration, reading: &Reading) -> Counters {
    Counters {
        cpu,
        disk: reading.disk.map(|(_, counters)| counters),
        network: reading.network.map(|(_, counters)| counters),
    }
}

/// Writes the differences between successive readings to an archive.
struct ArchiveWriter {
    dir: PathBuf,
    previous: Option<Reading>,
    /// Whether the last write failed. A lasting failure, such as a full disk, is logged once.
    is_failing: bool,
}

impl ArchiveWriter {
    fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            previous: None,
            is_failing: false,
        }
    }

    fn push(&mut self, reading: Reading) {
        let Some(previous) = self.previous.replace(reading) else {
            return;
        };
        let samples = reading.samples_since(&previous);
        let result = create_private_dir(&self.dir)
            .and_then(|()| MetricsArchive::in_dir(&self.dir).record(&samples, clock::now()));
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        if let Err(error) = result
            && !was_failing
        {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot record metrics; the history will have a gap"
            );
        }
    }
}
