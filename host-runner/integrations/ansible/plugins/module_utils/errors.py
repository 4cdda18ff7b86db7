"""The errors that the collection reports to its user."""

from __future__ import annotations

from typing import Any


class MillpondError(Exception):
    """A failure whose message names the cause and the remedy."""


class ApiError(MillpondError):
    """A request that the pool has refused."""

    def __init__(self, code: str, message: str, details: dict[str, Any]) -> None:
        super().__init__(message)
        self.code = code
        self.details = details
