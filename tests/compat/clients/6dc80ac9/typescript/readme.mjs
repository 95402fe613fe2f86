import { Client } from "nomad-store";

const store = new Client("localhost:8080");
await store.put("player:ada", { hp: 10 }, { position: [2, 3] });
await store.put("sword:1", "a sword", { position: [2, 4] });
await store.update("player:ada", (ada) => ({ hp: ada.json().hp - 1 }));
await store.transaction([
  { op: "delete", id: "sword:1", mustExist: true },
  { op: "increment", id: "player:ada", pointer: "/swords" },
]);
for await (const hit of store.nearby([2, 2], { radius: 1.5, values: true })) console.log(hit.id, hit.json());

const around = await store.view({ area: { around: "player:ada", radius: 5 } });   // updates itself
const moves = await store.positions();
moves.send("player:ada", [2.5, 3]);
await moves.flush();
console.log([...around.keys()]);
store.close();
