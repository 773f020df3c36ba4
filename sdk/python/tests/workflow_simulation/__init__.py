"""Generated workflows, a simulated cluster for them, and an oracle that counts their effects."""
