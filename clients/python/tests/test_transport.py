import socket
from typing import Any

import httpx
import pytest
from servers import Cluster, forward, stand_in

from insidb._proxy import is_loopback


@pytest.mark.parametrize("urls", ["", [], "127.0.0.1:8080", "ftp://127.0.0.1", "http://a:b@127.0.0.1", "http://[::"])
def test_a_wrong_url_is_refused_at_once(connect, urls):
    with pytest.raises(ValueError, match="URL"):
        connect(urls, "key")


@pytest.mark.parametrize("api_key", ["", "a\nb", "ключ"])
def test_a_wrong_api_key_is_refused_at_once(connect, dead_url, api_key):
    with pytest.raises(ValueError, match="API key"):
        connect(dead_url, api_key)


def test_all_nodes_are_tried(connect, node, key, dead_url, fails):
    db = connect(f"{dead_url}, {node.urls[0]}/db/api/v1/", key)
    assert db.values.bump("n") == 1
    assert fails("unreachable", connect(dead_url, key, tries_max=2).values.set, "a", "1").is_retry_safe
    db.close()
    fails("closed", db.values.get, "n")


def test_a_404_of_a_wrong_url_is_not_a_missing_key(connect, node, key, fails):
    fails("route_not_found", connect(node.admin_urls, key).values.get, "a")
    with stand_in(lambda _: httpx.Response(404, html="<h1>Not found</h1>")) as url:
        fails("unexpected_answer", connect(url, key).values.get, "a")
    with stand_in(lambda _: httpx.Response(200, html="<h1>Welcome</h1>")) as url:
        fails("outcome_unknown", connect(url, key).values.set, "a", "1")
        fails("unexpected_answer", connect(url, key).values.watch)


@pytest.mark.parametrize("instead", [None, httpx.Response(502)], ids=["closed", "bad-gateway"])
def test_a_write_whose_answer_is_lost_is_applied_once(connect, node, key, fails, instead):
    statuses = []

    def lose_answers(request):
        response = forward(request, node.urls[0])
        if "Idempotency-Key" not in request.headers:
            return response
        statuses.append(response.status_code)
        return instead

    with stand_in(lose_answers) as url:
        assert connect([url, *node.urls], key).values.bump("n") == 1
        assert connect([url, *node.urls], key).values.setnx("a", "1") == 2
        assert statuses == [200, 200]
        db = connect(url, key, tries_max=2)
        assert not fails("outcome_unknown", db.values.bump, "n").is_retry_safe
        assert db.values.get("n") == "2"
        # The lock's token shows that the write was applied.
        assert db.values.lock("lock", wait_ms=0).revision == db.values.entry("lock").revision


def test_a_refused_retry_leaves_the_outcome_unknown(connect, node, key, fails):
    answers = [None, httpx.Response(429, json={"code": "rate_limited", "detail": "Too many requests"})]
    with stand_in(lambda request: forward(request, node.urls[0]) if request.method == "GET" else answers.pop(0)) as url:
        fails("outcome_unknown", connect(url, key).values.set, "a", "1")
    assert answers == []


PUSH = [["RPUSH", "jobs", "a"]]
PUSHED = httpx.Response(200, json=[{"result": 1}])
KEY_REFUSED = httpx.Response(400, json={"code": "invalid_parameter", "detail": "Refused"})
OVERLOADED = httpx.Response(503, json={"code": "overloaded", "detail": "Refused"})
FAILED = httpx.Response(400, json={"code": "command_failed", "detail": "ERR"})


@pytest.mark.parametrize("form", ["pipeline", "transaction"])
@pytest.mark.parametrize(
    ("answers", "code"),
    [
        ([None, OVERLOADED, PUSHED], None),
        ([None, KEY_REFUSED], "outcome_unknown"),
        ([KEY_REFUSED], "invalid_parameter"),
        ([FAILED], "command_failed"),
    ],
)
def test_commands_keep_their_idempotency_key_in_every_try(
    connect: Any, fails: Any, form: str, answers: list[httpx.Response | None], code: str | None
) -> None:
    keys: list[str | None] = []

    def answer(request: httpx.Request) -> httpx.Response | None:
        keys.append(request.headers.get("Idempotency-Key"))
        return [*answers, PUSHED][len(keys) - 1]

    with stand_in(answer) as url:
        execute = getattr(connect(url, "key").values, form)
        if code:
            fails(code, execute, PUSH)
        else:
            assert execute(PUSH) == [1]
    assert keys == [keys[0]] * len(answers)
    assert keys[0]


