"""Build the drill's container images with buildah, and cache them by the content of their sources.

No registry is contacted: a tree from debootstrap stands in for the image that FROM names.
"""

import hashlib
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from tests import ROOT
from tests.campaigns.kubernetes.base_images import CODENAMES, add_python, base_image
from tests.framework.releases import COMMITS, PREVIOUS

REPOSITORY = "localhost/resplock"
CURRENT_TAG = "current"

_CACHE = ROOT / ".tools" / "kubernetes-images"
_CONTAINERFILE = "deploy/Containerfile"
_SOURCES = (
    *("resplock", "scripts", "Makefile", "pyproject.toml", "constraints.txt"),
    *("deploy/licenses", _CONTAINERFILE),
)
"""The files that determine what the image does."""
_COMPILATION = (
    r"gcc git libc6-dev make(?: python3-dev)?"
    r"|make compile-release \\\s+&& "
    r"|RESPLOCK_MACHINE_CODE=.*\\\s+"
)
"""The parts of the Containerfile that only the compiled build needs."""


def current_base() -> str:
    """Return the base image that the working tree's Containerfile names."""
    return base_image((ROOT / _CONTAINERFILE).read_text())


class Builder:
    """Builds image archives. `directory` is for temporary files."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def base(self, image: str) -> Path:
        """Return a minimal Debian that stands in for `image`. It also serves as the pods' sandbox image."""
        codename = CODENAMES[image]

        def build(name: str) -> None:
            tree = self._directory / codename
            _run("unshare", "--mount", "debootstrap", "--variant=minbase", codename, tree)
            # A package mirror may need this machine's apt settings and CA certificates.
            for each in ("etc/apt/apt.conf.d", "usr/local/share/ca-certificates"):
                if Path("/", each).is_dir():
                    shutil.copytree(Path("/", each), tree / each, dirs_exist_ok=True)
            add_python(image, tree)
            for package in tree.glob("var/cache/apt/archives/*.deb"):
                package.unlink()
            path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
            steps = f'FROM scratch\nADD . /\nENV {path}\nCMD ["sleep", "infinity"]\n'
            self._build(name, tree, steps)

        return self._cached(
            codename, image.rpartition("/")[2].replace(":", "-"), "localhost/pause:1", build
        )

    def previous(self) -> Path:
        """Return the image of the previous release, built from its own Containerfile, but not compiled."""
        commit = COMMITS[PREVIOUS]

        def build(name: str) -> None:
            context = self._directory / "previous"
            _run("git", "clone", "--quiet", "--no-checkout", ROOT, context)
            _run("git", "-C", context, "checkout", "--quiet", commit)
            self._build_containerfile(name, context, compiled=False)

        return self._cached("previous", commit, f"{REPOSITORY}:{PREVIOUS}", build)

    def current(self, *, compiled: bool) -> Path:
        """Return the image of the working tree."""

        def build(name: str) -> None:
            self._build_containerfile(name, self._copy(), compiled=compiled)

        kind = "current" if compiled else "pure"
        return self._cached(kind, _digest(), f"{REPOSITORY}:{CURRENT_TAG}", build)

    def _cached(self, kind: str, key: str, name: str, build: Callable[[str], None]) -> Path:
        """Return the archive of an image. Only the newest archive of each kind is kept."""
        archive = _CACHE / f"{kind}-{key}.tar"
        if not archive.exists():
            print(f"building the {kind} image", flush=True)
            build(name)
            _CACHE.mkdir(parents=True, exist_ok=True)
            for outdated in _CACHE.glob(f"{kind}-*"):
                outdated.unlink()
            partial = archive.with_suffix(".partial")
            self._buildah("push", "--quiet", name, f"docker-archive:{partial}:{name}")
            partial.rename(archive)
        return archive

    def _copy(self) -> Path:
        """Copy the working tree without its ignored files, as a clean clone would have it."""
        context = self._directory / "current"
        for name in _files():
            (context / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, context / name, follow_symlinks=False)
        return context

    def _build_containerfile(self, name: str, context: Path, *, compiled: bool) -> None:
        steps = (context / _CONTAINERFILE).read_text()
        if not compiled:
            steps, count = re.subn(_COMPILATION, "", steps)
            assert count == 3, f"the Containerfile of {name} compiles in other steps"
        image = base_image(steps)
        self._buildah("tag", self._load(self.base(image)), image)
        self._build(name, context, steps)

    def _build(self, name: str, context: Path, steps: str) -> None:
        file = self._directory / "Containerfile"
        file.write_text(steps)
        flags = ("--pull-never", "--isolation=chroot", "--format=docker")
        self._buildah("build", *flags, f"--file={file}", f"--tag={name}", context)

    def _load(self, archive: Path) -> str:
        """Load an archive, and return the image's ID."""
        return self._buildah("pull", "--quiet", f"docker-archive:{archive}").split()[-1]

    def _buildah(self, *words: str | Path) -> str:
        """Run buildah with private storage, in a mount namespace so that it leaves no mounts behind."""
        storage = (f"--root={self._directory}/storage", f"--runroot={self._directory}/run")
        return _run("unshare", "--mount", "buildah", *storage, "--storage-driver=overlay", *words)


def _run(*words: str | Path) -> str:
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        command = " ".join(map(str, words))
        raise SystemExit(f"{done.stdout[-3000:]}{done.stderr[-3000:]}\nfailed: {command}")
    return done.stdout


def _files(*paths: str) -> list[str]:
    """Return the working tree's files that Git does not ignore. Fail if a path matches none."""
    flags = ("-z", "--cached", "--others", "--exclude-standard")
    names = _run("git", "-C", ROOT, "ls-files", "--error-unmatch", *flags, *paths).split("\0")
    return sorted(name for name in names if (ROOT / name).is_file() or (ROOT / name).is_symlink())


def _digest() -> str:
    digest = hashlib.sha256()
    for name in _files(*_SOURCES):
        digest.update(name.encode() + hashlib.sha256((ROOT / name).read_bytes()).digest())
    return digest.hexdigest()[:16]
