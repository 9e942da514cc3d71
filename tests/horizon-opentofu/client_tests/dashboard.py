"""Horizon as a WSGI application that also serves its static files."""

from django.contrib.staticfiles.handlers import StaticFilesHandler
from openstack_dashboard import wsgi

application = StaticFilesHandler(wsgi.application)
