/** Adds TLS to the API port. */
import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { Credentials } from '../common/net/credentials.js';
import { ProtocolDetector } from '../common/net/protocol_detector.js';
import { type ApiTlsSettings, refusesPlainText } from '../common/net/tls_settings.js';

const PROBLEM = JSON.stringify({
  title: 'Bad Request',
  status: 400,
  code: 'invalid_argument',
  retryable: false,
  detail: 'this port requires TLS: use an https:// URL',
});
const USE_HTTPS =
  'HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\n' +
  `Content-Length: ${PROBLEM.length}\r\nConnection: close\r\n\r\n${PROBLEM}`;

/**
 * Makes a new HTTP server accept TLS, and plain text only if the mode allows it. An HTTPS server could not accept both
 * on one port. Throws PhxError CONFIG if the files are invalid.
 */
export function acceptTls(server: Server, settings: ApiTlsSettings): void {
  const http_listeners = server.listeners('connection');
  const serveHttp = (socket: Socket): void => {
    for (const listener of http_listeners) listener.call(server, socket);
  };
  const detector = new ProtocolDetector({
    credentials: Credentials.of(settings),
    is_mutual: false,
    protocols: ['http/1.1'],
    timeout_ms: server.headersTimeout,
    onSecure: serveHttp,
    onPlain: (socket, first_bytes) => {
      if (refusesPlainText(settings)) {
        const deadline = setTimeout(() => socket.destroy(), server.headersTimeout);
        socket.once('close', () => clearTimeout(deadline)).end(USE_HTTPS);
        return;
      }
      socket.pause().unshift(first_bytes);
      serveHttp(socket);
      socket.resume();
    },
  });
  server.removeAllListeners('connection').on('connection', (socket) => detector.accept(socket));
}
