"""A minimal client for the Kubernetes API."""

import http.client
import json
import ssl

from tests.lab.kubernetes.support import background

PORT = 6443


class Api:
    def __init__(self, ca_file, token):
        self.context = ssl.create_default_context(cafile=ca_file)
        self.token = token

    def send(self, method, path, body=None, timeout=120):
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self.context, timeout=timeout)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Connection": "close"}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        return connection.getresponse()

    def call(self, method, path, body=None, tolerate=()):
        """Returns the decoded reply, or None for a status in `tolerate`."""
        with self.send(method, path, body) as response:
            text = response.read()
            if response.status in tolerate:
                return None
            assert response.status < 300, f"{method} {path}: {response.status} {text}"
            return json.loads(text)

    def watch(self, path, on_change=lambda resource: None):
        """Returns a dictionary of the resources by name, which a thread keeps current."""
        resources = {}

        def follow():
            # With resource version 0, a watch starts with the existing resources.
            for line in self.send("GET", f"{path}?watch=1&resourceVersion=0&timeoutSeconds=86400", timeout=None):
                event = json.loads(line)
                assert event["type"] != "ERROR", event
                resource = event["object"]
                if event["type"] == "DELETED":
                    resources.pop(resource["metadata"]["name"], None)
                else:
                    resources[resource["metadata"]["name"]] = resource
                    on_change(resource)
            raise AssertionError(f"the watch of {path} ended")

        background(follow)
        return resources
