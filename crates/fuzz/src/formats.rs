//! Compares what the code writes with `tests/formats/level-N.txt`, whose lines are `name: value`.
//!
//! Invariant: the file of a released level never changes. So a test passes only if all that is new has a later level.

use std::collections::BTreeSet;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/formats");
const ADVICE: &str = "see \"A stored format\" in docs/contributing/how-to-add.md";
/// `ClusterLevel::FLOOR`. Nothing is written below it.
const FLOOR: u32 = 5;

/// Decodes JSON. Returns it encoded again, with the level that it needs, or serde's error.
pub type Recode = fn(&str) -> Result<(String, u32), String>;

/// The values of `name` in the file of one level.
pub fn samples(level: u32, name: &str) -> Vec<String> {
    let (text, prefix) = (read(level), format!("{name}: "));
    let values = text.lines().filter_map(|line| line.strip_prefix(&prefix));
    values.map(str::to_owned).collect()
}

/// Checks the names and values that each level from the floor to `top` writes. A line holds until a later level
/// replaces it.
pub fn assert_pinned(top: u32, written: &dyn Fn(u32) -> Vec<(&'static str, String)>) {
    let mut changes = String::new();
    for level in FLOOR..=top {
        for (name, value) in written(level) {
            let pinned = (1..=level).rev().find_map(|at| samples(at, name).pop());
            if pinned.as_ref() != Some(&value) {
                changes += &format!("\nlevel {level} writes {name}: {value}");
            }
        }
    }
    assert!(
        changes.is_empty(),
        "a format has changed; {ADVICE}{changes}"
    );
}

/// Checks that each JSON sample is written as it is read, and needs the level of its file or else the floor, and that
/// every field and variant has a sample. The types must refuse unknown fields: serde's errors then list the known ones.
pub fn assert_json_pinned(top: u32, subjects: &[(&str, Recode)]) {
    let mut names = Names::default();
    for (name, recode) in subjects {
        let mut count = 0;
        for level in 1..=top {
            for sample in samples(level, name) {
                let needed = level.max(FLOOR);
                assert_eq!(recode(&sample), Ok((sample.clone(), needed)), "{ADVICE}");
                names.find(&sample, *recode);
                count += 1;
            }
        }
        assert!(count > 0, "{name} has no sample; {ADVICE}");
    }
    assert!(!names.known.is_empty(), "serde's errors list no names");
    let missing = Vec::from_iter(names.known.difference(&names.sampled));
    assert!(
        missing.is_empty(),
        "fields or variants have no sample; {ADVICE}\n{missing:#?}"
    );
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The bytes of a sample that `hex` wrote.
pub fn unhex(sample: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&sample[at..at + 2], 16).expect("the sample is hexadecimal");
    (0..sample.len()).step_by(2).map(byte).collect()
}

/// The values of a byte that `is_allowed` accepts, as a value for `assert_pinned`.
pub fn numbers(is_allowed: &dyn Fn(u8) -> bool) -> String {
    let allowed = (0..=u8::MAX).filter(|number| is_allowed(*number));
    format!("{:?}", Vec::from_iter(allowed))
}

/// Fields and variants, each with the list of all names of its type.
#[derive(Default)]
struct Names {
    known: BTreeSet<(String, String)>,
    sampled: BTreeSet<(String, String)>,
}

impl Names {
    /// Puts an unknown name into each object of the sample, and in the place of each string.
    fn find(&mut self, sample: &str, recode: Recode) {
        let mut string_start = None;
        let mut bytes = sample.bytes().enumerate();
        while let Some((at, byte)) = bytes.next() {
            match (byte, string_start) {
                (b'\\', _) => drop(bytes.next()),
                (b'{', None) if !sample[at..].starts_with("{}") => {
                    // A map takes any name, but not this value.
                    let probe = format!(r#"{}"?":[[0.5]],{}"#, &sample[..=at], &sample[at + 1..]);
                    assert!(
                        recode(&probe).is_err(),
                        "a type lacks deny_unknown_fields: {probe}"
                    );
                }
                (b'"', None) => string_start = Some(at + 1),
                (b'"', Some(start)) => {
                    string_start = None;
                    if let Err(error) = recode(&format!("{}?{}", &sample[..start], &sample[at..])) {
                        self.add(&error, &sample[start..at], &sample[at + 1..]);
                    }
                }
                _ => {}
            }
        }
    }

    fn add(&mut self, error: &str, name: &str, rest: &str) {
        let Some((_, expected)) = error.split_once("`?`, expected ") else {
            return;
        };
        let all = Vec::from_iter(expected.split('`').skip(1).step_by(2));
        let with_type = |name: &str| (name.to_owned(), all.join(" "));
        self.known.extend(all.iter().copied().map(with_type));
        // An empty value would hide the types within it.
        if ![":null", ":[]", ":{}"]
            .iter()
            .any(|empty| rest.starts_with(empty))
        {
            self.sampled.insert(with_type(name));
        }
    }
}

fn read(level: u32) -> String {
    let path = format!("{FOLDER}/level-{level}.txt");
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}
