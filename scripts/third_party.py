"""List the third-party code in an environment that contains only resplock and its dependencies.

usage: PYTHON third_party.py notices [CONDA]          print the license notices
       PYTHON third_party.py sbom [CONDA] < SBOM      complete a CycloneDX SBOM of the environment

PYTHON is the environment's interpreter. SBOM tools read the metadata of Python packages, which omits the
libraries that are linked into their wheels. deploy/licenses/embedded.toml lists those. If the interpreter is
bundled too, CONDA is the conda environment from which it was copied.
"""

import json
import re
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from importlib import metadata, resources
from pathlib import Path
from typing import Any

LICENSES = Path(__file__).resolve().parent.parent / "deploy" / "licenses"
_NOTICE_FILE = re.compile(r"LICEN[CS]E|COPYING|NOTICE", re.IGNORECASE)


@dataclass(frozen=True)
class Library:
    """An entry of embedded.toml."""

    name: str
    license: str
    texts: list[str]
    notice: str = ""
    source: str = ""
    """The repository on GitHub."""
    tag_prefix: str = ""
    """What precedes the version in the repository's release tags."""
    cpe: str = ""
    """The vendor and product in the CPE dictionary, by which scanners find a C library's vulnerabilities."""


def _rocksdb_version() -> str:
    """Return the version that RocksDB writes to a new database, because rocksdict has no call for it."""
    from rocksdict import Rdict

    with tempfile.TemporaryDirectory() as directory:
        Rdict(directory).close()
        options = max(Path(directory).glob("OPTIONS-*")).read_text()
    return re.findall(r"rocksdb_version=(\S+)", options)[0]


def _openssl_version() -> str:
    from cryptography.hazmat.backends.openssl import backend

    return backend.openssl_version_text().split()[1]


def _libuv_version() -> str:
    from uvloop.loop import libuv_get_version

    return ".".join(map(str, libuv_get_version().to_bytes(3)))


def _uplot_version() -> str:
    code = resources.files("resplock") / "console/static/vendor/uplot/uPlot.esm.js"
    return re.findall(r"/uPlot \(v(\S+)\)", code.read_text("utf-8"))[0]


_VERSIONS: dict[str, Callable[[], str]] = {
    "RocksDB": _rocksdb_version,
    "OpenSSL": _openssl_version,
    "libuv": _libuv_version,
    "uPlot": _uplot_version,
}
"""The libraries that report their version. For the others, a version in a list would soon be outdated."""


_CONDA_CPES = {
    "libsqlite": "sqlite:sqlite",
    "libzlib": "zlib:zlib",
    "openssl": "openssl:openssl",
    "python": "python:python",
}


def normalized(name: str) -> str:
    """Return a package's name as in PEP 503."""
    return re.sub(r"[-_.]+", "-", name).lower()


def embedded(package: str) -> list[Library] | None:
    """Return the libraries inside a Python package, or None if the package has no entry."""
    entry = tomllib.loads((LICENSES / "embedded.toml").read_text()).get(normalized(package))
    return None if entry is None else [Library(name, **fields) for name, fields in entry.items()]


def notices(packages: Iterable[metadata.Distribution]) -> str:
    """Return the licenses of the packages and their libraries. Exit if any may be missing."""
    sections = []
    for package in sorted(packages, key=lambda each: normalized(each.name)):
        files, title = package.files or [], f"{package.name} {package.version}"
        texts = [
            file.read_text("utf-8")
            for file in files
            if file.parts[0].endswith(".dist-info") and _NOTICE_FILE.match(file.name)
        ]
        if not texts:
            sys.exit(f"third_party: {title} has no license file in its .dist-info directory")
        libraries = embedded(package.name)
        if libraries is None and any(".so" in file.suffixes for file in files):
            sys.exit(
                f"third_party: {title} has native code, but no entry in {LICENSES}/embedded.toml. "
                f"List the libraries that it embeds, or add an empty [{normalized(package.name)}]."
            )
        sections.append(_section(title, texts))
        for library in libraries or []:
            texts = [(LICENSES / name).read_text("utf-8") for name in library.texts]
            heading = f"{library.name}, in {title}: {library.license}"
            sections.append(_section(heading, [library.notice, *texts]))
    return "\n".join(sections)


