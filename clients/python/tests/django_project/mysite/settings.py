"""The project of the Django tests. SITE has the JSON of the settings that differ between them."""

import json
import os

SECRET_KEY = "test"
INSTALLED_APPS = ["punctual.django", "shop", "billing"]
TIME_ZONE = "Europe/Berlin"
USE_TZ = True
globals().update(json.loads(os.environ["SITE"]))
