// Uses the installed npm package against the node at the given address.

import console from "node:console";
import { argv } from "node:process";

import { Client } from "nomad-store";

const store = new Client(argv[2]);
await store.put("item:1", "a sword", { position: { x: 2, y: 3 } });
await store.put("item:2", "a shield", { position: { x: 9, y: 9 } });
console.log((await store.get("item:1")).text());
for await (const hit of store.nearby({ x: 2, y: 2 }, { radius: 1.5 })) console.log(hit.id);
await store.close();
