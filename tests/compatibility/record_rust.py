"""Writes Rust code that uses a release's whole library: python3 record_rust.py DOC_DIR > FOLDER/library.in.

The code destructures every struct, matches every enum, implements every trait, calls every function with the released
types and contains every example, so it stops compiling when one of them changes. DOC_DIR is target/doc after:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Zunstable-options --output-format json' \\
        cargo doc --no-deps -p punctual-base -p punctual-wire -p punctual-client
"""

import functools
import json
import re
import sys
from pathlib import Path

ROOTS = {"punctual_wire": "wire", "punctual_client": "client"}
NAMEABLE = (*ROOTS.values(), "std", "serde", "serde_json", "bytes", "futures", "chrono_tz", "punctual_base")
# Rustdoc names the module that defines an item, which may be private.
PUBLIC = [
    (r"^(core|alloc)::", "std::"),
    (r"^serde_core::", "serde::"),
    (r"^serde_json::raw::", "serde_json::value::"),
    (r"^std::collections::\w+::\w+::", "std::collections::"),
    (r"^std::(ops|future|iter|net|str|io)::(\w+::)+", r"std::\1::"),
    (r"^(bytes|serde_json)::(bytes|error|map)::", r"\1::"),
    (r"^chrono_tz::.*::", "chrono_tz::"),
    (r"^futures_core::", "futures::"),
    (r"^std::\w+::(Option|Result|String|Vec|Clone|Copy|Default|Eq|Ord|PartialEq|Send|Sync|Sized|Into)$", r"\1"),
]
TRAITS = re.compile(
    r"^(std|serde)::.*::(Clone|Copy|Debug|Default|Display|Eq|Error|FromStr|Hash|Ord|PartialEq|Send|Sync|Serialize)$"
)


class Unnameable(Exception):
    """A type that a program cannot name without further dependencies."""


class Library:
    def __init__(self, folder):
        self.crates = {name: json.loads((folder / f"{name}.json").read_text()) for name in [*ROOTS, "punctual_base"]}
        self.defined = {
            (tuple(entry["path"]), entry["kind"]): (crate, crate["index"][key])
            for crate in self.crates.values()
            for key, entry in crate["paths"].items()
            if key in crate["index"]
        }
        self.public, self.items = {}, []
        for name, path in ROOTS.items():
            crate = self.crates[name]
            self.walk(crate, crate["index"][str(crate["root"])], path)

    def walk(self, crate, item, path):
        self.items.append((crate, item, path))
        if entry := crate["paths"].get(str(item["id"])):
            self.public.setdefault(tuple(entry["path"]), path)
        for child in children(crate, item["inner"].get("module", {}).get("items", [])):
            if use := child["inner"].get("use"):
                entry = crate["paths"].get(str(use["id"]), {"path": [], "kind": ""})
                found = self.defined.get((tuple(entry["path"]), entry["kind"]))
                if str(use["id"]) in crate["index"]:
                    found = (crate, crate["index"][str(use["id"])])
                if found and found[1]["id"] != found[0]["root"]:
                    self.walk(*found, path if use["is_glob"] else f"{path}::{use['name']}")
            elif child["name"]:
                self.walk(crate, child, f"{path}::{child['name']}")


def children(crate, ids):
    return [crate["index"][str(i)] for i in ids if str(i) in crate["index"]]


