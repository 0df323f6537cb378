//! Recognises the client libraries that need a workaround, by the name and version in their ApiVersions request. Pure.
//!
//! Invariant: software that is not known gets no workaround.

/// The first librdkafka that drops the brokers that Metadata does not list.
const DROPS_BROKERS_FROM: (u32, u32) = (2, 10);
/// Software whose version is that of its librdkafka.
const SAME_VERSION: [&str; 3] = ["librdkafka", "confluent-kafka-go", "confluent-kafka-dotnet"];

/// Whether the software is librdkafka from 2.10 on. Its transactions can hang (`connection/stuck_offsets.rs`).
pub fn drops_unlisted_brokers(name: &str, version: &str) -> bool {
    // Most bindings append the library's version to their own.
    let version = match version.rsplit_once("rdkafka-") {
        Some((_, version)) => major_and_minor(version),
        None if SAME_VERSION.contains(&name) => major_and_minor(version),
        None => None,
    };
    version >= Some(DROPS_BROKERS_FROM)
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_is_recognised_in_its_bindings() {
        for (name, version, expected) in [
            ("librdkafka", "2.0.2", false),
            ("librdkafka", "v2.9.0-RC1", false),
            ("librdkafka", "2.10.0", true),
            ("librdkafka", "3.0.0", true),
            ("confluent-kafka-go", "2.12.0", true),
            ("confluent-kafka-python", "2.16.0-rdkafka-2.8.0", false),
            ("confluent-kafka-python", "2.8.0-rdkafka-2.16.0", true),
            (
                "karafka",
                "v2.4.0-rdkafka-ruby-v0.15.0-librdkafka-v2.11.0",
                true,
            ),
            ("apache-kafka-java", "2.8.0", false),
            ("kgo", "2.22.2", false),
        ] {
            assert_eq!(
                drops_unlisted_brokers(name, version),
                expected,
                "{name} {version}"
            );
        }
    }
}
