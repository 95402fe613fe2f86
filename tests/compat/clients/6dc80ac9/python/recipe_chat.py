from uuid import uuid4

from nomad_store import Around, Client


def say(store, name, text):
    position = store.get(f"guest:{name}").position
    store.put(f"chat:{name}:{uuid4().hex}", text, position=position, ttl=30)


with Client("localhost:8080") as store:
    for name, x in [("ada", 1), ("bob", 2), ("eve", 9)]:
        store.move(f"guest:{name}", (x, 1), upsert=True)
    with store.watch(Around("guest:ada", 2), prefix="chat:", values=True) as events:
        say(store, "eve", "anyone here?")
        say(store, "bob", "hello")
        heard = next(event for event in events if event.kind == "enter")
        print(heard.id.split(":")[1], "says", heard.text)
