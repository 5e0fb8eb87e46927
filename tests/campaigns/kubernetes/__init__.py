"""The Helm chart and the manifest: checks of what they render, and a drill on a real Kubernetes.

chart.py           renders the chart, and generates the files that derive from it (`make chart`)
objects.py         parses what it renders
test_chart.py      lints the chart, and checks valid and rejected values (`make check-chart`)
test_replay.py     runs the rendered pods as local processes, without Kubernetes
__main__.py        builds the images, and runs the drill inside the cluster (`make kubernetes`)
images.py          builds and caches the container images
base_images.py     stand-ins for the images that FROM names
cluster.sh         runs a one-node Kubernetes in private namespaces
site.py            a Kubernetes namespace, in which the drill runs the commands of docs/kubernetes.md
programs.py        the clients and the fenced store, which run in pods
checker.py         checks the store's record; test_checker.py tests it
other test_*.py    the drills, each in a namespace of its own; the docstring of each says what it covers
"""
