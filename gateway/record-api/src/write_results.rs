//! Turns the outcomes of a write's batches into a result for each record, and into the status of the response.
//!
//! Invariant: a record counts as written only if all its copies are.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use chronik_rest::error::ApiError;
use chronik_rest_types::{ProduceOutcome, ProducedRecord, RecordPosition};

use crate::batches::RecordPlacement;
use crate::metrics::RecordMetrics;
use crate::partial_failure::unknown_outcome_error;
use crate::writer::BatchWriteOutcome;

pub fn record_results(
    placements: &[RecordPlacement],
    outcomes: &BTreeMap<i32, BatchWriteOutcome>,
    metrics: &RecordMetrics,
) -> Vec<ProducedRecord> {
    let result = |placement: &RecordPlacement| {
        let (mut written, mut failure) = (Vec::new(), None);
        for &(partition, delta) in &placement.positions {
            match &outcomes[&partition] {
                BatchWriteOutcome::Written(base_offset) => written.push(RecordPosition {
                    partition,
                    offset: base_offset + i64::from(delta),
                }),
                BatchWriteOutcome::Retriable(why) | BatchWriteOutcome::Refused(why) => {
                    failure.get_or_insert((partition, ProduceOutcome::Refused, why));
                }
                BatchWriteOutcome::Unknown(why) => {
                    metrics.unknown_outcomes.inc();
                    failure = Some((partition, ProduceOutcome::Unknown, why));
                }
            }
        }
        metrics.produced.inc_by(written.len() as u64);
        let (partition, outcome, offset, error) = match failure {
            Some((partition, outcome, why)) => (partition, outcome, None, Some(why.clone())),
            None => {
                let first = written.remove(0);
                (
                    first.partition,
                    ProduceOutcome::Written,
                    Some(first.offset),
                    None,
                )
            }
        };
        ProducedRecord {
            partition,
            outcome: outcome.into(),
            offset,
            error,
            also_written: written,
            key_not_found: placement.key_not_found,
        }
    };
    placements.iter().map(result).collect()
}

/// `None` if all batches are written. Clients repeat a request after 400 or 503, so these need that none is.
pub fn write_failure(outcomes: &BTreeMap<i32, BatchWriteOutcome>) -> Option<ApiError> {
    let (mut has_written, mut refused, mut retriable) = (false, None, None);
    for (partition, outcome) in outcomes {
        match outcome {
            BatchWriteOutcome::Written(_) => has_written = true,
            BatchWriteOutcome::Refused(why) => refused = refused.or(Some((partition, why))),
            BatchWriteOutcome::Retriable(why) => retriable = retriable.or(Some((partition, why))),
            BatchWriteOutcome::Unknown(why) => {
                return Some(unknown_outcome_error(format!(
                    "records may have been written, so check before you send them again: partition {partition}: {why}"
                )));
            }
        }
    }
    let (partition, why) = refused.or(retriable)?;
    if has_written {
        let detail = format!("only some of the records were written: partition {partition}: {why}");
        return Some(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "partly-written",
            "Partly written",
            detail,
        ));
    }
    let detail = format!("no record was written: partition {partition}: {why}");
    Some(match refused {
        Some(_) => ApiError::invalid_request(detail),
        None => ApiError::unavailable(detail),
    })
}
