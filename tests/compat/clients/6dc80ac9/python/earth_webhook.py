from http.server import BaseHTTPRequestHandler, HTTPServer

from nomad_store import Client
from standardwebhooks import Webhook


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        event = Webhook(trigger.secret).verify(body, dict(self.headers))
        print(event["kind"], event["subject"], event.get("fence"))
        self.send_response(204)
        self.end_headers()


with Client("localhost:8080") as store, HTTPServer(("127.0.0.1", 0), Receiver) as server:
    centre = {"type": "Point", "coordinates": [-0.12, 51.5]}
    store.put("customer:1", {"type": "Feature", "geometry": centre, "properties": {"radius": 200}})
    url = f"http://127.0.0.1:{server.server_port}/"
    trigger = store.put_trigger("billing", subjects="van:", fences="customer:", webhook=url)
    assert trigger.ready
    for lon in [-0.13, -0.12, -0.11]:
        store.move("van:1", (lon, 51.5), upsert=True)
    for _ in range(2):
        server.handle_request()
