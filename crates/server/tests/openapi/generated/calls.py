"""Calls a node through the client of openapi-python-client: `calls.py PUBLIC_URL PRIVATE_URL ROOT_KEY`."""

import importlib
import io
import pkgutil
import sys

import insidb_api
from insidb_api import AuthenticatedClient, models
from insidb_api.api.admin import get_admin_backup, get_admin_cluster_status, post_admin_api_create
from insidb_api.api.admin import post_admin_insight_entity as show
from insidb_api.api.system import post_alias_grant
from insidb_api.api.values import get_vs, get_vs_raw, post_redis_0_pipeline, post_vs_batch, post_vs_cas, put_vs_raw
from insidb_api.types import File


def connect(url: str, key: str) -> AuthenticatedClient:
    return AuthenticatedClient(url, key, headers={"Accept": "application/json"}, raise_on_unexpected_status=True)


def administer(client: AuthenticatedClient) -> str:
    """Returns the API key of a new tenant."""
    created = post_admin_api_create.sync(client=client, body=models.CreateKeyRequest(key_name="python"))
    assert isinstance(created, models.CreatedKey), created
    shown = show.sync(client=client, body=models.WhichKeyRequest(key_uuid=created.key_uuid))
    assert isinstance(shown, models.OneEntity) and shown.entity.key_name == "python", shown
    status = get_admin_cluster_status.sync(client=client)
    assert isinstance(status, models.ClusterStatus) and len(status.nodes) == 1, status
    backup = get_admin_backup.sync(client=client)
    assert isinstance(backup, File) and backup.payload.read(), backup
    return created.key


def use(client: AuthenticatedClient) -> None:
    assert put_vs_raw.sync_detailed(client=client, key="a", body=File(io.BytesIO(b"1"))).status_code == 201
    post_vs_cas.sync(client=client, body=models.CompareAndSwapRequest(key="a", old_value="1", new_value="2"))
    assert get_vs.sync(client=client, key="a") == models.Data("2")
    missing = get_vs.sync(client=client, key="missing")
    assert isinstance(missing, models.Problem) and missing.code == "key_not_found", missing

    bump = models.Bump(op="bump", key="a", value="3")
    written = post_vs_batch.sync(client=client, body=models.BatchRequest([bump]))
    assert isinstance(written, models.Written) and written.results[0].data == "5", written
    raw = get_vs_raw.sync(client=client, key="a")
    assert isinstance(raw, File) and raw.payload.read() == b"5", raw
    replies = post_redis_0_pipeline.sync(client=client, body=[["MGET", "a", "missing"]])
    assert isinstance(replies, list) and replies[0].to_dict() == {"result": ["5", None]}, replies
    alias = post_alias_grant.sync(client=client, body=models.GrantAliasRequest(read=["a"], name="reader"))
    assert isinstance(alias, models.GrantedAlias), alias


if __name__ == "__main__":
    for module in pkgutil.walk_packages(insidb_api.__path__, "insidb_api."):
        importlib.import_module(module.name)
    public_url, private_url, root_key = sys.argv[1:]
    use(connect(public_url, administer(connect(private_url, root_key))))
