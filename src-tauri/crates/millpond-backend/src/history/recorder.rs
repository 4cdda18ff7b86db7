//! Writes history to the database from a single task: activity log entries immediately, and usage samples as
//! ten-second averages.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::{ApiError, HostUsage, Mib, Timestamp};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::clock;
use crate::contract::ActivityKind;
use crate::history::{History, NewActivityEntry, UsageSample};
use crate::pool::activity_feed::ActivityEvent;
use crate::pool::{InstanceLocation, LivePoolView, Pool};

/// Capacity of the write queue. When it is full, usage samples are dropped and other senders wait.
const QUEUE_CAPACITY: usize = 1024;

/// Maximum number of recent requests tracked, so that the resulting events can carry their request ids.
const TRACKED_REQUESTS_MAX: usize = 256;

/// Events later than this are no longer attributed to a request.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(120);

/// Interval over which usage samples are averaged.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Handle for submitting records to the [`RecorderTask`]. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Recorder {
    records: mpsc::Sender<Record>,
    requests: Arc<Mutex<VecDeque<TrackedRequest>>>,
}

#[derive(Debug)]
struct TrackedRequest {
    instance: Uuid,
    id: String,
    at: Instant,
}

#[derive(Debug)]
enum Record {
    Activity(Box<NewActivityEntry>),
    Usage(Uuid, UsageSample),
    Locations(Vec<InstanceLocation>),
}

/// The task that writes the records; see [`RecorderTask::run`].
#[derive(Debug)]
pub struct RecorderTask {
    records: mpsc::Receiver<Record>,
    history: History,
    pool: Arc<Pool>,
    averages: HashMap<Uuid, UsageAverage>,
}

#[derive(Debug)]
struct UsageAverage {
    cpu_percent_sum: f64,
    count: u32,
    last: UsageSample,
}

impl Recorder {
    /// Creates a recorder and its task. The caller must run the task.
    pub fn new(history: History, pool: Arc<Pool>) -> (Self, RecorderTask) {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let recorder = Self {
            records: sender,
            requests: Arc::default(),
        };
        let task = RecorderTask {
            records: receiver,
            history,
            pool,
            averages: HashMap::new(),
        };
        (recorder, task)
    }

    /// Attributes the instance's upcoming events to this request.
    pub fn track_request(&self, instance: Uuid, request_id: &str) {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        requests.retain(|request| request.instance != instance);
        if requests.len() >= TRACKED_REQUESTS_MAX {
            requests.pop_front();
        }
        requests.push_back(TrackedRequest {
            instance,
            id: request_id.to_owned(),
            at: Instant::now(),
        });
    }

    /// Records events observed on `host`, including those of its instances and services.
    pub async fn record_events(&self, host: &str, observed: Vec<ActivityEvent>) {
        for observed in observed {
            let now = clock::now();
            self.record_entry(NewActivityEntry {
                at: Timestamp::from_unix_ms(now.unix_ms() - observed.age_ms).unwrap_or(now),
                host: Some(host.to_owned()),
                instance: observed.instance,
                instance_id: observed.instance_id,
                scaling: observed.change,
                restoration: observed.restoration,
                duration_ms: observed.took_ms,
                error: observed.error,
                request_id: observed.instance_id.and_then(|id| self.request_id_for(id)),
                ..new_entry(observed.kind)
            })
            .await;
        }
    }

    /// Records on which hosts instances were observed.
    pub async fn record_locations(&self, locations: Vec<InstanceLocation>) {
        if !locations.is_empty() {
            self.send(Record::Locations(locations)).await;
        }
    }

    /// Records an event concerning a host.
    pub async fn record_host_event(&self, kind: ActivityKind, host: &str, error: Option<ApiError>) {
        self.record_entry(NewActivityEntry {
            host: Some(host.to_owned()),
            error,
            ..new_entry(kind)
        })
        .await;
    }

    /// Records a failed command.
    pub async fn record_failed_command(
        &self,
        host: Option<String>,
        instance: Option<String>,
        error: ApiError,
        request_id: &str,
    ) {
        self.record_entry(NewActivityEntry {
            host,
            instance,
            error: Some(error),
            request_id: Some(request_id.to_owned()),
            ..new_entry(ActivityKind::CommandFailed)
        })
        .await;
    }