def test_commands_whose_answer_is_lost_are_executed_once(connect: Any, node: Cluster, key: str) -> None:
    def lose_answer(request: httpx.Request) -> None:
        forward(request, node.urls[0])

    with stand_in(lose_answer) as url:
        assert connect([url, *node.urls], key).values.pipeline(PUSH * 2) == [1, 2]
        assert connect([url, *node.urls], key).values.transaction(PUSH * 2) == [3, 4]
    assert connect(node.urls, key).values.pipeline([["LLEN", "jobs"]]) == [4]


@pytest.fixture(scope="module")
def tls_node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("tls"), tls=True) as node:
        yield node


def test_tls(connect, tls_node, fails):
    key = tls_node.new_key()
    error = fails("unreachable", connect(tls_node.urls, key, tries_max=1).ping)
    assert "CERTIFICATE_VERIFY_FAILED" in error.message
    plain = connect(tls_node.urls[0].replace("https:", "http:"), key, tries_max=1)
    assert "use https://" in fails("unexpected_answer", plain.values.set, "a", "1").message
    db = connect(tls_node.urls, key, ca_file=tls_node.ca_file)
    with db.values.mirror() as mirror:
        view = mirror.view()
        db.values.set("a", "1")
        assert mirror.changed(view)["a"].value == db.values.get("a") == "1"


def test_a_moved_tenant_is_followed_only_to_a_url_that_the_client_was_given(connect, node, key, fails):
    moved = {"json": {"code": "moved", "detail": "Moved"}, "headers": {"X-InsiDB-Moved-To": node.urls[0]}}
    with stand_in(lambda _: httpx.Response(421, **moved)) as source:
        fails("moved", connect(source, key).values.bump, "n")
        assert connect([source, node.urls[0]], key).values.bump("n") == 1
        connect([source, node.urls[0]], key).values.watch().close()


def test_an_error_names_the_cause_and_the_cluster_that_failed(
    connect: Any, tls_node: Cluster, dead_url: str, fails: Any
) -> None:
    new = tls_node.urls[0]
    moved = {"json": {"code": "moved", "detail": "Moved"}, "headers": {"X-InsiDB-Moved-To": new}}
    with stand_in(lambda _: httpx.Response(421, **moved)) as old:
        for urls in [new, dead_url], [new, dead_url, old], [old, new, dead_url]:
            values = connect(urls, "key", tries_max=1).values
            for error in fails("unreachable", values.get, "a"), fails("unreachable", values.watch):
                assert f"Cannot reach {new}: [SSL: CERTIFICATE_VERIFY_FAILED]" in error.message
                assert "ca_file" in error.message
                assert (f"Cannot reach {dead_url}: Connection refused" in error.message) == (old not in urls)
                assert error.message.endswith(f"moved there from {old}") == (old in urls)
                assert error.__cause__


def test_a_proxy_is_used_only_for_other_machines_and_unless_it_is_switched_off(
    connect: Any, node: Cluster, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    local = node.urls[0]
    remote, resolve = local.replace("127.0.0.1", "db.test"), socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *rest, **options: resolve("127.0.0.1", *rest, **options))
    proxied: list[str] = []

    def relay(request: httpx.Request) -> httpx.Response:
        proxied.append(request.url.host)
        return forward(request, local)

    with stand_in(relay) as proxy, stand_in(lambda _: None) as broken:
        monkeypatch.setenv("http_proxy", proxy)
        for name in "no_proxy", "NO_PROXY":
            monkeypatch.delenv(name, raising=False)
        connect(local, key).ping()
        connect([broken, local, remote], key).ping()
        connect(remote, key, use_proxy=False).ping()
        assert proxied == []
        connect(remote, key).ping()
        assert proxied == ["db.test"]


def test_every_spelling_of_loopback_is_known() -> None:
    local = ["127.0.0.1", "127.8.9.1", "127.1", "0.0.0.0", "[::1]", "[::ffff:127.0.0.1]", "LOCALHOST.", "a.localhost"]
    hosts = [*local, "10.0.0.1", "[2001:db8::1]", "localhost.example", "127.0.0.1.example"]
    assert [host for host in hosts if is_loopback(httpx.URL(f"http://{host}:8080"))] == local
