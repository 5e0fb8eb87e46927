"""A private S3 server (MinIO), which is stopped with the hosts."""

from tests.clients.recipes.hosts import Site
from tests.framework.waiting import eventually

BUCKET = "files"
_USER, _PASSWORD = "recipes", "only for tests"


def serve(site: Site, port: int) -> None:
    """Start a server with an empty bucket, and configure all hosts to use it."""
    site.need("minio", "minio-server=2025.01.20.14.49.07")
    site.variables |= {
        "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": _USER,
        "AWS_SECRET_ACCESS_KEY": _PASSWORD,
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",  # boto3's name for the variable
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    (site.directory / "s3" / BUCKET).mkdir(parents=True)
    server = site.host(
        f"minio server --address 127.0.0.1:{port} s3",
        MINIO_ROOT_USER=_USER,
        MINIO_ROOT_PASSWORD=_PASSWORD,
        MINIO_BROWSER="off",
        MINIO_UPDATE="off",
    )
    eventually(lambda: "API:" in server.printed(), "the S3 server", deadline_s=60)
