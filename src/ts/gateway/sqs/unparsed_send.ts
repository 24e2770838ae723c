/** Recognizes `SendMessage` and `SendMessageBatch` before they are parsed, so that a busy gateway can refuse them. */
import { encodeRefusal, NO_CPU_TIME, type SendTarget } from '../http/overload/unparsed_send.js';
import { failureJson, failureOf, JSON_TYPE } from './errors.js';

const SEND_TARGET = /\nx-amz-target: *AmazonSQS\.SendMessage/i;
const QUEUE_URL = Buffer.from('"QueueUrl"');
const QUEUE_NAME = /^"QueueUrl" ?: ?"[^"]*\/([^"/]+)"/;
const QUEUE_URL_BYTES_MAX = 640;

const FAILURE = failureOf(NO_CPU_TIME);
const HEADERS = [`content-type: ${JSON_TYPE}`, `x-amzn-query-error: ${FAILURE.code};Sender`];
const REFUSAL = encodeRefusal('sqs', FAILURE.status, HEADERS, Buffer.from(failureJson(FAILURE)));

/** The `SendMatcher` of SQS. The sends whose first bytes do not name their queue count as those of one queue. */
export function matchSqsSend(head: string, read: Buffer): SendTarget | undefined {
  if (!SEND_TARGET.test(head)) return undefined;
  const at = read.indexOf(QUEUE_URL, head.length);
  const member = at === -1 ? '' : read.toString('latin1', at, at + QUEUE_URL_BYTES_MAX);
  return { queue: QUEUE_NAME.exec(member)?.[1] ?? '', refusal: REFUSAL };
}
