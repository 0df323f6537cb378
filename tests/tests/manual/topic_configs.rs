//! `docs/topic-configs.md`: each config that a topic may have.

use chronik_types::broker_config;
use chronik_types::topic_config::{self, ConfigKey, ConfigKind, TOPIC_CONFIGS};

use super::{check_generated, item, sentence};

const INTRODUCTION: &str = "\
# Topic configs

Every config of a topic, with its default. Names, defaults and values are those of Apache Kafka 4.4. Kafka lacks
`delete.protection.enable`, `leader.racks`, `retention.hold.*` and the configs for schemas, so its tools show those
only where they are set. Made from the code: do not edit.

## Try it

Start [a local cluster](local-cluster.md). Create a topic with two configs, and then set one and remove one:

```sh
chronik topic create readings --config retention.ms=1d --config retention.bytes=10GB
chronik topic alter-config readings --set min.insync.replicas=2 --delete retention.ms --yes
```

The description shows the configs that the topic sets itself:

```sh
chronik topic describe readings | grep configs
```

```text
configs  min.insync.replicas=2,retention.bytes=10000000000
```

The commands and the console take units. REST and `kafka-configs` take plain numbers.
[How it works](how-it-works.md#retention) explains retention and compaction.

## Defaults

A topic that does not set a config inherits the broker config named in brackets. You can change that default at runtime:

```
kafka-configs --bootstrap-server localhost:9092 --alter --entity-type brokers --entity-default \\
  --add-config log.retention.ms=86400000
```

- With `--entity-name ID` instead of `--entity-default`, the value is for one broker. The leader's value applies, except
  for segments, compaction and local retention, where each replica uses its own broker's value.
- Whether a topic is compacted never depends on a value for one broker, because all replicas must agree.
- Internal topics ignore these defaults, except [`leader.racks`](replicas.md#leaders-in-preferred-racks).
";

const OF_BROKERS: &str = "
## Of brokers only

These are set like the defaults above. See [limits of moves](replicas.md#limits-of-moves),
[limits on connections](rights.md#limits-on-connections) and [producers](transactions.md#when-producers-are-forgotten).

";

const WITHOUT_EFFECT: &str = "
## Without effect

These are accepted, checked and shown, so that tools which set them work. They change nothing.

";

fn describe(config: &ConfigKey) -> String {
    let default = match config.default {
        "" => "empty".to_owned(),
        default => format!("`{default}`"),
    };
    let values = match config.kind {
        ConfigKind::OneOf(values) => format!(" Values: {}.", values.join(", ")),
        _ => String::new(),
    };
    let meaning = config.documentation.trim_start_matches("No effect: ");
    let is_default = topic_config::find_key(config.name).is_some();
    let default = match config.broker_name.filter(|_| is_default) {
        Some(name) => format!("{default}, `{name}`"),
        None => default,
    };
    item(&format!(
        "**{}** ({default}): {}{values}",
        config.name,
        sentence(meaning)
    ))
}

#[test]
fn topic_configs_are_listed() {
    let list = |has_effect: bool| {
        let listed = TOPIC_CONFIGS
            .iter()
            .filter(|config| config.has_effect == has_effect);
        listed.map(describe).collect::<String>()
    };
    let (with, without) = (list(true), list(false));
    let others = broker_config::WITHOUT_EFFECT.iter();
    let others: Vec<_> = others.map(|config| format!("`{}`", config.name)).collect();
    let others = item(&format!("These configs of brokers: {}.", others.join(", ")));
    let of_brokers: String = broker_config::WITH_EFFECT.iter().map(describe).collect();
    let text = format!(
        "{INTRODUCTION}\n## With effect\n\n{with}{OF_BROKERS}{of_brokers}{WITHOUT_EFFECT}{without}{others}"
    );
    check_generated("docs/topic-configs.md", &text);
}
