import { EventChannel } from '../common/diagnostics/event_channel.js';

/** The events of an RPC server, as channels of node:diagnostics_channel. */
export const rpc_events = {
  /** A method has replied. `path` names the service and the method. `elapsed_ms` includes the wait of a long poll. */
  answer: new EventChannel<{ readonly path: string; readonly ret: number; readonly elapsed_ms: number }>(
    'phxqueue:rpc:answer',
  ),
};