    /// Records a usage sample, or drops it if the queue is full.
    pub fn record_usage(&self, host: Uuid, usage: &HostUsage, memory_total: Mib) {
        let sample = UsageSample {
            at: clock::now(),
            cpu_percent: usage.cpu_percent.clamp(0.0, 100.0),
            memory_used: usage.memory_used_mib,
            memory_total,
        };
        let _ = self.records.try_send(Record::Usage(host, sample));
    }

    async fn record_entry(&self, entry: NewActivityEntry) {
        self.send(Record::Activity(Box::new(entry))).await;
    }

    async fn send(&self, record: Record) {
        if self.records.send(record).await.is_err() {
            tracing::debug!("recorder has stopped; record dropped");
        }
    }

    fn request_id_for(&self, instance: Uuid) -> Option<String> {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        requests
            .iter()
            .find(|request| request.instance == instance && request.at.elapsed() < REQUEST_AGE_MAX)
            .map(|request| request.id.clone())
    }
}

fn new_entry(kind: ActivityKind) -> NewActivityEntry {
    NewActivityEntry {
        at: clock::now(),
        kind,
        host: None,
        instance: None,
        instance_id: None,
        duration_ms: None,
        scaling: None,
        restoration: None,
        error: None,
        request_id: None,
    }
}

impl RecorderTask {
    /// Writes records until `stop` is cancelled, then drains the queue. A write error loses records but does
    /// not affect the pool.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut flush_timer = tokio::time::interval(SAMPLE_INTERVAL);
        flush_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                record = self.records.recv() => match record {
                    Some(record) => self.handle(record).await,
                    None => break,
                },
                _ = flush_timer.tick() => {
                    self.write_averages().await;
                    self.write_host_states().await;
                }
                // A closed channel yields its remaining records and then `None`.
                () = stop.cancelled(), if !self.records.is_closed() => self.records.close(),
            }
        }
        self.write_averages().await;
        self.write_host_states().await;
    }

    async fn write_host_states(&self) {
        for (host, state) in self.pool.modify(LivePoolView::take_unsaved) {
            if let Err(error) = self.history.cache_host(host, &state).await {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "cannot save the host's last known state"
                );
            }
        }
    }

    async fn handle(&mut self, record: Record) {
        match record {
            Record::Activity(entry) => self.write_entry(*entry).await,
            Record::Usage(host, sample) => self.add_sample(host, sample),
            Record::Locations(locations) => self.write_locations(&locations).await,
        }
    }

    async fn write_entry(&self, entry: NewActivityEntry) {
        match self.history.add_activity(entry).await {
            Ok(entry) => self.pool.publish_activity(entry),
            Err(error) => tracing::error!(
                error = &error as &dyn std::error::Error,
                "cannot save activity log entry"
            ),
        }
    }

    async fn write_locations(&self, locations: &[InstanceLocation]) {
        if let Err(error) = self.history.save_locations(locations, clock::now()).await {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "cannot save instance locations"
            );
        }
    }

    fn add_sample(&mut self, host: Uuid, sample: UsageSample) {
        let average = self.averages.entry(host).or_insert(UsageAverage {
            cpu_percent_sum: 0.0,
            count: 0,
            last: sample,
        });
        average.cpu_percent_sum += sample.cpu_percent;
        average.count += 1;
        average.last = sample;
    }

    async fn write_averages(&mut self) {
        let samples: Vec<(Uuid, UsageSample)> = self
            .averages
            .drain()
            .map(|(host, average)| {
                let cpu_percent = average.cpu_percent_sum / f64::from(average.count);
                (
                    host,
                    UsageSample {
                        cpu_percent,
                        ..average.last
                    },
                )
            })
            .collect();
        if samples.is_empty() {
            return;
        }
        let now = clock::now();
        if let Err(error) = self.history.add_usage(&samples, now).await {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "cannot save usage samples"
            );
        }
    }
}
