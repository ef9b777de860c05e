"""Finds the changes in an OpenAPI document that would break a client of an earlier one.

Requests may only become more permissive. Responses may gain fields, but no types and no enum values, because released
clients parse those strictly.
"""

PROSE = {"description", "summary", "example", "examples", "title", "tags", "info"}
LOWER = ("minimum", "minLength", "minItems", "minProperties")
UPPER = ("maximum", "maxLength", "maxItems", "maxProperties")


def without_prose(value, are_names=False):
    if isinstance(value, list):
        return [without_prose(item) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        k: without_prose(v, k == "properties" and not are_names) for k, v in value.items() if are_names or k not in PROSE
    }


def breaks(old, new):
    return sorted(set(Comparison(old, new).operations()))


class Comparison:
    def __init__(self, old, new):
        self.old, self.new = old, new
        self.compared = set()

    def operations(self):
        for path, methods in self.old["paths"].items():
            for method, old in methods.items():
                at = f"{method.upper()} {path}"
                new = self.new["paths"].get(path, {}).get(method)
                if new is None or new["operationId"] != old["operationId"]:
                    yield f"{at}: removed or renamed"
                    continue
                yield from self.parameters(at, old.get("parameters", []), new.get("parameters", []))
                old_body, new_body = old.get("requestBody", {}), new.get("requestBody", {})
                if new_body.get("required") and not old_body.get("required"):
                    yield f"{at}: a body is now required"
                yield from self.content(f"{at} request", old_body, new_body, is_request=True)
                for status, response in old["responses"].items():
                    now = new["responses"].get(status, {})
                    yield from self.content(f"{at} {status}", response, now, is_request=False)

    def parameters(self, at, old, new):
        old, new = ({(p["in"], p["name"]): p for p in listed} for listed in (old, new))
        for key, parameter in old.items():
            yield from self.schema(f"{at} {key[1]}", parameter["schema"], new.get(key, {}).get("schema"), is_request=True)
        for key, parameter in new.items():
            if parameter.get("required") and not old.get(key, {}).get("required"):
                yield f"{at} {key[1]}: now required"

    def content(self, at, old, new, is_request):
        for media, described in old.get("content", {}).items():
            now = new.get("content", {}).get(media)
            yield from self.schema(
                at, described.get("schema", {}), now if now is None else now.get("schema", {}), is_request
            )

    def schema(self, at, old, new, is_request):
        if new is None:
            yield f"{at}: removed"
        elif old.get("$ref") != new.get("$ref"):
            yield f"{at}: has another type"
        elif "$ref" in old:
            name = old["$ref"].rsplit("/", 1)[1]
            if (name, is_request) not in self.compared:
                self.compared.add((name, is_request))
                before, after = (document["components"]["schemas"].get(name) for document in (self.old, self.new))
                yield from self.schema(name, before, after, is_request)
        else:
            yield from values(at, old, new, is_request)
            yield from self.parts(at, old, new, is_request)

    def parts(self, at, old, new, is_request):
        for name, field in old.get("properties", {}).items():
            if not (is_request and field.get("readOnly")):
                yield from self.schema(f"{at}.{name}", field, new.get("properties", {}).get(name), is_request)
        for key in ("items", "additionalProperties"):
            if isinstance(old.get(key), dict):
                yield from self.schema(f"{at}[]", old[key], new.get(key) or None, is_request)
        for key in ("oneOf", "anyOf", "allOf"):
            before, now = old.get(key, []), new.get(key, [])
            if len(now) < len(before) or (len(now) > len(before) and not is_request):
                yield f"{at}: has other alternatives"
            for was, has in zip(before, now, strict=False):
                yield from self.schema(at, was, has, is_request)


def values(at, old, new, is_request):
    # The receiver must accept everything that the sender may send.
    sender, receiver = (old, new) if is_request else (new, old)
    side = "requests" if is_request else "responses"
    for key in ("type", "enum"):
        if key in receiver and not (key in sender and as_set(sender[key]) <= as_set(receiver[key])):
            yield f"{at}: {key} in {side} was {old.get(key)} and is {new.get(key)}"
    for name in set(receiver.get("required", [])) - set(sender.get("required", [])):
        yield f"{at}.{name}: now {'required in' if is_request else 'missing from some'} {side}"
    if is_request:
        narrowed = [key for key in LOWER if key in new and new[key] > old.get(key, float("-inf"))]
        narrowed += [key for key in UPPER if key in new and new[key] < old.get(key, float("inf"))]
        narrowed += ["pattern"] if new.get("pattern") not in (None, old.get("pattern")) else []
        narrowed += ["default"] if "default" in old and new.get("default") != old["default"] else []
        for key in narrowed:
            yield f"{at}: {key} was {old.get(key)} and is {new.get(key)}"


def as_set(value):
    return set(value) if isinstance(value, list) else {value}
