"""Download libraries and programs into .tools/compat with their package managers, and cache them there."""

import hashlib
import json
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests import ROOT
from tests.framework.origins import (
    Conda,
    Debian,
    Fetched,
    Git,
    Go,
    Installed,
    Maven,
    Npm,
    Origin,
    Pip,
    Replayed,
)

CACHE = ROOT / ".tools" / "compat"
_DEADLINE_S = 300.0


class CannotFetch(Exception):
    """The library cannot be fetched on this machine. The message says why."""


def fetch(origin: Origin) -> Fetched:
    """Return the library from the cache, downloading it if necessary. Raises CannotFetch."""
    name, version = origin.pinned
    # Key the cache on the whole origin, because the other packages can change while the version stays the
    # same.
    digest = hashlib.sha256(repr(origin).encode()).hexdigest()[:8]
    place = CACHE / f"{name.replace('/', '+')}-{version}-{digest}"
    done = place / "fetched.json"
    if not done.exists():
        shutil.rmtree(place, ignore_errors=True)
        place.mkdir(parents=True)
        found = _fetch(origin, place)
        done.write_text(json.dumps([str(path.relative_to(place)) for path in found]))
    packages, source = json.loads(done.read_text())
    return Fetched(place / packages, place / source)


def find_interpreter(version: str) -> Path:
    """Return an interpreter from PATH or conda-forge. Raises CannotFetch."""
    found = shutil.which(f"python{version}")
    # A pyenv shim may name a version that is not active, and Debian's interpreters may lack ensurepip.
    if (
        found
        and not subprocess.run([found, "-c", "import ensurepip"], capture_output=True).returncode
    ):
        return Path(found)
    return fetch(Conda(f"python={version}")).packages / f"python{version}"


def _fetch(origin: Origin, place: Path) -> Fetched:
    match origin:
        case Pip():
            packages = _pip_install(origin.packages, place / "packages")
            return Fetched(packages, _source(origin, place) if origin.source else packages)
        case Npm():
            return _npm_install(origin, place)
        case Maven():
            return _copy_from_maven(origin, place)
        case Go():
            return _get_from_go(origin, place)
        case Debian():
            return _unpack_from_debian(origin, place)
        case Conda():
            return _install_from_conda_forge(origin, place / "installed")
        case Replayed() | Installed():
            return Fetched(place, place)
        case Git():
            source = _clone(origin, place / "source")
            return Fetched(_pip_install(origin.packages, place / "packages"), source)


def build(target: Path, sources: Sequence[Path], command: Sequence[str], place: Path) -> None:
    """Compile one of our programs next to its library, unless the target is up to date."""
    if not target.exists() or target.stat().st_mtime < max(one.stat().st_mtime for one in sources):
        subprocess.run([*command, *map(str, sources)], cwd=place, check=True)


def _pip_install(packages: Sequence[str], target: Path) -> Path:
    if packages:
        _pip("install", "--target", str(target), *packages)
    return target


def _source(origin: Pip, place: Path) -> Path:
    """Download and unpack the source distribution."""
    name, version = origin.pinned
    _pip(
        *("download", "--no-deps", "--no-binary", name),
        *("--dest", str(place / "sdist"), f"{name}=={version}"),
    )
    archive = next((place / "sdist").glob("*.tar.gz"))
    shutil.unpack_archive(archive, place / "source")
    return next((place / "source").iterdir())


def _npm_install(origin: Npm, place: Path) -> Fetched:
    if shutil.which("npm") is None or shutil.which("node") is None:
        raise CannotFetch("node and npm are not installed")
    (place / "package.json").write_text('{"private": true}\n')
    _client(
        ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", *origin.packages],
        place,
    )
    modules = place / "node_modules"
    return Fetched(modules, modules / origin.pinned[0])


