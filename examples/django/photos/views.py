from django.conf import settings
from django.core.files.base import ContentFile
from django.http import HttpResponse, JsonResponse
from django.views.decorators.http import require_POST
from redis import Redis

from photos.models import Photo
from photos.tasks import add_checksums

redis = Redis.from_url(settings.REDIS_URL)


def home(request):
    newest = Photo.objects.last()
    return HttpResponse(
        f"Photos, version {settings.VERSION}. Newest: {newest.file.url if newest else None}\n"
    )


@require_POST
def upload(request, name):
    photo = Photo.objects.create(file=ContentFile(request.read(), name))
    redis.lpush("feed", photo.pk)
    add_checksums.delay()
    return JsonResponse({"url": photo.file.url}, status=201)


def feed(request):
    photos = Photo.objects.filter(pk__in=map(int, redis.lrange("feed", 0, -1)))
    return JsonResponse({photo.file.url: photo.checksum for photo in photos})
