from django.db import connection, transaction
from django.test import TransactionTestCase

from holdfast_sdk.testing import Cluster

from .jobs import app, db
from .models import Account


# The worker has its own connections, which cannot see the uncommitted rows of a TestCase.
class TransferTests(TransactionTestCase):
    def test_a_rejected_transfer_is_refunded(self) -> None:
        url = f"sqlite:{connection.settings_dict['NAME']}"
        with Cluster() as cluster, cluster.relay(url), cluster.worker(app):
            form = {"source": "ann", "target": "bob", "amount": 20}
            job = self.client.post("/transfers", form).json()["job"]
            with transaction.atomic():
                db.signal(job, "approve", False)
            db.result(job, timeout=30)
        assert list(Account.objects.values_list()) == [("ann", 0)]
