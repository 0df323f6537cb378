//! The coordinator of the model: its requests, its log, its markers and its failovers.

use super::*;

impl Model {
    fn new_producer_id(&mut self) -> ProducerId {
        self.next_producer_id += 1;
        ProducerId(self.next_producer_id)
    }

    pub(super) fn init(&mut self, current: Option<ProducerIdAndEpoch>) {
        let request = InitProducerCommand {
            transactional_id: ID.to_owned(),
            timeout_ms: TIMEOUT_MS,
            current,
            new_producer_id: self.new_producer_id(),
        };
        let decision = self.table.init_producer(&request, self.now.wall_ms);
        self.write_noting("fenced", decision.records);
        self.reply(current, decision.response.map(Reply::Initialized));
    }

    pub(super) fn add(&mut self, producer: ProducerIdAndEpoch, partition: i32) {
        let request = AddPartitionsCommand {
            transactional_id: ID.to_owned(),
            producer,
            partitions: TransactionPartitions::from([(TOPIC.to_owned(), [partition].into())]),
            verify_only: false,
            version: 2,
            image_revision: 1,
        };
        let decision = (self.table).add_or_verify_partitions(&request, self.now.wall_ms);
        self.write_noting("extended", decision.records);
        let waits = self.planted != Some(Planted::ConfirmsBeforeMarkers);
        let added = decision.response.map(|_| {
            let marked = self.table.wait_for_previous_markers(ID).filter(|_| waits);
            Reply::Added(Message::Batch(producer, partition), marked)
        });
        self.reply(Some(producer), added);
    }

    pub(super) fn end(&mut self, producer: ProducerIdAndEpoch, is_commit: bool) {
        let request = EndTransactionCommand {
            transactional_id: ID.to_owned(),
            producer,
            is_commit,
            version: 2,
            new_producer_id: self.new_producer_id(),
            arrived_ms: i64::MAX,
        };
        let decision = self.table.end_txn(&request, self.now.wall_ms);
        let event = match producer.epoch {
            LAST_EPOCH => "ended in the last epoch",
            _ if is_commit => "committed",
            _ => "aborted",
        };
        self.write_noting(event, decision.records);
        let ended = |next| Reply::Ended(producer, is_commit, next);
        self.reply(Some(producer), decision.response.map(ended));
    }

    fn reply(&mut self, to: Option<ProducerIdAndEpoch>, response: Result<Reply, TransactionError>) {
        match response {
            Ok(reply) => self.replies.push((self.log.len(), reply)),
            Err(TransactionError::Fenced | TransactionError::InvalidProducerId) => {
                self.producer = self.producer.filter(|producer| Some(*producer) != to);
            }
            Err(_) => {}
        }
    }

    pub(super) fn time_out(&mut self) {
        self.now.wall_ms += i64::from(TIMEOUT_MS);
        self.now.monotonic += Duration::from_millis(TIMEOUT_MS as u64);
        self.write_noting("timed out", self.table.expiration_records(self.now));
    }

    /// Commits the next record, and releases what has waited for it.
    pub(super) fn commit(&mut self) -> Checked {
        if let Some(record) = self.log.get(self.committed) {
            self.committed += 1;
            let stored = parse_value(record.value.as_ref().unwrap()).unwrap();
            let name = (
                stored.producer.id,
                ProducerEpoch(stored.producer.epoch.0 - 1),
            );
            let is_commit = stored.status == TransactionStatus::PrepareCommit;
            if stored.status.is_ending() && self.decided.insert(name, is_commit).is_some() {
                return Err(format!("{name:?} was decided twice"));
            }
        }
        for (length, reply) in std::mem::take(&mut self.replies) {
            match length <= self.committed {
                true => self.release(reply)?,
                false => self.replies.push((length, reply)),
            }
        }
        let committed = Offset(self.committed as i64);
        while let Some(ending) = self
            .table
            .next_ending_transaction(self.endings_from, committed)
        {
            self.endings_from = ending.decided_at.plus(1);
            let in_partition = |partition| {
                let mut outcomes = ending.partition_marker_outcomes(TOPIC, partition);
                if self.planted != Some(Planted::MarkersOvertake) {
                    outcomes.reverse();
                }
                (partition, outcomes.into_iter().cloned().collect())
            };
            self.markings.push(Marking {
                decided_at: ending.decided_at,
                left: (0..PARTITION_COUNT).map(in_partition).collect(),
            });
        }
        Ok(())
    }

