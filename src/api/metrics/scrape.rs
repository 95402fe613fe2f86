//! Writes the values that a scrape reads.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

/// A part of the node that has metrics.
pub trait MetricSource: Send + Sync + 'static {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result;
}

pub struct Scrape<'a>(pub DescriptorEncoder<'a>);

/// The value of a gauge.
pub trait Level {
    fn to_f64(self) -> f64;
}

macro_rules! levels {
    ($($type:ty),+) => {$(
        impl Level for $type {
            fn to_f64(self) -> f64 {
                self as f64
            }
        }
    )+};
}
levels!(f64, u64, usize);

impl Scrape<'_> {
    /// Writes gauges, each given as name, help text and value.
    pub fn gauges<'a>(
        &mut self,
        rows: impl IntoIterator<Item = (&'a str, &'a str, impl Level)>,
    ) -> fmt::Result {
        rows.into_iter().try_for_each(|(name, help, value)| {
            ConstGauge::new(value.to_f64()).encode(self.0.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)
        })
    }

    /// Writes counters, each given as name, help text and value.
    pub fn counters<'a>(
        &mut self,
        rows: impl IntoIterator<Item = (&'a str, &'a str, u64)>,
    ) -> fmt::Result {
        rows.into_iter().try_for_each(|(name, help, value)| {
            ConstCounter::new(value).encode(self.0.encode_descriptor(
                name,
                help,
                None,
                MetricType::Counter,
            )?)
        })
    }

    /// Writes a counter or a gauge with a value for each set of labels.
    pub fn family(
        &mut self,
        (name, help, kind): (&str, &str, MetricType),
        rows: impl IntoIterator<Item = (impl EncodeLabelSet, u64)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, kind)?;
        rows.into_iter().try_for_each(|(labels, value)| match kind {
            MetricType::Counter => ConstCounter::new(value).encode(family.encode_family(&labels)?),
            _ => ConstGauge::new(value as f64).encode(family.encode_family(&labels)?),
        })
    }
}

pub(super) struct SourceCollector(pub Arc<dyn MetricSource>);

impl fmt::Debug for SourceCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceCollector")
    }
}

impl Collector for SourceCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.encode(&mut Scrape(encoder))
    }
}
