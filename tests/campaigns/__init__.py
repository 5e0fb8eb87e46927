"""Real clusters under faults, load and operator procedures, judged by what their clients saw."""
