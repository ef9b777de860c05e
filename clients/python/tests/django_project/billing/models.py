from django.db import models


class Invoice(models.Model):
    id = models.AutoField(primary_key=True)
