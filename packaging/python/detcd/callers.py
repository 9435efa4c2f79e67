"""Sends the line of the application with each gRPC call, so that a finding can name it."""

import functools
import importlib
import os
import sysconfig
import traceback
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

_LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
_PACKAGES = ("detcd", "etcd3", "grpc")


def _caller() -> str | None:
    for frame, line in traceback.walk_stack(None):
        path, package = frame.f_code.co_filename, str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in _PACKAGES and not path.startswith((*_LIBRARIES, "<")):
            return f"{quote(os.path.basename(path))}:{line}"
    return None


def _intercept(_: object, call: Callable[[Any, Any], Any], details: Any, request: Any) -> Any:
    if caller := _caller():
        details = details._replace(metadata=[*(details.metadata or ()), ("caller", caller)])
    return call(details, request)


@functools.cache
def report_callers() -> bool:
    """Applies to the channels without TLS that are opened from now on. Returns False if grpc is not installed."""
    try:
        grpc: Any = importlib.import_module("grpc")
    except ImportError:
        return False
    interceptor = type("Callers", (grpc.UnaryUnaryClientInterceptor,), {"intercept_unary_unary": _intercept})()
    plain = grpc.insecure_channel

    @functools.wraps(plain)
    def insecure_channel(*arguments: Any, **named: Any) -> Any:
        return grpc.intercept_channel(plain(*arguments, **named), interceptor)

    grpc.insecure_channel = insecure_channel
    return True
