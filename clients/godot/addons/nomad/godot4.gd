# The calls that differ between the versions of Godot. godot3.gd has the same functions.

var _socket := WebSocketPeer.new()


func open(url, protocols):
	_socket = WebSocketPeer.new()
	_socket.inbound_buffer_size = 4 << 20
	_socket.supported_protocols = PackedStringArray(protocols)
	_socket.connect_to_url(url)


func poll():
	_socket.poll()


func is_open():
	return _socket.get_ready_state() == WebSocketPeer.STATE_OPEN


func is_closed():
	return _socket.get_ready_state() == WebSocketPeer.STATE_CLOSED


func peer():
	return _socket


func send(text):
	_socket.send_text(text)


func request(http, url, headers, method, body, listener):
	http.request_completed.connect(listener.on_response)
	return http.request(url, PackedStringArray(headers), method, body)


func encode(value):
	return JSON.stringify(value, "", false, true)


func decode(text):
	return JSON.parse_string(text)


func escape(text):
	return text.uri_encode()


func now_ms():
	return Time.get_ticks_msec()
