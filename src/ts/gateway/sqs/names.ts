/** The URLs and ARNs of queues. Only the name in them matters: any host, region and account is accepted. */
import { isValidName } from '../../protocol/queues/settings.js';
import { checkParameter, quoted, SqsError } from './errors.js';

/** The account in every URL and ARN that the gateway returns. */
export const ACCOUNT = '000000000000';

const ARN = /^arn:[^:]+:sqs:[^:]*:[^:]*:([^:]+)$/;

/** How a client addresses the gateway. */
export interface Site {
  /** The scheme, host and port. */
  readonly origin: string;
  readonly region: string;
}

/** Returns the URL of a queue. Some clients need a path of exactly two segments. */
export function urlOf({ origin }: Site, name: string): string {
  return `${origin}/${ACCOUNT}/${name}`;
}

/** Returns the ARN of a queue. */
export function arnOf({ region }: Site, name: string): string {
  return `arn:aws:sqs:${region}:${ACCOUNT}:${name}`;
}

/** Returns the name in the URL of a queue. Throws `QueueDoesNotExist` if no queue can have it. */
export function nameOfUrl(url: string): string {
  const path = url.endsWith('/') ? url.slice(0, -1) : url;
  return existingName(path.slice(path.lastIndexOf('/') + 1));
}

/** Returns its argument. Throws `QueueDoesNotExist` if no queue can have this name. */
export function existingName(name: string): string {
  if (isValidName(name)) return name;
  throw new SqsError('QueueDoesNotExist', `there is no queue ${quoted(name)}`);
}

/** Returns the name in the ARN of a queue. Throws `InvalidParameterValue`. */
export function nameOfArn(parameter: string, arn: unknown): string {
  const name = typeof arn === 'string' ? ARN.exec(arn)?.[1] : undefined;
  checkParameter(name !== undefined && isValidName(name), `${parameter} must be the ARN of a queue`);
  return name;
}
