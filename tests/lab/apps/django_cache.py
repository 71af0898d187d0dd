"""Django's cache. The arguments are the backend and the operations to test."""

import os
import sys

import redis
from django.conf import settings
from django.core.cache import cache
from journal import URL, expect, repeat

backend, *operations = sys.argv[1:]
settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": URL, "KEY_PREFIX": os.environ.get("KEY_PREFIX", "")}})
other_application = redis.Redis.from_url(URL)


def check(number):
    pages, user = {f"page:{n}": [number, n] for n in range(8)}, {"user": number}
    for operation in operations:
        expected = pages | user
        for key, value in expected.items():
            cache.set(key, value)
        match operation:
            case "set_many":
                expected = dict.fromkeys(expected, "changed")
                cache.set_many(expected)
            case "delete_many":
                cache.delete_many(list(pages))
                expected = user
            case "delete_pattern":
                expect(cache.delete_pattern("page:*"), len(pages))
                expected = user
            case "clear":
                other_application.set("unrelated", 1)
                cache.clear()
                # It is FLUSHDB, whatever the prefix.
                expect(other_application.dbsize(), 0)
                expected = {}
            case _:
                expect(operation, "get_many")
        expect(cache.get_many([*pages, *user]), expected)


repeat(check)
