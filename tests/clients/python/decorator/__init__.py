"""The `locked` decorator and its keys."""
