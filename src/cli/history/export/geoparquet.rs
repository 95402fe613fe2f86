//! Writes positions as GeoParquet 1.1, one row group at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    sync::Arc,
};

use bytes::Bytes;
use parquet::{
    basic::{Compression, Encoding, LogicalType, Repetition, TimeUnit, Type as Physical},
    data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int64Type},
    errors::{ParquetError, Result},
    file::{
        metadata::KeyValue,
        properties::{EnabledStatistics, WriterProperties},
        writer::{SerializedFileWriter, SerializedRowGroupWriter},
    },
    schema::types::Type,
};
use serde_json::{Map, Value, json};

use super::tracks::TrackPage;
use nomad_client::operator::HistoryPosition;
use nomad_core::world::Geometry;

/// A row group ends at this many rows, or at this size of its ids and payloads.
const GROUP_LEN_MAX: usize = 131_072;
const GROUP_BYTES_MAX: usize = 32 << 20;
const GEOMETRY: &str = "geometry";

/// The kinds of values that a field has had.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    number: bool,
    truth_value: bool,
    text: bool,
}

/// Infers the types of the fields' columns.
#[derive(Debug)]
pub(super) struct FieldTypes {
    fields: BTreeMap<String, Seen>,
    /// The fields that positions have had, but that have no column.
    pub omitted: BTreeSet<String>,
}

impl FieldTypes {
    pub fn new(names: &[String]) -> Self {
        let fields = names.iter().map(|name| (name.clone(), Seen::default())).collect();
        Self { fields, omitted: BTreeSet::new() }
    }

    pub fn observe(&mut self, positions: &[HistoryPosition]) {
        for (name, value) in
            positions.iter().filter_map(|it| it.fields.as_ref()?.as_object()).flatten()
        {
            match self.fields.get_mut(name) {
                Some(seen) => {
                    seen.number |= value.is_number();
                    seen.truth_value |= value.is_boolean();
                    seen.text |= value.is_string();
                }
                None => drop(self.omitted.insert(name.clone())),
            }
        }
    }

    pub fn mixed(&self) -> impl Iterator<Item = &String> {
        self.fields
            .iter()
            .filter(|(_, seen)| seen.number && seen.truth_value && !seen.text)
            .map(|(name, _)| name)
    }
}

/// A column's part of a row group.
struct Column<T: DataType> {
    values: Vec<T::T>,
    /// For each row, 1 if it has a value and 0 for null. A required column ignores them.
    levels: Vec<i16>,
}

impl<T: DataType> Column<T> {
    fn new() -> Self {
        Self { values: Vec::new(), levels: Vec::new() }
    }

    fn push(&mut self, value: Option<T::T>) {
        self.levels.push(value.is_some().into());
        self.values.extend(value);
    }

    /// Writes the group's next column, and becomes empty.
    fn drain<W: Write + Send>(
        &mut self,
        group: &mut SerializedRowGroupWriter<'_, W>,
    ) -> Result<()> {
        let missing = || ParquetError::General("the schema lacks a column".to_owned());
        let mut column = group.next_column()?.ok_or_else(missing)?;
        column.typed::<T>().write_batch(&self.values, Some(&self.levels), None)?;
        self.values.clear();
        self.levels.clear();
        column.close()
    }
}

enum FieldColumn {
    Numbers(Column<DoubleType>),
    TruthValues(Column<BoolType>),
    /// With the JSON of any other values.
    Texts(Column<ByteArrayType>),
}

pub(super) struct GeoParquetWriter<W: Write + Send> {
    file: SerializedFileWriter<W>,
    geometry: Geometry,
    /// The least `x` and `y`, and then the greatest.
    bbox: Option<[f64; 4]>,
    group_bytes: usize,
    ids: Column<ByteArrayType>,
    times: Column<Int64Type>,
    points: Column<ByteArrayType>,
    heights: Column<DoubleType>,
    details: Column<ByteArrayType>,
    fields: BTreeMap<String, FieldColumn>,
}

