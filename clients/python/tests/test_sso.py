"""PUNCTUAL_JWT_FILE: the client gets a token, renews it, and replaces a revoked one."""

import asyncio
from types import SimpleNamespace

import pytest
from conftest import problem, until

import punctual
from punctual import _sso

TIMES = {"created_at": "2030-01-01T00:00:00.000Z", "expires_at": "2030-01-01T01:00:00.000Z"}


@pytest.fixture
def sso(mock, monkeypatch, tmp_path):
    state = SimpleNamespace(file=tmp_path / "jwt", jwts=[], revoked=set(), now=0.0)

    def reply(request):
        if request.path == "/v1/sso:exchange":
            state.jwts.append(request.body["jwt"])
            return 201, {"secret": f"token-{len(state.jwts)}", "token": TIMES}
        token = request.headers["Authorization"].removeprefix("Bearer ")
        return (401, problem(401, "unauthenticated")) if token in state.revoked else (200, {"token": token})

    state.file.write_text("first\r\n", encoding="utf-16")
    monkeypatch.setenv("PUNCTUAL_JWT_FILE", str(state.file))
    monkeypatch.setenv("PUNCTUAL_SERVER", mock(reply).url)
    monkeypatch.setattr(_sso, "monotonic", lambda: state.now)
    return state


@pytest.fixture(params=["blocking", "asyncio"])
def used_token(request, sso):
    app = punctual.App()
    if request.param == "blocking":
        return lambda: app.client.call("GET", "/v1/whoami")["token"]
    return lambda: asyncio.run(app.async_client.call("GET", "/v1/whoami"))["token"]


def test_the_token_is_renewed_with_the_current_file(sso, used_token):
    assert [used_token(), used_token()] == ["token-1"] * 2
    sso.file.write_text("second")
    sso.now = 1_801
    assert used_token() == "token-1"
    until(lambda: used_token() == "token-2")
    sso.now = 10_000
    assert (used_token(), sso.jwts) == ("token-3", ["first", "second", "second"])


def test_a_revoked_token_is_replaced_once(sso, used_token):
    sso.revoked = {"token-1", "token-3", "token-4"}
    assert used_token() == "token-2"
    sso.now = 10_000
    with pytest.raises(punctual.Refused, match="unauthenticated"):
        used_token()


def test_a_missing_file_is_named_and_a_token_wins(sso, used_token):
    sso.file.unlink()
    with pytest.raises(punctual.Refused, match="cannot read PUNCTUAL_JWT_FILE"):
        used_token()
    assert punctual.Client(token="given").call("GET", "/v1/whoami") == {"token": "given"}


def test_an_exchange_keeps_its_key_until_it_succeeds(sso, mock):
    keys = []

    def reply(request):
        if request.path != "/v1/sso:exchange":
            return 200, {}
        keys.append(request.headers["X-Write-Epoch"] and request.headers["Idempotency-Key"])
        return (503, problem(503, "outcome_unknown")) if len(keys) == 1 else (201, {"secret": "s", "token": TIMES})

    client = punctual.Client(mock(reply).url)
    for _ in range(2):
        client.call("GET", "/v1/whoami")
        sso.now += 10_000
    assert keys[0] == keys[1] != keys[2]
