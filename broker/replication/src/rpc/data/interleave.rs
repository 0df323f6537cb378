//! Sends the large responses of a fetch stream in pieces, which take turns with each other and with small responses.
//!
//! Invariant: between two pieces go at most as many bytes of small responses as a piece has, so neither kind starves.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use chronik_proto::pieces::{FetchResponseSplitter, PIECE_BYTES};
use chronik_proto::v1;
use chronik_service::memory::{MemoryPool, PoolReservation};
use futures::stream::Fuse;
use futures::{Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tonic::Status;
use uuid::Uuid;

use crate::memory::fetch::FetchMemory;

/// A response without records counts as this much.
const RESPONSE_BYTES_MIN: usize = 1024;

/// What the fetch streams of one gateway share.
pub struct GatewayFetchPools {
    pub memory: FetchMemory,
    /// The memory of responses that wait for their turns. It also bounds those from the log's memory, which `memory`
    /// does not count.
    unsent: MemoryPool,
}

/// The gateways that have fetch streams, by the id of their link.
#[derive(Clone, Default)]
pub struct FetchPoolsByGateway(Arc<Mutex<HashMap<Uuid, Weak<GatewayFetchPools>>>>);

struct InterleavedResponses<S> {
    responses: Fuse<S>,
    gateway: Arc<GatewayFetchPools>,
    waiting: VecDeque<(FetchResponseSplitter, PoolReservation)>,
    /// The bytes of the small responses since the last piece.
    passed_bytes: usize,
}

impl FetchPoolsByGateway {
    /// `pool`: the broker's memory for fetches.
    pub fn get(&self, link: Uuid, pool: &MemoryPool) -> Arc<GatewayFetchPools> {
        let mut all = self.0.lock();
        all.retain(|_, gateway| gateway.strong_count() > 0);
        let known = all.entry(link).or_default();
        let gateway = known.upgrade().unwrap_or_else(|| {
            Arc::new(GatewayFetchPools {
                memory: FetchMemory::new(pool.clone()),
                unsent: MemoryPool::new(pool.size_bytes() / 2),
            })
        });
        *known = Arc::downgrade(&gateway);
        gateway
    }
}

/// The messages for `responses`. Before each piece, the shard reads its sockets, so that a commit does not wait for the
/// megabytes of a fast consumer.
pub fn interleave_responses<S>(
    responses: S,
    gateway: Arc<GatewayFetchPools>,
) -> impl Stream<Item = S::Item>
where
    S: Stream<Item = Result<v1::FetchResponse, Status>> + Unpin,
{
    InterleavedResponses::new(responses, gateway).and_then(|message| async {
        if !message.piece.is_empty() {
            tokio::task::yield_now().await;
        }
        Ok(message)
    })
}

impl<S: Stream> InterleavedResponses<S> {
    fn new(responses: S, gateway: Arc<GatewayFetchPools>) -> Self {
        InterleavedResponses {
            responses: responses.fuse(),
            gateway,
            waiting: VecDeque::new(),
            passed_bytes: 0,
        }
    }

    fn accepts_responses(&self) -> bool {
        self.waiting.is_empty()
            || self.passed_bytes < PIECE_BYTES && self.gateway.unsent.free_bytes() > 0
    }
}

impl<S: Stream<Item = Result<v1::FetchResponse, Status>> + Unpin> Stream
    for InterleavedResponses<S>
{
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let this = self.get_mut();
        while this.accepts_responses()
            && let Poll::Ready(Some(response)) = this.responses.poll_next_unpin(context)?
        {
            let bytes = response.record_bytes();
            if bytes <= PIECE_BYTES {
                if !this.waiting.is_empty() {
                    this.passed_bytes += bytes.max(RESPONSE_BYTES_MIN);
                }
                return Poll::Ready(Some(Ok(response)));
            }
            this.waiting.push_back((
                FetchResponseSplitter::new(response),
                this.gateway.unsent.force_reserve(bytes),
            ));
        }
        let Some((mut cut, held)) = this.waiting.pop_front() else {
            return if this.responses.is_done() {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        };
        this.passed_bytes = 0;
        let message = cut.next_message();
        if !message.piece.is_empty() {
            this.waiting.push_back((cut, held));
        }
        Poll::Ready(Some(Ok(message)))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_proto::pieces::FetchResponseJoiner;
    use chronik_service::memory::MIB;
    use futures::{FutureExt, stream};

    use super::*;

    /// A response with parts of these sizes in each partition.
    fn fetch_response(request_id: u64, sizes: &[&[usize]]) -> v1::FetchResponse {
        let part = |size: &usize| Bytes::from(b"0123456".repeat(size / 7 + 1)).slice(..*size);
        let partition = |sizes: &&[usize]| v1::PartitionFetchResult {
            records: sizes.iter().map(part).collect(),
            high_watermark: 9,
            ..Default::default()
        };
        v1::FetchResponse {
            request_id,
            partitions: sizes.iter().map(partition).collect(),
            ..Default::default()
        }
    }

    async fn sent(responses: Vec<v1::FetchResponse>, pool_bytes: usize) -> Vec<v1::FetchResponse> {
        let gateway = FetchPoolsByGateway::default().get(Uuid::nil(), &MemoryPool::new(pool_bytes));
        interleave_responses(stream::iter(responses).map(Ok), gateway)
            .map(Result::unwrap)
            .collect()
            .await
    }

    /// The request id of each message, for responses of these sizes.
    async fn order(sizes: &[usize], pool_bytes: usize) -> String {
        let responses = (0..)
            .zip(sizes)
            .map(|(id, size)| fetch_response(id, &[&[*size]]));
        let messages = sent(responses.collect(), pool_bytes).await;
        messages
            .iter()
            .map(|message| message.request_id.to_string())
            .collect()
    }

    #[tokio::test]
    async fn small_answers_pass_and_large_ones_take_turns_within_the_memory() {
        assert_eq!(order(&[MIB, MIB / 2, 1000], 8 * MIB).await, "201010100");
        assert_eq!(
            order(&[MIB, MIB / 4, MIB / 8, MIB / 8, 1], 8 * MIB).await,
            "102304000"
        );
        assert_eq!(order(&[MIB, MIB / 2], 2 * MIB).await, "00000111");
    }

    #[tokio::test]
    async fn a_piece_lets_other_tasks_run_first_and_a_small_answer_does_not() {
        let is_sent_at_once = |size| {
            sent(vec![fetch_response(0, &[&[size]])], 8 * MIB)
                .now_or_never()
                .is_some()
        };
        assert!(is_sent_at_once(PIECE_BYTES));
        assert!(!is_sent_at_once(PIECE_BYTES + 1));
    }

    #[tokio::test]
    async fn joined_pieces_are_the_answer() {
        let fetched = fetch_response(0, &[&[3, MIB + 1, 70_000], &[], &[16_000; 40], &[300_000]]);
        let share = |one: &v1::PartitionFetchResult| v1::PartitionShareResult {
            records: one.records.clone(),
            ..Default::default()
        };
        let mut shared = fetch_response(1, &[]);
        shared.share.get_or_insert_default().partitions =
            fetched.partitions.iter().map(share).collect();
        let expected = Vec::from_iter(fetched.partitions.iter().map(|one| one.records.concat()));

        let messages = sent(vec![fetched, shared], 64 * MIB).await;
        for message in &messages {
            assert!(
                message
                    .piece
                    .iter()
                    .map(|part| part.records.len())
                    .sum::<usize>()
                    < 320 * 1024
            );
        }
        let mut joiner = FetchResponseJoiner::default();
        let joined = Vec::from_iter(
            messages
                .into_iter()
                .filter_map(|message| joiner.add(message)),
        );
        let (fetched, shared) = (
            &joined[0].partitions,
            &joined[1].share.as_ref().unwrap().partitions,
        );
        assert!(fetched.iter().all(|one| one.high_watermark == 9));
        assert!(
            fetched
                .iter()
                .map(|one| one.records.concat())
                .eq(expected.clone())
        );
        assert!(shared.iter().map(|one| one.records.concat()).eq(expected));
    }

    #[test]
    fn the_streams_of_a_gateway_share_its_memory() {
        let (gateways, pool) = (FetchPoolsByGateway::default(), MemoryPool::new(MIB));
        let [first, same, other] = [1, 1, 2].map(|id| gateways.get(Uuid::from_u128(id), &pool));
        assert!(Arc::ptr_eq(&first, &same) && !Arc::ptr_eq(&first, &other));
    }
}
