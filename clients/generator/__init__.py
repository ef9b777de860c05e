"""Generates the typed calls of the client libraries. `openapi` reads the document; each other module is one language."""
