//! Checks that the high watermark, as leaders report it, never falls under the same leader epoch or a later one. A
//! replaced leader may lag until it steps down; its responses have an earlier epoch, and are only counted.

use std::collections::{BTreeMap, HashMap};

use super::index::Index;
use super::{Kind, Verdict};
use crate::checker::history::{Event, TimedEvent};

pub fn check(history: &[TimedEvent], index: &Index, verdict: &mut Verdict) {
    // By partition and epoch: the highest watermark in a response, and the index of its event.
    let mut highest: Vec<BTreeMap<i64, (u64, usize)>> = vec![BTreeMap::new(); index.names.len()];
    let mut asked: HashMap<u64, usize> = HashMap::new();
    for (event_index, timed) in history.iter().enumerate() {
        match &timed.event {
            Event::Ask { key } => {
                asked.insert(*key, event_index);
            }
            Event::Watermark {
                key,
                partition,
                epoch,
                offset,
            } => {
                let Some(asked) = asked.remove(key) else {
                    continue;
                };
                let before = highest[*partition]
                    .iter()
                    .filter(|(_, (_, responded))| *responded < asked);
                for (earlier, (known, _)) in before {
                    if offset >= known {
                        continue;
                    }
                    if earlier > epoch {
                        verdict.note("answers of a replaced leader");
                        continue;
                    }
                    let what = format!(
                        "the high watermark of {} is {offset} under epoch {epoch}, and was {known} \
                         under epoch {earlier}",
                        index.name(*partition)
                    );
                    verdict.add(Kind::WatermarkFell, timed.micros, what);
                }
                let entry = highest[*partition]
                    .entry(*epoch)
                    .or_insert((*offset, event_index));
                if *offset > entry.0 {
                    *entry = (*offset, event_index);
                }
            }
            _ => {}
        }
    }
}
