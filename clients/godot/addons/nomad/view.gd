# The objects that a watch selects, by id. It stays current through reconnections.

signal changed(id)  # The entry is new or different, or is gone.
signal failed(code, message)

# Each entry has `position`, a Vector2 or null, and `value`, a text if the watch has asked for values.
var entries = {}
var is_current = false

var request = {}
var _bookmark = ""
# The entries that a new snapshot has not confirmed yet.
var _stale = {}
var _has_snapshot = false
var _is_degraded = false


# Returns the message that starts the watch, or resumes it.
func start():
	_is_degraded = false
	if _bookmark == "":
		_stale = entries.duplicate()
	request["token"] = _bookmark
	return {"start": request}


func on_disconnected():
	_has_snapshot = false
	is_current = false


# Returns whether a watch that a node has refused can start again without its bookmark.
func drop_bookmark():
	var had_bookmark = _bookmark != ""
	_bookmark = ""
	return had_bookmark


func apply(event):
	match event.kind:
		"enter", "inside", "put", "move":
			_update(event.id, event.get("object", {}), event.kind == "move")
		"exit", "delete", "expire":
			_remove(event.id)
		"bookmark":
			_bookmark = event.token
		"gap":
			_bookmark = ""
			_has_snapshot = false
			_stale = entries.duplicate()
		"snapshotEnd":
			_has_snapshot = true
			for id in _stale.keys():
				_remove(id)
		"degraded", "recovered":
			_is_degraded = event.kind == "degraded"
	is_current = _has_snapshot and not _is_degraded


func _update(id, object, is_move):
	var entry = entries.get(id, {"value": ""})
	var at = object.get("position")
	entry["position"] = null if at == null else Vector2(at.x, at.y)
	if not is_move:
		entry["value"] = Marshalls.base64_to_utf8(object.value) if object.has("value") else ""
	entries[id] = entry
	_stale.erase(id)
	emit_signal("changed", id)


func _remove(id):
	_stale.erase(id)
	if entries.erase(id):
		emit_signal("changed", id)
