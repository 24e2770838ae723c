/** What gateways, workers and the lease thread must agree on about channels (docs/reference/stream.md#channels). */

/** The most channels of one subscription. */
export const CHANNELS_MAX = 16;

/** The request id of a channel's first delivery. Channels count from 1, and 0 stands for the subscription itself. */
export function channelRequestId(request_id: string, channel: number): string {
  return channel === 0 ? request_id : `${request_id}#${channel}`;
}

/** The first request ids of the channels from 1 to `count`. */
export function channelRequestIds(request_id: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => channelRequestId(request_id, at + 1));
}
