//! The JSON form of an operation in a batch, a pipeline or a transaction.
//!
//! Edits and transactions refuse unknown fields, since a misspelt bound or condition must not be ignored.

use std::sync::LazyLock;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::object_json::{NewObject, RestObject};
#[cfg(test)]
use crate::rest::parsing::near::NearCondition;
use crate::{
    batch::{self, Item, WarnedItem},
    edit::{self, EditRequest},
    error::ApiError,
    filter,
    rest::{
        parsing::{coordinates::POINT_FIELDS, fields::json_fields, json::JsonFields},
        spatial::positions::{MOVE_FIELDS, NewMove},
    },
    transaction,
};
use nomad_core::{
    filter::Filter,
    model::{
        change::Condition,
        edit::ValueEdit,
        near::Near,
        object::{ObjectId, Version},
        time::UnixMs,
        truncate::truncate,
    },
    write::{ExpiryChange, Op, Requirements, Write},
};
#[cfg(test)]
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        AllOfBuilder, ObjectBuilder, Ref, RefOr,
        schema::{Schema, Type},
    },
};

pub const WANTED: &str = r#"{"put":{"id":..,"value":..}}, {"get":{"id":..}}, or likewise delete, deleteIf, increment, patch, touch, move or heartbeat"#;

/// Maximum characters of a parser's message, which may quote the body.
const REASON_CHARS_MAX: usize = 200;

