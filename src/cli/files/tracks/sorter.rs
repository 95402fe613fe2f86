//! Sorts the rows of tracks by object and time: an external merge sort, in bounded memory.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    fs::File,
    io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use crate::files::record::Record;
use nomad_core::model::{position::Spot, time::UnixMs};

/// The size of the rows that are sorted in memory.
const RUN_BYTES_MAX: usize = 4 << 20;
/// The number of runs of one size that are merged into one of the next. That bounds the open files.
const FAN_IN: usize = 32;

/// A move of an object.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::files) struct TrackRow {
    pub id: String,
    pub time: u64,
    /// The number of the row, which orders those with the same time.
    number: u64,
    pub line: u64,
    pub x: f64,
    pub y: f64,
    pub z: Option<f64>,
    /// In base64.
    pub detail: Option<String>,
    /// In JSON.
    pub patch: Option<String>,
    pub expires: Option<u64>,
}

impl TrackRow {
    /// Returns the record itself unless it is a move.
    pub fn of(line: u64, record: Record) -> Result<Self, Box<Record>> {
        let Record {
            id,
            value,
            expires,
            spot: Some(Spot { at, z, detail }),
            recorded_at: Some(UnixMs(time)),
            ..
        } = record
        else {
            return Err(Box::new(record));
        };
        let detail = (!detail.is_empty()).then(|| STANDARD.encode(detail));
        let patch = String::from_utf8(value).ok().filter(|json| json != "{}");
        Ok(Self { id, time, number: 0, line, x: at.x, y: at.y, z, detail, patch, expires })
    }

    pub fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + self.id.len()
            + [&self.detail, &self.patch].into_iter().flatten().map(String::len).sum::<usize>()
    }
}

impl Ord for TrackRow {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id).then(self.time.cmp(&other.time)).then(self.number.cmp(&other.number))
    }
}

impl PartialOrd for TrackRow {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for TrackRow {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for TrackRow {}

type Rows = Box<dyn Iterator<Item = io::Result<TrackRow>>>;

pub(in crate::files) struct Sorter {
    run_bytes_max: usize,
    count: u64,
    rows: Vec<TrackRow>,
    size_bytes: usize,
    /// The sorted runs on disk, by the number of merges that have made them.
    levels: Vec<Vec<File>>,
}

impl Default for Sorter {
    fn default() -> Self {
        Self {
            run_bytes_max: RUN_BYTES_MAX,
            count: 0,
            rows: Vec::new(),
            size_bytes: 0,
            levels: Vec::new(),
        }
    }
}

impl Sorter {
    pub fn add(&mut self, row: TrackRow) -> io::Result<()> {
        self.count += 1;
        self.size_bytes += row.size_bytes();
        self.rows.push(TrackRow { number: self.count, ..row });
        if self.size_bytes < self.run_bytes_max {
            return Ok(());
        }
        self.size_bytes = 0;
        self.rows.sort_unstable();
        let mut run = write_run(self.rows.drain(..).map(Ok))?;
        for level in &mut self.levels {
            level.push(run);
            if level.len() < FAN_IN {
                return Ok(());
            }
            run = write_run(Merge::new(level.drain(..).map(read_run).collect())?)?;
        }
        self.levels.push(vec![run]);
        Ok(())
    }

    pub fn into_sorted(mut self) -> io::Result<impl Iterator<Item = io::Result<TrackRow>>> {
        self.rows.sort_unstable();
        let in_memory: Rows = Box::new(self.rows.into_iter().map(Ok));
        Merge::new(self.levels.into_iter().flatten().map(read_run).chain([in_memory]).collect())
    }
}

fn write_run(rows: impl Iterator<Item = io::Result<TrackRow>>) -> io::Result<File> {
    let mut file = BufWriter::new(tempfile::tempfile()?);
    for row in rows {
        serde_json::to_writer(&mut file, &row?)?;
        file.write_all(b"\n")?;
    }
    let mut file = file.into_inner()?;
    file.rewind()?;
    Ok(file)
}

fn read_run(file: File) -> Rows {
    Box::new(BufReader::new(file).lines().map(|line| Ok(serde_json::from_str(&line?)?)))
}

struct Merge {
    runs: Vec<Rows>,
    /// The next row of each run, with the run's index.
    heads: BinaryHeap<Reverse<(TrackRow, usize)>>,
}

impl Merge {
    fn new(runs: Vec<Rows>) -> io::Result<Self> {
        let mut merge = Self { runs, heads: BinaryHeap::new() };
        (0..merge.runs.len()).try_for_each(|index| merge.advance(index))?;
        Ok(merge)
    }

    fn advance(&mut self, index: usize) -> io::Result<()> {
        let next = self.runs.get_mut(index).and_then(Iterator::next).transpose()?;
        self.heads.extend(next.map(|row| Reverse((row, index))));
        Ok(())
    }
}

impl Iterator for Merge {
    type Item = io::Result<TrackRow>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse((row, index)) = self.heads.pop()?;
        Some(self.advance(index).map(|()| row))
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn rows_come_by_object_and_time_and_ties_in_order_through_several_levels() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut sorter = Sorter { run_bytes_max: 300, ..Sorter::default() };
        let mut expected = Vec::new();
        for line in 0..3 * (FAN_IN * FAN_IN) as u64 + 1 {
            let (id, time) = (format!("van:{}", rng.random_range(0..3)), rng.random_range(0..500));
            let x = rng.random_range(-180.0..180.0);
            expected.push((id.clone(), time, line, x));
            let patch = Some("{\n}".to_owned());
            sorter
                .add(TrackRow {
                    id,
                    time,
                    number: 0,
                    line,
                    x,
                    y: 0.0,
                    z: None,
                    detail: None,
                    patch,
                    expires: None,
                })
                .unwrap();
        }
        assert!(sorter.levels.len() == 3 && sorter.levels.iter().all(|it| it.len() < FAN_IN));
        expected.sort_by(|a, b| a.partial_cmp(b).unwrap());
        let sorted = sorter.into_sorted().unwrap().map(Result::unwrap);
        assert_eq!(Vec::from_iter(sorted.map(|it| (it.id, it.time, it.line, it.x))), expected);
    }
}
