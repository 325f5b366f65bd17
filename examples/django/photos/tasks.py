import hashlib

from celery import Celery
from django.apps import apps
from django.conf import settings

app = Celery("photos", broker=settings.REDIS_URL)


@app.task(ignore_result=True)
def add_checksums():
    """Process every photo that has no checksum, so that one job makes up for another that a crash ended."""
    for photo in apps.get_model("photos", "Photo").objects.filter(checksum=""):
        with photo.file.open() as file:
            photo.checksum = hashlib.sha256(file.read()).hexdigest()
        photo.save(update_fields=["checksum"])
