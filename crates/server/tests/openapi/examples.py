"""One request that succeeds for each operation. Generated data rarely names a key or a tenant that exists."""

import os
import re
import uuid

import requests

BASE = "/db/api/v1"
ALL_RIGHTS = {"read": [""], "write": [""]}


def example(operation):
    """Creates what the operation needs, and returns the `query` and `body` of its request."""

    def post(route, **body):
        headers = {"Authorization": os.environ["CHECK_API_KEY"]}
        response = requests.post(f"{operation.base_url}{BASE}{route}", json=body, headers=headers, timeout=60)
        response.raise_for_status()
        return response.json() if response.content else None

    route, name = operation.path.removeprefix(BASE), uuid.uuid4().hex[:12]
    if route.startswith("/admin/"):
        return admin_example(route.removeprefix("/admin"), name, post)
    if route.endswith("/{command}/{key}"):
        return {"path_parameters": {"command": "get", "key": name}}
    if route.startswith("/redis/"):
        command = ["HSET", name, "a", 1, "b", {"base64": "/w=="}]
        return {"body": command if route[-1].isdigit() else [command, ["HGETALL", "none"], ["GET", name]]}
    if route == "/alias/grant":
        return {"body": {"name": name} | ALL_RIGHTS}
    if route == "/alias/delete":
        return {"body": {"alias": post("/alias/set")["alias"]}}
    if not re.match(r"/(vs|cache|get|set|setnx|cas|delete|bump|iterate)\b", route):
        return {}
    post("/cache" if route.startswith("/cache") else "/vs", key=f"{name}/a", value="1", ttl_ms=3_600_000)
    return data_example(operation.method.upper(), re.sub("^/(vs|cache)", "", route), f"{name}/a")


def data_example(method, route, key):
    match method, route:
        case "GET", "" | "/get" | "/raw":
            return {"query": {"key": key}}
        case "PUT", "/raw":
            return {"query": {"key": key}, "body": b"1", "media_type": "application/octet-stream"}
        case "DELETE", "/raw":
            return {"query": {"key": key}}
        case ("DELETE", _) | (_, "/delete" | "/get"):
            return {"body": {"key": key}}
        case _, "" | "/set" | "/bump":
            return {"body": {"key": key, "value": "1"}}
        case _, "/setnx":
            return {"body": {"key": f"{key}/new", "value": "1"}}
        case _, "/cas":
            return {"body": {"key": key, "old_value": "1", "new_value": "2"}}
        case _, "/touch":
            return {"body": {"key": key, "ttl_ms": 3_600_000}}
        case _, "/batch":
            return {"body": {"writes": [{"op": "check", "key": key, "if_value": "1"}, {"op": "delete", "key": key}]}}
        case "GET", "/iterate":
            return {"query": {"prefix": "", "entries": "true"}}
        case "POST", "/iterate":
            return {"body": {"prefix": "", "entries": True}}
        case "POST", "/clear" | "/iterate/prefix":
            return {"body": {"prefix": key}}
    return {}


def admin_example(route, name, post):
    def tenant():
        return {"key_uuid": post("/admin/api/create", key_name=name)["key_uuid"]}

    secret = {"secret_sha256": os.urandom(32).hex(), "rights": ALL_RIGHTS}
    match route:
        case "/api/declare":
            return {"body": secret | {"label": name, "key_name": name, "limits": {}}}
        case "/insight/precheck":
            return {"body": tenant()}
        case "/api/label":
            return {"body": tenant() | {"label": name, "key_name": name}}
        case "/alias/declare":
            return {"body": tenant() | secret | {"name": name}}
        case "/alias/delete":
            return {"body": {"alias": post("/admin/alias/declare", **tenant(), **secret, name=name)["uuid"]}}
        case "/history/restore":
            return {"body": tenant() | {"at": "now", "dry_run": True}}
        case "/api/create":
            return {"body": {"key_name": name}}
        case "/api/delete" | "/api/rotate" | "/rights/get" | "/limits/get" | "/insight/entity" | "/history":
            return {"body": tenant()}
        case "/api/expiry":
            return {"body": tenant() | {"expires_at": "2999-01-01T00:00:00Z"}}
        case "/api/move":
            return {"body": tenant() | {"step": "status"}}
        case "/rights/set":
            return {"body": tenant() | {"rights": ALL_RIGHTS}}
        case "/limits/set":
            return {"body": tenant() | {"limits": {"bytes_on_disk": 1000}}}
        case "/insight/entity_by_alias":
            return {"body": {"alias": os.environ["CHECK_ALIAS"]}}
        case "/operators/create":
            return {"body": {"name": name, "role": "observer"}}
        case "/operators/delete":
            return {"body": {"name": post("/admin/operators/create", name=name, role="observer")["name"]}}
    return {}
