//! Recognises the client libraries that need brokers to be listed in a special way, by the name and version in their
//! ApiVersions request. Pure.
//!
//! Invariant: software that is not known to contain librdkafka is `Other`.

/// The first librdkafka that tells brokers apart by their ids alone.
const BROKERS_BY_ID_FROM: (u32, u32) = (2, 10);
/// Software whose version is that of its librdkafka.
const SAME_VERSION: [&str; 3] = ["librdkafka", "confluent-kafka-go", "confluent-kafka-dotnet"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientLibrary {
    /// Before 2.10, or of an unknown version. It merges brokers that have the same address.
    OldLibrdkafka,
    /// It may hang if its group coordinator disappears from Metadata.
    Librdkafka,
    Other,
}

impl ClientLibrary {
    pub fn of(name: &str, version: &str) -> Self {
        // Most bindings append the library's version to their own.
        let version = match version.rsplit_once("rdkafka-") {
            Some((_, version)) => major_and_minor(version),
            None if SAME_VERSION.contains(&name) => major_and_minor(version),
            None if name.contains("rdkafka") || name == "ClickHouse" => None,
            None => return Self::Other,
        };
        if version >= Some(BROKERS_BY_ID_FROM) {
            Self::Librdkafka
        } else {
            Self::OldLibrdkafka
        }
    }
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::ClientLibrary::{self, Librdkafka, OldLibrdkafka, Other};

    #[test]
    fn librdkafka_is_recognised_in_its_bindings() {
        for (name, version, expected) in [
            ("librdkafka", "2.0.2", OldLibrdkafka),
            ("librdkafka", "v2.9.0-RC1", OldLibrdkafka),
            ("librdkafka", "3f52de-dirty", OldLibrdkafka),
            ("librdkafka", "2.10.0", Librdkafka),
            ("librdkafka", "3.0.0", Librdkafka),
            ("confluent-kafka-go", "2.3.0", OldLibrdkafka),
            (
                "confluent-kafka-python",
                "2.8.0-rdkafka-2.8.0",
                OldLibrdkafka,
            ),
            ("confluent-kafka-python", "2.8.0-rdkafka-2.16.0", Librdkafka),
            (
                "karafka",
                "v2.4.0-rdkafka-ruby-v0.15.0-librdkafka-v2.3.0",
                OldLibrdkafka,
            ),
            ("ClickHouse", "v25.3.1", OldLibrdkafka),
            ("apache-kafka-java", "2.8.0", Other),
            ("kgo", "1.22.2", Other),
        ] {
            assert_eq!(
                ClientLibrary::of(name, version),
                expected,
                "{name} {version}"
            );
        }
    }
}
