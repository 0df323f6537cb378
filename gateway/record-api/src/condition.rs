//! A condition on a field of JSON, such as `value.items.*.price>=10`.
//!
//! Invariant: whole numbers are compared exactly, and no tree is built. Each step of a path reads the JSON once.

use std::cmp::Ordering;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

const STEPS_MAX: usize = 16;
/// An operator comes before those that it begins with.
const OPERATORS: [(&str, Test); 8] = [
    ("==", Test::Order(Ordering::is_eq)),
    ("=", Test::Order(Ordering::is_eq)),
    ("!=", Test::Differs),
    ("<=", Test::Order(Ordering::is_le)),
    ("<", Test::Order(Ordering::is_lt)),
    (">=", Test::Order(Ordering::is_ge)),
    (">", Test::Order(Ordering::is_gt)),
    ("~", Test::Contains),
];

pub struct Condition {
    pub is_of_key: bool,
    /// Names or indexes. `None` is any.
    path: Vec<Option<String>>,
    test: Test,
    operand: String,
    /// A quoted operand is text, even if it looks like a number.
    is_quoted: bool,
}

#[derive(Clone, Copy)]
enum Test {
    Exists,
    Order(fn(Ordering) -> bool),
    Differs,
    Contains,
}

/// Looks for the rest of a path in an object or a list.
struct Descent<'a> {
    condition: &'a Condition,
    step: Option<&'a str>,
    rest: &'a [Option<String>],
}

impl Condition {
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::read(text.trim()).ok_or_else(|| {
            format!(
                "'{text}' is no condition on a field; begin with value or key, as in value.customer.id=7, \
                 and use at most {STEPS_MAX} names"
            )
        })
    }

    /// `None` if the text is not JSON.
    pub fn holds(&self, json: &str) -> Option<bool> {
        let value: &RawValue = serde_json::from_str(json).ok()?;
        Some(self.holds_at(value, &self.path))
    }

    fn read(text: &str) -> Option<Self> {
        let of_key = text.strip_prefix("key");
        let mut rest = of_key.or(text.strip_prefix("value"))?;
        let mut path = Vec::new();
        while let Some(after) = rest.strip_prefix('.') {
            if let Some(quoted) = after.strip_prefix('"') {
                let (name, after) = quoted.split_once('"')?;
                path.push(Some(name.to_owned()));
                rest = after;
            } else {
                let end = after.find(['.', '=', '!', '<', '>', '~', ' ', '[']);
                let (name, after) = after.split_at(end.unwrap_or(after.len()));
                if name.is_empty() {
                    return None;
                }
                path.push((name != "*").then(|| name.to_owned()));
                rest = after;
            }
        }
        let rest = rest.trim_start();
        let (test, operand) = if rest.is_empty() {
            (Test::Exists, "")
        } else {
            OPERATORS
                .iter()
                .find_map(|(sign, test)| Some((*test, rest.strip_prefix(*sign)?.trim_start())))?
        };
        let quoted = serde_json::from_str::<String>(operand).ok();
        (path.len() <= STEPS_MAX).then(|| Self {
            is_of_key: of_key.is_some(),
            path,
            test,
            is_quoted: quoted.is_some(),
            operand: quoted.unwrap_or_else(|| operand.to_owned()),
        })
    }

    fn holds_at(&self, value: &RawValue, path: &[Option<String>]) -> bool {
        let Some((step, rest)) = path.split_first() else {
            return self.passes(value.get());
        };
        let descent = Descent {
            condition: self,
            step: step.as_deref(),
            rest,
        };
        // The visitor refuses what is neither an object nor a list.
        serde_json::Deserializer::from_str(value.get())
            .deserialize_any(descent)
            .unwrap_or(false)
    }

    fn passes(&self, json: &str) -> bool {
        let string = serde_json::from_str::<String>(json).ok();
        let text = string.as_deref().unwrap_or(json);
        let order = || match number(&self.operand).filter(|_| !self.is_quoted) {
            // Protobuf's JSON has 64-bit numbers as strings, so those count too.
            Some(operand) => {
                let field = number(text)?;
                match (text.parse::<i128>(), self.operand.parse::<i128>()) {
                    (Ok(field), Ok(operand)) => Some(field.cmp(&operand)),
                    _ => field.partial_cmp(&operand),
                }
            }
            None if string.is_some() => Some(text.cmp(self.operand.as_str())),
            None => (!self.is_quoted && text == self.operand).then_some(Ordering::Equal),
        };
        match self.test {
            Test::Exists => true,
            Test::Order(accepts) => order().is_some_and(accepts),
            Test::Differs => order() != Some(Ordering::Equal),
            Test::Contains => text.to_lowercase().contains(&self.operand.to_lowercase()),
        }
    }
}

/// Only JSON's spelling, so that an id such as 007 stays text.
fn number(text: &str) -> Option<f64> {
    serde_json::from_str(text).ok()
}

impl<'de> Visitor<'de> for Descent<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<bool, A::Error> {
        let mut holds = false;
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            let is_named = self.step.is_none_or(|step| step == name);
            holds = holds || (is_named && self.condition.holds_at(value, self.rest));
        }
        Ok(holds)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let wanted = self.step.map(|step| step.parse::<usize>().ok());
        let (mut holds, mut index) = (false, 0);
        while let Some(value) = items.next_element::<&RawValue>()? {
            let is_named = wanted.is_none_or(|wanted| wanted == Some(index));
            holds = holds || (is_named && self.condition.holds_at(value, self.rest));
            index += 1;
        }
        Ok(holds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_select_by_fields() {
        let json = r#" {"id": 9007199254740993, "city": "K\u00f6ln", "a.b": null, "code": "007", "count": "12",
            "items": [{"price": 1.50}, {"price": 20, "gift": true}]} "#;
        for (text, expected) in [
            ("value.id=9007199254740993", true),
            ("value.id=9007199254740992", false),
            ("value.city == Köln", true),
            ("value.city~KÖ", true),
            ("value.city!=Bonn", true),
            ("value.city>Bonn", true),
            ("value.city>1", false),
            ("value.absent!=Bonn", false),
            (r#"value."a.b"=null"#, true),
            (r#"value."a.b"="null""#, false),
            ("value.code=007", true),
            ("value.code=7", false),
            ("value.count>9", true),
            ("value.items.0.price=1.5", true),
            ("value.items.0.gift", false),
            ("value.items.*.gift=true", true),
            ("value.items.*.price>=20", true),
            ("value.items.*.price>20", false),
            ("value.id.deeper", false),
        ] {
            let holds = Condition::parse(text).unwrap().holds(json);
            assert_eq!(holds, Some(expected), "{text}");
        }
        assert_eq!(Condition::parse("key<5").unwrap().holds("text"), None);
        for text in [
            "id=7",
            "values.id",
            "value..id",
            "value.items[0]",
            "value.id 7",
        ] {
            assert!(Condition::parse(text).is_err(), "{text}");
        }
    }
}
