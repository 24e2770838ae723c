import type { IncomingHttpHeaders } from 'node:http';
import { isLoopback } from '../../common/net/address.js';

/** A Host header: a name or a bracketed IPv6 address, and an optional port. */
const HOST = /^(\[[^\]]*\]|[^:/]*)(?::\d{1,5})?$/;
/** The last Host header that has passed the check, which is slow and mostly gets the same text. */
let loopback_host: string | undefined;

/**
 * Protects a gateway without keys from web pages that its user visits. Returns the problem with a request, or null.
 *
 * A page whose own name is made to resolve to 127.0.0.1 (DNS rebinding) sends that name as the Host. A page that posts
 * to 127.0.0.1 directly, which a form can do without the server's consent, sends its Origin. An image or a
 * script tag sends no Origin, but the browser marks its request with Sec-Fetch-Site.
 */
export function foreignPageProblem(headers: IncomingHttpHeaders): string | null {
  const { host = '', origin, 'sec-fetch-site': site = 'none' } = headers;
  if (host !== loopback_host && !isLoopback(HOST.exec(host)?.[1] ?? '')) {
    return 'without API keys, the Host header must be localhost or a loopback address: use one, or start with --require-keys';
  }
  loopback_host = host;
  const is_same_origin = origin === undefined || [`http://${host}`, `https://${host}`].includes(origin);
  return is_same_origin && ['none', 'same-origin'].includes(site)
    ? null
    : 'without API keys, a web page on another origin cannot use the API';
}