impl<W: Write + Send> GeoParquetWriter<W> {
    pub fn new(into: W, geometry: Geometry, types: &FieldTypes) -> Result<Self> {
        let column = |seen: &Seen| match seen.truth_value && !seen.number {
            _ if seen.text => FieldColumn::Texts(Column::new()),
            true => FieldColumn::TruthValues(Column::new()),
            false => FieldColumn::Numbers(Column::new()),
        };
        let fields = types.fields.iter().map(|(name, seen)| (name.clone(), column(seen))).collect();
        // The indexes of pages would stay in memory until the end.
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true)
            .set_column_dictionary_enabled("time".into(), false)
            .set_column_encoding("time".into(), Encoding::DELTA_BINARY_PACKED)
            .set_column_dictionary_enabled(GEOMETRY.into(), false)
            .set_column_statistics_enabled(GEOMETRY.into(), EnabledStatistics::None)
            .build();
        Ok(Self {
            file: SerializedFileWriter::new(into, schema(&fields)?, Arc::new(properties))?,
            geometry,
            bbox: None,
            group_bytes: 0,
            ids: Column::new(),
            times: Column::new(),
            points: Column::new(),
            heights: Column::new(),
            details: Column::new(),
            fields,
        })
    }

    pub fn add(&mut self, page: &TrackPage) -> Result<()> {
        let id = ByteArray::from(Bytes::from(page.id.clone()));
        for position in &page.positions {
            let HistoryPosition { time, x, y, z, ref detail, ref fields } = *position;
            let [west, south, east, north] = self.bbox.unwrap_or([x, y, x, y]);
            self.bbox = Some([west.min(x), south.min(y), east.max(x), north.max(y)]);
            self.ids.push(Some(id.clone()));
            self.times.push(Some(time.cast_signed()));
            self.points.push(Some(wkb_point(x, y).into()));
            self.heights.push(z);
            self.details.push(detail.as_ref().map(|it| it.0.clone().into()));
            for (name, column) in &mut self.fields {
                let value = fields.as_ref().and_then(|fields| fields.get(name));
                let truth_value = value.and_then(Value::as_bool);
                match column {
                    FieldColumn::Numbers(column) => {
                        column.push(value.and_then(Value::as_f64).or(truth_value.map(f64::from)));
                    }
                    FieldColumn::TruthValues(column) => column.push(truth_value),
                    FieldColumn::Texts(column) => {
                        let text = value
                            .map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned));
                        column.push(text.map(|it| it.into_bytes().into()));
                    }
                }
            }
            self.group_bytes += page.id.len() + detail.as_ref().map_or(0, |it| it.0.len());
            if self.times.values.len() == GROUP_LEN_MAX || self.group_bytes >= GROUP_BYTES_MAX {
                self.write_group()?;
            }
        }
        Ok(())
    }

    fn write_group(&mut self) -> Result<()> {
        let mut group = self.file.next_row_group()?;
        self.ids.drain(&mut group)?;
        self.times.drain(&mut group)?;
        self.points.drain(&mut group)?;
        self.heights.drain(&mut group)?;
        self.details.drain(&mut group)?;
        for column in self.fields.values_mut() {
            match column {
                FieldColumn::Numbers(column) => column.drain(&mut group)?,
                FieldColumn::TruthValues(column) => column.drain(&mut group)?,
                FieldColumn::Texts(column) => column.drain(&mut group)?,
            }
        }
        self.group_bytes = 0;
        group.close().map(drop)
    }

    pub fn finish(mut self) -> Result<()> {
        if !self.times.values.is_empty() {
            self.write_group()?;
        }
        let mut column = Map::new();
        column.insert("encoding".to_owned(), json!("WKB"));
        column.insert("geometry_types".to_owned(), json!(["Point"]));
        column.extend(self.bbox.map(|bbox| ("bbox".to_owned(), json!(bbox))));
        // Without the member, the system is OGC:CRS84: longitude and latitude on WGS 84. Null means none.
        if self.geometry == Geometry::Plane {
            column.insert("crs".to_owned(), Value::Null);
        }
        let geo = json!({ "version": "1.1.0", "primary_column": GEOMETRY, "columns": { GEOMETRY: column } });
        self.file.append_key_value_metadata(KeyValue::new("geo".to_owned(), geo.to_string()));
        self.file.close().map(drop)
    }
}

fn schema(fields: &BTreeMap<String, FieldColumn>) -> Result<Arc<Type>> {
    let column = |name: &str, physical, repetition, logical| {
        let builder = Type::primitive_type_builder(name, physical);
        builder.with_repetition(repetition).with_logical_type(logical).build().map(Arc::new)
    };
    let utc_ms = LogicalType::timestamp(true, TimeUnit::MILLIS);
    let mut columns = vec![
        column("id", Physical::BYTE_ARRAY, Repetition::REQUIRED, Some(LogicalType::String))?,
        column("time", Physical::INT64, Repetition::REQUIRED, Some(utc_ms))?,
        column(GEOMETRY, Physical::BYTE_ARRAY, Repetition::REQUIRED, None)?,
        column("z", Physical::DOUBLE, Repetition::OPTIONAL, None)?,
        column("detail", Physical::BYTE_ARRAY, Repetition::OPTIONAL, None)?,
    ];
    for (name, field) in fields {
        // A rule refuses the other columns' names, and a colon in a name.
        let name = if name == GEOMETRY { "field:geometry" } else { name };
        let (physical, logical) = match field {
            FieldColumn::Numbers(_) => (Physical::DOUBLE, None),
            FieldColumn::TruthValues(_) => (Physical::BOOLEAN, None),
            FieldColumn::Texts(_) => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        };
        columns.push(column(name, physical, Repetition::OPTIONAL, logical)?);
    }
    Type::group_type_builder("position").with_fields(columns).build().map(Arc::new)
}

/// Returns a point in little-endian WKB: the byte order, the type, and the coordinates.
fn wkb_point(x: f64, y: f64) -> Vec<u8> {
    [&[1][..], &1_u32.to_le_bytes(), &x.to_le_bytes(), &y.to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use parquet::file::reader::{FileReader as _, SerializedFileReader};

    use super::*;

    #[test]
    fn row_groups_end_at_their_length_or_size() {
        let by_size = GROUP_BYTES_MAX / 1_024;
        for (id_bytes, group_len) in [(1, GROUP_LEN_MAX), (1_024, by_size)] {
            let positions = vec![HistoryPosition::default(); group_len + 1];
            let page = TrackPage { id: "a".repeat(id_bytes), positions, has_dropped: false };
            let mut bytes = Vec::new();
            let mut writer =
                GeoParquetWriter::new(&mut bytes, Geometry::Earth, &FieldTypes::new(&[])).unwrap();
            writer.add(&page).unwrap();
            writer.finish().unwrap();
            let reader = SerializedFileReader::new(Bytes::from(bytes)).unwrap();
            let lengths = reader.metadata().row_groups().iter().map(|it| it.num_rows() as usize);
            assert_eq!(Vec::from_iter(lengths), [group_len, 1]);
        }
    }
}
