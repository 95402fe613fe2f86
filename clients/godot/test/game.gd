# The scenario of clients/engines/test_engines.py, for Godot 3. Its arguments are in the environment.
extends SceneTree

const Nomad = preload("res://addons/nomad/nomad.gd")

var nomad = Nomad.new()


func _initialize():
	root.add_child(nomad)
	play(OS.get_environment("PLAYER"))


func report(step, value):
	print("STEP ", JSON.print([step, value]))


func play(me):
	nomad.sign_in(Array(OS.get_environment("URLS").split(",")), OS.get_environment("TOKEN"))
	nomad.hold(me, 3000)
	yield(nomad, "held")
	var around = nomad.view({"area": {"around": {"objectId": me, "radius": 3}}, "filter": {"value": true}})
	while not around.is_current:
		yield(self, "idle_frame")
	report("view", ids(around))
	report("get", yield(nomad.get_object(me), "done").body)
	report("absent", yield(nomad.get_object("coin:none"), "done").code)
	report("say", yield(nomad.put("chat:1", "grüß dich", Vector2(1, 1), 60), "done").code)
	report("shout", yield(nomad.put("chat:2", "hello", Vector2(9, 9), 60), "done").code)
	for coin in ["coin:far", "coin:near"]:
		var take = [{"delete": {"id": coin, "mustExist": true}}, {"increment": {"id": "score:ada"}}]
		report(coin, yield(nomad.transaction(take), "done").code)
	while not around.entries.has("chat:1"):
		yield(self, "idle_frame")
	report("heard", JSON.parse(around.entries["chat:1"].value).result)
	nomad.move(me, Vector2(9, 9))
	var refusal = yield(nomad, "move_refused")
	report("teleport", [refusal[1], refusal[2].x, refusal[2].y])

	yield(nomad, "held")
	nomad.move(me, Vector2(1.5, 1.5))
	while not around.entries.has("flag") or around.entries.has("rock"):
		yield(self, "idle_frame")
	report("resumed", ids(around))
	report("score", yield(nomad.get_object("score:ada"), "done").body)


func ids(view):
	var sorted = view.entries.keys()
	sorted.sort()
	return sorted
