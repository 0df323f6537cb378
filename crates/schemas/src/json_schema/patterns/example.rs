//! Derives a text from a pattern, for samples. Anchors are ignored, so the caller has to check the text.

use regex_syntax::hir::{Class, Hir, HirKind};

use super::SchemaPattern;
use super::translation::translate_pattern;
use crate::sample::SampleBudget;

/// Counts the memory that parsing takes beyond the pattern's size.
const BYTES_PER_STEP: usize = 64;
/// A class gives the first of these that it has, or else its own first character.
const PREFERRED: &str = "aA1-_. ";

struct ExampleWriter<'a> {
    text: String,
    /// How many more repetitions than the least it should still write.
    extra_count: usize,
    budget: &'a mut SampleBudget,
}

impl SchemaPattern {
    /// The shortest text along the first alternatives, with up to `extra_count` further repetitions.
    pub fn example_text(&self, extra_count: usize, budget: &mut SampleBudget) -> Option<String> {
        budget.spend(1 + self.text.len())?;
        self.error().is_none().then_some(())?;
        let translation = translate_pattern(&self.text);
        // A pattern that is costly to parse or to write must not use up the steps of the whole sample.
        let steps = translation.extra_bytes / BYTES_PER_STEP;
        (steps < budget.work.remaining_steps() / 2).then(|| budget.spend(steps))??;
        let pattern = translation.parse()?;
        (pattern.properties().minimum_len()? < budget.work.remaining_steps() / 4).then_some(())?;
        let mut writer = ExampleWriter {
            text: String::new(),
            extra_count,
            budget,
        };
        writer.write(&pattern)?;
        Some(writer.text)
    }
}

impl ExampleWriter<'_> {
    fn write(&mut self, part: &Hir) -> Option<()> {
        self.budget.spend(1)?;
        match part.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => {
                self.budget.spend(literal.0.len())?;
                self.text.push_str(str::from_utf8(&literal.0).ok()?);
            }
            HirKind::Class(class) => self.text.push(example_character(class)?),
            HirKind::Repetition(repetition) => {
                let least = repetition.min as usize;
                let most = repetition.max.map_or(usize::MAX, |most| most as usize);
                let extra_count = self.extra_count.min(most.saturating_sub(least));
                self.extra_count -= extra_count;
                (0..least + extra_count).try_for_each(|_| self.write(&repetition.sub))?;
            }
            HirKind::Capture(capture) => self.write(&capture.sub)?,
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.write(part))?,
            HirKind::Alternation(parts) => self.write(parts.first()?)?,
        }
        Some(())
    }
}

fn example_character(class: &Class) -> Option<char> {
    let ranges = match class {
        Class::Unicode(class) => class.ranges(),
        Class::Bytes(class) => return class.ranges().first().map(|it| char::from(it.start())),
    };
    let has = |preferred: &char| {
        let index = ranges.partition_point(|range| range.end() < *preferred);
        ranges.get(index).is_some_and(|it| it.start() <= *preferred)
    };
    (PREFERRED.chars().find(has)).or(ranges.first().map(|range| range.start()))
}
