# openapi-python-client would drop the responses of these media types.
content_type_overrides:
  application/zstd: application/octet-stream
  application/openmetrics-text: text/plain
# The generated code is not formatted, which saves time.
post_hooks: []
