import sys

from django.http import HttpResponseServerError


def show_error(request):
    return HttpResponseServerError(repr(sys.exc_info()[1]))
