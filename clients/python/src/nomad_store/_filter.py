"""Values in the text of a filter."""

import math
import numbers
import re

from ._errors import Invalid

_QUOTED_OR_PLACEHOLDER = re.compile(r"""('[^']*'?|"[^"]*"?)|\?""")


def bind(where: str, *values: object) -> str:
    """Replaces each `?` of a filter with a value, so that a user's text stays text.

    A value is text, a number, True or False, or for `IN ?` a list of those. A `?` in quotes stays.
    """
    count = _QUOTED_OR_PLACEHOLDER.findall(where).count("")
    if count != len(values):
        raise Invalid(f"the filter has {count} placeholders, but {len(values)} values")
    literals = map(_operand, values)
    return _QUOTED_OR_PLACEHOLDER.sub(lambda found: found[1] or next(literals), where)


def _operand(value: object) -> str:
    if isinstance(value, list | tuple | set) and value:
        return f"({', '.join(map(_literal, value))})"
    return _literal(value)


def _literal(value: object) -> str:
    if isinstance(value, str):
        return "'" + value.replace("'", "''") + "'"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, numbers.Integral):
        return str(int(value))
    if isinstance(value, numbers.Real) and math.isfinite(value):
        return repr(float(value))
    raise Invalid(f"{value!r:.80} is not text, a finite number, True, False or a list of those")
