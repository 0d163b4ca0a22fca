import pytest
import reports
from fastapi.testclient import TestClient

from insidb import Batch, InsiDB


@pytest.fixture
def service(node, key, monkeypatch):
    monkeypatch.setenv("INSIDB_URL", node.urls[0])
    monkeypatch.setenv("INSIDB_API_KEY", key)
    monkeypatch.setattr(reports, "WINDOW_SECONDS", 3600)
    with TestClient(reports.app) as service:
        yield service


def test_one_worker_at_a_time_builds_the_report(service):
    with InsiDB() as db:
        db.values.batch(Batch().set("orders/1", "30").set("orders/2", "12"))
        with db.values.lock("lock/report"):
            assert service.post("/report").status_code == 409
    assert service.post("/report").json() == service.get("/report").json() == {"total": 42}


def test_the_rate_limiter_refuses_the_eleventh_request(service):
    assert [service.get("/report").status_code for _ in range(11)] == [404] * 10 + [429]
