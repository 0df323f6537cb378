//! Passes the append requests of one leader to a replica whose Raft may be closed between them.
//!
//! Invariant: requests reach Raft in the order in which they arrived, whichever instance handles them. Each is answered
//! or ends the session with an error. A waiting session keeps no instance open.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::stream::{BoxStream, StreamExt, unfold};
use futures::{Stream, ready};
use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::config::{AppendAnswer, AppendRequest, TypeConfig};
use super::engine::Engine;
use crate::replica::write::room::Requests;

type Answer = AppendAnswer;

/// Why the session ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SessionEnded(pub String);

/// Answers to `requests`, in order. The stream ends with the first answer that is not a match.
pub fn answers(
    engine: Arc<Engine>,
    requests: BoxStream<'static, AppendRequest>,
) -> BoxStream<'static, Result<Answer, SessionEnded>> {
    let judge = engine.clone();
    let requests =
        requests.take_while(move |request| std::future::ready(!judge.is_contradicted_by(request)));
    let input = Requests::new(requests.boxed(), engine.log().clone());
    let session = AppendSession {
        engine,
        input: Arc::new(Mutex::new(input)),
        serving: None,
    };
    Box::pin(unfold(Some(session), |session| async move {
        let mut session = session?;
        let answer = session.next().await?;
        let goes_on = matches!(answer, Ok(Ok(_)));
        Some((answer, goes_on.then_some(session)))
    }))
}

struct AppendSession {
    engine: Arc<Engine>,
    /// Shared with the feed of the instance that serves the session.
    input: Arc<Mutex<Requests>>,
    serving: Option<Serving>,
}

/// An instance that handles requests of this session.
struct Serving {
    answers: BoxStream<'static, Result<Answer, Fatal<TypeConfig>>>,
    in_use: Arc<InUse>,
}

impl AppendSession {
    async fn next(&mut self) -> Option<Result<Answer, SessionEnded>> {
        loop {
            let Some(serving) = &mut self.serving else {
                let request = self.first().await?;
                if let Some(answer) = self.engine.follow_at_rest(&request).await {
                    return Some(Ok(answer));
                }
                self.input.lock().put_back(request);
                match Self::serve(&self.engine, &self.input).await {
                    Ok(serving) => self.serving = Some(serving),
                    Err(error) => return Some(Err(error)),
                }
                continue;
            };
            match serving.answers.next().await {
                Some(Ok(answer)) => {
                    serving.in_use.answered();
                    return Some(Ok(answer));
                }
                Some(Err(fatal)) => return Some(Err(SessionEnded(fatal.to_string()))),
                None if serving.in_use.count() > 0 => {
                    return Some(Err(SessionEnded("an append was not answered".to_owned())));
                }
                // The instance was closed with no request in flight, or the leader ended the session.
                None => self.serving = None,
            }
        }
    }

    /// The next request while no instance serves the session. None: the leader ended the session.
    fn first(&self) -> impl Future<Output = Option<AppendRequest>> + Send + use<> {
        let input = self.input.clone();
        futures::future::poll_fn(move |context| input.lock().poll_next(context))
    }

    async fn serve(
        engine: &Arc<Engine>,
        input: &Arc<Mutex<Requests>>,
    ) -> Result<Serving, SessionEnded> {
        loop {
            let raft = engine.wake().await;
            let raft = raft.map_err(|error| SessionEnded(error.to_string()))?;
            // `raft` keeps the instance open, unless the replica steps down at this moment.
            let Some((number, closing)) = engine.instance() else {
                continue;
            };
            let in_use = Arc::new(InUse {
                engine: engine.clone(),
                count: AtomicUsize::new(0),
            });
            let feed = Feed {
                input: input.clone(),
                number,
                in_use: in_use.clone(),
                closing: Box::pin(closing.cancelled_owned()),
            };
            let answers = raft.stream_append(feed).boxed();
            return Ok(Serving { answers, in_use });
        }
    }
}

/// The session's requests for one instance, until that instance closes.
struct Feed {
    input: Arc<Mutex<Requests>>,
    number: u64,
    in_use: Arc<InUse>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Stream for Feed {
    type Item = AppendRequest;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<AppendRequest>> {
        if self.closing.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        let mut input = self.input.lock();
        let Some(request) = ready!(input.poll_next(context)) else {
            return Poll::Ready(None);
        };
        if self.in_use.enter(self.number) {
            return Poll::Ready(Some(request));
        }
        input.put_back(request);
        Poll::Ready(None)
    }
}

/// Counts the requests that an instance has accepted and not answered yet. They keep it open.
struct InUse {
    engine: Arc<Engine>,
    count: AtomicUsize,
}

impl InUse {
    fn enter(&self, number: u64) -> bool {
        let entered = self.engine.enter(number);
        if entered {
            self.count.fetch_add(1, Ordering::SeqCst);
        }
        entered
    }

    fn answered(&self) {
        // Each answer belongs to a request that was counted.
        if self.count.load(Ordering::SeqCst) > 0 {
            self.count.fetch_sub(1, Ordering::SeqCst);
            self.engine.leave(1);
        }
    }

    fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let count = self.count();
        if count > 0 {
            self.engine.leave(count);
        }
    }
}
