//! Tests of the classic group's state machine. Most are transcripts: commands, each followed by its expected output.

mod loaded_test;
mod rebalance_test;
mod static_test;
mod sync_test;

use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::classic::{
    ClassicEffect, ClassicGroup, ClassicGroupState, ClassicJoinRequest, ClassicResponse,
    ClassicSyncRequest, JoinRefusal, StoreReason,
};
use super::config::GroupConfig;
use super::consumer_protocol::{encode_subscription, subscribed_topics};
use super::records::GroupMetadataValue;
use super::{GroupError, GroupLimit};
use crate::runtime::ClockReading;

struct Scene {
    group: ClassicGroup<String>,
    now: Duration,
    stores: VecDeque<StoreReason>,
    last_value: Option<GroupMetadataValue>,
    given_id: String,
}

fn config() -> Arc<GroupConfig> {
    Arc::new(GroupConfig {
        members_max: 3,
        ..GroupConfig::default()
    })
}

impl Scene {
    fn new() -> Scene {
        Scene {
            group: ClassicGroup::new(config()),
            now: Duration::ZERO,
            stores: VecDeque::new(),
            last_value: None,
            given_id: "none".to_owned(),
        }
    }

    fn now(&self) -> ClockReading {
        ClockReading {
            monotonic: self.now,
            wall_ms: self.now.as_millis() as i64,
        }
    }

    /// Runs one command and returns its output, line by line.
    fn run(&mut self, command: &str) -> Vec<String> {
        let mut words = command.split_whitespace();
        let verb = words.next().unwrap();
        let rest: Vec<&str> = words.collect();
        let mut out = Vec::new();
        let mut lines = Vec::new();
        let now = self.now();
        let id = text(&rest, "id").unwrap_or_default();
        let instance = text(&rest, "instance");
        let (group, generation) = (&mut self.group, number(&rest, "gen"));
        match verb {
            "join" => group.join(now, join(&rest), 1_000, rest[0].to_owned(), &mut out),
            "sync" => group.sync(now, sync(&rest), rest[0].to_owned(), &mut out),
            "heartbeat" => lines.push(result(group.heartbeat(now, generation, id, instance))),
            "commit" => lines.push(result(
                group.admit_offset_commit(now, generation, id, instance),
            )),
            "leave" => lines.push(result(group.leave(now, id, instance, &mut out))),
            "stored" => {
                let outcome = match rest[0] {
                    "ok" => Ok(()),
                    "large" => GroupLimit::BatchBytes
                        .check(1, 0)
                        .map_err(GroupError::TooLarge),
                    _ => Err(GroupError::TimedOut),
                };
                let purpose = self.stores.pop_front().expect("a write is under way");
                group.on_stored(now, purpose, outcome, &mut out);
            }
            "time" => self.advance(rest[0].parse().unwrap(), &mut out),
            "interrupt" => group.force_rejoin(now, &mut out),
            "load" => {
                *group = ClassicGroup::from_value(config(), self.last_value.clone().unwrap());
                group.start_sessions(now);
            }
            "show" => lines.push(self.show()),
            other => panic!("unknown command {other}"),
        }
        lines.extend(out.into_iter().map(|effect| self.effect(effect)));
        lines
    }

    fn advance(&mut self, seconds: u64, out: &mut Vec<ClassicEffect<String>>) {
        let until = self.now + Duration::from_secs(seconds);
        while let Some(next) = self.group.next_deadline().filter(|next| *next <= until) {
            self.now = self.now.max(next);
            self.group.handle_deadlines(self.now(), out);
        }
        self.now = until;
    }

    fn show(&self) -> String {
        let ids: Vec<&str> = self.group.members().keys().map(String::as_str).collect();
        let (state, generation) = (self.group.state().name(), self.group.generation());
        format!("{state} gen={generation} [{}]", ids.join(" "))
    }

    fn effect(&mut self, effect: ClassicEffect<String>) -> String {
        if let ClassicEffect::Respond(_, ClassicResponse::Join(Err(refused))) = &effect
            && refused.error == GroupError::MemberIdRequired
        {
            self.given_id.clone_from(&refused.member_id);
        }
        match effect {
            ClassicEffect::Respond(call, reply) => format!("{call}: {}", describe(reply)),
            ClassicEffect::Store(purpose, value) => {
                self.stores.push_back(purpose);
                let mut line = format!("write gen={}", value.generation);
                for member in &value.members {
                    let given = std::str::from_utf8(&member.assignment).unwrap();
                    write!(line, " {}:{given}", member.member_id).unwrap();
                }
                self.last_value = Some(value);
                line
            }
        }
    }
}

fn text<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words
        .iter()
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn number(words: &[&str], name: &str) -> i32 {
    text(words, name).unwrap_or("-1").parse().unwrap()
}

fn seconds(words: &[&str], name: &str, default: u64) -> Duration {
    Duration::from_secs(text(words, name).map_or(default, |s| s.parse().unwrap()))
}

