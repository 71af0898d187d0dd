"""An S3 stand-in on loopback that keeps small objects in memory and counts the requests to each bucket.

Every bucket exists, and signatures are not checked. Multipart uploads are refused.
"""

import bisect
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

# The limit of S3, which determines how many requests a listing takes.
PAGE_KEYS = 1000
# Sorts after every character of a key.
LAST_CHARACTER = "\U0010ffff"


def element(tag: str, *children: str) -> str:
    return f"<{tag}>{''.join(children)}</{tag}>"


@dataclass
class Response:
    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def error(status: int, code: str) -> Response:
    return Response(status, element("Error", element("Code", code)).encode())


class Bucket:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.keys: list[str] = []
        self.contents: dict[str, bytes] = {}
        self.requests: Counter[str] = Counter()

    def take_counts(self) -> Counter[str]:
        """Returns the requests since the previous call, by kind."""
        with self.lock:
            counts, self.requests = self.requests, Counter()
            return counts

    def list_also(self, keys: Iterable[str]) -> None:
        """Replaces the keys that appear in listings but cannot be read."""
        with self.lock:
            self.keys = sorted([*keys, *self.contents])

    def respond(self, method: str, key: str, query: dict[str, str], body: bytes, byte_range: str) -> Response:
        kind = "LIST" if "list-type" in query else "DELETE" if "delete" in query else method
        with self.lock:
            self.requests[kind] += 1
            if kind == "LIST":
                return Response(body=self.page(query).encode())
            if kind in ("GET", "HEAD"):
                return self.read(key, byte_range)
            if kind == "PUT":
                if key not in self.contents:
                    bisect.insort(self.keys, key)
                self.contents[key] = body
                return Response()
            if method == "DELETE":
                self.delete(key)
                return Response(204)
            if kind == "DELETE":
                keys = [node.text or "" for node in ElementTree.fromstring(body).findall(".//{*}Key")]
                return Response(body=element("DeleteResult", *map(self.delete, keys)).encode())
            return error(501, "NotImplemented")

    def read(self, key: str, byte_range: str) -> Response:
        if key not in self.contents:
            return error(404, "NoSuchKey")
        content = self.contents[key]
        if not byte_range:
            return Response(body=content)
        first, last = byte_range.removeprefix("bytes=").split("-")
        start = int(first) if first else max(0, len(content) - int(last))
        part = content[start : int(last) + 1 if first and last else None]
        return Response(206, part, {"Content-Range": f"bytes {start}-{start + len(part) - 1}/{len(content)}"})

    def delete(self, key: str) -> str:
        if self.contents.pop(key, None) is not None:
            self.keys.remove(key)
        return element("Deleted", element("Key", escape(key)))

    def page(self, query: dict[str, str]) -> str:
        """The continuation token is the first key of the next page."""
        prefix, delimiter = query.get("prefix", ""), query.get("delimiter", "")
        position = max(
            bisect.bisect_left(self.keys, max(prefix, query.get("continuation-token", ""))),
            bisect.bisect_right(self.keys, query.get("start-after", "")),
        )
        end = bisect.bisect_left(self.keys, prefix + LAST_CHARACTER)
        limit = min(PAGE_KEYS, int(query.get("max-keys", PAGE_KEYS)))
        objects: list[str] = []
        directories: list[str] = []
        while position < end and len(objects) + len(directories) < limit:
            key = self.keys[position]
            cut = key.find(delimiter, len(prefix)) if delimiter else -1
            if cut >= 0:
                directory = key[: cut + len(delimiter)]
                directories.append(element("CommonPrefixes", element("Prefix", escape(directory))))
                position = bisect.bisect_left(self.keys, directory + LAST_CHARACTER)
            else:
                size = element("Size", str(len(self.contents.get(key, b"-"))))
                modified = element("LastModified", "2000-01-01T00:00:00Z")
                objects.append(element("Contents", element("Key", escape(key)), size, modified))
                position += 1
        token = element("NextContinuationToken", escape(self.keys[position])) if position < end else ""
        truncated = element("IsTruncated", "true" if token else "false")
        return element("ListBucketResult", truncated, token, *objects, *directories)


class CountingStore(ThreadingHTTPServer):
    # Readers open many connections at once, and a retried request would be counted twice.
    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.buckets: defaultdict[str, Bucket] = defaultdict(Bucket)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: CountingStore

    def respond(self) -> None:
        url = urlsplit(self.path)
        bucket, _, key = unquote(url.path).removeprefix("/").partition("/")
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        response = self.server.buckets[bucket].respond(self.command, key, query, body, self.headers.get("Range", ""))
        self.send_response(response.status)
        self.send_header("Content-Length", str(len(response.body)))
        self.send_header("ETag", '"unused"')
        self.send_header("Last-Modified", "Sat, 01 Jan 2000 00:00:00 GMT")
        for name, value in response.headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(response.body)

    do_DELETE = do_GET = do_HEAD = do_POST = do_PUT = respond

    def handle(self) -> None:
        try:
            super().handle()
        except ConnectionError:
            # The benchmark kills its archivers.
            pass

    def log_message(self, format: str, *args: object) -> None:
        pass
