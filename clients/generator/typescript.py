"""The TypeScript back end."""

from __future__ import annotations

import json
import re
from typing import Any

from .openapi import WIDTH, Operation, said, type_of, wrapped

TYPESCRIPT_HEAD = """/** The calls of the API and their types. Written by clients/generate: do not edit. */

/** One page; `next_cursor` is null on the last. */
export interface Page<Item> {
  items: Item[];
  next_cursor: string | null;
}

/** What a call sends beside its path. */
export interface CallParts {
  body?: unknown;
  query?: object;
  headers?: Record<string, string | undefined>;
}
"""
TYPESCRIPT_CALLS = """
const part = encodeURIComponent;

/** Every call of the API. `Client` sends them. */
export abstract class Calls {
  abstract call<T>(method: string, path: string, parts?: CallParts): Promise<T>;
"""


def typescript(document: dict[str, Any], calls: list[Operation]) -> str:
    out = [TYPESCRIPT_HEAD]
    for name, schema in document["components"]["schemas"].items():
        out += wrapped(said(schema), "", "/** ", " */")
        fields = schema.get("properties")
        if fields is None:
            line = f"export type {name} = {type_of(schema, 'typescript')};"
            if len(line) > WIDTH:
                line = line.replace(" = ", " =\n  | ", 1).replace('" | "', '"\n  | "')
            out += [line, ""]
            continue
        out.append(f"export interface {name} {{")
        for field, inner in fields.items():
            out += wrapped(said(inner), "  ", "/** ", " */") if said(inner) else []
            optional = "" if field in schema.get("required", []) else "?"
            out.append(f"  {field}{optional}: {type_of(inner, 'typescript')};")
        out += ["}", ""]
    out.append(TYPESCRIPT_CALLS)
    for call in calls:
        out += typescript_call(call)
    return re.sub(r"\n{3,}", "\n\n", "\n".join(out)).rstrip() + "\n}\n"


def typescript_call(call: Operation) -> list[str]:
    given = [f"{name}: string" for name in call.inside]
    if call.body:
        given.append(f"body{'' if call.needs_body else '?'}: {type_of(call.body, 'typescript')}")
    options = [f"{name}?: {type_of(schema, 'typescript')} | null" for name, schema in call.query.items()]
    options += [f"{name}?: string" for name in call.headers]
    answer = f"Page<{call.page_of()}>" if call.page_of() else type_of(call.answer, "typescript") if call.answer else "null"
    parameters = [*given, *([f"options: {{ {'; '.join(options)} }} = {{}}"] if options else [])]
    head = f"  {call.name}({', '.join(parameters)}): Promise<{answer}> {{"
    if len(head) > WIDTH and options:
        last = ["    options: {", *(f"      {one};" for one in options), "    } = {},"]
        head = "\n".join([f"  {call.name}(", *(f"    {one}," for one in given), *last, f"  ): Promise<{answer}> {{"])
    body = ["body"] if call.body else []
    lines = []
    if call.headers:
        lines.append(f"    const {{ {', '.join(call.headers)}, ...query }} = options;")
        headers = ", ".join(f"{json.dumps(header)}: {name}" for name, header in call.headers.items())
        body += ["query", f"headers: {{ {headers} }}"]
    elif call.query:
        body.append("query: options")
    path = re.sub(r"{(\w+)}", r"${part(\1)}", call.path)
    sent = [f'"{call.method}"', f"`{path}`" if call.inside else f'"{path}"']
    sent += [f"{{ {', '.join(body)} }}"] if body else []
    line = f"    return this.call({', '.join(sent)});"
    if len(line) > WIDTH:
        line = "\n".join(["    return this.call(", *(f"      {one}," for one in sent), "    );"])
    return ["", *wrapped(call.about, "  ", "/** ", " */"), head, *lines, line, "  }"]


def files(document: dict[str, Any], calls: list[Operation]) -> dict[str, str]:
    """The generated files, by their path under clients/."""
    return {"typescript/src/calls.ts": typescript(document, calls)}