fn pairs(list: &str) -> Vec<(String, Bytes)> {
    let pair = |item: &str| {
        let (name, bytes) = item.split_once(':').unwrap_or((item, ""));
        (name.to_owned(), Bytes::copy_from_slice(bytes.as_bytes()))
    };
    list.split(',')
        .filter(|item| !item.is_empty())
        .map(pair)
        .collect()
}

fn join(words: &[&str]) -> ClassicJoinRequest {
    let mut protocols = pairs(text(words, "protocols").unwrap_or("range"));
    if let Some(topics) = text(words, "topics") {
        let owned = text(words, "owns").map(|topic| (topic.to_owned(), vec![0]));
        let topics = Vec::from_iter(topics.split(','));
        protocols[0].1 = encode_subscription(&topics, &Vec::from_iter(owned));
    }
    ClassicJoinRequest {
        member_id: text(words, "id").unwrap_or_default().to_owned(),
        new_member_id: text(words, "new").unwrap_or_default().to_owned(),
        group_instance_id: text(words, "instance").map(str::to_owned),
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout: seconds(words, "session", 10),
        rebalance_timeout: seconds(words, "rebalance", 60),
        protocol_type: text(words, "type").unwrap_or("consumer").to_owned(),
        protocols,
        require_known_member_id: words.contains(&"require"),
        supports_skip_assignment: words.contains(&"skip"),
    }
}

fn sync(words: &[&str]) -> ClassicSyncRequest {
    ClassicSyncRequest {
        generation: number(words, "gen"),
        member_id: text(words, "id").unwrap().to_owned(),
        group_instance_id: text(words, "instance").map(str::to_owned),
        protocol_type: text(words, "type").map(str::to_owned),
        protocol_name: text(words, "protocol").map(str::to_owned),
        assignments: pairs(text(words, "give").unwrap_or_default()),
    }
}

fn result(outcome: Result<(), GroupError>) -> String {
    outcome.map_or_else(|error| format!("{error:?}"), |()| "ok".to_owned())
}

fn describe(reply: ClassicResponse) -> String {
    match reply {
        ClassicResponse::Join(Ok(joined)) => {
            let members = joined.members.iter().map(|member| {
                let metadata = match subscribed_topics(&member.metadata) {
                    Some(topics) => topics.join(","),
                    None => String::from_utf8(member.metadata.to_vec()).unwrap(),
                };
                let colon = if metadata.is_empty() { "" } else { ":" };
                format!(" {}{colon}{metadata}", member.member_id)
            });
            let protocol = joined.protocol_name.unwrap_or_default();
            let skip = if joined.skip_assignment { " skip" } else { "" };
            let members: String = members.collect();
            let (id, generation, leader) = (joined.member_id, joined.generation, joined.leader);
            format!("{id} in gen={generation} {protocol} leader={leader}{skip}{members}")
        }
        ClassicResponse::Join(Err(JoinRefusal { error, member_id })) => {
            format!("{} {member_id}", variant(error))
                .trim_end()
                .to_owned()
        }
        ClassicResponse::Sync(Ok(synced)) => {
            format!(
                "assigned '{}'",
                std::str::from_utf8(&synced.assignment).unwrap()
            )
        }
        ClassicResponse::Sync(Err(error)) => variant(error),
    }
}

/// The name of the error, without its values.
fn variant(error: GroupError) -> String {
    format!("{error:?}").split('(').next().unwrap().to_owned()
}

fn lines_of(transcript: &str) -> impl Iterator<Item = &str> {
    let lines = transcript.lines().map(str::trim);
    lines.filter(|line| !line.is_empty())
}

/// Runs the commands of a transcript and compares their output with the expected one. The commands:
///
/// ```text
/// join CALL [id=ID] [new=ID] [instance=I] [protocols=a:META,b] [session=S] [rebalance=S] [require] [skip]
///     [topics=T,U] [owns=T]              (a consumer's subscription, in place of META)
/// sync CALL id=ID gen=N [instance=I] [give=ID:BYTES,ID:BYTES]
/// heartbeat id=ID gen=N [instance=I]     commit id=ID gen=N
/// leave id=ID [instance=I]               stored ok|timeout|large      (the oldest write)
/// time SECONDS                           show                   interrupt
/// load                                   (the group of the last write)
/// ```
fn check(transcript: &str) {
    let mut scene = Scene::new();
    let mut actual = String::new();
    let mut expected = String::new();
    for line in lines_of(transcript) {
        writeln!(expected, "{line}").unwrap();
        if line.starts_with('>') {
            continue;
        }
        writeln!(actual, "{line}").unwrap();
        for came_out in scene.run(line) {
            writeln!(actual, "> {came_out}").unwrap();
        }
    }
    assert!(
        actual == expected,
        "came out:\n{actual}\nexpected:\n{expected}"
    );
}

/// Two members, A (leader) and B, stable in generation 1.
const STABLE: &str = "
    join a new=A
    join b new=B
    time 6
    > a: A in gen=1 range leader=A A B
    > b: B in gen=1 range leader=A
    sync b id=B gen=1
    sync a id=A gen=1 give=A:p0,B:p1
    > write gen=1 A:p0 B:p1
    stored ok
    > a: assigned 'p0'
    > b: assigned 'p1'
