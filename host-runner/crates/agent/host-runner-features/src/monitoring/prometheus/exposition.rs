//! Builds metric families and encodes them in Prometheus's text format.
//!
//! The agent keeps no metric registry. Each scrape derives its series from the current state, so those of a
//! deleted or migrated instance disappear with it.

use std::time::Duration;

use api::{Mib, Timestamp};
use prometheus::TextEncoder;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use serde::de::DeserializeOwned;
use utoipa::PartialSchema;
use uuid::Uuid;

const NAMESPACE: &str = "millpond";

/// Label names and values. The names `instance`, `job` and `host` belong to the scrape configuration.
pub type Labels = Vec<(&'static str, String)>;

/// Returns the labels that identify an object. Its name alone would not: a reinstalled instance briefly shares
/// it with its replacement, and Prometheus rejects duplicate series.
pub fn object_labels(id: Uuid, name: &str) -> Labels {
    vec![("id", id.to_string()), ("name", name.to_owned())]
}

/// Returns the variants of an API enum with their names in JSON, except for `unknown`.
pub fn variants<T: PartialSchema + DeserializeOwned>() -> Vec<(T, String)> {
    let schema = serde_json::to_value(T::schema()).unwrap_or_default();
    let names = schema["enum"].as_array().into_iter().flatten();
    names
        .filter_map(|name| Some((T::deserialize(name).ok()?, name.as_str()?.to_owned())))
        .filter(|(_, name)| name != "unknown")
        .collect()
}

/// A quantity that converts to a sample in Prometheus's base units.
pub trait SampleValue {
    /// Returns `None` if there is no sample.
    fn into_sample(self) -> Option<f64>;
}

impl SampleValue for f64 {
    fn into_sample(self) -> Option<f64> {
        Some(self)
    }
}

impl SampleValue for bool {
    fn into_sample(self) -> Option<f64> {
        Some(f64::from(self))
    }
}

impl SampleValue for u32 {
    fn into_sample(self) -> Option<f64> {
        Some(f64::from(self))
    }
}

impl SampleValue for u64 {
    #[expect(
        clippy::cast_precision_loss,
        reason = "Prometheus stores every sample as a float"
    )]
    fn into_sample(self) -> Option<f64> {
        Some(self as f64)
    }
}

impl SampleValue for usize {
    fn into_sample(self) -> Option<f64> {
        u64::try_from(self).ok().into_sample()
    }
}

impl SampleValue for Mib {
    fn into_sample(self) -> Option<f64> {
        self.bytes().into_sample()
    }
}

impl SampleValue for Duration {
    fn into_sample(self) -> Option<f64> {
        Some(self.as_secs_f64())
    }
}

impl SampleValue for Timestamp {
    fn into_sample(self) -> Option<f64> {
        Some(self.0.as_duration().as_secs_f64())
    }
}

impl<V: SampleValue> SampleValue for Option<V> {
    fn into_sample(self) -> Option<f64> {
        self?.into_sample()
    }
}

/// The metric families of one scrape.
#[derive(Debug, Default)]
pub struct Exposition {
    families: Vec<MetricFamily>,
}

impl Exposition {
    /// Starts a group of families that each have a series per item.
    pub fn for_each<T>(&mut self, items: impl IntoIterator<Item = (Labels, T)>) -> FamilyGroup<'_, T> {
        FamilyGroup {
            families: &mut self.families,
            items: items.into_iter().collect(),
        }
    }

    /// Starts a group of families that each have a single series, or none if `item` is absent.
    pub fn for_one<T>(&mut self, item: Option<T>) -> FamilyGroup<'_, T> {
        self.for_each(item.map(|item| (Labels::new(), item)))
    }

    /// Returns all families, including those without a series.
    #[cfg(test)]
    pub fn families(&self) -> &[MetricFamily] {
        &self.families
    }

    /// Encodes the families that have a series.
    pub fn encode(mut self) -> Result<String, prometheus::Error> {
        self.families.retain(|family| !family.get_metric().is_empty());
        TextEncoder::new().encode_to_string(&self.families)
    }
}

/// Adds families about the same items to an [`Exposition`]. Names are given without the namespace.
pub struct FamilyGroup<'a, T> {
    families: &'a mut Vec<MetricFamily>,
    items: Vec<(Labels, T)>,
}

impl<T> FamilyGroup<'_, T> {
    pub fn gauge<V: SampleValue>(&mut self, name: &str, help: &str, value: impl Fn(&T) -> V) {
        let series = self.series(value, gauge);
        self.push(name, help, MetricType::GAUGE, series);
    }

    pub fn counter<V: SampleValue>(&mut self, name: &str, help: &str, value: impl Fn(&T) -> V) {
        let series = self.series(value, counter);
        self.push(name, help, MetricType::COUNTER, series);
    }

    /// Adds a gauge that is always 1 and carries an item's text properties as further labels.
    pub fn info(&mut self, name: &str, help: &str, properties: impl Fn(&T) -> Labels) {
        let series = (self.items.iter())
            .map(|(labels, item)| gauge([labels.clone(), properties(item)].concat(), 1.0))
            .collect();
        self.push(name, help, MetricType::GAUGE, series);
    }

    /// Adds a gauge with a `state` label. It is 1 for an item's current state and 0 for all others.
    pub fn state_set<S>(&mut self, name: &str, help: &str, state: impl Fn(&T) -> Option<S>)
    where
        S: PartialSchema + DeserializeOwned + PartialEq,
    {
        let states = variants::<S>();
        let mut series = Vec::new();
        for (labels, item) in &self.items {
            let Some(current) = state(item) else { continue };
            series.extend(states.iter().map(|(candidate, label)| {
                let labels = [labels.clone(), vec![("state", label.clone())]].concat();
                gauge(labels, f64::from(*candidate == current))
            }));
        }
        self.push(name, help, MetricType::GAUGE, series);
    }

    fn series<V: SampleValue>(
        &self,
        value: impl Fn(&T) -> V,
        build: fn(Labels, f64) -> Metric,
    ) -> Vec<Metric> {
        (self.items.iter())
            .filter_map(|(labels, item)| {
                value(item)
                    .into_sample()
                    .map(|sample| build(labels.clone(), sample))
            })
            .collect()
    }

    fn push(&mut self, name: &str, help: &str, kind: MetricType, series: Vec<Metric>) {
        let mut family = MetricFamily::default();
        family.set_name(format!("{NAMESPACE}_{name}"));
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(series);
        self.families.push(family);
    }
}

fn gauge(labels: Labels, value: f64) -> Metric {
    let (mut metric, mut gauge) = (labelled(labels), Gauge::default());
    gauge.set_value(value);
    metric.set_gauge(gauge);
    metric
}

fn counter(labels: Labels, value: f64) -> Metric {
    let (mut metric, mut counter) = (labelled(labels), Counter::default());
    counter.set_value(value);
    metric.set_counter(counter);
    metric
}

fn labelled(labels: Labels) -> Metric {
    let pairs = labels.into_iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value);
        pair
    });
    Metric::from_label(pairs.collect())
}