class Writer:
    def __init__(self, library, crate, own):
        self.library, self.crate, self.own = library, crate, own

    def path(self, path):
        defined = tuple(self.crate["paths"][str(path["id"])]["path"])
        name = self.library.public.get(defined, "::".join(defined))
        for pattern, public in PUBLIC:
            name = re.sub(pattern, public, name)
        if "::" in name and name.split("::")[0] not in NAMEABLE:
            raise Unnameable(name)
        args = path["args"] or {}
        if call := args.get("parenthesized"):
            return f"{name}({', '.join(map(self.type, call['inputs']))}) -> {self.type(call['output'])}"
        angle = args.get("angle_bracketed", {"args": [], "constraints": []})
        listed = [self.type(a["type"]) if "type" in a else a["lifetime"] for a in angle["args"]]
        listed += [f"{c['name']} = {self.type(c['binding']['equality']['type'])}" for c in angle["constraints"]]
        return f"{name}<{', '.join(listed)}>" if listed else name

    def bounds(self, bounds):
        def bound(b):
            trait = b.get("trait_bound")
            return ("?" if trait["modifier"] == "maybe" else "") + self.path(trait["trait"]) if trait else b["outlives"]

        return " + ".join(bound(b) for b in bounds if "use" not in b)

    def type(self, described):
        ((kind, t),) = (described or {"tuple": []}).items()
        match kind:
            case "resolved_path":
                return self.path(t)
            case "primitive" | "generic":
                return self.own if t == "Self" else t
            case "borrowed_ref":
                inner = self.type(t["type"])
                inner = f"({inner})" if inner.startswith(("dyn ", "impl ")) else inner
                return f"&{t['lifetime'] + ' ' if t['lifetime'] else ''}{'mut ' * t['is_mutable']}{inner}"
            case "tuple":
                return f"({''.join(self.type(part) + ',' for part in t)})"
            case "slice":
                return f"[{self.type(t)}]"
            case "array":
                return f"[{self.type(t['type'])}; {t['len']}]"
            case "impl_trait":
                return f"impl {self.bounds(t)}"
            case "dyn_trait":
                return "dyn " + " + ".join(self.path(trait["trait"]) for trait in t["traits"])
        raise Unnameable(kind)

    def generics(self, *lists):
        params: list[str] = []
        predicates = []
        for generics in lists:
            for p in generics["params"]:
                kind = p["kind"].get("type")
                if not kind:
                    params.insert(0, p["name"])
                elif not kind["is_synthetic"]:
                    params.append(f"{p['name']}: {self.bounds(kind['bounds'])}")
            for w in generics["where_predicates"]:
                predicates.append(
                    f"{self.type(w['bound_predicate']['type'])}: {self.bounds(w['bound_predicate']['bounds'])}"
                )
        return f"<{', '.join(params)}>" if params else "", f" where {', '.join(predicates)}" if predicates else ""

    def call(self, path, function, *outer):
        params, where = self.generics(*outer, function["generics"])
        inputs = [self.type(t) for _, t in function["sig"]["inputs"]]
        output = self.type(function["sig"]["output"])
        call = f"{path}({', '.join(f'a{i}' for i in range(len(inputs)))}){'.await' * function['header']['is_async']}"
        arguments = ", ".join(f"a{i}: {t}" for i, t in enumerate(inputs))
        return f"async fn f{params}({arguments}){where} {{ let _: {'_' if 'impl ' in output else output} = {call}; }}"

    def fields(self, path, kind, item):
        """A pattern that binds every public field, and the statements that check their types."""
        ((shape, inner),) = kind.items() if isinstance(kind, dict) else [(kind, [])]
        ids = inner["fields"] if isinstance(inner, dict) else inner
        fields = children(self.crate, ids)
        is_open = (
            len(fields) < len(ids)
            or "non_exhaustive" in item["attrs"]
            or (shape != "tuple" and inner and inner["has_stripped_fields"])
        )
        pattern = "".join(f"{f['name']}: a{i}, " for i, f in enumerate(fields)) + (".." if is_open else "")
        checks = "".join(f"let _: &{self.type(f['inner']['struct_field'])} = a{i}; " for i, f in enumerate(fields))
        return f"{path} {{ {pattern} }} => {{ {checks}}}"

    def shape(self, path, item, inner):
        arms = [
            self.fields(f"{path}::{v['name']}", v["inner"]["variant"]["kind"], v)
            for v in children(self.crate, inner.get("variants", []))
        ]
        if "kind" in inner:
            arms = [self.fields(path, inner["kind"], item)]
        elif "non_exhaustive" in item["attrs"]:
            arms.append("_ => {}")
        params, where = self.generics(inner["generics"])
        return f"fn f{params}(value: &{self.own}){where} {{ match value {{ {' '.join(arms)} }} }}"

    def implementation(self, path, trait):
        methods = []
        for item in children(self.crate, trait["items"]):
            function = item["inner"].get("function")
            if function and not function["has_body"]:
                params, where = self.generics(function["generics"])
                inputs = ", ".join(f"{name}: {self.type(t)}" for name, t in function["sig"]["inputs"])
                output = self.type(function["sig"]["output"])
                body = "std::future::pending()" if output.startswith("impl ") else "loop {}"
                methods.append(f"fn {item['name']}{params}({inputs}) -> {output}{where} {{ {body} }}")
        return f"struct Own; impl {path} for Own {{ {' '.join(methods)} }}"


