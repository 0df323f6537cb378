//! Large fields are sent and received without a copy.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Body as _, Frame};
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::codegen::tokio_stream::Stream;
use tonic::{Status, Streaming};

use crate::codec::Codec;
use crate::splice::SPLICED_BYTES_MIN;
use crate::v1::PartitionFetchResult;
use crate::{MESSAGE_SIZE_MAX, gather, splice};

fn message(sizes: &[usize]) -> PartitionFetchResult {
    let field = |size: &usize| (0..*size).map(|at| (at % 251) as u8).collect();
    PartitionFetchResult {
        records: sizes.iter().map(field).collect(),
        ..Default::default()
    }
}

fn body(
    messages: impl IntoIterator<Item = PartitionFetchResult, IntoIter: Send + 'static>,
) -> Body {
    let encoder = Codec::<PartitionFetchResult, ()>::default().encoder();
    let source = tonic::codegen::tokio_stream::iter(messages.into_iter().map(Ok));
    let size_max = Some(MESSAGE_SIZE_MAX);
    Body::new(EncodeBody::new_client(encoder, source, None, size_max))
}

fn frames(mut body: Body) -> Result<Vec<Bytes>, Status> {
    let (mut frames, mut context) = (Vec::new(), Context::from_waker(Waker::noop()));
    loop {
        match Pin::new(&mut body).poll_frame(&mut context)? {
            Poll::Ready(Some(frame)) => frames.push(frame.into_data().unwrap()),
            Poll::Ready(None) => return Ok(frames),
            Poll::Pending => {}
        }
    }
}

#[test]
fn the_bytes_stay_the_same_and_large_fields_are_shared() {
    let kinds = [
        message(&[]),
        message(&[0]),
        message(&[40_000]),
        message(&[SPLICED_BYTES_MIN - 1, 1, SPLICED_BYTES_MIN - 1]),
        message(&[SPLICED_BYTES_MIN]),
        message(&[3, SPLICED_BYTES_MIN, SPLICED_BYTES_MIN + 1, 7]),
    ];
    let count = kinds.len();
    for number in 0..count.pow(3) {
        let messages = [1, count, count * count].map(|step| kinds[number / step % count].clone());
        let spliced = frames(splice(body(messages.clone()))).unwrap();
        assert!(spliced.concat() == frames(body(messages.clone())).unwrap().concat());
        assert!(spliced.iter().all(|frame| !frame.is_empty()));
        for field in messages.iter().flat_map(|message| &message.records) {
            let is_shared = spliced.iter().any(|frame| frame.as_ptr() == field.as_ptr());
            assert_eq!(is_shared, field.len() >= SPLICED_BYTES_MIN, "{number}");
        }
    }
}

#[test]
fn the_next_message_is_not_taken_before_a_large_one_is_sent() {
    let taken = Arc::new(AtomicUsize::new(0));
    let counter = taken.clone();
    let messages = std::iter::repeat_n(message(&[SPLICED_BYTES_MIN]), 3).inspect(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
    });
    let mut body = splice(body(messages));
    let polled = Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_ready());
    assert_eq!(taken.load(Ordering::Relaxed), 1);
}

#[test]
fn a_message_that_is_too_large_is_still_rejected() {
    let mut large = message(&[1 << 20]);
    large.records = vec![large.records[0].clone(); MESSAGE_SIZE_MAX >> 20];
    let error = frames(splice(body([large]))).unwrap_err();
    assert_eq!(error.code(), tonic::Code::OutOfRange);
}

struct Arrived(std::vec::IntoIter<Bytes>);

impl http_body::Body for Arrived {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.next().map(Frame::data).map(Ok))
    }
}

fn receive(frames: Vec<Bytes>) -> Result<Vec<PartitionFetchResult>, Status> {
    let decoder = Codec::<(), PartitionFetchResult>::default().decoder();
    let body = gather(Body::new(Arrived(frames.into_iter())));
    let mut stream = Streaming::new_request(decoder, body, None, Some(MESSAGE_SIZE_MAX));
    let mut context = Context::from_waker(Waker::noop());
    let next = || match Pin::new(&mut stream).poll_next(&mut context) {
        Poll::Ready(message) => message,
        Poll::Pending => panic!("all frames have arrived"),
    };
    std::iter::from_fn(next).collect()
}

fn mixed() -> Vec<PartitionFetchResult> {
    let sizes: [&[usize]; 6] = [
        &[],
        &[3, SPLICED_BYTES_MIN, 0, SPLICED_BYTES_MIN + 1],
        &[],
        &[9],
        &[20_000],
        &[16_000, 16_000],
    ];
    sizes.map(message).into()
}

#[test]
fn received_records_are_slices_of_their_frames() {
    let sent = frames(splice(body(mixed()))).unwrap();
    let received = receive(sent.clone()).unwrap();
    assert!(received == mixed());
    for field in received.iter().flat_map(|message| &message.records) {
        let is_shared = sent
            .iter()
            .any(|frame| frame.as_ptr_range().contains(&field.as_ptr()));
        assert!(is_shared || field.len() < 10, "{}", field.len());
    }
}

#[test]
fn messages_are_the_same_wherever_their_frames_end() {
    let sent = frames(body(mixed())).unwrap().concat();
    for size in [1, 2, 3, 7, 4_095, 4_096, 16_384, 100_000, sent.len()] {
        let arrived = sent.chunks(size).map(Bytes::copy_from_slice).collect();
        assert!(receive(arrived).unwrap() == mixed(), "{size}");
    }
}

#[test]
fn a_cut_compressed_oversized_or_invalid_message_is_an_error() {
    let sent = frames(body([message(&[SPLICED_BYTES_MIN])]))
        .unwrap()
        .concat();
    for end in [1, 4, 5, 6, sent.len() - 1] {
        assert!(receive(vec![sent[..end].to_vec().into()]).is_err(), "{end}");
    }
    for (at, byte) in [(0, 1), (1, 0xff), (5, 0)] {
        let mut changed = sent.clone();
        changed[at] = byte;
        assert!(receive(vec![changed.into()]).is_err(), "{at}");
    }
    assert_eq!(receive(vec![vec![0; 5].into()]).unwrap(), [message(&[])]);
}