    fn release(&mut self, reply: Reply) -> Checked {
        match reply {
            Reply::Initialized(producer) => self.producer = Some(producer),
            Reply::Added(batch, None) => self.network.push(batch),
            Reply::Added(batch, Some(mut marked)) => match marked.try_recv() {
                Ok(()) => {
                    self.reached.insert("confirmed after markers");
                    self.network.push(batch);
                }
                Err(TryRecvError::Empty) => {
                    self.replies.push((0, Reply::Added(batch, Some(marked))));
                }
                Err(TryRecvError::Closed) => {}
            },
            Reply::Ended(producer, is_commit, next) => {
                let decided = self.decided.get(&(producer.id, producer.epoch));
                if is_commit != (decided == Some(&true)) {
                    return Err(format!("{producer:?} got a wrong answer"));
                }
                if self.producer == Some(producer) {
                    self.producer = Some(next);
                }
            }
        }
        Ok(())
    }

    /// Sends one marker, or completes an ending.
    pub(super) fn mark(&mut self) -> Checked {
        if self.markings.is_empty() {
            return Ok(());
        }
        let at = self.random.random_range(0..self.markings.len());
        let marking = &mut self.markings[at];
        marking.left.retain(|_, outcomes| !outcomes.is_empty());
        if marking.left.is_empty() {
            let decided_at = self.markings.swap_remove(at).decided_at;
            if self
                .table
                .ending_transaction(ID)
                .is_some_and(|now| now.decided_at != decided_at)
            {
                self.reached.insert("replaced ending finished");
            }
            let records = self.table.complete(ID, decided_at, self.now);
            self.write(records);
            return Ok(());
        }
        let turn = self.random.random_range(0..marking.left.len());
        let (&partition, outcomes) = marking.left.iter_mut().nth(turn).unwrap();
        if self.unreachable == Some(partition) {
            return Ok(());
        }
        let marker = marker(outcomes.last().unwrap(), self.coordinator_epoch);
        if self.random.random_bool(0.2) {
            // There is no response in time.
            self.network.push(Message::Marker(marker, partition));
            return Ok(());
        }
        outcomes.pop();
        self.end_in(marker, partition)
    }

    pub(super) fn fail_over(&mut self) {
        let had_previous = self.has_previous();
        let current = self.table.get(ID).unwrap();
        if let (TransactionStatus::Ongoing, Some(previous)) = (current.status, &current.previous)
            && self.committed == self.log.len()
        {
            let marker = marker(previous, self.coordinator_epoch);
            let covered = previous.partitions[TOPIC].iter();
            self.network
                .extend(covered.map(|at| Message::Replaced(marker, *at)));
        }
        let last = self
            .log
            .last()
            .and_then(|last| last.value.as_ref())
            .unwrap();
        if parse_value(last).unwrap().partitions != current.partitions {
            self.reached.insert("failed over with a covered partition");
        }
        self.log
            .truncate(self.random.random_range(self.committed..=self.log.len()));
        let mut log = compacted(&self.log, self.random.random_range(0..=self.log.len()));
        if self.planted == Some(Planted::LoadForgetsPrevious) {
            let (_, last) = log.last_mut().unwrap();
            let mut stored = parse_value(last.value.as_ref().unwrap()).unwrap();
            stored.previous = None;
            *last = transaction_record(ID, Some(&stored));
        }
        self.table = replayed(&log, self.now);
        self.coordinator_epoch += 1;
        self.endings_from = Offset::ZERO;
        self.markings.clear();
        self.replies.clear();
        let outcome_count = self
            .table
            .ending_transaction(ID)
            .map_or(0, |one| one.outcomes.len());
        self.reached
            .extend(match (had_previous, self.has_previous()) {
                (_, true) if outcome_count == 2 => Some("loaded two outcomes"),
                (true, true) if log.len() == 1 => Some("loaded without the decision"),
                (false, true) => Some("loaded markers that were written"),
                (true, false) => Some("lost the beginning"),
                _ => None,
            });
    }
}

fn marker(outcome: &TransactionOutcome, coordinator_epoch: i32) -> MarkerWriteRequest {
    MarkerWriteRequest {
        producer_id: outcome.producer.id,
        producer_epoch: outcome.producer.epoch,
        coordinator_epoch,
        is_commit: outcome.is_commit,
        transaction_version: outcome.version,
        expected_last_marker: None,
    }
}
