from django.db.models import F

from holdfast_sdk import Holdfast, SyncRun
from holdfast_sdk.django import Database

from .models import Account, Transfer

# region handler
app = Holdfast()
db = Database(app)  # from holdfast_sdk.django
# endregion


def load(transfer_id: int) -> tuple[str, str, int]:
    transfer = Transfer.objects.get(id=transfer_id)
    return transfer.source, transfer.target, transfer.amount


def book(account: str, amount: int) -> None:
    Account.objects.get_or_create(name=account)
    Account.objects.filter(name=account).update(balance=F("balance") + amount)


# region handler
@app.job("transfer", version=1, checkable=True)
def process_transfer(run: SyncRun, transfer_id: int) -> None:
    source, target, amount = run.step("load", load, transfer_id)
    # Each SQL step is a transaction that commits once, even if the worker crashes.
    db.step(run, "debit", book, source, -amount)
    if run.wait_for("approve", bool):
        db.step(run, "credit", book, target, amount)
    else:
        db.step(run, "refund", book, source, amount)
    # endregion
