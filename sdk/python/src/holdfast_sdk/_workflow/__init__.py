"""The engine for workflows, whose replay is exact because only stored inputs wake them."""
