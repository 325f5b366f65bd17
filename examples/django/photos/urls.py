from django.urls import path

from photos import views

urlpatterns = [
    path("", views.home),
    path("photos/", views.feed),
    path("photos/<str:name>", views.upload),
]
