//! The format string of `topic consume --format`. Its letters are those of kcat and rpk.

use anyhow::bail;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template(pub Vec<Piece>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    Character(char),
    Topic,
    Partition,
    Offset,
    Millis,
    Time,
    Key,
    KeySize,
    Value,
    ValueSize,
    Headers,
}

impl Template {
    /// What `--values` prints.
    pub fn values() -> Self {
        Self(vec![Piece::Value, Piece::Character('\n')])
    }

    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let (mut pieces, mut characters) = (Vec::new(), text.chars());
        while let Some(first) = characters.next() {
            pieces.push(match first {
                '%' => match characters.next() {
                    Some('t') => Piece::Topic,
                    Some('p') => Piece::Partition,
                    Some('o') => Piece::Offset,
                    Some('T') => Piece::Millis,
                    Some('d') => Piece::Time,
                    Some('k') => Piece::Key,
                    Some('K') => Piece::KeySize,
                    Some('v' | 's') => Piece::Value,
                    Some('V' | 'S') => Piece::ValueSize,
                    Some('h') => Piece::Headers,
                    Some('%') => Piece::Character('%'),
                    _ => bail!("% must be followed by one of t p o T d k K v V s S h %"),
                },
                '\\' => Piece::Character(match characters.next() {
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('t') => '\t',
                    Some('0') => '\0',
                    Some('\\') => '\\',
                    _ => bail!("\\ must be followed by one of n r t 0 \\"),
                }),
                other => Piece::Character(other),
            });
        }
        Ok(Self(pieces))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_letters_are_refused() {
        assert_eq!(Template::parse(r"%s\n").unwrap(), Template::values());
        for text in ["%x", "100%", r"\q"] {
            assert!(Template::parse(text).is_err(), "{text}");
        }
    }
}
