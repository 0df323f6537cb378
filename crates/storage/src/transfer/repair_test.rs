//! Which segments replace which, depending on what both replicas have removed, purged and compacted.

use super::*;
use crate::entry::LastPurgedEntry;
use crate::error::StorageError;
use chronik_types::id::RaftGroupId;

/// Offsets are ten times the indexes.
fn segment(first_index: u64, next_index: u64) -> Segment {
    let id = SegmentId {
        base_offset: Offset(10 * first_index as i64),
        generation: 0,
    };
    Segment {
        next_index,
        next_offset: Offset(10 * next_index as i64),
        is_sealed: true,
        log_bytes: 1000,
        ..Segment::new(id, first_index, 0)
    }
}

fn compacted(first_index: u64, next_index: u64) -> Segment {
    Segment {
        is_compacted: true,
        ..segment(first_index, next_index)
    }
}

const TERM: TermStart = TermStart {
    term: 3,
    first_index: 0,
    first_offset: Offset(0),
};

struct Case {
    own: LogState,
    theirs: LogManifest,
}

impl Case {
    /// The own segments, the positions of the damaged ones, and the other replica's segments.
    fn new(own: &[Segment], damaged: &[usize], theirs: &[Segment]) -> Case {
        let mut state = LogState {
            first_index: own[0].first_index,
            segments: own.to_vec().into(),
            term_starts: vec![TERM],
            ..LogState::default()
        };
        for at in damaged {
            let error = StorageError::corrupt("x".as_ref(), 0, "why");
            assert!(state.record_damage(RaftGroupId(1), own[*at].id(), &error));
        }
        let last = theirs.last().unwrap();
        let theirs = LogManifest {
            log_start_offset: theirs[0].base_offset,
            next_offset: last.next_offset,
            last_index: last.next_index - 1,
            last_term: TERM.term,
            term_starts: vec![TERM],
            cleaned_offset: Offset::ZERO,
            segments: theirs.iter().map(ManifestSegment::from_segment).collect(),
        };
        Case { own: state, theirs }
    }

    fn purged(mut self, index: u64) -> Case {
        let next_offset = Offset(10 * index as i64 + 10);
        let term = TERM.term;
        self.own.durable_purged = Some(LastPurgedEntry {
            index,
            term,
            next_offset,
        });
        self
    }

    fn cleaned(mut self, own: i64, theirs: i64) -> Case {
        self.own.cleaned_offset = Offset(own);
        self.theirs.cleaned_offset = Offset(theirs);
        self
    }

    fn check(&self, expected: Option<(Range<usize>, Range<usize>)>) {
        assert_eq!(self.own.choose_repair_ranges(&self.theirs).ok(), expected);
    }
}

fn of(bounds: &[u64]) -> Vec<Segment> {
    let pairs = bounds.windows(2);
    pairs.map(|pair| segment(pair[0], pair[1])).collect()
}

#[test]
fn as_few_segments_as_possible_are_replaced_between_common_boundaries() {
    let check = |own: &[u64], damaged: &[usize], theirs: &[u64], expected| {
        Case::new(&of(own), damaged, &of(theirs)).check(expected);
    };
    check(&[0, 5, 10, 15], &[1], &[0, 5, 10, 15], Some((1..2, 1..2)));
    check(&[0, 5, 10, 15], &[0], &[0, 5, 15], Some((0..1, 0..1)));
    check(&[0, 5, 10, 15], &[1], &[0, 5, 15], Some((1..3, 1..2)));
    check(
        &[0, 5, 10, 15],
        &[1],
        &[0, 3, 7, 10, 15],
        Some((0..2, 0..3)),
    );
    check(
        &[0, 5, 10, 15, 20],
        &[1, 2],
        &[0, 5, 12, 15, 20],
        Some((1..3, 1..3)),
    );
    check(&[0, 5, 10, 15], &[2], &[0, 2, 15], Some((0..3, 0..2)));
    // The damage lies beyond the other's end, or the start is the only bound that both have.
    check(&[0, 5, 10, 15], &[2], &[0, 5, 10], None);
    check(&[0, 5, 10, 15], &[1], &[0, 7, 13], None);
    check(&[0, 5, 10, 15], &[], &[0, 5, 10], None);
}

#[test]
fn fronts_may_differ_below_the_log_start_and_the_purged_index() {
    let case = |start: i64| {
        let mut case = Case::new(&of(&[0, 5, 10, 15]), &[0], &of(&[3, 7, 10, 15])).purged(8);
        case.own.durable_log_start = Offset(start);
        case
    };
    case(29).check(None);
    case(30).check(Some((0..2, 0..2)));
    case(69).check(Some((0..2, 0..2)));
    case(70).check(Some((0..2, 1..2)));
    // Raft still reads entry 2.
    let mut unpurged = case(30).purged(1);
    unpurged.check(None);
    unpurged = unpurged.purged(2);
    unpurged.check(Some((0..2, 0..2)));
    // The other replica keeps more than this one.
    let more = Case::new(&of(&[5, 10, 15]), &[0], &of(&[3, 7, 10, 15])).purged(8);
    more.check(Some((0..1, 0..2)));
}

