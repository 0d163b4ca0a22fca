"""Names the nearest right option when a call has a wrong one. Python itself does so only from 3.13 on."""

import difflib
import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar

C = TypeVar("C", bound=type)


def suggests_options(cls: C) -> C:
    """Decorates a class, for its constructor and its public methods."""
    for name, method in list(vars(cls).items()):
        if inspect.isfunction(method) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, _checked(method))
    return cls


def _checked(method: Callable[..., Any]) -> Callable[..., Any]:
    known = list(inspect.signature(method).parameters)[1:]
    if not known:
        return method

    def check(options: dict[str, Any]) -> None:
        for name in options:
            if name not in known and (nearest := difflib.get_close_matches(name, known, n=1)):
                raise TypeError(f"{method.__name__}() has no option {name!r}. Did you mean {nearest[0]!r}?")

    def call(*args: Any, **options: Any) -> Any:
        check(options)
        return method(*args, **options)

    # Frameworks and mocks ask whether a method is a coroutine function.
    async def awaited(*args: Any, **options: Any) -> Any:
        return await call(*args, **options)

    return functools.wraps(method)(awaited if inspect.iscoroutinefunction(method) else call)
