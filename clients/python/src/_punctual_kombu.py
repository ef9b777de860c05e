"""Tells kombu about the URL schemes punctual:// and punctuals://.

kombu has no entry point for transports, but it loads those for serializers before Celery reads its broker's URL. That
happens with every broker, so this module is outside the package `punctual`, and imports nothing from it.
"""

from kombu.transport import TRANSPORT_ALIASES

#: The entry point's value. With no encoder and no decoder, it changes nothing about messages.
NO_SERIALIZER = (None, None, "application/x-punctual-none")

TRANSPORT_ALIASES.update(dict.fromkeys(("punctual", "punctuals"), "punctual.celery:Transport"))
