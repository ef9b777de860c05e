"""The parts of the OpenAPI document that every language needs: operations, types and descriptions."""

from __future__ import annotations

import json
import re
import textwrap
from typing import Any

WIDTH = 120
SCALARS = {
    "python": {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "null": "None"},
    "typescript": {"string": "string", "integer": "number", "number": "number", "boolean": "boolean", "null": "null"},
}
ANY = {"python": "Any", "typescript": "any"}
LIST = {"python": "list[{}]", "typescript": "{}[]"}
MAP = {"python": "dict[str, {}]", "typescript": "Record<string, {}>"}


def type_of(schema: dict[str, Any], language: str) -> str:
    """The type of a schema that stands inside another."""
    if "$ref" in schema:
        return str(schema["$ref"].rsplit("/", 1)[1])
    if "enum" in schema:
        values = [json.dumps(value) for value in schema["enum"]]
        return f"Literal[{', '.join(values)}]" if language == "python" else " | ".join(values)
    if "oneOf" in schema:
        return union([type_of(member, language) for member in schema["oneOf"]])
    kinds = schema["type"] if isinstance(schema.get("type"), list) else [schema.get("type")]
    return union([kind_of(kind, schema, language) for kind in kinds])


def kind_of(kind: str | None, schema: dict[str, Any], language: str) -> str:
    if kind == "array":
        inner = type_of(schema["items"], language)
        return LIST[language].format(f"({inner})" if " | " in inner and language == "typescript" else inner)
    if kind == "object":
        return MAP[language].format(type_of(schema.get("additionalProperties") or {}, language))
    return ANY[language] if kind is None else SCALARS[language][kind]


def union(types: list[str]) -> str:
    """What may be nothing says so last."""
    return " | ".join(sorted(dict.fromkeys(types), key=lambda one: one in ("None", "null")))


def said(schema: dict[str, Any]) -> str:
    """The description of a field, which may stand beside a reference; with the bounds that it has."""
    members = [schema, *schema.get("oneOf", [])]
    text = next((member["description"] for member in members if "description" in member), "")
    return re.sub(r"\[(`[^`]+`)\]", r"\1", " ".join(text.split()))


def wrapped(text: str, indent: str, first: str, last: str) -> list[str]:
    whole = f"{indent}{first}{text}{last}"
    if len(whole) <= WIDTH + 5:
        return [whole]
    between = " * " if last == " */" else ""
    lines = textwrap.wrap(text, WIDTH - len(indent) - 3, break_long_words=False, break_on_hyphens=False)
    if between:
        return [f"{indent}/**", *(f"{indent}{between}{line}" for line in lines), f"{indent} */"]
    return [f"{indent}{first}{lines[0]}", *(f"{indent}{line}" for line in lines[1:]), f"{indent}{last}"]


def snake(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|-", "_", name).lower()


class Operation:
    """One call of the API."""

    def __init__(self, method: str, path: str, item: dict[str, Any]) -> None:
        self.method, self.path, self.name = method.upper(), path, item["operationId"]
        self.about = f"{item['summary'].rstrip('.')}."
        parameters = item.get("parameters", [])
        self.inside = re.findall(r"{(\w+)}", path)
        self.query = {p["name"]: p["schema"] for p in parameters if p["in"] == "query"}
        self.headers = {snake(p["name"]): p["name"] for p in parameters if p["in"] == "header"}
        body = item.get("requestBody")
        self.body = body and body["content"]["application/json"]["schema"]
        self.needs_body = bool(body and body.get("required"))
        answers = [answer for status, answer in item["responses"].items() if status.startswith("2")]
        content = answers[0].get("content", {})
        self.is_json = not content or "application/json" in content
        self.answer = content.get("application/json", {}).get("schema")

    def is_wanted(self) -> bool:
        """`:explain` may also be asked by POST, which adds nothing here."""
        return self.path.startswith("/v1/") and self.is_json and not self.name.endswith("ByPost")

    def page_of(self) -> str | None:
        items = (self.answer or {}).get("properties", {}).get("items")
        return items and type_of(items["items"], "python")


def operations(document: dict[str, Any]) -> list[Operation]:
    paths = document["paths"].items()
    found = [Operation(method, path, item) for path, methods in paths for method, item in methods.items()]
    return [operation for operation in found if operation.is_wanted()]
