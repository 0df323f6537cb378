//! The Iceberg type of each scalar, and which columns can take it.
//!
//! Invariant: a column's type changes only as Iceberg's format version 2 allows. Tables depend on these choices, so
//! they must never change.

use chronik_schemas::typed::ScalarType;
use iceberg::spec::{NestedFieldRef, PrimitiveType, Type};

const DECIMAL_DIGITS_MAX: u32 = 38;

/// The type of a new column.
pub fn column_type(scalar: ScalarType) -> PrimitiveType {
    match scalar {
        ScalarType::Boolean => PrimitiveType::Boolean,
        ScalarType::Int => PrimitiveType::Int,
        ScalarType::Long => PrimitiveType::Long,
        ScalarType::Float => PrimitiveType::Float,
        ScalarType::Double => PrimitiveType::Double,
        ScalarType::Decimal { precision, scale } => PrimitiveType::Decimal {
            precision: precision.into(),
            scale: scale.into(),
        },
        ScalarType::String => PrimitiveType::String,
        ScalarType::Bytes => PrimitiveType::Binary,
        ScalarType::Date | ScalarType::DateText => PrimitiveType::Date,
        // Microseconds since midnight. Spark refuses every query of a table that has a column of the type `time`.
        ScalarType::TimeOfDay => PrimitiveType::Long,
        ScalarType::LocalTimestamp => PrimitiveType::Timestamp,
        ScalarType::Timestamp | ScalarType::TimestampText => PrimitiveType::Timestamptz,
    }
}

/// The type that an existing column should have to take this scalar, or `None` if it cannot. Single values may still
/// not fit, such as a fraction in a column of integers.
pub fn widened_type(column: &PrimitiveType, scalar: ScalarType) -> Option<PrimitiveType> {
    use PrimitiveType::{Binary, Date, Decimal, Double, Float, Int, Long, String, Timestamptz};
    match (scalar, column) {
        (ScalarType::Long | ScalarType::Decimal { scale: 0, .. }, Int) => Some(Long),
        (ScalarType::Long | ScalarType::Double, Float) => Some(Double),
        (
            ScalarType::Decimal {
                precision: digits,
                scale: own_scale,
            },
            &Decimal { precision, scale },
        ) => {
            let needed = u32::from(digits - own_scale) + scale;
            let precision = precision.max(needed.min(DECIMAL_DIGITS_MAX));
            Some(Decimal { precision, scale })
        }
        (
            ScalarType::Int | ScalarType::Long | ScalarType::Float | ScalarType::Double,
            Int | Long | Float | Double,
        )
        | (ScalarType::Int | ScalarType::Long, Decimal { .. })
        | (ScalarType::Decimal { scale: 0, .. }, Long)
        | (
            ScalarType::String
            | ScalarType::Bytes
            | ScalarType::DateText
            | ScalarType::TimestampText,
            String | Binary,
        )
        | (ScalarType::TimeOfDay, PrimitiveType::Time)
        | (ScalarType::String, Date | Timestamptz) => Some(column.clone()),
        _ => (column_type(scalar) == *column).then(|| column.clone()),
    }
}

/// False for the types that only other engines create. It is also false if a nested field other than a map key is
/// required, because the writer may have to leave that field null.
pub fn is_writable_type(ty: &Type) -> bool {
    match ty {
        Type::Primitive(ty) => !matches!(
            ty,
            PrimitiveType::Uuid
                | PrimitiveType::Fixed(_)
                | PrimitiveType::TimestampNs
                | PrimitiveType::TimestamptzNs
        ),
        Type::Struct(_) | Type::List(_) => child_fields(ty).iter().all(|child| !child.required),
        Type::Map(map) => {
            let key = &map.key_field.field_type;
            key.is_primitive() && is_writable_type(key) && !map.value_field.required
        }
        Type::Variant(_) => false,
    }
}

pub fn child_fields(ty: &Type) -> Vec<&NestedFieldRef> {
    match ty {
        Type::Struct(ty) => ty.fields().iter().collect(),
        Type::List(ty) => vec![&ty.element_field],
        Type::Map(ty) => vec![&ty.key_field, &ty.value_field],
        Type::Primitive(_) | Type::Variant(_) => Vec::new(),
    }
}

/// The number of columns that Parquet has for the type.
pub fn leaf_count(ty: &Type) -> usize {
    let counts = child_fields(ty)
        .into_iter()
        .map(|child| leaf_count(&child.field_type));
    counts.sum::<usize>().max(1)
}

/// A short name for errors.
pub fn type_name(ty: &Type) -> String {
    match ty {
        Type::Primitive(ty) => ty.to_string(),
        Type::Struct(_) => "struct".to_owned(),
        Type::List(_) => "list".to_owned(),
        Type::Map(_) => "map".to_owned(),
        Type::Variant(_) => "variant".to_owned(),
    }
}
