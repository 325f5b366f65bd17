import redis
from django import db
from django.http import HttpResponse
from django.utils.deprecation import MiddlewareMixin


class LostConnectionMiddleware(MiddlewareMixin):
    """Asks the client to try again if PostgreSQL or Redis closes a connection in the middle of a request."""

    def process_exception(self, request, exception):
        if _broke_open_connection(exception):
            return HttpResponse(
                "The database connection was lost.\n", status=503, headers={"Retry-After": "1"}
            )
        return None


def _broke_open_connection(exception):
    if isinstance(exception, db.OperationalError | db.InterfaceError):
        return db.connection.connection is not None and db.connection.connection.closed
    # Its subclasses are refusals, such as that of a Redis which is still loading its data.
    return type(exception) is redis.ConnectionError and "connecting to" not in str(exception)