";

fn check_from_stable(transcript: &str) {
    check(&format!("{STABLE}{transcript}"));
}

#[test]
fn commits_from_outside_need_an_empty_group() {
    check("commit gen=-1\n> ok");
    check_from_stable(
        "commit gen=-1
         > UnknownMember
         commit id=A gen=1
         > ok
         commit id=A gen=0
         > IllegalGeneration
         commit id=X gen=1
         > UnknownMember",
    );
}

#[test]
fn subscriptions_and_assignments_above_the_setting_are_refused() {
    let config = Arc::new(GroupConfig {
        group_size_max_bytes: Some(300),
        ..GroupConfig::default()
    });
    let mut scene = Scene::new();
    scene.group = ClassicGroup::new(config);
    let large = format!("join a new=A protocols=range:{}", "x".repeat(300));
    assert_eq!(scene.run(&large), vec!["a: TooLarge"]);
    scene.run("join a new=A");
    scene.run("time 3");
    let large = format!("sync a id=A gen=1 give=A:{}", "x".repeat(301));
    assert_eq!(scene.run(&large), vec!["a: TooLarge"]);
    assert_eq!(
        scene.run("sync a id=A gen=1 give=A:p0"),
        vec!["write gen=1 A:p0"]
    );
}

/// Random commands. `Scene::resolve` fills in their members and generations.
fn command() -> impl Strategy<Value = String> {
    let id = || prop::sample::select(vec!["#0", "#1", "#2", "#given", "unknown"]);
    let instance = || prop::sample::select(vec!["", "", "", " instance=i", " instance=j"]);
    let session = || prop::sample::select(vec![10, 30]);
    let generation = || prop::sample::select(vec!["#now", "#now", "#now", "0"]);
    prop_oneof![
        (instance(), session(), any::<bool>()).prop_map(|(i, session, require)| {
            let require = if require { " require" } else { "" };
            format!("join call new=N session={session}{i}{require}")
        }),
        (
            id(),
            instance(),
            prop::sample::select(vec!["range", "range:changed"])
        )
            .prop_map(|(id, i, protocols)| format!("join call id={id} protocols={protocols}{i}")),
        (id(), generation(), instance())
            .prop_map(|(id, g, i)| format!("sync call id={id} gen={g} give=#0:x,#1:y{i}")),
        (id(), generation()).prop_map(|(id, g)| format!("heartbeat id={id} gen={g}")),
        (id(), instance()).prop_map(|(id, i)| format!("leave id={id}{i}")),
        (0u64..20).prop_map(|seconds| format!("time {seconds}")),
    ]
}

impl Scene {
    /// Replaces `#now` by the current generation, `#N` by the id of a current member, and `#given` by the id that was
    /// given out last.
    fn resolve(&self, command: &str) -> String {
        let command = command.replace("#now", &self.group.generation().to_string());
        let command = command.replace("#given", &self.given_id);
        let ids = self.group.members().keys().enumerate();
        ids.fold(command, |text, (at, id)| {
            text.replace(&format!("#{at}"), id)
        })
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    /// Whatever the clients do, every waiting call gets a response in the end, the generation never falls, a member
    /// that waits for no response can time out, and the group becomes empty once there are no more requests.
    #[test]
    fn every_call_is_answered_and_the_group_becomes_empty(
        commands in proptest::collection::vec((command(), prop::sample::select(vec!["ok", "ok", "timeout", "large"])), 1..60),
    ) {
        let mut scene = Scene::new();
        let mut calls = 0usize;
        let mut response_count = 0usize;
        let mut generation = 0;
        for (at, (command, outcome)) in commands.iter().enumerate() {
            // New ids are unique, like those of the real coordinator.
            let command = scene.resolve(command).replace("new=", &format!("new={at}-"));
            let waits = command.starts_with("join") || command.starts_with("sync");
            calls += usize::from(waits);
            let mut lines = scene.run(&command);
            while !scene.stores.is_empty() {
                lines.extend(scene.run(&format!("stored {outcome}")));
            }
            response_count += lines.iter().filter(|l| l.starts_with("call: ")).count();
            prop_assert!(scene.group.generation() >= generation);
            generation = scene.group.generation();
            for (id, member) in scene.group.members() {
                prop_assert!(member.is_awaiting_response() || member.deadline.is_some(), "{} cannot time out", id);
            }
        }
        for _ in 0..20 {
            response_count += scene.run("time 400").iter().filter(|l| l.starts_with("call: ")).count();
            while !scene.stores.is_empty() {
                let lines = scene.run("stored ok");
                response_count += lines.iter().filter(|l| l.starts_with("call: ")).count();
            }
        }
        prop_assert_eq!(response_count, calls);
        prop_assert_eq!(scene.group.state(), ClassicGroupState::Empty);
        prop_assert_eq!(scene.group.next_deadline(), None);
    }
}
