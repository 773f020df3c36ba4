# test_orders.py
from orders import process_order
from shop import Order, app

from holdfast_sdk.testing import Cluster


def test_an_unanswered_order_expires(holdfast_time_skipping_cluster: Cluster) -> None:
    with holdfast_time_skipping_cluster.worker(app):
        job = app.sync.submit(process_order, Order(items=["piano"], total=900))
        assert app.sync.result(job) == "expired"
