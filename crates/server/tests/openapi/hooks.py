"""Hooks of schemathesis. run.py sets the environment variables."""

import os
import re

import schemathesis
from schemathesis.openapi.checks import RejectedPositiveData

from examples import example

# Requests that fit their schemas and still get 400, by rules of docs/api.md that a schema cannot state.
# Each pattern is searched in "code: detail". Every other rejection of valid data fails the check.
DOCUMENTED_REJECTIONS = [
    # These depend on what is stored ("Binary values", "Counters", "Scopes, keys, aliases"), or on the clock.
    r"^(not_text|not_an_integer|sum_out_of_range|too_many_aliases):",
    r"An operator has this name already|Another alias of this API key has this name|`expires_at` is in the past",
    r"The API key expired at .*, and a new secret would not work",
    # "If the issued secret is no longer valid, the retry gets 400."
    r"This request was done before, and its secret is no longer valid",
    # These relate a URL parameter or a header to another, or to the body ("Request format", "Conditions").
    r"differs between the query and the body",
    r"Give `(if_\w+|old_value|ttl_ms|after|key)` or `(if_\w+|old_value_base64|keep_ttl|offset|keys)`, not both",
    r"Give `(key|keys|prefix|after)` or `\1_base64`, not both|Parameter `(key|prefix|after)` is given twice",
    r"Send If-Match or If-None-Match, not both|Give one condition|apply to one `key`",
    r"Give `after` or `snapshot=true`, not both",  # docs/watch.md
    r"Field `limits.cache_databases` must have numbers below",  # docs/applications.md
    # The key of a delete or a get may be in the URL or in the body, so neither requires it.
    r"(Field|Parameter) `key` is missing",
    # `prefix` is required unless `entries=true` ("Listing keys"), and in a watch only with `exact=true`.
    r"Parameter `prefix` is missing or empty|need `entries=true`",
    # "bump in a Cache batch gets 400" ("Batches"). Both stores share the schema of a batch.
    r"Only the Value Store has bump",
    # A schema does not know Redis's commands (docs/collections.md).
    r"^command_failed:|Give 1 to 10000 commands|Field `base64` must be base64",
    # The steps of a move take opaque texts that a cluster has issued (docs/scaling.md).
    r"This step (needs the field|takes no)|Field `urls` must have HTTP URLs",
    # A name is limited in bytes, and a schema counts characters.
    r"Field `(name|label)` must have 1 to (64|160) bytes",
    # A hash is declared once, and a label belongs to one API key (docs/tenants.md).
    r"The secret with this hash is in use|Another API key has this label",
    # A moment has several forms, and only some restores are kept (docs/history.md).
    r"Field `(at|since)` must be a time|Give `as` or `dry_run`, not both|No restore has this id",
    # These choose the keys of a restore of missing keys (docs/api.md).
    r"Give `as` or `only_missing`|and `again` need `only_missing`|Field `database` must be 0 to 15",
    r"Field `prefix` may have \d+ bytes",
]

ACCEPTED_INVALID_DATA = "ST201"

# The valid request of each operation, by its label.
EXAMPLES = {}


@schemathesis.hook
def before_add_examples(context, examples):
    operation = context.operation
    EXAMPLES[operation.label] = request = example(operation)
    examples.append(operation.Case(**({"media_type": "application/json"} if "body" in request else {}) | request))


@schemathesis.hook
def before_call(context, case, kwargs):
    if case.meta and case.meta.phase.name.value == "coverage":
        isolate(case, case.meta.phase.data, EXAMPLES.get(case.operation.label, {}))
    if case.path.endswith("/admin/cluster/add"):
        confine_address(case)


def isolate(case, varied, valid):
    """Keeps the one thing that a coverage case varies, and takes the rest from the operation's example.

    Such a case has all optional fields at once. Some of them exclude each other, so the node would reject every case,
    whether it checks the varied value or not. Schemathesis classifies a changed case anew.
    """
    location = varied.parameter_location and varied.parameter_location.value
    if not location:
        return
    name = varied.parameter
    declared = {parameter.name for parameter in case.operation.headers}
    case.headers = {key: value for key, value in case.headers.items() if key == name or key not in declared}
    if location != "query":
        case.query = dict(valid.get("query", {}))
    elif name:
        case.query = without(valid.get("query", {}), name.removesuffix("_base64")) | (
            {name: case.query[name]} if name in case.query else {}
        )
    if not isinstance(valid.get("body"), dict):
        return
    if location != "body":
        case.body, case.media_type = dict(valid["body"]), "application/json"
    elif isinstance(case.body, dict) and (field := re.match(r"\w*", varied.description)[0]) in case.body:
        case.body = without(valid["body"], field.removesuffix("_base64")) | {field: case.body[field]}


def without(fields, name):
    return {key: value for key, value in fields.items() if key != name}


def confine_address(case):
    """The node connects to the address of a new member, so it must never be given a generated one."""
    case.query = {}
    if not isinstance(case.body, dict):
        case.body = 0
    elif isinstance(case.body.get("address"), str):
        case.body = {"address": os.environ["CHECK_PEER_ADDRESS"]}
    else:
        case.body = {"address": 0} if "address" in case.body else {}


@schemathesis.hook
def after_call(context, case, response):
    if 200 <= response.status_code < 300 and case.method.upper() == case.operation.method.upper():
        with open(os.environ["CHECK_SUCCEEDED_FILE"], "a") as file:
            print(case.operation.label, file=file)


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """Returns whether the failure counts."""
    if isinstance(failure, RejectedPositiveData) and response.status_code == 400:
        reason = "{code}: {detail}".format_map(response.json())
        if "must be a whole number" in reason and has_whole_float(case.body):
            return False
        return not any(re.search(pattern, reason) for pattern in DOCUMENTED_REJECTIONS)
    if failure.code != ACCEPTED_INVALID_DATA:
        return True
    return not has_refused_an_argument(case, response)


def has_refused_an_argument(case, response):
    """An invalid argument fails only its own command of a pipeline, so the status is 200 (docs/collections.md)."""
    return case.path.endswith("/pipeline") and any(
        re.match(r"ERR argument \d+ is invalid", reply.get("error", "")) for reply in response.json()
    )


def has_whole_float(value):
    """JSON Schema counts `1.0` as an integer, and cannot exclude it. The node takes only `1`."""
    if isinstance(value, dict | list):
        return any(map(has_whole_float, value.values() if isinstance(value, dict) else value))
    return isinstance(value, float) and value.is_integer()