/// One operation.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum NewOperation<'a> {
    /// Creates or replaces an object. With `version` only that version is replaced.
    #[serde(borrow)]
    #[cfg_attr(test, schema(value_type = NewPut))]
    Put(JsonFields<'a>),
    /// Reads an object.
    #[cfg_attr(test, schema(value_type = NamedObject))]
    Get(JsonFields<'a>),
    /// Deletes an object. With `version` only that version is deleted.
    #[cfg_attr(test, schema(value_type = OldObject))]
    Delete(JsonFields<'a>),
    /// Adds to an integer.
    #[cfg_attr(test, schema(value_type = BatchIncrement))]
    Increment(JsonFields<'a>),
    /// Applies a JSON merge patch.
    #[cfg_attr(test, schema(value_type = BatchPatch))]
    Patch(&'a RawValue),
    /// Sets or removes an object's expiry.
    #[cfg_attr(test, schema(value_type = BatchTouch))]
    Touch(JsonFields<'a>),
    /// Moves an object. The `version` in its result is that of the position.
    #[cfg_attr(test, schema(value_type = BatchMove))]
    Move(JsonFields<'a>),
    /// Reports that an object's device is alive. It counts as a move, and leaves the position alone.
    #[cfg_attr(test, schema(value_type = BatchHeartbeat))]
    Heartbeat(JsonFields<'a>),
    /// Deletes an object that meets the conditions in `if` and `near`.
    #[serde(rename = "deleteIf")]
    #[cfg_attr(test, schema(value_type = ConditionalDelete))]
    DeleteIf(JsonFields<'a>),
}

/// The fields of a position that only a response sets.
const READ_ONLY_FIELDS: [&str; 3] = ["positionVersion", "positionTime", "positionLive"];

/// The fields of a put: those of an object that was read, and `create`.
static PUT_FIELDS: LazyLock<Vec<&str>> =
    LazyLock::new(|| [NewObject::NAMES, &READ_ONLY_FIELDS, &["create"]].concat());

static BATCH_MOVE_FIELDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let names = MOVE_FIELDS.iter().filter(|name| !READ_ONLY_FIELDS.contains(name));
    names.chain(MoveOptions::NAMES).copied().collect()
});

impl NewOperation<'_> {
    pub fn check_and_read(&self) -> Result<WarnedItem, ApiError> {
        let mut warnings = Vec::new();
        if let Self::Get(json_fields) | Self::Put(json_fields) | Self::Delete(json_fields) = self
            && let Some(name) = json_fields.given_condition()
        {
            let detail = format!(
                "in a batch, only deleteIf, increment, patch and touch take {name}; use one of those, or a transaction"
            );
            return Err(ApiError::invalid(name, detail));
        }
        let write = match self {
            Self::Get(json_fields) => {
                let warnings = json_fields.check_names(NamedObject::NAMES)?;
                return Ok((
                    (NamedObject::read(json_fields)?.id, Op::Get(Condition::Any)),
                    warnings,
                ));
            }
            Self::Put(json_fields) => {
                warnings = json_fields.check_names(&PUT_FIELDS)?;
                if let Some(point) = json_fields.object("position")? {
                    warnings.extend(point.check_names(&POINT_FIELDS)?);
                }
                NewPut::read(json_fields)?.into_write()
            }
            Self::Delete(json_fields) => {
                warnings = json_fields.check_names(OldObject::NAMES)?;
                OldObject::read(json_fields)?.into_write()
            }
            Self::DeleteIf(json_fields) => {
                json_fields.refuse_unknown(ConditionalDelete::NAMES)?;
                let ConditionalDelete { id, filter, near, version } =
                    ConditionalDelete::read(json_fields)?;
                let required = match (filter, near) {
                    (None, None) => filter::value_condition("if", "")?.into(),
                    (filter, near) => Requirements { filter, near },
                };
                Ok(batch::requiring(batch::delete(id, version), required))
            }
            Self::Increment(json_fields) => {
                json_fields.refuse_unknown(BatchIncrement::NAMES)?;
                BatchIncrement::read(json_fields)?.into_write()
            }
            Self::Patch(text) => {
                let json_fields = JsonFields::read(text.get().as_bytes())?;
                json_fields.refuse_unknown(BatchPatch::NAMES)?;
                BatchPatch::read(&json_fields)?.into_write()
            }
            Self::Touch(json_fields) => {
                json_fields.refuse_unknown(BatchTouch::NAMES)?;
                BatchTouch::read(json_fields)?.into_write()
            }
            Self::Move(json_fields) => {
                json_fields.refuse_unknown(&BATCH_MOVE_FIELDS)?;
                BatchMove::read(json_fields)
            }
            Self::Heartbeat(json_fields) => {
                json_fields.refuse_unknown(BatchHeartbeat::NAMES)?;
                let BatchHeartbeat { id, recorded_at, patch, upsert, ttl } =
                    BatchHeartbeat::read(json_fields)?;
                let write = Write::heartbeat(
                    recorded_at,
                    patch,
                    ExpiryChange::from_secs(ttl),
                    upsert == Some(true),
                );
                Ok((id, write.into()))
            }
        };
        Ok((write?, warnings))
    }
}

/// One operation of a transaction.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum TransactionOperation<'a> {
    /// Reads an object.
    #[serde(borrow)]
    #[cfg_attr(test, schema(value_type = TransactionRead))]
    Get(JsonFields<'a>),
    /// Only checks a condition.
    #[cfg_attr(test, schema(value_type = TransactionRead))]
    Check(JsonFields<'a>),
    /// Creates or replaces an object.
    #[cfg_attr(test, schema(value_type = TransactionPut))]
    Put(JsonFields<'a>),
    /// Deletes an object. Without a condition, it may be absent.
    #[cfg_attr(test, schema(value_type = TransactionDelete))]
    Delete(JsonFields<'a>),
    /// Adds to an integer.
    #[cfg_attr(test, schema(value_type = TransactionIncrement))]
    Increment(JsonFields<'a>),
    /// Applies a JSON merge patch.
    #[cfg_attr(test, schema(value_type = TransactionPatch))]
    Patch(&'a RawValue),
    /// Sets or removes an object's expiry.
    #[cfg_attr(test, schema(value_type = TransactionTouch))]
    Touch(JsonFields<'a>),
    /// Moves an object, and gives it a new version. It takes no `recordedAt` and no condition: put a check before it.
    #[cfg_attr(test, schema(value_type = BatchMove))]
    Move(JsonFields<'a>),
}

pub fn read_in_transaction(text: &RawValue) -> Result<Item, ApiError> {
    let operation = serde_json::from_str(text.get()).map_err(|error| {
        let advice = "Send {\"get\":{\"id\":..}}, or likewise check, put, delete, increment, patch, \
                      touch or move";
        malformed(&error, advice)
    })?;
    let read = |object: ReadObject, operation: fn(Condition) -> Op| {
        Ok((object.id, operation(transaction::version_condition(object.version))))
    };
    match operation {
        TransactionOperation::Get(json_fields) => {
            TransactionRead::read(&json_fields)?.into_item(|it| read(it, Op::Get))
        }
        TransactionOperation::Check(json_fields) => {
            TransactionRead::read(&json_fields)?.into_item(|it| read(it, Op::Check))
        }
        TransactionOperation::Put(json_fields) => {
            if let Some(point) = json_fields.object("position")? {
                point.refuse_unknown(&POINT_FIELDS)?;
            }
            TransactionPut::read(&json_fields)?.into_item(|it| it.into_write())
        }
        TransactionOperation::Delete(json_fields) => {
            TransactionDelete::read(&json_fields)?.into_item(|it| it.into_write())
        }
        TransactionOperation::Increment(json_fields) => {
            TransactionIncrement::read(&json_fields)?.into_item(|it| it.into_write())
        }
        TransactionOperation::Patch(text) => {
            TransactionPatch::read(&JsonFields::read(text.get().as_bytes())?)?
                .into_item(|it| it.into_write())
        }
        TransactionOperation::Touch(json_fields) => {
            TransactionTouch::read(&json_fields)?.into_item(|it| it.into_write())
        }
        TransactionOperation::Move(json_fields) => {
            json_fields.refuse_unknown(&BATCH_MOVE_FIELDS)?;
            BatchMove::read(&json_fields)
        }
    }
}

pub fn malformed(error: &serde_json::Error, advice: &str) -> ApiError {
    let reason = error.to_string();
    ApiError::invalid("body", format!("{}. {advice}", truncate(&reason, REASON_CHARS_MAX)))
}

impl JsonFields<'_> {
    /// Returns the name of a condition on the value or the position, if there is one, even an invalid one.
    fn given_condition(&self) -> Option<&'static str> {
        match (self.string("if"), self.near("near")) {
            (Ok(None), Ok(None)) => None,
            (Ok(None), _) => Some("near"),
            _ => Some("if"),
        }
    }

    fn value_condition(&self, name: &'static str) -> Result<Option<Filter>, ApiError> {
        self.string(name)?.map(|text| filter::value_condition(name, &text)).transpose()
    }

    /// Unlike in an object, 0 differs from absent.
    fn expiry(&self, name: &'static str) -> Result<Option<u64>, ApiError> {
        self.integer(name)?.map(|_| self.unsigned(name)).transpose()
    }
}

json_fields! {
    /// An increment in a batch. Its integers may also be given as strings of digits.
    pub struct BatchIncrement {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// The amount to add, which may be negative; default 1.
        "by" => by: Option<i64> = signed,
        /// A JSON Pointer (RFC 6901) to the field to change; absent = the whole value.
        "pointer" => pointer: Option<String> = string,
        /// Refuse a result below this.
        "min" => min: Option<i64> = signed,
        /// Refuse a result above this.
        "max" => max: Option<i64> = signed,
        /// Stop at `min` or `max`, instead of refusing the result; default false.
        "clamp" => clamp: Option<bool> = flag,
        /// Do not create the object; default false.
        "mustExist" => must_exist: Option<bool> = flag,
        /// Change only this version.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
        /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
        "ttl" => ttl: Option<u64> = expiry,
        /// Change the object only if its value meets this condition, as in `where`. That needs the grant `read`.
        #[cfg_attr(test, schema(value_type = Option<String>, min_length = 1, max_length = 4096))]
        "if" => filter: Option<Filter> = value_condition,
        /// Only if the object is near another object or a point. That needs the grant `read` or `position` on both.
        #[cfg_attr(test, schema(value_type = Option<NearCondition>))]
        "near" => near: Option<Box<Near>> = near,
    }
}

impl BatchIncrement {
    fn into_write(self) -> Result<Item, ApiError> {
        let Self { id, by, pointer, min, max, clamp, must_exist, version, ttl, filter, near } =
            self;
        let value = edit::increment(by, pointer, min, max, clamp == Some(true));
        let (must_exist, required) = (must_exist == Some(true), Requirements { filter, near });
        EditRequest { id, value, ttl, version, must_exist, required }.into_item()
    }
}

json_fields! {
    /// A merge patch in a batch.
    pub struct BatchPatch {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// The JSON merge patch (RFC 7396) itself, not in base64.
        #[cfg_attr(test, schema(value_type = serde_json::Value))]
        "patch" => patch: Bytes = required_patch,
        /// Change only this version.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
        /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
        "ttl" => ttl: Option<u64> = expiry,
        /// Change the object only if its value meets this condition, as in `where`. That needs the grant `read`.
        #[cfg_attr(test, schema(value_type = Option<String>, min_length = 1, max_length = 4096))]
        "if" => filter: Option<Filter> = value_condition,
        /// Only if the object is near another object or a point. That needs the grant `read` or `position` on both.
        #[cfg_attr(test, schema(value_type = Option<NearCondition>))]
        "near" => near: Option<Box<Near>> = near,
    }
}

impl BatchPatch {
    fn into_write(self) -> Result<Item, ApiError> {
        let Self { id, patch, version, ttl, filter, near } = self;
        let (value, required) = (ValueEdit::Patch(patch), Requirements { filter, near });
        EditRequest { id, value, ttl, version, must_exist: false, required }.into_item()
    }
}

json_fields! {
    /// A touch in a batch.
    pub struct BatchTouch {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// The new expiry time, in Unix seconds; 0 = never.
        #[cfg_attr(test, schema(value_type = u64))]
        "ttl" => ttl: Option<u64> = expiry,
        /// Change only this version.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
        /// Change the object only if its value meets this condition, as in `where`. That needs the grant `read`.
        #[cfg_attr(test, schema(value_type = Option<String>, min_length = 1, max_length = 4096))]
        "if" => filter: Option<Filter> = value_condition,
        /// Only if the object is near another object or a point. That needs the grant `read` or `position` on both.
        #[cfg_attr(test, schema(value_type = Option<NearCondition>))]
        "near" => near: Option<Box<Near>> = near,
    }
}

impl BatchTouch {
    fn into_write(self) -> Result<Item, ApiError> {
        let Self { id, ttl, version, filter, near } = self;
        let required = Requirements { filter, near };
        EditRequest { id, value: ValueEdit::Keep, ttl, version, must_exist: false, required }
            .into_item()
    }
}

json_fields! {
    /// What a move in a batch has in place of headers and query parameters.
    pub struct MoveOptions {
        /// Create a missing object, with an empty value; default false. That needs the grant `write`.
        "upsert" => upsert: Option<bool> = flag,
        /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged. It makes the move a safe write.
        "ttl" => ttl: Option<u64> = expiry,
    }
}

json_fields! {
    /// A heartbeat in a batch.
    pub struct BatchHeartbeat {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// When the device has made the report, as in a single heartbeat.
        #[cfg_attr(test, schema(value_type = Option<u64>))]
        "recordedAt" => recorded_at: Option<UnixMs> = instant,
        /// A JSON merge patch (RFC 7396) of the value, not in base64.
        #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
        "patch" => patch: Option<Bytes> = merge_patch,
        /// Create a missing object; default false. That needs the grant `write`.
        "upsert" => upsert: Option<bool> = flag,
        /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
        "ttl" => ttl: Option<u64> = expiry,
    }
}

/// A move in a batch.
pub struct BatchMove;

impl BatchMove {
    fn read(json_fields: &JsonFields<'_>) -> Result<Item, ApiError> {
        let (moved, options) = (NewMove::read(json_fields)?, MoveOptions::read(json_fields)?);
        let (id, write) =
            moved.into_write(ExpiryChange::from_secs(options.ttl), options.upsert == Some(true));
        Ok((id, write.into()))
    }
}

#[cfg(test)]
impl PartialSchema for BatchMove {
    fn schema() -> RefOr<Schema> {
        let [moved, options] = [NewMove::name(), MoveOptions::name()].map(Ref::from_schema_name);
        AllOfBuilder::new().item(moved).item(options).into()
    }
}

#[cfg(test)]
impl ToSchema for BatchMove {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((MoveOptions::name().into(), MoveOptions::schema()));
    }
}

/// An object to store, with the `create` flag.
pub struct NewPut {
    object: NewObject,
    create: bool,
}

impl NewPut {
    fn read(json_fields: &JsonFields<'_>) -> Result<Self, ApiError> {
        Ok(Self {
            object: NewObject::read(json_fields)?,
            create: json_fields.flag("create")? == Some(true),
        })
    }

    fn into_write(self) -> Result<Item, ApiError> {
        let RestObject { id, content, version } = self.object.into();
        batch::put(id, content, version, self.create)
    }
}

#[cfg(test)]
impl PartialSchema for NewPut {
    fn schema() -> RefOr<Schema> {
        let create = ObjectBuilder::new()
            .schema_type(Type::Boolean)
            .description(Some("Store the object only if it does not exist; default false"));
        let more = ObjectBuilder::new().property("create", create);
        AllOfBuilder::new().item(Ref::from_schema_name("NewObject")).item(more).into()
    }
}

#[cfg(test)]
impl ToSchema for NewPut {}

json_fields! {
    /// An object to read.
    pub struct NamedObject {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
    }
}

json_fields! {
    /// An object to delete.
    pub struct OldObject {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// Delete only this version.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
    }
}

impl OldObject {
    fn into_write(self) -> Result<Item, ApiError> {
        Ok(batch::delete(self.id, self.version))
    }
}

json_fields! {
    /// An object to delete if its value or its position meets a condition.
    pub struct ConditionalDelete {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// The condition, as in `where`. It needs the grant `read`, and may be absent if there is `near`.
        #[cfg_attr(test, schema(value_type = Option<String>, min_length = 1, max_length = 4096))]
        "if" => filter: Option<Filter> = value_condition,
        /// Only if the object is near another object or a point. That needs the grant `read` or `position` on both.
        #[cfg_attr(test, schema(value_type = Option<NearCondition>))]
        "near" => near: Option<Box<Near>> = near,
        /// Delete only this version.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
    }
}

json_fields! {
    /// Conditions on an object's existence, value and position.
    pub struct Existence {
        /// Commit only if the object's value meets this condition, as in `where`. That needs the grant `read`.
        #[cfg_attr(test, schema(value_type = Option<String>, min_length = 1, max_length = 4096))]
        "if" => filter: Option<Filter> = value_condition,
        /// Only if the object is near another object or a point. That needs the grant `read` or `position` on both.
        #[cfg_attr(test, schema(value_type = Option<NearCondition>))]
        "near" => near: Option<Box<Near>> = near,
        /// Commit only if the object exists; default false.
        "mustExist" => must_exist: Option<bool> = flag,
        /// Commit only if the object does not exist; default false.
        "mustNotExist" => must_not_exist: Option<bool> = flag,
    }
}

json_fields! {
    /// An object to read or to check.
    pub struct ReadObject {
        /// The object's id.
        #[cfg_attr(test, schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = id,
        /// Commit only if the object has this version.
        #[cfg_attr(test, schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$"))]
        "version" => version: Option<Version> = version,
    }
}

/// Defines each operation of a transaction as another one with the fields of [`Existence`].
macro_rules! with_existence {
    ($($name:ident: $base:ty, $names:expr;)+) => {$(
        pub struct $name($base, Existence);

        impl $name {
            fn read(json_fields: &JsonFields<'_>) -> Result<Self, ApiError> {
                let more = Existence::NAMES.iter().filter(|name| !$names.contains(name));
                json_fields.refuse_unknown(&Vec::from_iter($names.iter().chain(more).copied()))?;
                Ok(Self(<$base>::read(json_fields)?, Existence::read(json_fields)?))
            }

            fn into_item(
                self,
                convert: impl FnOnce($base) -> Result<Item, ApiError>,
            ) -> Result<Item, ApiError> {
                let Self(operation, Existence { filter, near, must_exist, must_not_exist }) = self;
                let item = batch::requiring(convert(operation)?, Requirements { filter, near });
                transaction::with_existence(item, must_exist == Some(true), must_not_exist == Some(true))
            }
        }

        #[cfg(test)]
        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                let [base, existence] = [<$base>::name(), Existence::name()].map(Ref::from_schema_name);
                AllOfBuilder::new().item(base).item(existence).into()
            }
        }

        #[cfg(test)]
        impl ToSchema for $name {
            fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
                schemas.push((<$base>::name().into(), <$base>::schema()));
                schemas.push((Existence::name().into(), Existence::schema()));
            }
        }
    )+};
}

with_existence! {
    TransactionRead: ReadObject, ReadObject::NAMES;
    TransactionPut: NewPut, PUT_FIELDS;
    TransactionDelete: OldObject, OldObject::NAMES;
    TransactionIncrement: BatchIncrement, BatchIncrement::NAMES;
    TransactionPatch: BatchPatch, BatchPatch::NAMES;
    TransactionTouch: BatchTouch, BatchTouch::NAMES;
}
