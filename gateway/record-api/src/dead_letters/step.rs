//! One request's work: sends dead letters of one partition back, in their order, for a few seconds.
//!
//! Invariant: the progress passes a dead letter only when its record is committed, or when the request allows to skip
//! it and the response reports that. An error of the whole request means that nothing was written.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use chronik_gateway_core::feature::rights::{FETCH_FROM_TOPIC, PRODUCE_TO_TOPIC};
use chronik_gateway_core::feature::{RecordRefusal, ValidationError};
use chronik_records::RecordBatchBuilder;
use chronik_rest::RestCaller;
use chronik_rest::error::ApiError;
use chronik_rest_types::{NewResend, ResentLetters, ResentTopic, SkippedLetter};
use chronik_types::record_batch::{CompressionType, HEADER_SIZE};
use chronik_types::topic_config::{MAX_MESSAGE_BYTES, effective_number, has_cleanup_policy};
use tokio::time::Instant;

use super::original::{OriginalRecordReader, RecordToResend, unreadable_batch_error};
use super::progress::{self, ResendProgress};
use super::record::{self, DeadLetterOrigin, DeadLetterRecord};
use crate::admission::{AdmittedRequest, CHUNK_BYTES, check_partition_exists, over_quota_error};
use crate::reader::{LeaderReadError, LeaderReader};
use crate::writer::{BatchWriteOutcome, write_batch};

/// After this time, a step takes no further dead letter.
const STEP_TIME: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

struct ResendStep<'a> {
    dead_letter_topic: &'a AdmittedRequest,
    caller: &'a RestCaller,
    request: &'a NewResend,
    /// The progress of runs for a single share group.
    done_below: HashMap<String, i64>,
    /// `None` for a topic that does not exist.
    targets: HashMap<String, Option<Arc<ResendTarget>>>,
    originals: OriginalRecordReader,
    pending: Option<PendingBatch>,
    /// Its `next_offset` leaves `pending` out of account.
    response: ResentLetters,
    /// The first dead letter of a batch that was not confirmed.
    unwritten_offset: Option<i64>,
}

/// A topic that dead letters name.
struct ResendTarget {
    reading: AdmittedRequest,
    writing: AdmittedRequest,
    batch_max_bytes: usize,
    is_compacted: bool,
}

/// The records of successive dead letters that go to the same partition.
struct PendingBatch {
    target: Arc<ResendTarget>,
    partition: i32,
    first_letter_offset: i64,
    batch: RecordBatchBuilder,
    size_bytes: usize,
    compression: CompressionType,
    counts: ResentTopic,
}

pub async fn run_resend_step(
    letters: &AdmittedRequest,
    progress: &ResendProgress,
    caller: &RestCaller,
    request: &NewResend,
    offsets: Range<i64>,
) -> Result<ResentLetters, ApiError> {
    let mut step = ResendStep {
        dead_letter_topic: letters,
        caller,
        request,
        done_below: HashMap::new(),
        targets: HashMap::new(),
        originals: OriginalRecordReader::default(),
        pending: None,
        response: ResentLetters {
            next_offset: offsets.start,
            ..ResentLetters::default()
        },
        unwritten_offset: None,
    };
    if offsets.is_empty() {
        return Ok(step.response);
    }
    if !request.dry_run {
        // A group that refuses commits must do so before anything is written.
        progress
            .commit(letters, request.partition, offsets.start)
            .await?;
    }
    // For the batches, and for the dead letters in them.
    let _memory = letters.reserve_memory(2 * letters.read_bytes_max()).await?;
    let taken = step.resend_range(offsets.clone()).await;
    let outcome = step.flush().await.and(taken);
    let mut response = step.response;
    response.next_offset = step.unwritten_offset.unwrap_or(response.next_offset);
    let next_offset = response.next_offset;
    response.skipped.retain(|one| one.offset < next_offset);
    // After some progress, the next step meets the failure again, and reports it.
    if next_offset == offsets.start && response.error.is_none() {
        outcome?;
    }
    if !request.dry_run {
        let skipped = &letters.shared.metrics.skipped_letters;
        skipped.inc_by(response.skipped.len() as u64);
        if let Err(error) = progress
            .commit(letters, request.partition, next_offset)
            .await
        {
            let earlier = response
                .error
                .map_or_else(String::new, |of_write| of_write + "; ");
            response.error = Some(format!(
                "{earlier}the letters from offset {} to below {next_offset} are done, but that may not be recorded: {}",
                offsets.start, error.0.detail
            ));
        }
    }
    Ok(response)
}

