from django.db import transaction
from django.forms import modelform_factory
from django.http import HttpRequest, JsonResponse
from django.urls import path

from .jobs import app, process_transfer
from .models import Transfer

TransferForm = modelform_factory(Transfer, fields=["source", "target", "amount"])


def create_transfer(request: HttpRequest) -> JsonResponse:
    form = TransferForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    with transaction.atomic():
        transfer = form.save()
        job_id = f"transfer-{transfer.id}"
        # Before the commit, the worker could not see the row, which might even be rolled back.
        transaction.on_commit(lambda: app.sync.submit(process_transfer, transfer.id, id=job_id))
    return JsonResponse({"job": job_id}, status=202)


urlpatterns = [path("transfers", create_transfer)]
