//! The hosts of a group and the network between them. They drive real `Raft` values, by the contract in `lib.rs`.
//!
//! A host carries out all actions at once, and sends what is due as soon as the session has room. Every delay is in the
//! disk or the network.

use std::collections::VecDeque;
use std::sync::Arc;

use chronik_broker_raft::{
    AppendRequest, AppendResponse, DueMessage, DurableWrite, Raft, RaftAction, RaftRequest,
    RaftRequestError, RaftResponse, ReplicatedEntry, SnapshotResponse, SurveyResult, next_index,
};

use super::event::{Body, Call, Event, Message};
use super::history::{History, Law, Sight};
use crate::disk::Disk;
use crate::{id, ids, number};

#[derive(Debug, Clone, PartialEq, Hash)]
pub struct World {
    pub hosts: Vec<Arc<Host>>,
    /// By leader, and then by follower.
    sessions: Vec<Arc<Session>>,
    pub network: Vec<Arc<Message>>,
    pub history: Arc<History>,
    pub broken: Option<Law>,
    /// What the last event has brought about.
    pub sights: Vec<Sight>,
    /// The replicas whose writes wait for `Event::Sync`. Other writes are durable at once.
    pub slow_disks: &'static [usize],
    /// The most appends that a session has in flight, and the most entries in one.
    pub window: usize,
    pub entries_max: usize,
}

