# main.py
import orders  # noqa: F401 - it registers the handlers
from shop import app

from holdfast_sdk import Worker

Worker(app, lease_ttl=5, reclaim=True).run()
