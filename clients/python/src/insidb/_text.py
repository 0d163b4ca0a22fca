"""Turns arguments into the text that is sent."""


def text_of(argument: object) -> str:
    """Like `str()`, but ignores what a subclass of `str`, `int` or `float` prints. An enum's member prints its name."""
    if isinstance(argument, str):
        return str.__str__(argument)
    if isinstance(argument, int) and not isinstance(argument, bool):
        return int.__repr__(argument)
    if isinstance(argument, float):
        return float.__repr__(argument)
    return str(argument)