def conda_packages(environment: Path, bundle: Path) -> list[dict[str, Any]]:
    """Return the records of a conda environment's packages that have a file in `bundle`."""

    def is_bundled(name: str) -> bool:
        file = (bundle / name).resolve()
        return file.is_file() and file.is_relative_to(
            bundle.resolve()
        )  # not a link to the system's

    records = [
        json.loads(file.read_text()) for file in sorted(environment.glob("conda-meta/*.json"))
    ]
    return [record for record in records if any(map(is_bundled, record["files"]))]


def conda_notice(record: dict[str, Any]) -> str:
    """Return the license of a conda package. Exit if it is missing."""
    title = f"{record['name']} {record['version']}, from conda-forge: {record['license']}"
    files = sorted(Path(record["extracted_package_dir"], "info", "licenses").rglob("*"))
    texts = [file.read_text("utf-8") for file in files if file.is_file()]
    if not texts and record["license"] != "blessing":  # SQLite is in the public domain
        sys.exit(f"third_party: found no license file for {title}")
    return _section(title, texts)


def _section(title: str, texts: list[str]) -> str:
    rule = "=" * 80
    return f"{rule}\n{title}\n{rule}\n" + "".join(f"\n{text.rstrip()}\n" for text in texts if text)


def complete_sbom(sbom: dict[str, Any], conda: Iterable[dict[str, Any]] = ()) -> None:
    """Add the embedded libraries and the `conda` packages, and make resplock the SBOM's subject."""
    edges = {each["ref"]: each for each in sbom["dependencies"]}
    packages = list(sbom["components"])
    for package in packages:
        for library in embedded(package["name"]) or []:
            reference = f"{package['bom-ref']}/{library.name}"
            sbom["components"].append({"bom-ref": reference, **_component(library)})
            sbom["dependencies"].append({"ref": reference})
            edges[package["bom-ref"]].setdefault("dependsOn", []).append(reference)
    (subject,) = (each for each in packages if each["name"] == "resplock")
    for component in map(_conda_component, conda):
        sbom["components"].append(component)
        sbom["dependencies"].append({"ref": component["bom-ref"]})
        edges[subject["bom-ref"]].setdefault("dependsOn", []).append(component["bom-ref"])
    sbom["components"].remove(subject)
    subject.pop("externalReferences", None)  # the path of the wheel on the build machine
    sbom["metadata"]["component"] = subject | {"type": "application"}


def _component(library: Library) -> dict[str, Any]:
    component: dict[str, Any] = {
        "type": "library",
        "name": library.name,
        "licenses": [{"expression": library.license}],
    }
    if library.name in _VERSIONS:
        component["version"] = _VERSIONS[library.name]()
    if library.source:
        component["purl"] = f"pkg:github/{library.source.lower()}"
        if "version" in component:
            component["purl"] += f"@{library.tag_prefix}{component['version']}"
    if library.cpe:
        component["cpe"] = f"cpe:2.3:a:{library.cpe}:{component['version']}:*:*:*:*:*:*:*"
    return component


def _conda_component(record: dict[str, Any]) -> dict[str, Any]:
    name, version = record["name"], record["version"]
    qualifiers = f"build={record['build']}&channel=conda-forge&subdir={record['subdir']}"
    component = {
        "bom-ref": f"conda-forge/{name}",
        "type": "library",
        "name": name,
        "version": version,
        "licenses": [{"expression": record["license"]}],
        "purl": f"pkg:conda/{name}@{version}?{qualifiers}",
    }
    if name in _CONDA_CPES:
        component["cpe"] = f"cpe:2.3:a:{_CONDA_CPES[name]}:{version}:*:*:*:*:*:*:*"
    return component


def main() -> None:
    conda = conda_packages(Path(sys.argv[2]), Path(sys.prefix)) if sys.argv[2:] else []
    match sys.argv[1:2]:
        case ["notices"]:
            sections = [notices(metadata.distributions()), *map(conda_notice, conda)]
            sys.stdout.buffer.write("\n".join(sections).encode())
        case ["sbom"]:
            sbom = json.load(sys.stdin.buffer)
            complete_sbom(sbom, conda)
            sys.stdout.write(json.dumps(sbom, indent=2) + "\n")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
