import re
import time
from pathlib import Path
from urllib.parse import parse_qs, urlencode

import jwt

from nomad_store import Client, PermissionDenied


def follow_link(order, id, lon, lat, ttl=1800):
    """Returns a link that shows the object `id` on its way to a place, for `ttl` seconds."""
    if not re.fullmatch(r"[\w:.-]+", id):  # In a grant, `*`, `{sub}` and spaces have a meaning.
        raise ValueError(f"the id {id!r} may have only letters, digits and _:.-")
    now = int(time.time())
    claims = {"iss": "shop", "aud": "nomad", "sub": order, "iat": now, "exp": now + ttl}
    key = jwt.Key.load(Path("links.key").read_text(), "EdDSA")
    token = jwt.encode({**claims, "grants": [f"read:{id}"]}, key, "EdDSA")
    fragment = urlencode({"id": id, "token": token, "to": f"{lon},{lat}"}, safe=":,")
    return f"https://localhost:8080/nomad/follow#{fragment}"


link = follow_link("order-17", "van:1", lon=-0.16, lat=51.5)

[token] = parse_qs(link.partition("#")[2])["token"]
with Client("localhost:8080", token=token, ca="secrets/ca.crt") as customer:
    for id in ["van:1", "van:2"]:
        try:
            customer.get(id)
            print(id, "is allowed")
        except PermissionDenied:
            print(id, "is refused")
