/** A process that preloads this module reports macOS, and can listen only on the socket paths that macOS allows. */
import assert from 'node:assert';
import { Server } from 'node:net';

Object.defineProperty(process, 'platform', { value: 'darwin' });
Server.prototype.listen = new Proxy(Server.prototype.listen, {
  apply(listen, server, args) {
    const path: string = args[0]?.path ?? '';
    assert(Buffer.byteLength(path) < 104 && !path.startsWith('/proc/'), `macOS cannot listen on ${path}`);
    return Reflect.apply(listen, server, args);
  },
});
