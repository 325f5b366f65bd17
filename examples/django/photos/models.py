from django.db import models


class Photo(models.Model):
    file = models.FileField()
    checksum = models.CharField(max_length=64, blank=True)
