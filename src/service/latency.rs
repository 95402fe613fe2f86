//! Latency histograms, and those of object reads and writes by mode.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeLabelSet, MetricEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};

use nomad_core::group::{RetrievalMode, StorageMode};

/// A lock-free latency histogram. The one in `prometheus_client` takes a lock for each observation.
#[derive(Debug, Default)]
pub struct LatencyHistogram {
    sum_us: AtomicU64,
    /// The first bucket ends at [`LatencyHistogram::FIRST_US`], and each further bound is twice the
    /// last. The final bucket is unbounded.
    buckets: [AtomicU64; Self::BUCKETS + 1],
}

impl LatencyHistogram {
    const FIRST_US: u64 = 50;
    const BUCKETS: usize = 18;

    /// Records a duration in microseconds.
    pub fn observe(&self, us: u64) {
        self.sum_us.fetch_add(us, Relaxed);
        let index = Self::bounds_us().take_while(|&bound| us > bound).count();
        if let Some(bucket) = self.buckets.get(index) {
            bucket.fetch_add(1, Relaxed);
        }
    }

    /// Adds all observations of another histogram.
    pub fn add(&mut self, others: &Self) {
        *self.sum_us.get_mut() += others.sum_us.load(Relaxed);
        for (own, other) in self.buckets.iter_mut().zip(&others.buckets) {
            *own.get_mut() += other.load(Relaxed);
        }
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    /// Returns the upper bounds of all buckets but the last.
    pub fn bounds_us() -> impl Iterator<Item = u64> {
        (0..Self::BUCKETS).map(|exponent| Self::FIRST_US << exponent)
    }

    /// Encodes the histogram, in seconds.
    pub fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let bound = |index| match index {
            Self::BUCKETS => f64::INFINITY,
            exponent => (Self::FIRST_US << exponent) as f64 / 1e6,
        };
        let counts = self.buckets.iter().map(|bucket| bucket.load(Relaxed));
        let buckets: Vec<(f64, u64)> =
            counts.enumerate().map(|(index, count)| (bound(index), count)).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = self.sum_us.load(Relaxed) as f64 / 1e6;
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, EncodeLabelSet)]
struct OperationLabels {
    operation: &'static str,
    mode: &'static str,
}

/// The latencies of object reads and writes, including failed ones.
#[derive(Debug, Default)]
pub struct OperationLatencies {
    reads: [LatencyHistogram; 3],
    writes: [LatencyHistogram; 2],
}

impl OperationLatencies {
    const READS: [RetrievalMode; 3] =
        [RetrievalMode::Fast, RetrievalMode::Safe, RetrievalMode::Parallel];
    const WRITES: [StorageMode; 2] = [StorageMode::Fast, StorageMode::Safe];

    /// Records the duration of a read.
    pub fn on_read(&self, mode: RetrievalMode, us: u64) {
        let of_mode = Self::READS.iter().zip(&self.reads).find(|(of, _)| **of == mode);
        if let Some((_, histogram)) = of_mode {
            histogram.observe(us);
        }
    }

    /// Records the duration of a write.
    pub fn on_write(&self, mode: StorageMode, us: u64) {
        let of_mode = Self::WRITES.iter().zip(&self.writes).find(|(of, _)| **of == mode);
        if let Some((_, histogram)) = of_mode {
            histogram.observe(us);
        }
    }

    /// Returns the number of all reads and writes in each bucket.
    pub fn counts(&self) -> Vec<u64> {
        let mut all = LatencyHistogram::default();
        self.reads.iter().chain(&self.writes).for_each(|histogram| all.add(histogram));
        all.buckets.map(AtomicU64::into_inner).into()
    }

    /// Encodes one histogram per operation and mode.
    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let (name, help) =
            ("operation_duration", "Latency of object reads and writes, by operation and mode.");
        let unit = Some(&Unit::Seconds);
        let mut histograms = encoder.encode_descriptor(name, help, unit, MetricType::Histogram)?;
        let reads = Self::READS.iter().map(|mode| ("read", mode.as_str())).zip(&self.reads);
        let writes = Self::WRITES.iter().map(|mode| ("write", mode.as_str())).zip(&self.writes);
        for ((operation, mode), histogram) in reads.chain(writes) {
            histogram.encode(histograms.encode_family(&OperationLabels { operation, mode })?)?;
        }
        Ok(())
    }
}
