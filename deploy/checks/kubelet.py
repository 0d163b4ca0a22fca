"""Stands in for a kubelet: runs each pod's containers in Podman, from the image `insidb`, and reports their state."""

import base64
import json
import os
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

WORK = Path(os.environ["WORK"])


def run(*words: str) -> str:
    return subprocess.check_output(words, text=True).strip()


def get(*words: str) -> Any:
    return json.loads(run("kubectl", "get", "--output=json", *words))


def secret(name: str) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in get("secret", name)["data"].items()}


def files(source: Any, pod: Any) -> dict[str, str]:
    [(kind, fields)] = (item for item in source.items() if item[0] != "name")
    match kind:
        case "projected":
            return {path: text for part in fields["sources"] for path, text in files(part, pod).items()}
        case "serviceAccountToken":
            return {fields["path"]: run("kubectl", "create", "token", pod["spec"]["serviceAccountName"])}
        case "downwardAPI":
            return {"namespace": pod["metadata"]["namespace"]}
    name = fields.get("secretName") or fields["name"]
    data = secret(name) if kind == "secret" else get(kind, name)["data"]
    return {item["path"]: data[item["key"]] for item in fields.get("items", [])} or data


def volumes(container: Any, pod: Any) -> Iterator[str]:
    for mount in container["volumeMounts"]:
        [volume] = (it for it in pod["spec"]["volumes"] if it["name"] == mount["name"])
        if claim := volume.get("persistentVolumeClaim"):
            yield f"--volume={get('pvc', claim['claimName'])['metadata']['uid']}:{mount['mountPath']}"
            continue
        directory = WORK / pod["metadata"]["uid"] / mount["name"]
        for path, text in files(volume, pod).items():
            (directory / path).parent.mkdir(parents=True, exist_ok=True)
            (directory / path).write_text(text)
        yield f"--volume={directory}:{mount['mountPath']}:ro"


def variables(container: Any, pod: Any) -> list[str]:
    values: dict[str, str] = {}
    for variable in container.get("env", []):
        match variable.get("valueFrom"):
            case {"secretKeyRef": entry}:
                value = secret(entry["name"])[entry["key"]]
            case {"fieldRef": field}:
                value = pod["metadata"][field["fieldPath"].removeprefix("metadata.")]
            case _:
                value = re.sub(r"\$\((\w+)\)", lambda name: values[name[1]], variable.get("value", ""))
        values[variable["name"]] = value
    return [f"--env={name}={value}" for name, value in values.items()]


def command(container: Any, pod: Any) -> list[str]:
    name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
    host = f"{name}.{pod['spec'].get('subdomain')}"
    network = ["--network=pods", f"--network-alias={host}", f"--network-alias={host}.{namespace}.svc"]
    options = [f"--name={name}", "--rm", "--read-only", "--cap-drop=all", "--add-host=kubernetes.default:10.89.0.1"]
    options += ["--env=KUBERNETES_SERVICE_HOST=kubernetes.default", "--env=KUBERNETES_SERVICE_PORT=443"]
    settings = [*variables(container, pod), *volumes(container, pod)]
    return ["podman", "run", *options, *network, *settings, "insidb", *container.get("args", [])]


def report(name: str, phase: str, is_ready: bool = False) -> None:
    now = time.strftime("%FT%TZ", time.gmtime())
    status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]}
    run("kubectl", "patch", "pod", name, "--subresource=status", "--patch", json.dumps({"status": status}))


def probe(name: str, container: Any) -> bool:
    request = container["readinessProbe"]["httpGet"]
    [port] = (it["containerPort"] for it in container["ports"] if it["name"] == request["port"])
    inspect = ["podman", "inspect", "--format={{.NetworkSettings.Networks.pods.IPAddress}}", name]
    address = subprocess.run(inspect, capture_output=True, text=True, check=False).stdout.strip()
    url = f"{request['scheme']}://{address}:{port}{request['path']}"
    return bool(address) and subprocess.call(["curl", "-fsk", "-m2", "-o/dev/null", url]) == 0


def serve(pod: Any, is_deleted: threading.Event) -> None:
    name, spec = pod["metadata"]["name"], pod["spec"]
    # Only a pod on a machine is deleted gracefully.
    binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": {"name": "machine"}}
    subprocess.run(["kubectl", "create", "--filename=-"], input=json.dumps(binding), text=True, check=True)
    report(name, "Running")
    if spec["restartPolicy"] == "Never":
        codes = (subprocess.call(command(it, pod)) for it in spec.get("initContainers", []) + spec["containers"])
        report(name, "Failed" if any(codes) else "Succeeded")
        return
    with subprocess.Popen(command(spec["containers"][0], pod)):
        was_ready = False
        while not is_deleted.wait(10 if was_ready else 3):
            if probe(name, spec["containers"][0]) != was_ready:
                report(name, "Running", was_ready := not was_ready)
        run("podman", "stop", "--ignore", f"--time={spec['terminationGracePeriodSeconds']}", name)
    run("kubectl", "delete", "pod", name, "--force", "--wait=false")


deletions: dict[str, threading.Event] = {}
while True:
    for pod in get("pods")["items"]:
        if (uid := pod["metadata"]["uid"]) not in deletions:
            threading.Thread(target=serve, args=(pod, deletions.setdefault(uid, threading.Event()))).start()
        if "deletionTimestamp" in pod["metadata"]:
            deletions[uid].set()
    time.sleep(2)
