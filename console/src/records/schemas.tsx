// The schemas that the registry has for a topic's keys and values.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { useAclRefusal } from "../api/rights";
import { identity } from "../api/session";
import { refusalOf, type Rules, useRegistry } from "../registry/api";
import { Register } from "../registry/register";
import { Source } from "../registry/parts";
import { link, setParams, useParams } from "../router";
import { Opens } from "../ui/dialog";
import { optionalNumber } from "../ui/form";
import { Badge, Empty, Loaded, Notice, Section } from "../ui/parts";
import { Produce } from "./produce";
import { GatewayLinks } from "./records";

/** Each poll reaches the registry. */
const POLL_MS = 60_000;
const CONTEXT_CONFIG = "confluent.schema.validation.context.name";

function Subject(props: { part: "key" | "value"; schema: Api["SubjectSchema"]; isBuiltIn: boolean }) {
  const { part, schema } = props;
  const controls = (
    <>
      {props.isBuiltIn && (
        <a href={link(["schemas", schema.subject], { version: String(schema.version) })}>Open in Schemas</a>
      )}
      <Badge>
        {schema.format} schema {schema.id}
      </Badge>
      <select
        aria-label={`Version of the ${part}`}
        value={useParams()[`${part}_version`] ?? schema.version}
        onChange={(event) => setParams({ [`${part}_version`]: event.currentTarget.value })}
      >
        {schema.versions.map((version) => (
          <option key={version} value={version}>
            Version {version}
          </option>
        ))}
      </select>
    </>
  );
  return (
    <Section title={schema.subject} aside={controls}>
      <Notice tone="warn">{schema.error}</Notice>
      <Source text={schema.schema} />
      {schema.references.map(({ name, schema }) => (
        <details key={name}>
          <summary>Refers to {name}</summary>
          <Source text={schema} />
        </details>
      ))}
    </Section>
  );
}

/** `rules` are those of the built-in registry. A user who may not read the configs is offered the default context. */
function NoSubjects({ topic, rules }: { topic: string; rules?: Rules }) {
  const { data, error } = usePoll("GET /v1/topics/{name}/configs", { path: { name: topic } }, POLL_MS);
  const aclRefusal = useAclRefusal({ topic });
  if (!data && !error) return null;
  const context = data?.configs
    .find(({ name }) => name === CONTEXT_CONFIG)
    ?.value.trim()
    .replace(/^default$|^\./, "");
  const stem = context ? `:.${context}:${topic}` : topic;
  return (
    <Empty>
      {`The registry has neither ${stem}-key nor ${stem}-value.`}
      {rules && (
        <Opens label="Register schema" refusal={refusalOf(rules.mode, "register") ?? aclRefusal("write")}>
          <Register subject={`${stem}-value`} />
        </Opens>
      )}
    </Empty>
  );
}

function Subjects({ topic }: { topic: string }) {
  const { key_version = "", value_version = "" } = useParams();
  const query = { key_version: optionalNumber(key_version), value_version: optionalNumber(value_version) };
  const registry = useRegistry().data;
  const aclRefusal = useAclRefusal({ topic });
  const isBuiltIn = registry?.isServed === true;
  const onProduced = () => {
    location.hash = link(["topics", topic]);
  };
  const view = ({ has_registry, key, value }: Api["TopicSchemas"]) => {
    if (!has_registry)
      return <Empty>To see schemas, set schema-registry.built-in or schema-registry.url on the gateway.</Empty>;
    if (!key && !value) return <NoSubjects topic={topic} rules={isBuiltIn ? registry : undefined} />;
    return (
      <>
        <div class="filters">
          <div class="actions">
            <Opens
              label={key && value ? "Produce with these schemas" : "Produce with this schema"}
              refusal={aclRefusal("write")}
            >
              <Produce topic={topic} schemas={{ key, value }} onProduced={onProduced} />
            </Opens>
          </div>
        </div>
        {key && <Subject part="key" schema={key} isBuiltIn={isBuiltIn} />}
        {value && <Subject part="value" schema={value} isBuiltIn={isBuiltIn} />}
      </>
    );
  };
  return (
    <Loaded of={usePoll("GET /v1/topics/{name}/schemas", { path: { name: topic }, query }, POLL_MS)}>{view}</Loaded>
  );
}

export const Schemas = ({ topic }: { topic: string }) =>
  identity.value?.serves_records ? <Subjects topic={topic} /> : <GatewayLinks />;
