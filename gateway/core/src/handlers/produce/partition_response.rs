//! Builds the response for one partition of a produce request.

use chronik_proto::v1;
use chronik_types::id::BrokerId;

use super::LEADERS_FROM;
use crate::addresses::AddressView;
use crate::error::{ErrorCode, produce_error};
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};

/// First version whose responses give the reason of an error, and the refused records.
pub const ERROR_DETAILS_FROM: i16 = 8;

pub fn empty_partition_response(index: i32) -> PartitionProduceResponse {
    message!(PartitionProduceResponse {
        index: index,
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
    })
}

pub fn to_partition_response(
    index: i32,
    result: v1::PartitionProduceResult,
    version: i16,
) -> PartitionProduceResponse {
    let error = produce_error(result.error());
    let mut response = empty_partition_response(index);
    response.error_code = error.code();
    if error == ErrorCode::None || error == ErrorCode::DuplicateSequenceNumber {
        response.base_offset = result.base_offset;
        response.log_append_time_ms = result.log_append_time_ms;
        response.log_start_offset = result.log_start_offset;
    }
    if error.is_error() && version >= ERROR_DETAILS_FROM {
        let message = Some(result.error_message).filter(|message| !message.is_empty());
        response.error_message = message.map(|own| error.with_standard_words(&own));
        let records = result.record_errors.into_iter().map(|record| {
            message!(BatchIndexAndErrorMessage {
                batch_index: record.batch_index,
                batch_index_error_message: Some(StrBytes::from(record.message)),
            })
        });
        response.record_errors = records.collect();
    }
    if error == ErrorCode::NotLeaderOrFollower
        && version >= LEADERS_FROM
        && let Some(leader) = result.leader
    {
        response.current_leader = message!(LeaderIdAndEpoch {
            leader_id: leader.broker_id,
            leader_epoch: leader.leader_epoch,
        });
    }
    response
}

pub fn node_endpoints(view: &AddressView<'_>, leaders: Vec<BrokerId>) -> Vec<NodeEndpoint> {
    view.nodes(leaders)
        .into_iter()
        .map(|node| {
            message!(NodeEndpoint {
                node_id: node.broker_id,
                host: node.host.into(),
                port: i32::from(node.port),
                rack: node.rack.map(StrBytes::from),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use chronik_proto::v1::PartitionError;

    use super::*;

    #[test]
    fn refused_records_are_named_from_the_version_on_that_can() {
        let result = v1::PartitionProduceResult {
            error: PartitionError::InvalidTimestamp.into(),
            error_message: "two are refused".to_owned(),
            record_errors: [3, 7]
                .map(|batch_index| v1::RecordError {
                    batch_index,
                    message: format!("why {batch_index}"),
                })
                .to_vec(),
            ..Default::default()
        };
        let named = |version| {
            let response = to_partition_response(0, result.clone(), version);
            assert_eq!(response.error_code, ErrorCode::InvalidTimestamp.code());
            let records = response.record_errors.into_iter();
            let records = records.map(|r| {
                (
                    r.batch_index,
                    r.batch_index_error_message.unwrap().to_string(),
                )
            });
            (
                response.error_message.map(|m| m.to_string()),
                records.collect::<Vec<_>>(),
            )
        };
        assert_eq!(named(7), (None, Vec::new()));
        let expected = vec![(3, "why 3".to_owned()), (7, "why 7".to_owned())];
        assert_eq!(named(8), (Some("two are refused".to_owned()), expected));
    }
}
