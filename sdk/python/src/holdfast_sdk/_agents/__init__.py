"""The parts of the integrations with agent frameworks."""
