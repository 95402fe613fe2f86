# The generator rejects unknown media types unless they are mapped to known ones.
content_type_overrides:
  application/openmetrics-text: text/plain
