# The calls that differ between the versions of Godot. godot4.gd has the same functions.

var _socket := WebSocketClient.new()


func open(url, protocols):
	_socket = WebSocketClient.new()
	_socket.set_buffers(4096, 1024, 64, 1024)
	_socket.connect_to_url(url, PoolStringArray(protocols))


func poll():
	_socket.poll()


func is_open():
	return _socket.get_connection_status() == WebSocketClient.CONNECTION_CONNECTED


func is_closed():
	return _socket.get_connection_status() == WebSocketClient.CONNECTION_DISCONNECTED


func peer():
	return _socket.get_peer(1)


func send(text):
	peer().put_packet(text.to_utf8())


func request(http, url, headers, method, body, listener):
	http.connect("request_completed", listener, "on_response")
	return http.request(url, PoolStringArray(headers), true, method, body)


func encode(value):
	return JSON.print(value)


func decode(text):
	return JSON.parse(text).result


func escape(text):
	return text.percent_encode()


func now_ms():
	return OS.get_ticks_msec()