#[derive(Debug, Clone, PartialEq, Hash)]
pub struct Host {
    pub raft: Raft<u64, Reply>,
    /// The disk as it will be after the pending writes.
    pub cache: Arc<Disk>,
    pub disk: Arc<Disk>,
    pending: VecDeque<DurableWrite<u64>>,
    backup: Arc<Disk>,
    instance: u64,
    /// The term in which it leads.
    leads_in: Option<u64>,
    /// The first survey so far, with a bit for each replica that has responded.
    survey: (SurveyResult, u8),
    /// The term and round of the last confirmation, and of the first that began after a later term had a leader.
    pub round: Option<(u64, u64)>,
    pub late_round: Option<(u64, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reply {
    Session(usize),
    Call(usize, Call),
    Nowhere,
}

#[derive(Debug, Clone, Default, PartialEq, Hash)]
struct Session {
    requests: VecDeque<AppendRequest<u64>>,
    responses: VecDeque<AppendResponse>,
    /// How many responses the follower still owes to earlier sessions, and then to this one.
    owed_earlier: usize,
    owed: usize,
    has_failed: bool,
}

impl World {
    /// A new group. The replicas that are no voters have empty logs.
    pub fn new(replica_count: usize, voters: &[usize]) -> World {
        let host = |n| Host::start(n, Arc::default(), None, Arc::default(), 0);
        let mut world = World {
            hosts: (0..replica_count).map(host).map(Arc::new).collect(),
            sessions: vec![Arc::default(); replica_count * replica_count],
            network: Vec::new(),
            history: Arc::default(),
            broken: None,
            sights: Vec::new(),
            slow_disks: &[],
            window: 1,
            entries_max: usize::MAX,
        };
        for &n in voters {
            world.drive(n, |raft| raft.initialize(ids(voters)));
            world.apply(&Event::BackUp(n));
        }
        world
    }

    /// The work that is under way.
    pub fn work(&self) -> Vec<Event> {
        let mut work: Vec<_> = self.network.iter().cloned().map(Event::Deliver).collect();
        for a in 0..self.hosts.len() {
            let links = (0..self.hosts.len()).filter(|b| *b != a);
            let on_link = |b| [Event::Ask, Event::Append, Event::Acknowledge].map(|it| it(a, b));
            let events = links.flat_map(on_link).chain([Event::Sync(a)]);
            work.extend(events.filter(|event| self.allows(event)));
        }
        work
    }

    pub fn allows(&self, event: &Event) -> bool {
        use Event::*;
        let raft = |n: usize| &self.hosts[n].raft;
        let session = |a, b| &self.sessions[a * self.hosts.len() + b];
        match *event {
            Sync(n) | Tear(n) => !self.hosts[n].pending.is_empty(),
            Append(a, b) => !session(a, b).requests.is_empty(),
            Acknowledge(a, b) => !session(a, b).responses.is_empty() || session(a, b).has_failed,
            Deliver(ref it) | Lose(ref it) | Repeat(ref it) => self.network.contains(it),
            Ask(a, b) => raft(a).awaits_survey() && self.hosts[a].survey.1 & (1 << b) == 0,
            Campaign(n, _) => !raft(n).is_leader() && raft(n).is_eligible_candidate(),
            Change(n, ..) => raft(n).may_change_membership(),
            Propose(n) | CancelHandOver(n) | Confirm(n) | StepDown(n) => raft(n).is_leader(),
            HandOver(a, b) | Disconnect(a, b) => raft(a).followers().any(|it| it.replica == id(b)),
            Purge(n) => raft(n).is_durable() && raft(n).commit_index() > self.hosts[n].disk.purged,
            SurveyAgain(n) => !raft(n).is_log_complete() && !raft(n).awaits_survey(),
            // Two losses at once can take a committed entry from every disk.
            Restore(n) => (0..self.hosts.len()).all(|m| m == n || raft(m).is_log_complete()),
            Restart(_) | Crash(_) | BackUp(_) | Distrust(_) => true,
        }
    }

    pub fn apply(&mut self, event: &Event) {
        use Event::*;
        match *event {
            Sync(n) => {
                self.host(n).sync();
                self.drive(n, |_| ());
            }
            Append(leader, follower) => self.deliver_append(leader, follower),
            Acknowledge(leader, follower) => self.acknowledge(leader, follower),
            Deliver(ref message) => {
                self.network.retain(|other| other.key != message.key);
                self.deliver(message);
            }
            Ask(n, other) => self.ask(n, other),
            Campaign(n, candidacy) => self.drive(n, |raft| _ = raft.campaign(candidacy)),
            // The data differs between instances, so that a reused log id shows.
            Propose(n) => {
                let data = self.hosts[n].instance;
                self.drive(n, |raft| _ = raft.propose(data));
            }
            Change(n, voters, members) => {
                self.drive(n, |raft| {
                    _ = raft.change_membership(&ids(voters), &ids(members))
                });
            }
            HandOver(n, successor) => self.drive(n, |raft| _ = raft.hand_over(id(successor))),
            CancelHandOver(n) => self.drive(n, Raft::cancel_hand_over),
            Confirm(n) => self.confirm(n),
            StepDown(n) => self.drive(n, Raft::step_down),
            Purge(n) => {
                let index = self.hosts[n].raft.commit_index();
                self.host(n).store(|disk| disk.purged = index);
                self.drive(n, |raft| raft.on_purged(index.expect("it is committed")));
            }
            SurveyAgain(n) => {
                let others = (0..self.hosts.len()).filter(|other| *other != n);
                let survey = others.fold(SurveyResult::default(), |it, m| self.hosts[m].add_to(it));
                self.drive(n, |raft| raft.accept_survey(survey));
            }
            Restart(n) => {
                let host = &self.hosts[n];
                self.restart(n, host.cache.clone(), host.raft.commit_index());
            }
            Crash(n) | Tear(n) => self.crash(n, matches!(event, Tear(_))),
            BackUp(n) => self.host(n).backup = self.hosts[n].disk.clone(),
            Restore(n) => {
                let mut disk = self.hosts[n].backup.clone();
                Arc::make_mut(&mut disk).is_incomplete = true;
                Arc::make_mut(&mut self.history).restored.insert(n);
                self.restart(n, disk, None);
            }
            Distrust(n) => {
                self.host(n).store(|disk| disk.is_incomplete = true);
                self.host(n).survey = Default::default();
                self.drive(n, Raft::mark_incomplete);
            }
            Disconnect(leader, follower) => {
                self.end_session(leader, follower);
                self.drive(leader, |raft| raft.restart_probing(id(follower)));
            }
            Lose(ref message) => {
                self.network.retain(|other| other.key != message.key);
                match message.body {
                    Body::Request(call) => self.complete(message.from, message.to, call, None),
                    Body::Response(call, _) => self.complete(message.to, message.from, call, None),
                    Body::Stray(_) | Body::Copy(..) => {}
                }
            }
            Repeat(ref message) => self.deliver(message),
        }
    }

    /// Calls a replica, carries out its actions, and checks the laws.
    fn drive<T>(&mut self, n: usize, call: impl FnOnce(&mut Raft<u64, Reply>) -> T) -> T {
        let result = call(&mut self.host(n).raft);
        loop {
            while let Some(action) = self.host(n).raft.next_action() {
                self.carry_out(n, action);
            }
            if self.hosts[n].pending.is_empty() || self.slow_disks.contains(&n) {
                break;
            }
            self.host(n).sync();
        }
        let host = self.host(n);
        if host.disk.is_incomplete && host.raft.try_mark_log_complete() {
            host.store(|disk| disk.is_incomplete = false);
            self.sights.push(Sight::Completion);
        }
        self.follow_role(n);
        self.replicate(n);
        self.check_host(n);
        result
    }

    fn carry_out(&mut self, n: usize, action: RaftAction<u64, Reply>) {
        match action {
            RaftAction::Write(write) => {
                self.check_write(n, &write);
                let host = self.host(n);
                Arc::make_mut(&mut host.cache).write(&write);
                host.pending.push_back(write);
            }
            RaftAction::Commit(index) => self.record_commit(n, index),
            RaftAction::Send(to, request) => self.call(n, number(to), request),
            RaftAction::Respond(Reply::Session(leader), response) => {
                let RaftResponse::Append(response) = response else {
                    panic!("{response:?} is no response to an append");
                };
                let session = self.session(leader, n);
                if session.owed_earlier > 0 {
                    session.owed_earlier -= 1;
                } else {
                    session.owed -= 1;
                    session.responses.push_back(response);
                }
            }
            RaftAction::Respond(Reply::Call(to, call), response) => {
                if response == RaftResponse::Snapshot(SnapshotResponse::Behind) {
                    let source = &self.hosts[to];
                    let copy = Body::Copy(source.raft.vote().term, source.committed().to_vec());
                    self.post(to, n, copy);
                }
                self.post(n, to, Body::Response(call, response));
            }
            RaftAction::Respond(Reply::Nowhere, _) => {}
            RaftAction::ReportLostEntries { follower, .. } => self.check_loss(number(follower)),
        }
    }

    fn confirm(&mut self, n: usize) {
        let term = self.hosts[n].raft.vote().term;
        let is_late = self.history.has_leader_after(term);
        let host = self.host(n);
        host.round = Some((term, host.raft.confirm_leadership().expect("it leads")));
        if is_late {
            host.late_round = host.late_round.or(host.round);
            self.sights.push(Sight::DeposedLeaderAsks);
        }
        self.drive(n, |_| ());
    }

    fn ask(&mut self, n: usize, other: usize) {
        let (survey, asked) = self.hosts[n].survey;
        let (survey, asked) = (self.hosts[other].add_to(survey), asked | (1 << other));
        self.host(n).survey = (survey, asked);
        if asked.count_ones() as usize == self.hosts.len() - 1 {
            self.host(n).survey = Default::default();
            self.drive(n, |raft| raft.accept_survey(survey));
        }
    }

    fn host(&mut self, n: usize) -> &mut Host {
        Arc::make_mut(&mut self.hosts[n])
    }
}

/// Sessions.
impl World {
    fn session(&mut self, leader: usize, follower: usize) -> &mut Session {
        Arc::make_mut(&mut self.sessions[leader * self.hosts.len() + follower])
    }

    fn replicate(&mut self, n: usize) {
        for to in 0..self.hosts.len() {
            while let Some(due) = self.hosts[n].raft.due_message(id(to)) {
                if let DueMessage::Snapshot(request) = due {
                    self.call(n, to, RaftRequest::Snapshot(request));
                    break;
                }
                let session = &self.sessions[n * self.hosts.len() + to];
                let in_flight = session.requests.len() + session.owed + session.responses.len();
                if session.has_failed || in_flight >= self.window {
                    break;
                }
                let entries = self.hosts[n].cache.read(&due, self.entries_max);
                let request = self.host(n).raft.send_append(id(to), entries);
                self.session(n, to).requests.push_back(request);
            }
        }
    }

    fn deliver_append(&mut self, leader: usize, follower: usize) {
        let session = self.session(leader, follower);
        let request = session.requests.pop_front().expect("one is in flight");
        session.owed += 1;
        if !self.accepts(follower, |raft| {
            raft.on_append(request, Reply::Session(leader))
        }) {
            let session = self.session(leader, follower);
            session.owed -= 1;
            session.requests.clear();
            session.has_failed = true;
        }
    }

    fn acknowledge(&mut self, leader: usize, follower: usize) {
        let response = self.session(leader, follower).responses.pop_front();
        if !matches!(response, Some(AppendResponse::Matched(_))) {
            self.end_session(leader, follower);
        }
        self.drive(leader, |raft| match response {
            Some(response) => raft.on_append_response(id(follower), response),
            None => raft.restart_probing(id(follower)),
        });
    }

    /// The appends in flight can still arrive, even after those of later sessions.
    fn end_session(&mut self, leader: usize, follower: usize) {
        let ended = std::mem::take(self.session(leader, follower));
        self.session(leader, follower).owed_earlier = ended.owed_earlier + ended.owed;
        for request in ended.requests {
            self.post(leader, follower, Body::Stray(request));
        }
    }

    fn follow_role(&mut self, n: usize) {
        let host = self.host(n);
        let leads_in = host.raft.is_leader().then_some(host.raft.vote().term);
        if host.leads_in != leads_in {
            (host.leads_in, host.round, host.late_round) = (leads_in, None, None);
            (0..self.hosts.len()).for_each(|follower| self.end_session(n, follower));
            if let Some(term) = leads_in {
                self.record_election(n, term);
            }
        }
    }
}

/// Other messages, and restarts.
impl World {
    fn post(&mut self, from: usize, to: usize, body: Body) {
        let message = Message::new(from, to, body);
        if let Err(at) = self.network.binary_search_by_key(&message.key, |it| it.key) {
            self.network.insert(at, Arc::new(message));
        }
    }

    fn call(&mut self, from: usize, to: usize, request: RaftRequest) {
        let instance = self.hosts[from].instance;
        self.post(from, to, Body::Request(Call { request, instance }));
    }

    fn deliver(&mut self, message: &Message) {
        let Message { from, to, .. } = *message;
        match message.body {
            Body::Request(call) => {
                let reply = Reply::Call(from, call);
                if !self.accepts(to, |raft| raft.on_request(call.request, false, reply)) {
                    self.complete(from, to, call, None);
                }
            }
            Body::Response(call, response) => self.complete(to, from, call, Some(response)),
            Body::Stray(ref request) => {
                self.accepts(to, |raft| raft.on_append(request.clone(), Reply::Nowhere));
            }
            Body::Copy(term, ref entries) => self.install(to, term, entries),
        }
    }

    /// Among correct replicas, only one that awaits its survey refuses to respond.
    fn accepts(
        &mut self,
        n: usize,
        handle: impl FnOnce(&mut Raft<u64, Reply>) -> Result<(), RaftRequestError>,
    ) -> bool {
        let outcome = self.drive(n, handle);
        let is_expected = matches!(outcome, Ok(()) | Err(RaftRequestError::AwaitsSurvey));
        self.require(Law::RequestsAreValid, is_expected);
        outcome.is_ok()
    }

    fn complete(
        &mut self,
        caller: usize,
        callee: usize,
        call: Call,
        response: Option<RaftResponse>,
    ) {
        if self.hosts[caller].instance == call.instance {
            self.drive(caller, |raft| {
                raft.on_response(id(callee), call.request, response)
            });
        }
    }

    fn install(&mut self, n: usize, term: u64, entries: &[ReplicatedEntry<u64>]) {
        let host = &self.hosts[n];
        if let Some(last) = entries.last().filter(|last| !host.cache.has(last.log_id)) {
            let disk = Disk {
                vote: Some(host.raft.vote().skipping_to(term, id(n))),
                entries: entries.to_vec(),
                purged: Some(last.log_id.index),
                is_incomplete: host.disk.is_incomplete,
            };
            self.sights.push(Sight::Copy);
            self.restart(n, Arc::new(disk), None);
        }
    }

    fn crash(&mut self, n: usize, is_torn: bool) {
        let mut disk = self.hosts[n].disk.clone();
        if let Some(mut write) = self.hosts[n].pending.front().cloned() {
            self.sights.push(Sight::LostWrite);
            if let DurableWrite::Append(entries) = &mut write {
                entries.truncate(1);
            }
            if is_torn {
                Arc::make_mut(&mut disk).write(&write);
            }
        }
        self.restart(n, disk, None);
    }

    /// Responses that have left can still arrive. After them, each leader finds that its session has failed.
    fn restart(&mut self, n: usize, disk: Arc<Disk>, commit_index: Option<u64>) {
        let old = &self.hosts[n];
        let host = Host::start(n, disk, commit_index, old.backup.clone(), old.instance + 1);
        self.hosts[n] = Arc::new(host);
        for other in 0..self.hosts.len() {
            self.end_session(n, other);
            let is_leader = self.hosts[other].leads_in.is_some();
            let session = self.session(other, n);
            session.requests.clear();
            (session.owed_earlier, session.owed, session.has_failed) = (0, 0, is_leader);
        }
        self.drive(n, |_| ());
    }
}

impl Host {
    fn start(
        n: usize,
        disk: Arc<Disk>,
        commit_index: Option<u64>,
        backup: Arc<Disk>,
        instance: u64,
    ) -> Host {
        Host {
            raft: Raft::new(id(n), disk.stored_state(commit_index)),
            cache: disk.clone(),
            disk,
            pending: VecDeque::new(),
            backup,
            instance,
            leads_in: None,
            survey: Default::default(),
            round: None,
            late_round: None,
        }
    }

    pub fn committed(&self) -> &[ReplicatedEntry<u64>] {
        &self.cache.entries[..next_index(self.raft.commit_index()) as usize]
    }

    fn sync(&mut self) {
        let write = self.pending.pop_front().expect("a write is pending");
        match self.pending.is_empty() {
            true => self.disk = self.cache.clone(),
            false => Arc::make_mut(&mut self.disk).write(&write),
        }
        let may_be_late = self.raft.is_waiting_only_for_followers();
        self.raft.on_write_durable();
        if may_be_late {
            assert!(self.raft.next_action().is_none(), "the write was awaited");
        }
    }

    /// Changes what the host stores for itself, durably and at once.
    fn store(&mut self, change: impl Fn(&mut Disk)) {
        change(Arc::make_mut(&mut self.cache));
        change(Arc::make_mut(&mut self.disk));
    }

    /// Responds to a survey.
    fn add_to(&self, survey: SurveyResult) -> SurveyResult {
        let own = self.raft.respond_to_survey();
        SurveyResult {
            term: survey.term.max(own.term),
            last_log_id: survey.last_log_id.max(own.last_log_id),
        }
    }
}
