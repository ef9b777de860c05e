"""Builds the largest bad bodies for a schema of the OpenAPI document."""

import functools
import json
from collections.abc import Iterator
from typing import Any

Schema = dict[str, Any]
Body = tuple[str, bytes]

# A body can have 8 MiB. The rest is for the objects around a value.
SIZE = 8_300_000
# The character that grows most in an error: it needs no escape in JSON, but six characters in Rust's debug format.
DEL = b"\x7f"
# Merge patches and the specs of manifests have a lower limit, which is checked first.
PATCH_SIZE = 1_040_000
SPEC_SIZE = 520_000
PARSED_KINDS = ["enum", "integer", "number", "boolean", "date-time"]


def text(size: int = SIZE) -> bytes:
    return b'"' + DEL * size + b'"'


def many_names(count: int, length: int, value: bytes = b"0") -> bytes:
    return b"{" + b",".join(b'"%s%x":%s' % (DEL * length, number, value) for number in range(count)) + b"}"


def array(item: bytes, count: int) -> bytes:
    return b"[" + b",".join([item] * count) + b"]"


@functools.cache
def any_json(size: int) -> dict[str, bytes]:
    """Bodies that are bad for every schema."""
    return {
        "a string": text(size),
        "a long name": b"{%s:1}" % text(size),
        "a long name with escapes": b'{"\\u0001%s":1}' % (b"~" * size),
        "many long names": many_names(20, size // 20),
        "many names": many_names(size // 10, 0),
        "many items": array(b"0", size // 2),
        "many objects": b'{"a":%s}' % array(b'{"":0}', size // 7),
        "deep objects": b'{"a":' * (size // 6) + b"0" + b"}" * (size // 6),
        "a long pointer": (b"{%s:" % text(size // 64)) * 60 + b'{"a":0' + b',"a":0' * 60 + b"}" * 61,
        "no JSON": b"[" * size,
    }


class Schemas:
    def __init__(self, document: Schema) -> None:
        self.named: dict[str, Schema] = document["components"]["schemas"]

    def resolved(self, schema: Schema) -> Schema:
        """Follows references, and drops the choice of null."""
        if "$ref" in schema:
            return self.resolved(self.named[schema["$ref"].rsplit("/", 1)[1]])
        for choice in schema.get("oneOf", []) + schema.get("anyOf", []) + schema.get("allOf", []):
            if choice.get("type") != "null":
                return self.resolved(choice)
        return schema

    def fields(self, schema: Schema, size: int, seen: set[str]) -> Iterator[Body]:
        """Yields bodies in which one value is as large as possible. A type that is in `seen` is skipped."""
        if "$ref" in schema and "properties" in self.resolved(schema):
            if schema["$ref"] in seen:
                return
            seen.add(schema["$ref"])
        for choice in schema.get("oneOf", []) + schema.get("anyOf", []) + schema.get("allOf", []):
            if choice.get("type") != "null":
                yield from self.fields(choice, size, seen)
                return
        schema = self.resolved(schema)
        if "properties" in schema:
            required = {name: self.example(schema["properties"][name]) for name in schema.get("required", [])}
            for name, field in schema["properties"].items():
                others = json.dumps({**{key: value for key, value in required.items() if key != name}, name: 0}).encode()
                for place, value in self.fields(field, size, seen) if not field.get("readOnly") else ():
                    yield f"/{name}{place}", b"".join([others[:-2], value, b"}"])
        elif "items" in schema:
            for place, value in self.fields(schema["items"], size, seen):
                yield f"/0{place}", b"".join([b"[", value, b"]"])
        elif isinstance(schema.get("additionalProperties"), dict):
            value = json.dumps(self.example(schema["additionalProperties"])).encode()
            yield " (a name)", b"{%s:%s}" % (text(size), value)
            for place, value in self.fields(schema["additionalProperties"], size, seen):
                yield f"/a{place}", b'{"a":%s}' % value
        else:
            # Test each parsed type only once, because the parser rejects a string in the same way for all numbers, all
            # enums and so on.
            kind = "enum" if "enum" in schema else json.dumps([schema.get("type"), schema.get("format")])
            if kind in seen and any(word in kind for word in PARSED_KINDS):
                return
            seen.add(kind)
            yield "", text(size)
            if "enum" in schema:
                yield " (a variant's value)", b'{"%s":%s}' % (str(schema["enum"][0]).encode(), text(size))
            elif "type" not in schema:
                for about in ["a long name", "many objects"]:
                    yield f" ({about})", any_json(size)[about]

    def example(self, schema: Schema) -> object:
        """A small value of the right type."""
        schema = self.resolved(schema)
        kinds = schema.get("type", "object")
        kind = kinds if isinstance(kinds, str) else kinds[0]
        if "enum" in schema or "examples" in schema:
            return (schema.get("enum") or schema["examples"])[0]
        if kind == "object":
            return {name: self.example(schema["properties"][name]) for name in schema.get("required", [])}
        if kind == "array":
            return [self.example(schema["items"])]
        return {"string": "a", "boolean": False}.get(kind, 1)
