"""The pages that only the site has, because they are made from the code: commands, settings, metrics, the REST API."""

import json
import os
import re
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "packages/python"))
import chronik  # noqa: E402

DEADLINE_SECONDS = 120
Json = dict[str, Any]


def environment() -> dict[str, str]:
    """The help shows the values of the program's variables, which may be secret."""
    return {name: value for name, value in os.environ.items() if not name.startswith("CHRONIK_")}


def commands_page(program: Path) -> str:
    shared: dict[str, str] = {}

    def describe(path: list[str]) -> str:
        # With -h, the help would be that of chronik-iceberg wherever that program is installed.
        words = ["help", *path] if path == ["iceberg"] else [*path, "-h"]
        text = subprocess.check_output([str(program), *words], text=True, env=environment())
        if login := re.search(r"^Login:\n(?: .*\n)+", text, re.MULTILINE):
            shared.setdefault("login", login[0])
            if login[0] == shared["login"]:
                text = text.replace(login[0], "")
        listed = re.search(r"^Commands:\n((?: .*\n)+)", text, re.MULTILINE)
        names = re.findall(r"^  (\S+)", listed[1], re.MULTILINE) if listed else []
        heading = "#" * max(2, len(path) + 1) + " " + " ".join(["chronik", *path])
        below = "".join(describe([*path, name]) for name in names if name != "help")
        return f"{heading}\n\n```text\n{text.strip()}\n```\n\n{below}"

    commands = describe([])
    introduction = "The help of each command. Those that call a cluster also take these flags:"
    return f"# Commands\n\n{introduction}\n\n```text\n{shared['login']}```\n\n{commands}"


def settings_page(program: Path) -> str:
    """Each setting has a heading, because the search would find one long section for nearly any words."""
    text = "# All settings\n\nDefaults are in brackets. Most clusters need only the [main settings](settings.md).\n"
    for service in ("controller", "broker", "gateway"):
        whole = subprocess.check_output([str(program), service, "--help"], text=True, env=environment())
        _, listed = whole.split("\nMain settings")
        text += f"\n## {service}\n"
        prefix = ""
        # The meaning of a setting continues on lines that are indented further.
        for line in re.sub(r"\n {3,}", " ", listed).splitlines():
            if line.startswith("Advanced settings"):
                prefix = ""
            elif line.startswith("  ["):
                prefix = line.strip(" []") + "."
            elif line.startswith("  "):
                name, meaning = line.split(maxsplit=1)
                text += f"\n### {prefix}{name}\n\n{literal(meaning)}\n"
    return text


def literal(text: str) -> str:
    """Plain text as Markdown."""
    return re.sub(r"([\\*_<\[])", r"\\\1", text.replace("`", ""))


def fetch_openapi(program: Path) -> Json:
    """A gateway's description has its own routes and those of the controllers."""
    chronik.PROGRAM = program
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with chronik.Cluster() as cluster:
        url = cluster.console_url.rstrip("/") + "/openapi.json"
        with direct.open(url, timeout=DEADLINE_SECONDS) as response:
            return dict(json.load(response))


def prose(item: Json, key: str = "description") -> str:
    """One line of Markdown, in which text such as <name> is not taken for HTML."""
    parts = " ".join(item.get(key, "").split()).replace("|", "\\|").split("`")
    return "`".join(part if index % 2 else part.replace("<", "&lt;") for index, part in enumerate(parts))


def type_of(schema: Json) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    for key, word in [("oneOf", " or "), ("anyOf", " or "), ("allOf", " and ")]:
        if key in schema:
            return word.join(map(type_of, schema[key]))
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    if "items" in schema:
        return "list of " + type_of(schema["items"])
    kind = schema.get("type", "any")
    return kind if isinstance(kind, str) else " or ".join(kind)


def table(columns: str, rows: list[list[str]]) -> str:
    lines = [columns.split(), ["---"] * len(columns.split()), *rows]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines) + "\n" if rows else ""


def metrics_page(listed: str) -> str:
    """`listed` has a heading in brackets for each service, and then a line for each metric."""
    text = "# All metrics\n\nOn `/metrics`, the names of counters end in `_total`. See also [Metrics](metrics.md).\n"
    for line in listed.splitlines():
        if line.startswith("["):
            text += f"\n## {line.strip('[]')}\n"
        elif metric := re.fullmatch(r"(\w+)(?:\{(.*?)\})? (\w+): (.*)", line):
            name, labels, kind, meaning = metric.groups("")
            parts = [label.partition("=") for label in labels.split(",") if label]
            by = "".join(f" Label `{label}`{values and ': '}{values.replace('|', ', ')}." for label, _, values in parts)
            text += f"\n### {name}\n\n{kind.capitalize()}. {meaning}{by}\n"
        elif line and not line.startswith("#"):
            raise SystemExit(f"not a metric: {line}")
    return text


def content_of(item: Json) -> str:
    return ", ".join(type_of(form.get("schema", {})) for form in item.get("content", {}).values())


def route(method: str, path: str, operation: Json) -> str:
    text = f"### {method.upper()} {path}\n\n{prose(operation, 'summary')}\n\n{prose(operation)}\n\n"
    parameters = operation.get("parameters", [])
    text += table(
        "Parameter Type Meaning",
        [[f"`{one['name']}`", type_of(one.get("schema", {})), prose(one)] for one in parameters],
    )
    if "requestBody" in operation:
        text += f"Body: {content_of(operation['requestBody'])}\n\n"
    responses = operation.get("responses", {}).items()
    return text + table("Status Body Meaning", [[status, content_of(one), prose(one)] for status, one in responses])


def definition(name: str, schema: Json) -> str:
    text = f"### {name}\n\n{prose(schema)}\n\n"
    for part in schema.get("allOf", [schema]):
        fields = [
            [f"`{field}`" + (" (required)" if field in part.get("required", []) else ""), type_of(one), prose(one)]
            for field, one in part.get("properties", {}).items()
        ]
        text += table("Field Type Meaning", fields) or f"{type_of(part)}\n\n"
    return text


def rest_page(api: Json) -> str:
    text = "# REST API\n\nThis is [openapi.json](openapi.json) of a gateway. See also the [roles](rest-roles.md).\n\n"
    text += "## Routes\n\n"
    for path, methods in sorted(api["paths"].items()):
        text += "".join(route(method, path, operation) for method, operation in methods.items())
    return text + "## Types\n\n" + "".join(definition(*entry) for entry in sorted(api["components"]["schemas"].items()))
