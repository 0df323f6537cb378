// Writes src/api/schema.ts: the types of the routes that the sources name. With --check, it fails on a difference.
//
//   curl -s GATEWAY/openapi.json | node types.js

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import process from "node:process";
import { json } from "node:stream/consumers";
import openapiTS, { astToString } from "openapi-typescript";
import { format, resolveConfig } from "prettier";
import ts from "typescript";

const FILE = "src/api/schema.ts";
const HEADER = `// Made from OpenAPI by types.js: do not edit.\n\nimport type { Int } from "./json";\n\n`;

const api = await json(process.stdin);

function usedRoutes() {
  const files = readdirSync("src", { recursive: true }).map((file) => `src/${file}`);
  const sources = files.filter((file) => /\.tsx?$/.test(file) && file !== FILE);
  const routes = sources.flatMap((file) => readFileSync(file, "utf8").match(/(?<=")[A-Z]+ \/v1\/[^"]+/g) ?? []);
  return [...new Set(routes)].sort();
}

function object(fields) {
  const present = fields.filter((field) => field.schema);
  if (present.length === 0) return undefined;
  const required = present.filter((field) => field.required).map((field) => field.name);
  return { type: "object", required, properties: Object.fromEntries(present.map((one) => [one.name, one.schema])) };
}

function schemaOf(route) {
  const [method, path] = route.split(" ");
  const operation = api.paths[path]?.[method.toLowerCase()];
  if (!operation) throw new Error(`the API has no route ${route}`);
  const parameters = (name) => {
    const schema = object((operation.parameters ?? []).filter((parameter) => parameter.in === name));
    return { name, schema, required: schema?.required.length > 0 };
  };
  const content = (message) => message?.content?.["application/json"]?.schema;
  const successes = Object.entries(operation.responses).filter(([status]) => status.startsWith("2"));
  const response = successes.map(([, success]) => content(success)).find(Boolean) ?? { type: "null" };
  return object([
    parameters("path"),
    parameters("query"),
    { name: "body", schema: content(operation.requestBody), required: true },
    { name: "response", schema: response, required: true },
  ]);
}

const routes = object(usedRoutes().map((name) => ({ name, schema: schemaOf(name), required: true })));
const schemas = new Map([["Routes", routes]]);
// The loop also visits the entries that it adds.
for (const schema of schemas.values()) {
  for (const name of JSON.stringify(schema).match(/(?<=#\/components\/schemas\/)\w+/g) ?? []) {
    schemas.set(name, api.components.schemas[name]);
  }
}

function transform({ format, type }) {
  if (format !== "int64") return undefined;
  return ts.factory.createTypeReferenceNode(type.includes("null") ? "Int | null" : "Int");
}

const nodes = await openapiTS(
  { openapi: api.openapi, info: api.info, components: { schemas: Object.fromEntries(schemas) } },
  { alphabetize: true, defaultNonNullable: false, transform },
);
const components = nodes.filter((node) => node.name?.text === "components");
const source = HEADER + astToString(components, { formatOptions: { removeComments: true } });
const text = await format(source, { ...(await resolveConfig(FILE)), filepath: FILE });
if (!process.argv.includes("--check")) {
  writeFileSync(FILE, text);
} else if (readFileSync(FILE, "utf8") !== text) {
  throw new Error(`${FILE} differs from the API. In console/, run: curl -s GATEWAY/openapi.json | node types.js`);
}
