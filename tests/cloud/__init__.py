"""Real OpenStack services for tests. They use fixed ports, so run them under tests/isolation."""
