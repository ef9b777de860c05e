"""A punctual.App whose tasks are in other modules."""

from django.conf import settings

import punctual

options = settings.TASKS["default"]["OPTIONS"]
app = punctual.App("jobs", client=punctual.Client(options["SERVER"]), tenant=options["TENANT"], queue=options["TENANT"])
