"""Test the recipes in docs/recipes.md with the real tools that they name, while hosts fail.

    hosts.py      runs a command on a simulated host, and kills a host with all its processes
    referee.py    records when each job starts and ends, and detects overlapping jobs
    recipes.py    extracts the commands from the page, so that the tests run what it shows
    postgres.py   starts a PostgreSQL server
    s3.py         starts an S3 server
    dapr.go       uses Dapr's lock component
    provider.go   a Terraform provider that creates test resources

test_languages.py tests the programs in examples/ for other languages.

`make recipes` and `make compat` run these tests. They use the installed tools, or else fetch them from
package registries and conda-forge. If a tool is unavailable, its recipe is skipped with a reason.
"""