impl ResendStep<'_> {
    async fn resend_range(&mut self, offsets: Range<i64>) -> Result<(), ApiError> {
        let (began, partition) = (Instant::now(), self.request.partition);
        let reader = LeaderReader {
            admitted: self.dead_letter_topic,
            read_committed: true,
        };
        let read = reader.read_forwards(partition, offsets.clone(), CHUNK_BYTES);
        let chunk = read.await.map_err(|unread| {
            ApiError::unavailable(match unread {
                LeaderReadError::OutOfRange(_) => {
                    format!("partition {partition}: its start has just moved")
                }
                LeaderReadError::Unavailable(why) => format!("partition {partition}: {why}"),
            })
        })?;
        let parsed = self
            .dead_letter_topic
            .run_blocking(move || record::parse_dead_letters(&chunk, offsets));
        let (letters, end_offset) = parsed.await?.map_err(unreadable_batch_error)?;
        for letter in letters {
            let offset = letter.offset;
            self.process_dead_letter(letter)
                .await
                .map_err(|mut error| {
                    error.0.detail = format!(
                        "the letter at offset {offset} of partition {partition}: {}",
                        error.0.detail
                    );
                    error
                })?;
            self.response.next_offset = offset + 1;
            if began.elapsed() > STEP_TIME {
                return Ok(());
            }
        }
        self.response.next_offset = end_offset;
        Ok(())
    }

    async fn process_dead_letter(&mut self, letter: DeadLetterRecord) -> Result<(), ApiError> {
        if !self.should_resend(&letter).await? {
            return Ok(());
        }
        let (partition, offset) = (self.request.partition, letter.offset);
        if let Err(reason) = self.resend(letter).await? {
            if !self.request.dry_run && !self.request.skip_unsendable {
                let title = "A dead letter cannot be sent";
                return Err(ApiError::new(
                    StatusCode::CONFLICT,
                    "unsendable-letter",
                    title,
                    reason,
                ));
            }
            let skipped = SkippedLetter {
                partition,
                offset,
                reason,
            };
            self.response.skipped.push(skipped);
        }
        Ok(())
    }

    async fn should_resend(&mut self, letter: &DeadLetterRecord) -> Result<bool, ApiError> {
        if self.request.group.is_some() {
            return Ok(letter.group == self.request.group);
        }
        let Some(group) = &letter.group else {
            return Ok(true);
        };
        if !self.done_below.contains_key(group) {
            let offset = progress::fetch_share_group_progress(
                self.dead_letter_topic,
                group,
                self.request.partition,
            );
            self.done_below.insert(group.clone(), offset.await?);
        }
        Ok(letter.offset >= self.done_below[group])
    }

    /// The inner error says why the dead letter is skipped.
    async fn resend(&mut self, letter: DeadLetterRecord) -> Result<Result<(), String>, ApiError> {
        let Some(origin) = letter.origin.clone().filter(|_| letter.group.is_some()) else {
            return Ok(Err("it lacks the headers of a dead letter".to_owned()));
        };
        let Some(target) = self.resolve_target(&origin.topic).await? else {
            return Ok(Err(format!("there is no topic '{}'", origin.topic)));
        };
        let topic = &target.writing.topic;
        if topic.is_internal() {
            return Ok(Err(format!(
                "only Chronik itself writes to the topic '{}'",
                topic.name
            )));
        }
        if target.is_compacted {
            return Ok(Err(format!(
                "the topic '{}' is compacted, so the record could replace a newer value",
                topic.name
            )));
        }
        if let Err(why) = check_partition_exists(topic, origin.partition) {
            return Ok(Err(why));
        }
        let offset = letter.offset;
        let found = self.originals.find(
            &target.reading,
            &self.dead_letter_topic.topic,
            letter,
            &origin,
        );
        let content = match found.await? {
            Ok(content) => content,
            Err(why) => return Ok(Err(why)),
        };
        if let Some(why) = target.refusal_reason(content.clone()).await? {
            return Ok(Err(format!(
                "the topic '{}' refuses the record: {why}",
                topic.name
            )));
        }
        self.add_to_batch(target, &origin, offset, &content)
            .await
            .map(Ok)
    }

    async fn resolve_target(&mut self, name: &str) -> Result<Option<Arc<ResendTarget>>, ApiError> {
        if !self.targets.contains_key(name) {
            let admit = async |need| {
                let shared = self.dead_letter_topic.shared.clone();
                match shared
                    .admit_without_quota_check(self.caller.clone(), need, name)
                    .await
                {
                    Err(error) if error.0.status == 404 => Ok(None),
                    admitted => admitted.map(Some),
                }
            };
            let (writing, reading) = tokio::join!(admit(PRODUCE_TO_TOPIC), admit(FETCH_FROM_TOPIC));
            let target = writing?.zip(reading?).map(|(writing, reading)| {
                let image = writing.shared.gateway.image();
                let configs = image.configs_with_defaults(&writing.topic, None);
                Arc::new(ResendTarget {
                    batch_max_bytes: effective_number(&configs, MAX_MESSAGE_BYTES) as usize,
                    is_compacted: has_cleanup_policy(&configs, "compact"),
                    reading,
                    writing,
                })
            });
            self.targets.insert(name.to_owned(), target);
        }
        Ok(self.targets[name].clone())
    }

    async fn add_to_batch(
        &mut self,
        target: Arc<ResendTarget>,
        origin: &DeadLetterOrigin,
        letter_offset: i64,
        content: &RecordToResend,
    ) -> Result<(), ApiError> {
        let size_bytes = content.size_bytes();
        let fits = |pending: &PendingBatch| {
            Arc::ptr_eq(&pending.target, &target)
                && pending.partition == origin.partition
                && pending.size_bytes + size_bytes <= target.batch_max_bytes.min(CHUNK_BYTES)
        };
        if !self.pending.as_ref().is_some_and(fits) {
            self.flush().await?;
        }
        let pending = self.pending.get_or_insert_with(|| PendingBatch {
            // A record that needs it is alone in its batch.
            compression: target.compression(content),
            target,
            partition: origin.partition,
            first_letter_offset: letter_offset,
            batch: RecordBatchBuilder::default(),
            size_bytes: HEADER_SIZE,
            counts: ResentTopic {
                topic: origin.topic.clone(),
                ..ResentTopic::default()
            },
        });
        content.add_to(&mut pending.batch);
        pending.size_bytes += size_bytes;
        pending.counts.original_count += u64::from(!content.is_copy);
        pending.counts.copy_count += u64::from(content.is_copy);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), ApiError> {
        let Some(pending) = self.pending.take() else {
            return Ok(());
        };
        let (counts, first_offset) = (pending.counts.clone(), pending.first_letter_offset);
        if !self.request.dry_run {
            let written = self.write(pending).await;
            written.inspect_err(|_| self.unwritten_offset = Some(first_offset))?;
        }
        let topics = &mut self.response.topics;
        match topics.iter_mut().find(|one| one.topic == counts.topic) {
            Some(sum) => {
                sum.original_count += counts.original_count;
                sum.copy_count += counts.copy_count;
            }
            None => topics.push(counts),
        }
        Ok(())
    }

    async fn write(&mut self, pending: PendingBatch) -> Result<(), ApiError> {
        let (mut batch, counts) = (pending.batch, pending.counts);
        let (writing, shared) = (&pending.target.writing, &self.dead_letter_topic.shared);
        let producer = shared.producers.lease(&shared.gateway).await;
        if let Some(producer) = &producer {
            batch.set_producer(producer.id, producer.epoch);
        }
        let compression = pending.compression;
        let encoded = writing.run_blocking(move || batch.encode(compression));
        let bytes = encoded.await?.map_err(unreadable_batch_error)?;
        if !writing.throttle.try_charge_bytes(bytes.len()) {
            return Err(over_quota_error(&self.caller.principal, &writing.throttle));
        }
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let partition_name = format!("{}-{}", counts.topic, pending.partition);
        let count = counts.original_count + counts.copy_count;
        match write_batch(
            writing,
            pending.partition,
            bytes,
            producer.is_some(),
            deadline,
        )
        .await
        {
            BatchWriteOutcome::Written(_) => {
                shared.metrics.produced.inc_by(count);
                shared.metrics.resent_letters.inc_by(count);
                Ok(())
            }
            BatchWriteOutcome::Retriable(why) => {
                Err(ApiError::unavailable(format!("{partition_name}: {why}")))
            }
            BatchWriteOutcome::Refused(why) => Err(ApiError::invalid_request(format!(
                "{partition_name} refuses the letters from offset {} of partition {}: {why}",
                pending.first_letter_offset, self.request.partition
            ))),
            BatchWriteOutcome::Unknown(why) => {
                shared.metrics.unknown_outcomes.inc_by(count);
                let detail = format!(
                    "it is unknown whether {partition_name} has got {count} of the letters from offset {}: {why}",
                    pending.first_letter_offset
                );
                self.response.error = Some(detail.clone());
                Err(ApiError::internal(detail))
            }
        }
    }
}

