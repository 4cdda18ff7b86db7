//! Samples the resource usage of the host and its guests every two seconds and publishes it as events. The
//! same loop lends spare memory.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::{EventBody, HostUsage, InstanceUsage, Storage};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::compute::admission::Capacity;
use crate::compute::lending::shared_memory;
use crate::compute::manager::{InstanceError, InstanceManager};
use crate::compute::start_checks::Measurement;
use crate::host::{HostError, HostSample, ProcessSampler, UsageSampler};
use crate::state::events::EventLog;
use crate::sys::periodic::Periodic;

/// Time between usage samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Error from reporting host usage.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    /// Sampling the host failed.
    #[error(transparent)]
    Host(#[from] HostError),
    /// Computing the allocated capacity failed.
    #[error(transparent)]
    Capacity(#[from] InstanceError),
}

/// Samples host usage and caches the latest sample.
#[derive(Debug)]
pub struct UsageMonitor {
    sampler: Mutex<UsageSampler>,
    latest: Mutex<HostSample>,
    published: Mutex<Option<HostUsage>>,
}

impl UsageMonitor {
    /// Creates the monitor and takes the first sample.
    pub fn new(state_dir: &Path) -> Result<Self, HostError> {
        let mut sampler = UsageSampler::new(state_dir);
        let first = sampler.sample()?;
        Ok(Self {
            sampler: Mutex::new(sampler),
            latest: Mutex::new(first),
            published: Mutex::new(None),
        })
    }

    /// Returns the latest sample combined with the current allocations.
    pub async fn current(&self, instances: &InstanceManager) -> Result<HostUsage, UsageError> {
        let capacity = instances.admission.measure_capacity(Measurement::Recent).await?;
        let storages = instances.admission.storage_usage().await;
        let sample = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let shared = shared_memory(&instances.admission.facts.current());
        Ok(host_usage(&sample, capacity, storages, shared))
    }

    /// Returns the usage that the sampling loop published last. Unlike [`current`](Self::current), this touches
    /// no disk.
    pub fn last_published(&self) -> Option<HostUsage> {
        self.published
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn refresh(&self) -> Result<(), HostError> {
        let sample = self
            .sampler
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .sample()?;
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = sample;
        Ok(())
    }
}

fn host_usage(
    sample: &HostSample,
    capacity: Capacity,
    storages: Vec<Storage>,
    shared: Option<api::Mib>,
) -> HostUsage {
    HostUsage {
        sampled_at: sample.sampled_at,
        cpu_percent: sample.cpu_percent,
        memory_used_mib: sample.memory_used,
        memory_promised_mib: capacity.memory_allocated,
        memory_free_mib: capacity.memory_free,
        memory_shared_mib: shared,
        disk_total_mib: sample.disk_total,
        disk_promised_mib: capacity.disk_allocated,
        disk_free_mib: capacity.disk_free,
        disk_available_mib: Some(sample.disk_available),
        storages,
        uptime_s: sample.uptime_s,
    }
}

/// Samples and publishes usage until `cancel` fires.
pub async fn run_sampling_loop(
    usage: Arc<UsageMonitor>,
    instances: Arc<InstanceManager>,
    events: Arc<EventLog>,
    cancel: CancellationToken,
) {
    let mut schedule = Periodic::fixed_rate(SAMPLE_INTERVAL, &cancel);
    let mut samplers: HashMap<u32, ProcessSampler> = HashMap::new();
    while schedule.next_pass().await {
        let running = running_guests(&instances).await;
        let monitor = Arc::clone(&usage);
        // Reading procfs can be slow on a busy host, so do it on a blocking thread while requests continue to
        // be served.
        let work = tokio::task::spawn_blocking(move || {
            let samples = sample_guests(&mut samplers, running);
            (samplers, samples, monitor.refresh())
        });
        let Ok((returned_samplers, mut samples, host_result)) = work.await else {
            tracing::error!("usage sampling task failed; sampling has stopped");
            return;
        };
        samplers = returned_samplers;
        instances.reconciler.lend_memory(&mut samples).await;
        instances.registry.update_usage(&samples).await;
        instances.admission.sample_neighbours().await;
        if let Err(error) = host_result {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot sample host usage"
            );
            continue;
        }
        match usage.current(&instances).await {
            Ok(host) => {
                *usage.published.lock().unwrap_or_else(PoisonError::into_inner) = Some(host.clone());
                events.publish(&EventBody::UsageSampled {
                    host,
                    instances: samples,
                });
            }
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot sample host usage"
                );
            }
        }
    }
}

async fn running_guests(instances: &InstanceManager) -> Vec<(Uuid, u32)> {
    instances
        .registry
        .read(|records| {
            records
                .values()
                .filter_map(|record| record.runtime.pid.map(|pid| (record.id, pid)))
                .collect()
        })
        .await
}

fn sample_guests(
    samplers: &mut HashMap<u32, ProcessSampler>,
    running: Vec<(Uuid, u32)>,
) -> Vec<(Uuid, InstanceUsage)> {
    samplers.retain(|pid, _| running.iter().any(|(_, running_pid)| running_pid == pid));
    let mut samples = Vec::with_capacity(running.len());
    for (id, pid) in running {
        let sampler = samplers.entry(pid).or_insert_with(|| ProcessSampler::new(pid));
        match sampler.sample() {
            Ok(Some(sample)) => samples.push((id, sample)),
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(instance = %id, error = &error as &dyn std::error::Error, "cannot sample guest usage");
            }
        }
    }
    samples
}
