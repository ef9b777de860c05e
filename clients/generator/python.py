"""The Python back end."""

from __future__ import annotations

import json
import keyword
import re
import textwrap
from typing import Any

from .openapi import WIDTH, Operation, said, snake, type_of, wrapped

PYTHON_HEAD = '''"""The calls of the API and their types. Written by clients/generate: do not edit."""
# mypy: disable-error-code="no-any-return"

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal, Optional, TypedDict, Union
from urllib.parse import quote

if TYPE_CHECKING:
    from typing_extensions import NotRequired
'''
ASYNC_HEAD = '''"""The endpoints of the API for asyncio. Written by clients/generate: do not edit."""
# mypy: disable-error-code="no-any-return"

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Optional

from .calls import ('''
PYTHON_CALLS = '''

def _part(text: object) -> str:
    return quote(str(text), safe="")


class Calls:
    """Every call of the API. `Client` sends them."""

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        query: Optional[Mapping[str, Any]] = None,
        headers: Optional[Mapping[str, Optional[str]]] = None,
    ) -> Any:
        raise NotImplementedError'''


def python(document: dict[str, Any], calls: list[Operation]) -> str:
    out = [PYTHON_HEAD]
    schemas = document["components"]["schemas"]
    # A type that others name at run time comes first.
    for name, schema in sorted(schemas.items(), key=lambda item: "oneOf" in item[1]):
        out += python_type(name, schema)
    for item in sorted({page for call in calls if (page := call.page_of())}):
        about = "One page; `next_cursor` is None on the last."
        fields = [f"    items: list[{item}]", "    next_cursor: str | None"]
        out += ["", "", f"class {item}Page(TypedDict):", f'    """{about}"""', "", *fields, ""]
    out.append(PYTHON_CALLS)
    for call in calls:
        out += python_call(call)
    return re.sub(r"\n{4,}", "\n\n\n", "\n".join(out)).rstrip() + "\n"


def python_type(name: str, schema: dict[str, Any]) -> list[str]:
    doc = textwrap.wrap(said(schema), WIDTH, initial_indent="# ", subsequent_indent="# ")
    fields = schema.get("properties")
    if fields is None:
        value = type_of(schema, "python").replace(" | ", ", ")
        line = f"{name} = Union[{value}]" if "oneOf" in schema else f"{name} = {value}"
        if len(line) > WIDTH:
            inner = line[line.index("[") + 1 : -1].split(", ")
            return ["", *doc, f"{name} = Literal[", *(f"    {one}," for one in inner), "]"]
        return ["", *doc, line]
    required = schema.get("required", [])
    typed = {field: type_of(inner, "python") for field, inner in fields.items()}
    typed = {field: kind if field in required else f"NotRequired[{kind}]" for field, kind in typed.items()}
    if any(keyword.iskeyword(field) for field in fields):
        pairs = [f'    "{field}": "{kind}",' for field, kind in typed.items()]
        return ["", "", *doc, f'{name} = TypedDict("{name}", {{', *pairs, "})", ""]
    out = ["", "", f"class {name}(TypedDict):", *wrapped(said(schema), "    ", '"""', '"""'), ""]
    for field, inner in fields.items():
        out.append(f"    {field}: {typed[field]}")
        if said(inner):
            out += wrapped(said(inner), "    ", '"""', '"""')
    return [*out, ""]


def python_dict(name: str, members: dict[str, str]) -> str:
    pairs = [f"{json.dumps(key)}: {value}" for key, value in members.items()]
    line = f"{name}={{{', '.join(pairs)}}}"
    if len(line) <= WIDTH - 14:
        return line
    return "\n".join([f"{name}={{", *(f"                {pair}," for pair in pairs), "            }"])


def python_call(call: Operation, is_async: bool = False) -> list[str]:
    define, send = ("async def", "await self.call") if is_async else ("def", "self.call")
    first = ["self", *(f"{name}: str" for name in call.inside)]
    if call.body:
        kind = type_of(call.body, "python")
        first.append(f"body: {kind}" if call.needs_body else f"body: {kind} | None = None")
    named = [f"{name}: {type_of(schema, 'python')} | None = None" for name, schema in call.query.items()]
    named += [f"{name}: str | None = None" for name in call.headers]
    answer = f"{call.page_of()}Page" if call.page_of() else type_of(call.answer, "python") if call.answer else "None"
    parameters = first + (["*", *named] if named else [])
    head = f"    {define} {snake(call.name)}({', '.join(parameters)}) -> {answer}:"
    if len(head) > WIDTH:
        lines = [f"        {one}," for one in parameters]
        head = "\n".join([f"    {define} {snake(call.name)}(", *lines, f"    ) -> {answer}:"])
    path = re.sub(r"{(\w+)}", r"{_part(\1)}", call.path)
    given = [f'"{call.method}"', f'f"{path}"' if call.inside else f'"{path}"']
    given += ["body"] if call.body else []
    given += [python_dict("query", {name: name for name in call.query})] if call.query else []
    given += [python_dict("headers", {header: name for name, header in call.headers.items()})] if call.headers else []
    line = f"        return {send}({', '.join(given)})"
    if len(line) > WIDTH or "\n" in line:
        line = "\n".join([f"        return {send}(", *(f"            {one}," for one in given), "        )"])
    return ["", head, *wrapped(call.about, "        ", '"""', '"""'), line]


def async_python(document: dict[str, Any], calls: list[Operation]) -> str:
    methods = [line for call in calls for line in python_call(call, is_async=True)]
    code = re.sub(r'""".*?"""|"[^"\n]*"', "", "\n".join(methods), flags=re.S)
    defined = {*document["components"]["schemas"], *(f"{page}Page" for call in calls if (page := call.page_of()))}
    imports = [f"    {name}," for name in sorted(defined & set(re.findall(r"\w+", code)))]
    base = PYTHON_CALLS[PYTHON_CALLS.index("    def call(") :].replace("def call(", "async def call(")
    head = ["", "", "class AsyncCalls:", '    """Every endpoint of the API. `AsyncClient` sends the requests."""', "", base]
    return "\n".join([ASYNC_HEAD, *imports, "    _part,", ")", *head, *methods]) + "\n"


def files(document: dict[str, Any], calls: list[Operation]) -> dict[str, str]:
    """The generated files, by their path under clients/."""
    return {
        "python/src/punctual/calls.py": python(document, calls),
        "python/src/punctual/async_calls.py": async_python(document, calls),
    }