impl ResendTarget {
    /// A large record may have fitted into its topic only because its producer compressed it.
    fn compression(&self, content: &RecordToResend) -> CompressionType {
        if HEADER_SIZE + content.size_bytes() > self.batch_max_bytes {
            content.compression
        } else {
            CompressionType::None
        }
    }

    /// Why the topic does not take the record. Each is checked alone, so that the others of its batch are sent.
    async fn refusal_reason(&self, content: RecordToResend) -> Result<Option<String>, ApiError> {
        let compression = self.compression(&content);
        let encoded = self.writing.run_blocking(move || {
            let mut batch = RecordBatchBuilder::default();
            content.add_to(&mut batch);
            batch.encode(compression)
        });
        let alone = encoded.await?.map_err(unreadable_batch_error)?;
        if alone.len() > self.batch_max_bytes {
            return Ok(Some(format!("it is larger than {MAX_MESSAGE_BYTES}")));
        }
        let gateway = &self.writing.shared.gateway;
        match gateway.check_records(&self.writing.topic, alone).await {
            Ok(()) => Ok(None),
            Err(
                refusal @ (RecordRefusal::NoValidator
                | RecordRefusal::Validation(ValidationError::Unavailable(_))),
            ) => Err(ApiError::unavailable(refusal.to_string())),
            Err(refusal) => Ok(Some(refusal.to_string())),
        }
    }
}
