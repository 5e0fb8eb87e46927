"""The sources from which `fetching` gets a third-party library or program."""

from pathlib import Path
from typing import NamedTuple


class Pip(NamedTuple):
    """PyPI packages, installed into a separate directory."""

    packages: tuple[str, ...]
    """The requirements. The first is the library, pinned with ==."""
    source: bool = False
    """Whether to fetch the source distribution too, for its tests."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        name, _, version = self.packages[0].partition("==")
        return name, version


class Npm(NamedTuple):
    """npm packages, installed into a separate directory."""

    packages: tuple[str, ...]
    """The first is the library, pinned as name@version."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        name, _, version = self.packages[0].rpartition("@")
        return name, version


class Maven(NamedTuple):
    """Maven Central artifacts, copied with their dependencies into a separate directory."""

    packages: tuple[str, ...]
    """group:name:version; the first is the library."""
    source: Git | None = None
    """The library's repository, for the tests, which are not on Maven Central."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        _, name, version = self.packages[0].split(":")
        return name, version


class Go(NamedTuple):
    """Go modules from the module proxy, required by a generated module."""

    packages: tuple[str, ...]
    """The first is the library, pinned as path@version."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's path and version."""
        path, _, version = self.packages[0].partition("@v")
        return path, version


class Debian(NamedTuple):
    """Debian packages, unpacked into a separate directory."""

    packages: tuple[str, ...]
    """The first is the library, pinned as name=version.*"""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        name, _, version = self.packages[0].partition("=")
        return name, version.removesuffix(".*")


class Conda(NamedTuple):
    """A conda-forge program with its dependencies, in a separate directory."""

    package: str
    """Pinned as name=version."""
    platform: str = ""
    """Another platform than this machine's, such as linux-aarch64. Needs micromamba or mamba."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The package's name and version."""
        name, _, version = self.package.partition("=")
        return name, version


class Git(NamedTuple):
    """A Git repository, for a library that is in no package registry, with its PyPI dependencies."""

    url: str
    commit: str
    packages: tuple[str, ...] = ()

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        return self.url.rpartition("/")[2], self.commit[:7]


class Replayed(NamedTuple):
    """A library that is not fetched, because none of the supported registries has it."""

    pinned: tuple[str, str]
    """The library's name, and the version whose commands are replayed."""


class Installed(NamedTuple):
    """A library that is already installed as a test dependency."""

    pinned: tuple[str, str]
    """The library's name and version."""


type Origin = Pip | Npm | Maven | Go | Debian | Conda | Git | Replayed | Installed


class Fetched(NamedTuple):
    """The location of a fetched library."""

    packages: Path
    """The directory for PYTHONPATH, NODE_PATH or the class path."""
    source: Path
    """The unpacked source distribution, the package's directory, or the clone."""
