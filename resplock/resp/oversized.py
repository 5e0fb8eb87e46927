"""The placeholder for a command that exceeds the limits on argument count or size.

Pure. This is a separate module because the parser is compiled with mypyc, which cannot compile a subclass of
list.
"""


class Oversized(list[bytes]):
    """A command that was read to its end and discarded. Its only item is the error message."""

    def __init__(self, message: str, head: list[bytes]) -> None:
        super().__init__([message.encode()])
        self.head = head
        """The starts of the command's first arguments, which identify its key in the log."""
