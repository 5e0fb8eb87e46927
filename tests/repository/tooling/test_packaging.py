"""The parts of the package and image builds that need no build: pins, license notices, the SBOM and FROM."""

import json
import re
import tomllib
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from scripts import third_party
from tests import ROOT
from tests.campaigns.kubernetes.base_images import CODENAMES, base_image

CONTAINERFILE = ROOT / "deploy" / "Containerfile"


def bundled() -> list[metadata.Distribution]:
    """Return the installed dependencies of resplock[console], direct or not."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    pending = project["dependencies"] + project["optional-dependencies"]["console"]
    found: dict[str, metadata.Distribution] = {}
    while pending:
        requirement = Requirement(pending.pop())
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            package = metadata.distribution(requirement.name)
            if package.name not in found:
                found[package.name] = package
                pending += package.requires or []
    return list(found.values())


def fake_package(directory: Path, *files: str) -> metadata.Distribution:
    info = directory / "example-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Name: example\nVersion: 1.0\n")
    (info / "RECORD").write_text("".join(f"{name},,\n" for name in files))
    for name in files:
        (directory / name).write_text("content")
    return metadata.Distribution.at(info)


def test_every_bundled_dependency_is_pinned() -> None:
    pins = re.findall(r"^(\S+)==", (ROOT / "constraints.txt").read_text(), re.MULTILINE)
    names = {third_party.normalized(package.name) for package in bundled()}
    assert "rocksdict" in names
    assert names - set(map(third_party.normalized, pins)) == set()


def test_notices_have_licenses_of_packages_and_embedded_libraries() -> None:
    packages = bundled()
    notices = third_party.notices(packages)
    for package in packages:
        assert f"\n{package.name} {package.version}\n" in notices
    rocksdb = notices.partition("\nRocksDB, in rocksdict ")[2].partition(", in rocksdict ")[0]
    assert "Apache License" in rocksdb
    assert "The LevelDB Authors" in rocksdb


def test_license_texts_match_their_list() -> None:
    entries = tomllib.loads((third_party.LICENSES / "embedded.toml").read_text())
    libraries = [each for package in entries.values() for each in package.values()]
    listed = {third_party.LICENSES / name for each in libraries for name in each["texts"]}
    assert [file for file in listed if not file.is_file()] == []
    assert set(third_party.LICENSES.glob("*.txt")) <= listed


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        (["example.py"], "no license file"),
        (["example-1.0.dist-info/LICENSE", "example.abi3.so"], "native code"),
    ],
)
def test_notices_reject_incomplete_package(files: list[str], problem: str, tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match=f"example 1.0 has {problem}"):
        third_party.notices([fake_package(tmp_path, *files)])


def test_sbom_lists_embedded_libraries_with_versions() -> None:
    names = ("resplock", "rocksdict", "cryptography", "uvloop")
    sbom = {
        "metadata": {},
        "components": [{"name": name, "bom-ref": name} for name in names],
        "dependencies": [{"ref": name} for name in names],
    }
    third_party.complete_sbom(sbom)
    components = {each["name"]: each for each in sbom["components"]}
    for name, tag in {"RocksDB": "v", "OpenSSL": "openssl-", "libuv": "v", "uPlot": ""}.items():
        assert re.fullmatch(rf"pkg:github/\S+@{tag}\d+\.\d+\.\d+", components[name]["purl"])
    for name in ("OpenSSL", "libuv"):
        product, version = name.lower(), components[name]["version"]
        assert components[name]["cpe"] == f"cpe:2.3:a:{product}:{product}:{version}" + ":*" * 7
    assert components["RocksDB"]["version"] == "9.8.4"  # review embedded.toml if this changes
    assert components["RocksDB"]["bom-ref"] in sbom["dependencies"][1]["dependsOn"]
    assert sbom["metadata"]["component"]["name"] == "resplock"


def test_notices_and_sbom_list_only_bundled_conda_packages(tmp_path: Path) -> None:
    conda, bundle, system = (tmp_path / name for name in ("conda", "bundle", "system"))
    for directory in (conda / "conda-meta", conda / "info/licenses", bundle, system):
        directory.mkdir(parents=True)
    files = {
        "openssl": "libssl.so",
        "readline": "libreadline.so",
        "ca-certificates": "ssl/cert.pem",
    }
    for name, file in files.items():
        record = {"name": name, "version": "1.2", "build": "0", "subdir": "linux-64"}
        record |= {"license": "MIT", "files": [file], "extracted_package_dir": str(conda)}
        (conda / "conda-meta" / f"{name}.json").write_text(json.dumps(record))
    (bundle / "libssl.so").touch()
    (bundle / "ssl").symlink_to(system)
    (system / "cert.pem").touch()

    (record,) = third_party.conda_packages(conda, bundle)
    with pytest.raises(SystemExit, match="no license file for openssl"):
        third_party.conda_notice(record)
    (conda / "info/licenses/LICENSE").write_text("the terms")
    assert "the terms" in third_party.conda_notice(record)

    subject = {"name": "resplock", "bom-ref": "resplock"}
    sbom = {"metadata": {}, "components": [subject], "dependencies": [{"ref": "resplock"}]}
    third_party.complete_sbom(sbom, [record])
    assert sbom["components"][-1]["cpe"].startswith("cpe:2.3:a:openssl:openssl:1.2:")
    assert "conda-forge/openssl" in sbom["dependencies"][0]["dependsOn"]


def test_image_has_python_of_server() -> None:
    version = (ROOT / ".python-version").read_text().strip()
    assert f"/python:{version}-" in base_image(CONTAINERFILE.read_text())


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("FROM alpine:3\n", "FROM names alpine:3"),
        ("".join(f"FROM {image}\n" for image in CODENAMES), "all stages"),
    ],
    ids=["unknown image", "two images"],
)
def test_unusable_base_image_is_rejected(text: str, problem: str) -> None:
    with pytest.raises(SystemExit, match=problem):
        base_image(text)
