"""Fencing in S3: the recipe's `write` function against a real S3-compatible server."""

import pytest

from tests.clients.recipes import s3
from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import block

pytestmark = pytest.mark.nightly

PROGRAM = """
import boto3
from botocore.exceptions import ClientError
from page import write

s3 = boto3.client("s3")

class Paused:
    '''A client that pauses before its first write, while `meanwhile` runs.'''

    def __init__(self, meanwhile):
        self.head_object, self.meanwhile = s3.head_object, meanwhile

    def put_object(self, **arguments):
        meanwhile, self.meanwhile = self.meanwhile, lambda: None
        meanwhile()
        return s3.put_object(**arguments)

def conflict():
    '''Fail as AWS does when two conditional writes overlap.'''
    raise ClientError({"Error": {"Code": "ConditionalRequestConflict"}}, "PutObject")

def case(key, existing, meanwhile):
    '''Write with token 6, and print the outcome and the stored data.'''
    if existing:
        write(s3, "files", key, *existing)
    try:
        write(Paused(lambda: meanwhile(key)), "files", key, b"mine", 6)
        outcome = "written"
    except RuntimeError:
        outcome = "rejected"
    except ClientError as error:
        outcome = error.response["Error"]["Code"]
    data = s3.get_object(Bucket="files", Key=key)["Body"].read().splitlines()[-1]
    print(f"{key}: {outcome}, {data.decode()}")

def other(body, token):
    return lambda key: write(s3, "files", key, body, token)

case("older-token", (b"old", 5), lambda key: None)
case("same-token", (b"old", 6), lambda key: None)
case("newer-token", (b"new", 7), lambda key: None)
case("overtaken", (b"old", 5), other(b"new", 7))
case("overtaken-at-creation", None, other(b"new", 7))
case("overtaken-with-the-same-data", (b"old", 5), other(b"old", 7))
case("raced-by-an-older-holder", (b"old", 4), other(b"late", 5))
case("conflict", (b"old", 5), lambda key: conflict())
"""


def test_only_stale_writes_are_rejected(site: Site, port: int) -> None:
    site.install("boto3==1.45.16")
    s3.serve(site, port)
    site.write("page.py", block("def write(s3"))
    site.write("program.py", PROGRAM)
    host = site.host("python program.py")
    assert host.ends() == 0, host.printed()
    assert host.printed().splitlines() == [
        "older-token: written, mine",
        "same-token: written, mine",
        "newer-token: rejected, new",
        "overtaken: rejected, new",
        "overtaken-at-creation: rejected, new",
        "overtaken-with-the-same-data: rejected, old",
        "raced-by-an-older-holder: written, mine",
        "conflict: written, mine",
    ]
