# Recommended values for a new installation: helm install ... --values values-example.yaml
# A node that finds damaged data copies it again from the others.
autoRepair: true

config:
  http_calls:
    # Text that an HTTP job relays in its URL or body cannot name a secret.
    require_secret_list: true

# The same for a dedicated HTTP worker, if you enable it.
worker:
  args: [--http, --require-secret-list]
