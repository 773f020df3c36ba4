"""Reads what the error of a model's provider says besides its HTTP status."""

import re

_ACCOUNT_PROBLEM = re.compile(
    r"credit balance is too low|reached your specified .*usage limits"
    r"|billing_(error|hard_limit)|api key (not valid|expired)",
    re.IGNORECASE,
)
# The frameworks quote the code or type of such an error in their messages, in several ways.
_RATE_LIMIT = re.compile(r"""\b(code|type)['"]?[=:] ?['"]?(429\b|rate_limit|insufficient_quota)""")


def is_account_problem(error: Exception) -> bool:
    """Some providers send these with the status 400, although the request is not at fault."""
    return bool(_ACCOUNT_PROBLEM.search(_text_of(error)))


def reports_rate_limit(error: Exception) -> bool:
    """Applies to an error inside a response with the status 200."""
    return bool(_RATE_LIMIT.search(_text_of(error)))


def _text_of(error: Exception) -> str:
    return f"{error} {getattr(error, 'body', '')}"
