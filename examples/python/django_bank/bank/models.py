from django.db import models


class Transfer(models.Model):
    source = models.CharField(max_length=100)
    target = models.CharField(max_length=100)
    amount = models.PositiveIntegerField()


class Account(models.Model):
    name = models.CharField(max_length=100, primary_key=True)
    balance = models.IntegerField(default=0)