def _copy_from_maven(origin: Maven, place: Path) -> Fetched:
    if shutil.which("mvn") is None or shutil.which("java") is None:
        raise CannotFetch("java and mvn are not installed")
    wanted = "".join(_DEPENDENCY.format(*package.split(":")) for package in origin.packages)
    (place / "pom.xml").write_text(_POM.format(wanted=wanted))
    jars = place / "jars"
    _client(["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], place)
    return Fetched(jars, _clone(origin.source, place / "source") if origin.source else jars)


_POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>resplock</groupId><artifactId>compat</artifactId><version>1</version>
  <dependencies>{wanted}</dependencies>
</project>
"""
_DEPENDENCY = (
    "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
)


def _get_from_go(origin: Go, place: Path) -> Fetched:
    """Create a module that requires the packages. Go stores them in its own cache."""
    if shutil.which("go") is None:
        raise CannotFetch("go is not installed")
    _client(["go", "mod", "init", "compat"], place)
    _client(["go", "get", *origin.packages], place)
    return Fetched(place, place)


def _unpack_from_debian(origin: Debian, place: Path) -> Fetched:
    if shutil.which("apt-get") is None:
        raise CannotFetch("it is taken from Debian's packages, and there is no apt-get")
    # Install the interpreter instead of unpacking it, because extensions must match it.
    if (
        shutil.which("php") is None
        or subprocess.run(["php", "--ri", "redis"], stdout=subprocess.DEVNULL).returncode
    ):
        raise CannotFetch("PHP with phpredis is not installed")
    _client(["apt-get", "-q", "download", *origin.packages], place)
    unpacked = place / "unpacked"
    for package in place.glob("*.deb"):
        _client(["dpkg-deb", "--extract", str(package), str(unpacked)], place)
    return Fetched(unpacked, unpacked)


def _install_from_conda_forge(origin: Conda, place: Path) -> Fetched:
    client = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if client is None:
        raise CannotFetch("micromamba, which fetches it from conda-forge, is not installed")
    channel = ["--override-channels", "--channel", "conda-forge"]
    if origin.platform:
        channel += ["--platform", origin.platform, "--no-pyc"]  # its Python does not run here
    _client([client, "create", "--yes", "--prefix", str(place), *channel, origin.package], ROOT)
    return Fetched(place / "bin", place)


def _clone(origin: Git, target: Path) -> Path:
    if shutil.which("git") is None:
        raise CannotFetch("git is not installed")
    target.mkdir()
    _client(["git", "init", "--quiet", "."], target)
    _client(["git", "fetch", "--quiet", "--depth=1", origin.url, origin.commit], target)
    _client(["git", "checkout", "--quiet", "FETCH_HEAD"], target)
    return target


def _pip(*words: str) -> None:
    _client([sys.executable, "-m", "pip", "--disable-pip-version-check", "-q", *words], ROOT)


def _client(command: list[str], directory: Path) -> None:
    """Run a package manager. On failure, raise CannotFetch with its last line of output."""
    try:
        done = subprocess.run(
            command, cwd=directory, capture_output=True, text=True, timeout=_DEADLINE_S
        )
    except subprocess.TimeoutExpired:
        raise CannotFetch(f"{command[0]} did not end within {_DEADLINE_S:.0f} s") from None
    if done.returncode != 0:
        lines = [line for line in (done.stderr or done.stdout).splitlines() if line.strip()]
        said = next((line for line in lines if "error" in line.lower()), lines[-1] if lines else "")
        raise CannotFetch(f"{Path(command[0]).name} could not fetch it: {said.strip()}")


_DEBIAN_KEYS = Path("/usr/share/keyrings/debian-archive-keyring.gpg")


def fetch_debian_source(package: str, suite: str, place: Path) -> Path:
    """Fetch the upstream source of a Debian package. Raises CannotFetch.

    suite: the Debian release, such as trixie. This machine need not run that release, or Debian at all.
    """
    source = place / "source"
    if source.exists():
        return source
    apt = _private_apt("deb-src", suite, place)
    _client([*apt, "source", "--download-only", "--tar-only", package], place)
    shutil.unpack_archive(next(place.glob("*.orig.tar.*")), place / "unpacked")
    next((place / "unpacked").iterdir()).rename(source)
    return source


def fetch_debian_tree(packages: Sequence[str], suite: str, architecture: str, place: Path) -> Path:
    """Unpack Debian packages and their dependencies into a directory, and return it. Raises CannotFetch.

    No package script runs, so this works for any architecture, and does not change this machine.
    """
    tree = place / "tree"
    if tree.exists():
        return tree
    settings = (f"APT::Architecture={architecture}", f"APT::Architectures={architecture}")
    apt = _private_apt("deb", suite, place, *settings)
    options = ("--yes", "--download-only", "--no-install-recommends")
    _client([*apt, "install", *options, *packages], place)
    for package in place.glob("cache/archives/*.deb"):
        _client(["dpkg-deb", "--extract", str(package), "unpacked"], place)
    shutil.rmtree(place / "cache")
    return (place / "unpacked").rename(tree)


def _private_apt(kind: str, suite: str, place: Path, *settings: str) -> list[str]:
    """Empty `place`, and return an apt-get command that keeps its state there. kind: deb or deb-src."""
    if shutil.which("apt-get") is None:
        raise CannotFetch(f"it is taken from Debian {suite}, and there is no apt-get")
    if not _DEBIAN_KEYS.exists():
        _client([str(ROOT / "scripts" / "apt-install"), "debian-archive-keyring"], ROOT)
    shutil.rmtree(place, ignore_errors=True)
    for directory in ("lists", "cache/archives"):
        (place / directory / "partial").mkdir(parents=True)
    line = f"{kind} [signed-by={_DEBIAN_KEYS}] http://deb.debian.org/debian {suite} main\n"
    (place / "sources.list").write_text(line)
    (place / "status").touch()
    settings += (
        *(f"Dir::Etc::sourcelist={place / 'sources.list'}", "Dir::Etc::sourceparts=-"),
        *(f"Dir::State::lists={place / 'lists'}", f"Dir::State::status={place / 'status'}"),
        *(f"Dir::Cache={place / 'cache'}", "APT::Sandbox::User=root"),
    )
    apt = ["apt-get", "-q", *[word for setting in settings for word in ("-o", setting)]]
    _client([*apt, "update"], place)
    return apt
