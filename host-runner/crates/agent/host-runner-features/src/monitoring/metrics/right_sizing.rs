//! Recommends a size for an instance from the history of its demand. Pure.

use api::{Hotplug, InstanceSpec, Metric, MetricPoint, MetricsHistory, Mib, SizingAdvice};
use uuid::Uuid;

/// A week includes the weekly jobs.
const DAYS_TO_SHRINK: u32 = 7;
const DAYS_TO_GROW: u32 = 1;
/// A resource is too small if its sustained use reaches this.
const SATURATED_PERCENT: u64 = 85;
/// The new size relative to the peak. Memory needs the difference for caches.
const SIZE_PERCENT_OF_PEAK: u32 = 150;
/// Package managers and installers rarely work with less.
const MEMORY_MIN: Mib = Mib(512);

/// Statistics over the steps in which a metric was measured.
struct Demand {
    days: u32,
    /// 95th percentile of the averages.
    sustained: u32,
    peak: u32,
}

impl Demand {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates"
    )]
    fn of(history: &MetricsHistory, metric: Metric, peak_percentile: usize) -> Option<Self> {
        let points: Vec<&MetricPoint> = history.series(metric)?.points.iter().flatten().collect();
        let percentile = |percent: usize, value: fn(&MetricPoint) -> f32| {
            let mut values: Vec<u32> = points.iter().map(|point| value(point) as u32).collect();
            values.sort_unstable();
            Some(values[values.len().checked_sub(1)? * percent / 100])
        };
        Some(Self {
            days: points.len() as u32 * history.step_s / 86_400,
            sustained: percentile(95, |point| point.average)?,
            peak: percentile(peak_percentile, |point| point.maximum)?,
        })
    }

    /// Returns the size that suits the demand. `round` turns a size into one that the instance can have.
    fn suitable_size(&self, current: u32, round: impl Fn(u32) -> u32) -> u32 {
        let size = round(self.peak.saturating_mul(SIZE_PERCENT_OF_PEAK) / 100);
        if self.days >= DAYS_TO_GROW
            && u64::from(self.sustained) * 100 >= u64::from(current) * SATURATED_PERCENT
        {
            size.max(current)
        } else if self.days >= DAYS_TO_SHRINK && size <= current / 4 * 3 {
            size
        } else {
            current
        }
    }
}

/// Returns `None` if the size is right, or the history too short to tell.
pub fn advise(
    instance: Uuid,
    spec: &InstanceSpec,
    history: &MetricsHistory,
    host_threads: u32,
) -> Option<SizingAdvice> {
    // Every boot takes all vCPUs, and too few only slow a guest down. Too little memory ends its processes.
    let (cpu, memory) = (
        Demand::of(history, Metric::Cpu, 95)?,
        Demand::of(history, Metric::Memory, 100),
    );
    let hardware = spec.hardware();
    let range = hardware.hotplug.unwrap_or(Hotplug {
        vcpus_max: host_threads,
        memory_min_mib: Mib::ZERO,
        memory_max_mib: Mib(u32::MAX),
    });
    let vcpu_step = hardware
        .cpu_topology
        .map_or(1, |topology| topology.sockets * topology.threads_per_core);
    let round_cpu = |percent: u32| {
        let steps = percent
            .div_ceil(100 * vcpu_step)
            .min(range.vcpus_max.min(host_threads) / vcpu_step);
        steps.max(1) * vcpu_step * 100
    };
    let round_memory = |size: u32| {
        let added = Mib(size)
            .max(MEMORY_MIN)
            .saturating_sub(range.memory_min_mib)
            .0
            .next_multiple_of(Hotplug::MEMORY_STEP.0);
        (range.memory_min_mib.0 + added).min(range.memory_max_mib.0)
    };
    let advice = SizingAdvice {
        instance,
        vcpus: cpu.suitable_size(spec.vcpus * 100, round_cpu) / 100,
        memory_mib: memory.as_ref().map_or(spec.memory_mib, |memory| {
            Mib(memory.suitable_size(spec.memory_mib.0, round_memory))
        }),
        days: cpu.days,
        cpu_peak_percent: cpu.peak,
        memory_peak_mib: memory.map(|memory| Mib(memory.peak)),
    };
    ((advice.vcpus, advice.memory_mib) != (spec.vcpus, spec.memory_mib)).then_some(advice)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use api::{MetricsRange, Timestamp};

    use super::super::{MetricsArchive, sample::Sample};
    use super::*;

    /// Records a steady demand that follows a first step with `spike`, and reads it on another host.
    fn migrated_history(days: i64, steady: [f64; 2], spike: [f64; 2]) -> MetricsHistory {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [source, destination] = dirs.each_ref().map(|dir| MetricsArchive::of_demand(dir.path()));
        let time = |step: i64| Timestamp::from_unix_ms(1_800_000_000_000 + step * 14_400_000).unwrap();
        for step in 0..days * 6 {
            let [cpu, memory] = if step == 0 { spike } else { steady };
            let samples = [(Metric::Cpu, cpu), (Metric::Memory, memory)].map(|(metric, value)| Sample {
                metric,
                value,
                duration: Duration::from_secs(10),
            });
            source.record(&samples, time(step)).unwrap();
        }
        let (exported, usage, now) = (
            source.export(None).unwrap(),
            MetricsArchive::in_dir(dirs[1].path()),
            time(days * 6),
        );
        usage.import(&exported, now).unwrap();
        assert!(
            usage.export(None).unwrap().is_empty(),
            "the charts show no demand"
        );
        destination.import(&exported, now).unwrap();
        destination.read(MetricsRange::Month, now, Mib::ZERO).unwrap()
    }

    #[test]
    fn advice_follows_the_evidence_and_ends_once_applied() {
        let (idle, busy) = ([20.0, 600.0], [390.0, 3900.0]);
        let range = Some(Hotplug {
            vcpus_max: 5,
            memory_min_mib: Mib(2048),
            memory_max_mib: Mib(5120),
        });
        for (days, steady, spike, hotplug, expected) in [
            (7, idle, idle, None, Some((1, 1024))),
            (6, idle, idle, None, None),
            (28, idle, busy, None, Some((1, 4096))),
            (1, busy, busy, None, Some((6, 5888))),
            (7, [250.0, 2500.0], idle, None, None),
            (7, idle, idle, range, Some((1, 2048))),
            (7, busy, busy, range, Some((5, 5120))),
        ] {
            let (history, mut spec) = (
                migrated_history(days, steady, spike),
                InstanceSpec::new("web", "debian", 4, Mib(4096)),
            );
            spec.hardware_mut().hotplug = hotplug;
            let advice = advise(Uuid::nil(), &spec, &history, 8);
            assert_eq!(advice.map(|advice| (advice.vcpus, advice.memory_mib.0)), expected);
            (spec.vcpus, spec.memory_mib.0) = expected.unwrap_or((4, 4096));
            assert_eq!(advise(Uuid::nil(), &spec, &history, 8), None);
        }
    }
}
