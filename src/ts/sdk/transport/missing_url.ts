/** Lets a client exist without a URL, as it must while a framework builds an application. */
import { argumentError, type PhxQueueError } from '../base/errors.js';
import { Transport, type TransportOptions } from './transport.js';

/** Refuses every request. */
export class MissingUrlTransport extends Transport {
  constructor(options: TransportOptions) {
    // Only the events of sends show this reserved name.
    super('http://missing.invalid', options);
  }

  override request(): Promise<never> {
    return Promise.reject(missingUrlError());
  }

  override call(): Promise<never> {
    return Promise.reject(missingUrlError());
  }
}

/** The error for a call on a client that has no URL. */
export function missingUrlError(): PhxQueueError {
  return argumentError('createClient got no URL: check that its environment variable, such as PHXQUEUE_URL, is set');
}
