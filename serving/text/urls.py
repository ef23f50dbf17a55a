"""Words for URLs, and for the responses of proxies, that show no password."""

import re
from http import HTTPStatus

LOCATION_CHARS_MAX = 200
# A user with a password, in which somebody may have left a slash; or else a user alone.
# The search stops at the next "://". Otherwise a stranger's text with many of those would take quadratic time.
_USER = re.compile(r"://([^\s/:\[]*:(?!\d+/|//)(?:(?!://)\S)*|[^\s/\[]*)@")


def without_password(url: str) -> str:
    """One URL without its user and password, even if it is malformed: https://ann:pw@host gives https://host."""
    return re.sub(r"(?s)^(\w+://)?.*@", r"\1", url)


def without_passwords(text: str) -> str:
    """A message whose URLs have lost their users and passwords. An @ in a path stays, and so does [USER@]HOST."""
    return _USER.sub("://", text)


def describe_status(status: int, location: str | None) -> str:
    """A status, and for a redirect its header `Location`. The query is left out: it may repeat the request's."""
    if not location or not 300 <= status < 400:
        return f"status {status}"
    return f"status {status}, a redirect to {without_passwords(location.partition('?')[0])[:LOCATION_CHARS_MAX]}"


def proxy_advice(status: int) -> str:
    """What to do about a response with this status that does not come from Psephos."""
    if status == HTTPStatus.UNAUTHORIZED:
        return "if a proxy asks for a password, the URL needs the right USER:PASSWORD@ before its host"
    return "check the URL, and the settings of any proxy. Redirects are not followed"