def uses(library, crate, item, path):
    """Functions that each return one use of the item."""
    ((kind, inner),) = item["inner"].items()
    params = [p["name"] for p in inner.get("generics", {}).get("params", [])] if isinstance(inner, dict) else []
    w = Writer(library, crate, "Self" if kind == "trait" else f"{path}<{', '.join(params)}>" if params else path)
    if kind == "function":
        yield lambda: w.call(path, inner)
    elif kind == "constant":
        yield lambda: f"fn f() {{ let _: {w.type(inner['type'])} = {path}; }}"
    elif kind == "type_alias" and not params:
        yield lambda: f"fn f(value: {path}) -> {w.type(inner['type'])} {{ value }}"
    elif kind == "trait":
        yield lambda: w.implementation(path, inner)
    elif kind in ("struct", "enum"):
        yield lambda: w.shape(path, item, inner)
        yield from of_implementations(w, path, [i["inner"]["impl"] for i in children(crate, inner["impls"])])
    elif path not in ROOTS.values():
        yield lambda: f"use {path};"


def of_implementations(w, path, implementations):
    traits = set()
    for impl in implementations:
        if impl["trait"] is None:
            # In `impl Type<Concrete>`, `Self` is not the generic type.
            own = Writer(w.library, w.crate, w.type(impl["for"]))
            for member in children(w.crate, impl["items"]):
                name, function = f"<{own.own}>::{member['name']}", member["inner"].get("function")
                if function:
                    yield functools.partial(own.call, name, function, impl["generics"])
                else:
                    yield lambda n=name: f"fn f() {{ let _ = {n}; }}"
        elif w.own == path and not impl["is_negative"] and not impl["blanket_impl"]:
            name = "::".join(w.crate["paths"].get(str(impl["trait"]["id"]), {"path": []})["path"])
            if TRAITS.match(re.sub("^core|^serde_core", "std", name)):
                traits.add(w.path({"id": impl["trait"]["id"], "args": None}))
    if traits:
        yield lambda: f"fn f() where {path}: {' + '.join(sorted(traits))} {{}}"


def examples(library):
    for crate in (library.crates[name] for name in ROOTS):
        for item in sorted(crate["index"].values(), key=lambda item: item["id"]):
            for language, code in re.findall(r"^```(\S*)\n(.*?)^```$", item["docs"] or "", re.MULTILINE | re.DOTALL):
                if item["crate_id"] == 0 and language in ("", "no_run", "rust", "rust,no_run"):
                    code = re.sub(r"^ *#( |$)", "", code, flags=re.MULTILINE)
                    yield f"let _ = || {{\n{code}}};"


def main():
    library = Library(Path(sys.argv[1]))
    print("// Written by record_rust.py from a release. Never edit it.")
    print("use punctual::{client, wire};")
    for crate, item, path in library.items:
        for use in uses(library, crate, item, path):
            try:
                print(f"const _: () = {{ {use()} }};")
            except Unnameable as reason:
                print(f"left out of {path}: {reason}", file=sys.stderr)
    for example in examples(library):
        print(f"const _: () = {{ fn f() {{ {example} }} }};")


if __name__ == "__main__":
    main()
