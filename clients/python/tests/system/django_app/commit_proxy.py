"""A proxy in front of the tests' PostgreSQL server, which can break a connection during its COMMIT."""

import contextlib
import socket
import socketserver
import threading

_CHUNK_BYTES = 65_536


class _Link(socketserver.BaseRequestHandler):
    loses_reply = False

    def handle(self):
        with socket.create_connection(("127.0.0.1", self.server.target_port)) as self.database:
            for each in (self.request, self.database):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = threading.Thread(target=self._forward_replies, daemon=True)
            replies.start()
            self._forward_requests()
            with contextlib.suppress(OSError):
                self.database.shutdown(socket.SHUT_WR)
            replies.join()

    def _forward_requests(self):
        with contextlib.suppress(OSError):
            while data := self.request.recv(_CHUNK_BYTES):
                if b"COMMIT" in data and (loss := self.server.loses):
                    self.server.loses = None
                    if loss == "request":
                        return
                    self.loses_reply = True
                self.database.sendall(data)

    def _forward_replies(self):
        with contextlib.suppress(OSError):
            while (data := self.database.recv(_CHUNK_BYTES)) and not self.loses_reply:
                self.request.sendall(data)
        with contextlib.suppress(OSError):
            self.request.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def commit_proxy(target_port):
    """Yields the proxy. Set its `loses` to "request" or "reply" to break the connection of the next COMMIT."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Link) as proxy:
        proxy.daemon_threads = True
        proxy.target_port = target_port
        proxy.loses = None
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