#[test]
fn raft_keeps_every_entry_that_it_may_read() {
    let own = of(&[0, 5, 10, 15]);
    let theirs = [compacted(0, 5), compacted(5, 10), segment(10, 15)];
    let case = Case::new(&own, &[1], &theirs).cleaned(0, 100);
    case.check(None);
    let case = case.purged(8);
    case.check(None);
    case.purged(9).check(Some((0..2, 0..2)));
    // Entries without records are missing between two segments.
    let mut gap = of(&[0, 5, 10, 15]);
    gap[1].first_index = 6;
    let case = Case::new(&own, &[0, 1], &gap);
    case.check(None);
    case.purged(4).check(None);
    Case::new(&own, &[0, 1], &gap)
        .purged(5)
        .check(Some((0..2, 0..2)));
}

#[test]
fn compacted_records_do_not_return() {
    let own = [
        compacted(0, 5),
        compacted(5, 10),
        segment(10, 15),
        segment(15, 20),
    ];
    let theirs = of(&[0, 5, 10, 15, 20]);
    let purged = |damaged: usize| Case::new(&own, &[damaged], &theirs).purged(19);
    // Everything that was compacted here is replaced together.
    purged(0).cleaned(100, 0).check(Some((0..2, 0..2)));
    purged(1).cleaned(120, 0).check(Some((0..3, 0..3)));
    purged(2).cleaned(100, 100).check(Some((2..3, 2..3)));
    purged(2).cleaned(100, 140).check(Some((0..3, 0..3)));
    purged(2).cleaned(100, 500).check(None);
    // The compaction has ended before it raised the clean offset, here or there.
    purged(0).check(Some((0..2, 0..2)));
    purged(1).check(Some((0..2, 0..2)));
    let unclean = Case::new(&theirs, &[1], &own).purged(19);
    unclean.check(Some((0..2, 0..2)));
}

#[test]
fn a_log_of_other_terms_is_refused() {
    let own = of(&[0, 5, 10]);
    let start = |term, first_index| TermStart {
        term,
        first_index,
        first_offset: Offset(10 * first_index as i64),
    };
    let check = |ours: &[TermStart], their: &[TermStart], fits: bool| {
        let mut case = Case::new(&own, &[1], &own);
        case.own.term_starts = ours.to_vec();
        case.theirs.term_starts = their.to_vec();
        case.check(fits.then_some((1..2, 1..2)));
    };
    let both = [start(1, 0), start(2, 4)];
    check(&both, &both, true);
    check(&both, &[start(2, 4)], true);
    check(&[start(2, 4)], &both, true);
    check(&both, &[start(1, 0), start(2, 5)], false);
    check(&both, &[start(1, 0)], false);
    check(&[start(1, 0)], &[start(1, 0), start(3, 7)], false);
    check(&[start(1, 0)], &[], false);
}

#[test]
fn names_stay_in_order() {
    let own = of(&[0, 5, 10]);
    // The last own segment ends with an entry without records; the other replica has a separate segment for it.
    let mut longer = own.clone();
    longer[1].next_index = 11;
    let mut blank = segment(10, 11);
    (blank.next_offset, blank.log_bytes) = (blank.base_offset, 0);
    let theirs = [segment(0, 5), segment(5, 10), blank];
    Case::new(&longer, &[1], &theirs).check(Some((1..2, 1..3)));
    let mut goes_on = longer.clone();
    goes_on.push(Segment {
        first_index: 11,
        ..segment(10, 15)
    });
    Case::new(&goes_on, &[1], &theirs).check(None);
}

#[test]
fn the_clean_offset_is_copied_only_with_the_front_of_the_log() {
    let own = of(&[0, 5, 10, 15]);
    let check = |replaced: Range<usize>, clean: i64, theirs: i64, expected: Option<i64>| {
        let case = Case::new(&own, &[], &own).purged(14).cleaned(clean, theirs);
        let replacement = SegmentReplacement {
            old: Vec::new(),
            new: own[replaced.clone()].to_vec(),
            cleaned_offset: Offset(theirs),
            origin: ReplacementOrigin::Replica,
        };
        let cleaned = case
            .own
            .cleaned_offset_after_replacement(&replaced, &replacement);
        assert_eq!(cleaned, expected.map(Offset));
    };
    check(0..2, 100, 30, Some(30));
    check(1..3, 50, 30, Some(50));
    // Compaction has continued since the segments were chosen.
    check(1..3, 60, 0, None);
    // That does not matter for one segment with the same entries.
    check(1..2, 60, 0, Some(60));
    check(0..1, 100, 30, Some(100));
}
