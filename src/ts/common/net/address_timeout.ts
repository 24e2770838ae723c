import net from 'node:net';

const ADDRESS_MS_MIN = 1_000;

/**
 * The socket option that limits the handshake with each address of a host but the last. Node.js drops an attempt when
 * it starts the next, by default after 250 ms. A distant host whose other addresses have no route is then never reached.
 */
export function addressTimeout(): { autoSelectFamilyAttemptTimeout: number } {
  const default_ms = net.getDefaultAutoSelectFamilyAttemptTimeout?.() ?? 0;
  return { autoSelectFamilyAttemptTimeout: Math.max(default_ms, ADDRESS_MS_MIN) };
}
