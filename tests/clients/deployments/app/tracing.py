"""Run the example on standard input with OpenTelemetry, and check its spans.

usage: python tracing.py PORT < EXAMPLE
"""

import sys

import redis
from opentelemetry import trace
from opentelemetry.instrumentation.redis import RedisInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import resplock

PORT = sys.argv[1]
EXAMPLE = sys.stdin.read().replace("7379", PORT)

exporter, provider = InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
RedisInstrumentor().instrument()
client = redis.Redis(port=int(PORT))


def spans_of(write, example=EXAMPLE):
    exporter.clear()
    try:
        exec(example, {"write": write, "order": "order"})
    except resplock.LockTimeoutError, resplock.LockNotOwnedError:
        pass
    return exporter.get_finished_spans()


def check_error(span, name):
    assert span.status.status_code is trace.StatusCode.ERROR
    assert span.events[-1].attributes["exception.type"].endswith(name)


# The application's command is traced inside the span, and the lock's commands are not.
command, span = spans_of(lambda order, version: client.set(order, value=version))
assert (command.name, command.parent.span_id) == ("SET", span.context.span_id)
assert (span.name, span.attributes["lock.name"]) == ("lock", "orders/42")
assert [it.attributes["lock.fencing_token"] for it in span.events] == [int(client.get("order"))]
assert span.status.is_ok

*_, span = spans_of(lambda order, version: client.execute_command("LOCK.BREAK", "orders/42"))
check_error(span, "LockNotOwnedError")

exporter.clear()
with client.lock("orders/42"):
    assert exporter.get_finished_spans(), "redis-py's own lock is traced"
    (span,) = spans_of(None, EXAMPLE.replace("blocking_timeout=5", "blocking_timeout=0"))
check_error(span, "LockTimeoutError")
