"""Builds the image from the Containerfile and a prebuilt binary, without pulling anything."""

import contextlib
import fcntl
import hashlib
import json
import os
import shutil
from pathlib import Path

from tests.lab.kubernetes.support import CACHE, ROOT, WORK, attempt, run, step

NAME = "localhost/vedette:0.5.0"
INPUTS = ("Containerfile", ".dockerignore", "LICENSE-APACHE", "LICENSE-MIT", "NOTICE")
# Stands for the file that the release workflow takes from the Debian package.
COPYRIGHT = "The notices of the linked crates.\n"


@contextlib.contextmanager
def storage_lock():
    """Scenarios that run at the same time share the container storage."""
    with open(CACHE / "images.lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@storage_lock()
def build():
    """Builds the image into the container storage, unless it is there already."""
    storage = WORK / "storage.conf"
    storage.write_text(f'[storage]\ndriver = "overlay"\nrunroot = "/run/storage"\ngraphroot = "{CACHE}/images"\n')
    os.environ["CONTAINERS_STORAGE_CONF"] = str(storage)
    binary = Path(os.environ["VEDETTE_BIN"])
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in (binary, *(ROOT / name for name in INPUTS))))
    tag = f"localhost/vedette:{digest.hexdigest()[:16]}"
    if exists(tag):
        run("buildah", "tag", tag, NAME)
        return
    step("building the image")
    run("buildah", "rm", "--all")
    for image in json.loads(run("buildah", "images", "--json")) or []:
        if "localhost/base:latest" not in (image["names"] or []):
            run("buildah", "rmi", "--force", image["id"])
    if not exists("localhost/base"):
        container = run("buildah", "from", "scratch").strip()
        run("buildah", "add", container, CACHE / "base.tar", "/")
        run("buildah", "commit", "--rm", container, "localhost/base")
    context = WORK / "context"
    (context / "target/release").mkdir(parents=True)
    shutil.copy(binary, context / "target/release/vedette")
    (context / "target/release/vedette.copyright").write_text(COPYRIGHT)
    for name in INPUTS:
        shutil.copy(ROOT / name, context)
    arguments = ("--build-arg=BINARY_FROM=prebuilt", "--build-arg=BASE_IMAGE=localhost/base")
    run("buildah", "build", "--pull-never", "--isolation=chroot", *arguments, "-t", NAME, "-t", tag, context)
    shutil.rmtree(context)


def exists(name):
    return attempt("buildah", "inspect", "--type=image", name).returncode == 0


@storage_lock()
def unpack():
    """Returns the image's root directory and its configuration."""
    container = run("buildah", "from", "--pull-never", NAME).strip()
    shutil.copytree(run("buildah", "mount", container).strip(), WORK / "image", symlinks=True)
    run("buildah", "rm", container)
    return WORK / "image", json.loads(run("buildah", "inspect", "--type=image", NAME))["OCIv1"]["config"]
