"""The application object, and the worker that runs its handlers."""
