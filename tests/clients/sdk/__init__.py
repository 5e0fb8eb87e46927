"""Tests of the SDKs for other languages, as applications install and use them."""
