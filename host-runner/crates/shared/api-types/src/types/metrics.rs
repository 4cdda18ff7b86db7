//! Recorded resource usage of a host or an instance.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};

use super::{Mib, Timestamp};

/// Period of a metrics history, which ends now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum MetricsRange {
    /// The last hour.
    #[default]
    Hour,
    /// The last 24 hours.
    Day,
    /// The last 7 days.
    Week,
    /// The last 30 days.
    Month,
}

impl MetricsRange {
    /// Every range, shortest first.
    pub const ALL: [Self; 4] = [Self::Hour, Self::Day, Self::Week, Self::Month];

    /// Returns the serialized name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
        }
    }
}

/// Query parameters of `GET /v1/metrics` and `GET /v1/instances/{id}/metrics`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MetricsQuery {
    /// The period to return; `hour` by default.
    #[serde(default)]
    #[param(inline, required = false)]
    pub range: MetricsRange,
}

/// A recorded quantity. Directions are from the point of view of the instance or host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// CPU usage in percent of all vCPUs, or of all threads of a host.
    Cpu,
    /// Memory in use, in MiB. For an instance, the resident memory of its hypervisor process.
    Memory,
    /// Bytes per second read from disks.
    DiskRead,
    /// Bytes per second written to disks.
    DiskWrite,
    /// Bytes per second received.
    NetworkIn,
    /// Bytes per second sent.
    NetworkOut,
    /// A metric added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A metric during one step of a history.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricPoint {
    /// Average over the part of the step that was measured.
    pub average: f32,
    /// Highest sample. A sample covers about ten seconds.
    pub maximum: f32,
}

/// A metric over the whole period of a history.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct MetricSummary {
    /// The quantity, which determines the unit of the values.
    pub metric: Metric,
    /// The latest value, or `null` if nothing was measured in the last minute.
    pub current: Option<f32>,
    /// Average over the time that was measured.
    pub average: f32,
    /// Highest sample.
    pub maximum: f32,
}

/// The history of one metric.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricSeries {
    /// The metric and its totals.
    #[serde(flatten)]
    pub summary: MetricSummary,
    /// One entry per step, oldest first; `null` where nothing was measured.
    pub points: Vec<Option<MetricPoint>>,
}

/// Resource usage of a host or an instance over a [`MetricsRange`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricsHistory {
    /// Start of the first step. The last step contains the present.
    pub start: Timestamp,
    /// Length of a step in seconds.
    pub step_s: u32,
    /// Current memory size of the host or instance.
    pub memory_total_mib: Mib,
    /// The metrics that were measured during the period. Others are omitted, not reported as zero.
    pub series: Vec<MetricSeries>,
}

impl MetricsHistory {
    /// Returns the history of a metric, or `None` if it was not measured.
    pub fn series(&self, metric: Metric) -> Option<&MetricSeries> {
        self.series.iter().find(|series| series.summary.metric == metric)
    }
}
