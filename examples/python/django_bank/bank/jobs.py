from django.db import transaction
from django.db.models import F

from holdfast_sdk import Holdfast, SyncRun

from .models import Account, Booking, Transfer

app = Holdfast()


def load(transfer_id: int) -> tuple[str, str, int]:
    transfer = Transfer.objects.get(id=transfer_id)
    return transfer.source, transfer.target, transfer.amount


def book(run: SyncRun, account: str, amount: int) -> None:
    # The transaction is inside the step. A crash after the commit repeats the step, with this key.
    with transaction.atomic():
        _, is_new = Booking.objects.get_or_create(key=run.idempotency_key)
        if is_new:
            Account.objects.get_or_create(name=account)
            Account.objects.filter(name=account).update(balance=F("balance") + amount)


@app.job("transfer", version=1)
def process_transfer(run: SyncRun, transfer_id: int) -> None:
    source, target, amount = run.step("load", load, transfer_id)
    run.step("debit", book, run, source, -amount)
    if run.wait_for("approve", bool):
        run.step("credit", book, run, target, amount)
    else:
        run.step("refund", book, run, source, amount)
