"""Two operators who follow advice: one pastes commands from `punctual status`, and one presses buttons in the console."""

import html
import re
import urllib.parse
import urllib.request

from scene import PATIENCE, Json, Scene

COMMAND = re.compile(r"`punctual ([^`]*)`")
SHOWS_ONLY = re.compile(r"status|\S+ (get|list|explain|status)\b")


class WrongRemedyError(Exception):
    """The advice was rejected, did harm, or left work undone."""


def chosen_commands(advice: str, preferred: str, will_edit: bool) -> dict[int, str]:
    """The changing commands of one alternative, by their position among all commands. Semicolons separate alternatives."""
    alternatives: dict[int, dict[int, str]] = {}
    for position, match in enumerate(COMMAND.finditer(advice)):
        # Only the operator knows that a host is gone for good.
        is_offered = not match[1].startswith("host retire") or preferred == "host retire"
        if not will_edit and "changes its definition" in advice[: match.start()].rpartition(";")[2]:
            is_offered = False
        if is_offered and not SHOWS_ONLY.match(match[1]):
            alternatives.setdefault(advice.count(";", 0, match.start()), {})[position] = match[1]
    wanted = [it for it in alternatives.values() if any(words.startswith(preferred) for words in it.values())]
    return next(iter([*wanted, *alternatives.values()]), {})


class Shell:
    def __init__(self, scene: Scene, reader: str | None, transcript: list[str]) -> None:
        self.scene, self.reader, self.transcript = scene, reader, transcript

    def paste(self, words: str) -> str:
        done = self.scene.run(words, self.reader)
        if words != "status":
            self.transcript.append(f"$ punctual {words}\n{done.stdout}{done.stderr}".strip())
        if done.returncode != 0:
            raise WrongRemedyError(f"`punctual {words}` exits with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def paste_advised(self, words: str, advice: str) -> None:
        self.paste(words)
        if flag := re.search(r"repeat it with (--[a-z-]+)", advice):
            self.paste(f"{words} {flag[1]}")

    def follow(self, problem: Json, commands: dict[int, str]) -> bool:
        """Returns False if the advice has changed since `problem` was read."""
        lines = [line for line in self.paste("status").splitlines() if problem["next_step"] in line]
        if not lines:
            return False
        printed = COMMAND.findall(lines[0])
        self.scene.make_due_edits()
        for position in commands:
            self.paste_advised(printed[position], lines[0])
        return True


class Console(Shell):
    """Pastes only the commands that the console prints because it has no button for them."""

    def __init__(self, scene: Scene, reader: str | None, transcript: list[str]) -> None:
        super().__init__(scene, reader, transcript)
        self.cookie = ""

    def open(self, path: str, form: list[tuple[str, str]] | None = None) -> str:
        url = self.scene.node.url
        body = None if form is None else urllib.parse.urlencode(form).encode()
        request = urllib.request.Request(url + path, body, {"Origin": url, "Cookie": self.cookie})
        # Without the default handlers, the opener returns errors and redirects as they are.
        opener = urllib.request.OpenerDirector()
        opener.add_handler(urllib.request.HTTPHandler())
        with opener.open(request, timeout=PATIENCE) as response:
            page = response.read().decode()
            if path == "/sign-in":
                self.cookie = response.headers["Set-Cookie"].partition(";")[0]
        alerts = re.findall(r'role="alert">(.*?)</(?:div|p)>', page, re.DOTALL)
        if response.status >= 400 or (form and alerts):
            raise WrongRemedyError(f"{path} responds with {response.status}: {alerts or page[:500]}")
        return page

    def submit(self, address: str) -> None:
        """Submits the form as it is filled in. If it offers only a preview at first, submits the next form too."""
        page = self.open(address)
        for _ in range(2):
            (form,) = re.findall(r'<form class="fields.*?</form>', page, re.DOTALL)
            fields = []
            for tag in re.findall(r"<input [^>]*>", form):
                attributes = dict(re.findall(r'([a-z]+)="([^"]*)"', tag))
                if attributes.get("type") not in ("checkbox", "radio") or " checked" in tag:
                    fields.append((attributes["name"], attributes.get("value", "")))
            fields += re.findall(r'<textarea [^>]*name="([^"]*)"[^>]*>\n(.*?)</textarea>', form, re.DOTALL)
            for name, options in re.findall(r'<select [^>]*name="([^"]*)"[^>]*>(.*?)</select>', form, re.DOTALL):
                selected = re.search(r'value="([^"]*)"[^>]* selected', options) or re.search(r'value="([^"]*)"', options)
                fields.append((name, selected[1]))
            is_preview = 'name="try"' in re.search(r"<button[^>]*>", form)[0]
            fields += [("try", "1")] * is_preview
            page = self.open(address, [(html.unescape(name), html.unescape(value)) for name, value in fields])
            if not is_preview:
                return
        raise WrongRemedyError(f"{address} offers only a preview")

    def follow(self, problem: Json, commands: dict[int, str]) -> bool:
        if self.scene.token and not self.cookie:
            self.open("/sign-in", [("token", self.scene.token)])
        entries = re.findall(r'<li>(?:(?!<li>).)*?<p class="step">.*?</li>', self.open("/problems"), re.DOTALL)
        # The button "Acknowledge" names the problem. Entries without one print their command.
        marks = [f"problem={urllib.parse.quote(problem['id'], safe='')}&", *commands.values()]
        entry = next((it for mark in marks for it in map(html.unescape, entries) if mark in it), None)
        if entry is None or problem["next_step"] not in [it["next_step"] for it in self.scene.problems()]:
            return False
        advice = re.search(r'<p class="step">(.*?)</p>', entry, re.DOTALL)[1]
        steps = re.findall(r"press “([^”]*)”|<code>punctual (.*?)</code>", advice)
        self.scene.make_due_edits()
        for position in commands:
            label, words = steps[position]
            if words.startswith("problem rerun"):
                raise WrongRemedyError(f"the console has no button for `punctual {words}`")
            if words:
                self.paste_advised(words, advice)
                continue
            address = re.search(rf'href="(/do/[^"]*)">{re.escape(label)}</a>', entry)[1]
            self.transcript.append(f"press {label}: {address}")
            self.submit(address)
        return True
