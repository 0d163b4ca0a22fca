"""Redis commands as the HTTP API takes them, and their replies."""

import base64
from collections.abc import Iterable, Sequence
from typing import Any, TypeAlias

from ._error import InsiDBError
from ._text import text_of

Command: TypeAlias = Sequence[str | bytes | int | float]
Reply: TypeAlias = "str | bytes | int | InsiDBError | list[Reply] | None"


def encode_commands(commands: Iterable[Command]) -> list[Any]:
    def encode(argument: object) -> str | dict[str, str]:
        if isinstance(argument, bytes):
            return {"base64": base64.b64encode(argument).decode()}
        if isinstance(argument, str | int | float) and not isinstance(argument, bool):
            return text_of(argument)
        raise TypeError("An argument of a command must be str, bytes, int or float")

    listed = list(commands)
    if any(isinstance(command, str | bytes) for command in listed):
        raise TypeError('Each command must be a list, such as ["SADD", "tags", "new"]')
    return [[encode(argument) for argument in command] for command in listed]


def read_result(fields: dict[str, Any]) -> Reply:
    reply = fields.get("result", fields)
    return "OK" if reply == "OK" else _read_reply(reply)


def _read_reply(reply: Any) -> Reply:
    if reply is None or isinstance(reply, int):
        return reply
    if isinstance(reply, list):
        return [_read_reply(item) for item in reply]
    if isinstance(reply, dict):
        return InsiDBError("command_failed", reply["error"])
    data = base64.b64decode(reply)
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data
