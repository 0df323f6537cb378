"""Shows that the model check of broker/raft finds faults: plants one at a time in a copy of the crate.

Fails if the test that is named for a fault reports no violation, or if a fault's text is no longer in the source.

    scripts/plant-raft-faults.py [WORD...]      default: all faults, else those with one of these words in their names
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
CRATE = ROOT / "broker/raft"
DIRECT_DEPENDENCIES = "tree --depth 1 --prefix none"
# As in test-crate.sh, so that the build of `make run` is reused.
BUILD_TESTS = "test --no-run --tests -p chronik-workspace-features --message-format=json-render-diagnostics"


class Fault(NamedTuple):
    name: str
    # A part of the name of the test that must find it.
    test: str
    file: str
    correct: str
    faulty: str


FAULTS = [
    Fault(
        "commit an entry of an earlier term",
        "an_entry_of_an_earlier_term",
        "raft/leader.rs",
        "if index >= Some(leader.first_index) {",
        "if true {",
    ),
    Fault(
        "commit beyond the matched entry",
        "an_entry_of_an_earlier_term",
        "raft/follower.rs",
        "leader_commit.min(matched.map(|id| id.index))",
        "leader_commit.min(self.log.last().map(|id| id.index))",
    ),
    Fault(
        "match an entry by its index alone",
        "an_entry_of_an_earlier_term",
        "raft/follower.rs",
        "!self.log.contains_entry(*prev)",
        "prev.index >= self.log.end()",
    ),
    Fault(
        "vote without comparing the logs",
        "a_disk_loses_an_entry",
        "raft/election.rs",
        "&& request.last_log_id >= self.log.last()",
        "",
    ),
    Fault(
        "vote twice in a term",
        "two_candidates",
        "raft/election.rs",
        "request.vote >= self.vote",
        "request.vote.term >= self.vote.term",
    ),
    Fault(
        "grant a vote before it is durable",
        "two_candidates",
        "raft.rs",
        ".push_when_durable(RaftAction::Respond",
        ".push(RaftAction::Respond",
    ),
    Fault(
        "confirm entries before they are durable",
        "a_follower_crashes",
        "raft/follower.rs",
        ".push_when_durable(RaftAction::Respond",
        ".push(RaftAction::Respond",
    ),
    Fault(
        "count the leader before its fsync",
        "a_leader_crashes_with",
        "raft/leader.rs",
        "self.outbox.durable_log_id()?",
        "self.log.last()?",
    ),
    Fault(
        "resume a term after a restart",
        "a_leader_crashes_with",
        "raft.rs",
        "pub fn new(id: ReplicaId, stored: StoredRaftState) -> Self {",
        """pub fn new(id: ReplicaId, stored: StoredRaftState) -> Self {
            let mut raft = Self::start(id, stored);
            if raft.vote.voted_for == id && raft.log.last().is_some_and(|it| it.term == raft.vote.term && it.term > 0) {
                raft.become_leader();
            }
            raft
        }
        fn start(id: ReplicaId, stored: StoredRaftState) -> Self {""",
    ),
    Fault(
        "take one set of a joint membership for a quorum",
        "a_learner_replaces",
        "membership.rs",
        ".all(has_majority)",
        ".any(has_majority)",
    ),
    Fault(
        "change the voters without a joint membership",
        "replaces_all_voters",
        "membership.rs",
        "!self.voter_sets.contains(voters)",
        "false",
    ),
    Fault(
        "change members before the leader's first commit",
        "two_leaders_leave",
        "raft/leader.rs",
        "self.log.commit_index() >= Some(leader.first_index);",
        "true;",
    ),
    Fault(
        "keep a truncated membership",
        "two_leaders_leave",
        "log.rs",
        "self.uncommitted_memberships.retain(|(at, _)| *at < index);",
        "",
    ),
    Fault(
        "let no removed voter campaign",
        "a_learner_replaces",
        "raft/election.rs",
        "|| self.log.settled_membership().is_voter(self.id)",
        "",
    ),
    Fault(
        "let a removed voter campaign only by its commit index",
        "while_it_removes_itself",
        "raft/election.rs",
        "self.log.settled_membership()",
        "self.log.committed_membership()",
    ),
    Fault(
        "confirm a leader by an earlier round",
        "a_leader_is_deposed",
        "raft/leader.rs",
        "follower.confirmed_round >= round",
        "follower.confirmed_round > 0",
    ),
    Fault(
        "never ask again after a copy",
        "a_copy_replaces",
        "raft/leader.rs",
        "follower.on_snapshot_installed(&self.log);",
        "",
    ),
    Fault(
        "make no survey",
        "a_disk_loses_an_entry",
        "raft.rs",
        "true => LogCompleteness::AwaitsSurvey",
        "true => LogCompleteness::Complete",
    ),
    Fault(
        "ignore the term of a survey",
        "a_disk_loses_a_vote",
        "raft/incomplete.rs",
        "self.skip_to_term(survey.term)",
        "()",
    ),
    Fault(
        "vote for a log that lacks lost entries",
        "a_disk_loses_an_entry",
        "raft/election.rs",
        "&& self.completeness.is_covered_by(request.last_log_id)",
        "",
    ),
    Fault(
        "campaign with an incomplete log",
        "while_it_is_refilled",
        "raft/election.rs",
        "!self.completeness.is_covered_by(self.log.last())",
        "self.awaits_survey()",
    ),
    Fault(
        "count as complete before the refill is durable",
        "while_it_is_refilled",
        "raft/incomplete.rs",
        "self.outbox.durable_log_id()",
        "self.log.last()",
    ),
    Fault(
        "count as complete before the survey's term is durable",
        "crashes_after_the_survey",
        "raft/incomplete.rs",
        "has_entries && self.outbox.is_vote_durable()",
        "has_entries",
    ),
    Fault(
        "count the response to a heartbeat of an earlier term",
        "confirmations_in_two_terms",
        "raft/leader.rs",
        "} else if request.vote == self.vote",
        "} else if true",
    ),
    Fault(
        "respond to a heartbeat before the survey",
        "a_voter_that_has_lost_its_vote",
        "raft.rs",
        "self.check_surveyed()?;",
        "if !matches!(request, RaftRequest::Heartbeat(_)) { self.check_surveyed()?; }",
    ),
    Fault(
        "confirm a leader by a plain majority in a joint change",
        "the_new_voters_of_a_joint_change",
        "raft/leader.rs",
        "(self.log.membership())",
        "crate::Membership::new(vec![self.log.membership().voters().collect()], [])",
    ),
]


def plant(fault: Fault) -> str:
    """The text of the fault's file with the fault in it."""
    source = (CRATE / "src" / fault.file).read_text(encoding="utf-8")
    if (count := source.count(fault.correct)) != 1:
        sys.exit(f"cannot plant '{fault.name}': {fault.file} has `{fault.correct}` {count} times instead of once")
    return source.replace(fault.correct, fault.faulty)


def cargo(command: str) -> list[str]:
    arguments = ["cargo", *command.split(), "--locked", "-p", "chronik-broker-raft"]
    environment = os.environ | {"RUSTC_WORKSPACE_WRAPPER": str(ROOT / "scripts/compile-linted.sh")}
    return subprocess.check_output(arguments, cwd=ROOT, env=environment, encoding="utf-8").splitlines()


def dependency_flags() -> list[str]:
    """Builds the real tests, and returns the compiler's flags to use their direct dependencies."""
    direct = tuple(f"#{name}@{version[1:]}" for name, version, *_ in map(str.split, cargo(DIRECT_DEPENDENCIES)[1:]))
    flags = []
    for message in map(json.loads, cargo(BUILD_TESTS)):
        if message["reason"] != "compiler-artifact" or message["target"]["kind"] == ["custom-build"]:
            continue
        library = Path(message["filenames"][0])
        # Each crate has a folder of its own, and the compiler also needs the indirect dependencies.
        flags.append(f"-Ldependency={library.parent}")
        if message["target"]["kind"] == ["lib"] and message["package_id"].endswith(direct):
            flags.append(f"--extern={message['target']['name']}={library}")
    return flags


def check(copy: Path, flags: list[str], test: str) -> subprocess.CompletedProcess[str]:
    """Compiles the copy and runs the matching tests. Without cargo, the copy needs no workspace."""
    rustc = ["rustc", "--edition=2024", "--cap-lints=allow", f"-Cincremental={copy}/cache", f"--out-dir={copy}", *flags]
    library = ["--crate-type=lib", "--crate-name=chronik_broker_raft", f"{copy}/src/lib.rs"]
    program = ["--test", f"--extern=chronik_broker_raft={copy}/libchronik_broker_raft.rlib", f"{copy}/tests/main.rs"]
    for target in (library, program):
        subprocess.run(rustc + target, cwd=ROOT, check=True)
    environment = {name: value for name, value in os.environ.items() if name != "CHRONIK_RAFT_LONG"}
    environment["RUST_BACKTRACE"] = "0"
    return subprocess.run([copy / "main", test], env=environment, capture_output=True, encoding="utf-8", check=False)


def main() -> None:
    words = sys.argv[1:] or [""]
    planted = {fault: plant(fault) for fault in FAULTS if any(word in fault.name for word in words)}
    flags = dependency_flags()
    missed = 0
    with tempfile.TemporaryDirectory() as folder:
        copy = Path(folder)
        shutil.copytree(CRATE / "tests/raft", copy / "tests")
        for fault, source in planted.items():
            shutil.copytree(CRATE / "src", copy / "src", dirs_exist_ok=True)
            (copy / "src" / fault.file).write_text(source, encoding="utf-8")
            violation = re.search(r"violation of \w+", check(copy, flags, fault.test).stdout)
            print(f"{fault.name}: {violation[0] if violation else 'NOT FOUND by ' + fault.test}", flush=True)
            missed += violation is None
    print(f"{len(planted) - missed} found, {missed} missed")
    sys.exit(1 if missed or not planted else 0)


if __name__ == "__main__":
    main()
