# One REST call with its retries. It emits `done` once, and frees itself.
extends Node

# `result` has `code`, which is "" on success, `message`, `status`, `version` and `body`, which is decoded if it is JSON.
# After the code OUTCOME_UNKNOWN, a write may have taken effect. After any other code, nothing has changed.
signal done(result)

const ATTEMPT_S = 5
const DEADLINE_MS = 15000
const RETRY_MS = 250

var _client
var _method
var _path
var _headers
var _body
var _http = null
var _url = ""
var _began_ms = 0
var _due_ms = 0
# Whether an earlier attempt may have written.
var _is_uncertain = false


func begin(client, method, path, headers, body):
	_client = client
	_method = method
	_path = path
	_body = body
	_began_ms = client.engine.now_ms()
	var key = Crypto.new().generate_random_bytes(16).hex_encode()
	_headers = headers + ["Nomad-Mode: safe", "Nomad-Request-Id: " + key]
	client.add_child(self)
	return self


func _process(_delta):
	var now_ms = _client.engine.now_ms()
	if _http != null or now_ms < _due_ms:
		return
	var headers = _headers.duplicate()
	if _client.token != "":
		headers.append("Authorization: Bearer " + _client.token)
	if _is_uncertain:
		headers.append("Nomad-Resend: %d" % (now_ms - _began_ms))
	_url = _client.url()
	_http = HTTPRequest.new()
	_http.timeout = ATTEMPT_S
	add_child(_http)
	if _client.engine.request(_http, _url + "/nomad/v1" + _path, headers, _method, _body, self) != OK:
		on_response(HTTPRequest.RESULT_CANT_CONNECT, 0, [], null)


func on_response(outcome, status, headers, body):
	if _http == null:
		return
	_http.queue_free()
	_http = null
	var result = {"code": "UNAVAILABLE", "message": _url + " does not respond", "status": 0}
	if outcome == HTTPRequest.RESULT_SUCCESS:
		result = _read(status, headers, body.get_string_from_utf8())
	var is_unsent = outcome in [HTTPRequest.RESULT_CANT_CONNECT, HTTPRequest.RESULT_CANT_RESOLVE]
	var is_refused = is_unsent or result.status in [408, 429, 503]
	var is_transient = is_refused or result.status == 0 or result.status >= 500
	if is_transient and not is_refused and _method != HTTPClient.METHOD_GET:
		_is_uncertain = true
	_due_ms = _client.engine.now_ms() + RETRY_MS
	if is_transient and _due_ms < _began_ms + DEADLINE_MS:
		_client.leave(_url)
		return
	if _is_uncertain and result.code != "":
		result.code = "OUTCOME_UNKNOWN"
	set_process(false)
	queue_free()
	emit_signal("done", result)


func _read(status, headers, text):
	var result = {"code": "", "message": "", "status": status, "version": "", "body": text}
	for header in headers:
		var line = header.to_lower()
		if line.begins_with("etag:"):
			result.version = line.split('"')[1]
		elif line.begins_with("content-type:") and "json" in line and text != "":
			result.body = _client.engine.decode(text)
	if status >= 300:
		var problem = result.body if typeof(result.body) == TYPE_DICTIONARY else {}
		result.code = problem.get("code", "HTTP_%d" % status)
		result.message = problem.get("detail", text)
	return result
