"""Serves a Django site that counts a session's visits. Arguments: a settings file, and the address to listen on."""

import sys
from importlib.machinery import SourceFileLoader

from django.conf import settings
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path


def visit(request: HttpRequest) -> HttpResponse:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


urlpatterns = [path("", visit)]

module = SourceFileLoader("recipe", sys.argv[1]).load_module()
recipe = {name: value for name, value in vars(module).items() if name.isupper()}
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    LOGGING={
        "version": 1,
        "handlers": {"stderr": {"class": "logging.StreamHandler"}},
        "root": {"handlers": ["stderr"], "level": "WARNING"},
    },
    **recipe,
)
host, port = sys.argv[2].split(":")
run(host, int(port), get_wsgi_application())
