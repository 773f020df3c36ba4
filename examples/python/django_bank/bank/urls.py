from django.db import transaction
from django.forms import modelform_factory
from django.http import HttpRequest, JsonResponse
from django.urls import path

from .jobs import db, process_transfer
from .models import Transfer

TransferForm = modelform_factory(Transfer, fields=["source", "target", "amount"])


def create_transfer(request: HttpRequest) -> JsonResponse:
    form = TransferForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    # region submit
    with transaction.atomic():  # the job exists if and only if the transfer does
        transfer = form.save()
        job_id = db.submit(process_transfer, transfer.id, id=f"transfer-{transfer.id}")
    # endregion
    return JsonResponse({"job": job_id}, status=202)


urlpatterns = [path("transfers", create_transfer)]
