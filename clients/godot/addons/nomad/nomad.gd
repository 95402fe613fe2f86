# A client of nomad for Godot. Add it to the scene tree, and call `sign_in`.
extends Node

signal held(id)  # The hold has begun, or continues after a reconnection.
signal hold_ended(id, code, message)  # The code is "" after `release`.
# After the code TOO_FAR, continue from `position`. Otherwise it is null.
signal move_refused(id, code, position)
# Call `sign_in` with a new token if the old one may have expired.
signal disconnected

const Request = preload("request.gd")
const View = preload("view.gd")

const TRANSIENT = ["UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "INTERNAL"]
const ATTEMPT_MS = 5000
# A node reports each renewal of a hold, every 10 s. A watch gets a bookmark as often.
const SILENCE_MS = 15000
const RECONNECT_MS = 250
const MOVE_INTERVAL_MS = 50
# A node stores a position within this time after the last move.
const STORED_MS = 2000
const NUMBER_MAX = 0xFFFFFFFF

var token = ""
var engine

var _urls = []
var _url_index = 0
# The node of the socket, or "" until the next attempt.
var _socket_url = ""
var _is_open = false
# When the socket counts as dead, or when the next attempt begins.
var _due_ms = 0
var _holds = {}
var _views = {}
var _last_watch = 0
# The last position of each object, and those that are not sent yet.
var _positions = {}
var _unsent = {}
var _moved_ms = {}
var _heard_ms = 0
var _moves_due_ms = 0


func _init():
	var folder = get_script().resource_path.get_base_dir()
	engine = load("%s/godot%d.gd" % [folder, Engine.get_version_info().major]).new()


# `urls` are those of several nodes, such as "https://a.example:8080". A later call only renews the token.
func sign_in(urls, new_token = ""):
	_urls = urls
	token = new_token
	if token != "":
		_send({"token": token})


# Keeps an existing object from expiring until `grace_ms` after this client has gone.
func hold(id, grace_ms = 10000):
	var random = RandomNumberGenerator.new()
	random.randomize()
	_holds[id] = {"grace_ms": grace_ms, "number": random.randi(), "is_released": false}
	_send_hold(id)


# Lets a held object expire at once.
func release(id):
	if _holds.has(id):
		_holds[id].is_released = true
		_send({"release": id})


# Sends a live move soon. A newer position replaces one that is not sent yet.
func move(id, position):
	_positions[id] = {"id": id, "position": {"x": position.x, "y": position.y}}
	_moved_ms[id] = engine.now_ms()
	_unsent[id] = _positions[id]


# Returns a view of what a watch selects, as in {"area": {"around": {"objectId": id, "radius": 5}}}.
func view(start):
	_last_watch += 1
	var added = View.new()
	added.request = start.duplicate()
	added.request["watch"] = _last_watch
	_views[_last_watch] = added
	_send(added.start())
	return added


func close_view(closed):
	if _views.erase(closed.request.watch):
		_send({"cancel": {"watch": closed.request.watch}})


# This and the next two return a request: await its signal `done`.
func get_object(id):
	return Request.new().begin(self, HTTPClient.METHOD_GET, "/objects/" + engine.escape(id), [], "")


# Stores a value as JSON, with an optional Vector2 and an optional time to live in seconds.
func put(id, value, position = null, ttl = 0):
	var headers = ["Content-Type: application/json"]
	if position != null:
		headers.append("Nomad-Position: %.9f,%.9f" % [position.x, position.y])
	if ttl > 0:
		headers.append("Nomad-Ttl: %d" % ttl)
	var path = "/objects/" + engine.escape(id)
	return Request.new().begin(self, HTTPClient.METHOD_PUT, path, headers, engine.encode(value))


# Takes the operations of the REST API, as in [{"delete": {"id": "coin:1", "mustExist": true}}].
func transaction(operations):
	var body = engine.encode({"operations": operations})
	var headers = ["Content-Type: application/json"]
	return Request.new().begin(self, HTTPClient.METHOD_POST, "/transaction", headers, body)


func url():
	return _urls[_url_index % _urls.size()]


# Goes on to the next node, unless another failure has done that already.
func leave(failed_url):
	if failed_url == url():
		_url_index += 1


func _process(_delta):
	var now_ms = engine.now_ms()
	if _socket_url == "":
		if _urls.size() > 0 and now_ms >= _due_ms:
			_connect(now_ms)
		return
	engine.poll()
	if engine.is_open() and not _is_open:
		_on_open()
	while _is_open and engine.is_open() and engine.peer().get_available_packet_count() > 0:
		_on_message(engine.decode(engine.peer().get_packet().get_string_from_utf8()), now_ms)
	if _is_open and _holds.size() + _views.size() == 0:
		_due_ms = now_ms + SILENCE_MS
	if _socket_url != "" and (engine.is_closed() or now_ms >= _due_ms):
		_disconnect()
	elif _is_open and _unsent.size() > 0 and now_ms >= _moves_due_ms:
		_send({"positions": {"moves": _unsent.values()}})
		_unsent = {}
		_moves_due_ms = now_ms + MOVE_INTERVAL_MS


func _connect(now_ms):
	_socket_url = url()
	_due_ms = now_ms + ATTEMPT_MS
	# A browser cannot set headers on a WebSocket, so the token is a subprotocol.
	var protocols = ["nomad.watch.v1"] + ([] if token == "" else ["bearer." + token])
	engine.open("ws" + _socket_url.trim_prefix("http") + "/nomad/v1/watch", protocols)


func _on_open():
	_is_open = true
	# The last node may have lost these. An older position could undo a later teleport.
	for id in _positions:
		if _moved_ms[id] + STORED_MS >= _heard_ms:
			_unsent[id] = _positions[id]
	for id in _holds:
		_send_hold(id)
	for each in _views.values():
		_send(each.start())


func _disconnect():
	leave(_socket_url)
	_socket_url = ""
	_is_open = false
	_due_ms = engine.now_ms() + RECONNECT_MS
	for each in _views.values():
		each.on_disconnected()
	emit_signal("disconnected")


func _send(message):
	if _is_open and engine.is_open():
		engine.send(engine.encode(message))


func _send_hold(id):
	var own = _holds[id]
	# The number orders the attempts, so that a node which reads one late cannot replace a later one.
	own["number"] = own.number % NUMBER_MAX + 1
	own["is_confirmed"] = false
	_send({"hold": {"id": id, "graceMs": own.grace_ms, "number": own.number}})
	if own.is_released:
		_send({"release": id})


func _on_message(message, now_ms):
	_heard_ms = now_ms
	# A node that cannot renew a hold may still send events.
	if _holds.size() == 0 or message.has("holds"):
		_due_ms = now_ms + SILENCE_MS
	for status in message.get("holds", []):
		_on_hold(status.id, status.get("code", ""), status)
	for event in message.get("events", []):
		_on_event(_views.get(int(event.get("watch", 0))), event)
	for ack in message.get("acks", []):
		for refusal in ack.get("refused", []):
			_on_refusal(refusal.id, refusal.code, refusal.get("position"))


func _on_hold(id, code, status):
	if code in TRANSIENT:
		_due_ms = 0
	elif code != "" or status.get("released", false):
		if _holds.erase(id):
			_positions.erase(id)
			emit_signal("hold_ended", id, code, status.get("message", ""))
	elif _holds.has(id) and not _holds[id].is_confirmed:
		_holds[id].is_confirmed = true
		emit_signal("held", id)


func _on_event(target, event):
	if event.kind != "error":
		if target != null:
			target.apply(event)
	elif event.code in TRANSIENT:
		_due_ms = 0
	elif target == null:
		push_warning("nomad: " + event.message)
	elif event.code == "INVALID_ARGUMENT" and target.drop_bookmark():
		_send(target.start())
	else:
		_views.erase(target.request.watch)
		target.on_disconnected()
		target.emit_signal("failed", event.code, event.message)


func _on_refusal(id, code, at):
	if not code in TRANSIENT:
		_positions.erase(id)
		emit_signal("move_refused", id, code, null if at == null else Vector2(at.x, at.y))
	elif _positions.has(id):
		_unsent[id] = _positions[id]
