/** The headers that the SDK and the CLI send with every request. */
import { RELEASE } from '../../common/copies.js';

/** Firewalls refuse a request without a User-Agent. Without Accept-Encoding, a proxy may compress the reply. */
export function headersFor(api_key: string | undefined): Record<string, string> {
  const headers = { 'user-agent': `phxqueue-js/${RELEASE}`, 'accept-encoding': 'identity' };
  return api_key ? { authorization: `Bearer ${api_key}`, ...headers } : headers;
}
