/** The entry point `phxqueue/opentelemetry`: spans for sends and handlers, from the SDK's diagnostics channels. */
import {
  type Attributes,
  type Context,
  context,
  propagation,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  type SpanOptions,
  SpanStatusCode,
  type Tracer,
  type TracerProvider,
  trace,
} from '@opentelemetry/api';
import { shared } from './common/copies.js';
import { describeError } from './common/text/describe.js';
import { type HandleBatchEvent, type HandleEvent, queue_events } from './sdk/api/events.js';
import { PhxQueueError } from './sdk/base/errors.js';
import type { SendEvent } from './sdk/sending/send_events.js';

/** Options of `instrument`. */
export interface InstrumentOptions {
  /** @default the global provider */
  readonly tracerProvider?: TracerProvider | undefined;
}

/** For each provider: how many calls of `instrument` have not been stopped, and the functions that unsubscribe it. */
const SUBSCRIPTIONS = shared(
  'tracer subscriptions',
  new WeakMap<TracerProvider, { calls: number; stops: (() => void)[] }>(),
);

/**
 * Makes a span for each message that this process sends, and one for each handler call. The global propagator carries
 * the context in the message's headers, so a handler's span is a child of its send and has a link to it. The span
 * of a batch has the links alone. Returns a function that stops this. Several calls with one provider make each span
 * once, until all of them are stopped.
 */
export function instrument({ tracerProvider = trace.getTracerProvider() }: InstrumentOptions = {}): () => void {
  const shared = SUBSCRIPTIONS.get(tracerProvider) ?? { calls: 0, stops: [] };
  SUBSCRIPTIONS.set(tracerProvider, shared);
  if (shared.calls === 0) shared.stops = subscribe(tracerProvider.getTracer('phxqueue'));
  shared.calls += 1;
  let is_stopped = false;
  return () => {
    if (is_stopped) return;
    is_stopped = true;
    shared.calls -= 1;
    if (shared.calls === 0) for (const stop of shared.stops) stop();
  };
}

function subscribe(tracer: Tracer): (() => void)[] {
  return [
    queue_events.send.subscribe((event) => traceSend(tracer, event)),
    queue_events.handle.subscribe((event) => traceHandler(tracer, event)),
    queue_events.handleBatch.subscribe((event) => traceBatch(tracer, event)),
  ];
}

function traceSend(tracer: Tracer, { queue, url, headers, outcome }: SendEvent): void {
  // Headers that the caller has passed on name the parent only if no span is active.
  const parent = trace.getActiveSpan() ? context.active() : propagation.extract(context.active(), headers);
  const options = { kind: SpanKind.PRODUCER, attributes: attributesOf('send', queue, url) };
  const span = tracer.startSpan(`send ${queue}`, options, parent);
  const injected: Record<string, string> = {};
  propagation.inject(trace.setSpan(parent, span), injected);
  // A copied tracestate belongs to the traceparent that is being replaced.
  if ('traceparent' in injected) delete headers['tracestate'];
  Object.assign(headers, injected);
  outcome.then(
    ({ id }) => span.setAttributes({ 'messaging.message.id': id || undefined }).end(),
    (error: unknown) => markFailed(span, error).end(),
  );
}

function traceHandler(tracer: Tracer, event: HandleEvent): void {
  const { queue, group, url, message } = event;
  const parent = propagation.extract(ROOT_CONTEXT, message.headers);
  const attributes = {
    'messaging.consumer.group.name': group,
    'messaging.message.id': message.id,
    'messaging.phxqueue.attempt': message.attempt,
    ...(message.parent && { 'messaging.phxqueue.parent.id': message.parent.id }),
    ...attributesOf('process', queue, url),
  };
  const send = trace.getSpanContext(parent);
  const options = { kind: SpanKind.CONSUMER, attributes, links: send === undefined ? [] : [{ context: send }] };
  runInSpan(tracer, event, options, parent);
}

function traceBatch(tracer: Tracer, event: HandleBatchEvent): void {
  const { queue, group, url, messages } = event;
  const attributes = {
    'messaging.consumer.group.name': group,
    'messaging.batch.message_count': messages.length,
    ...attributesOf('process', queue, url),
  };
  const sends = messages.flatMap(
    ({ headers }) => trace.getSpanContext(propagation.extract(ROOT_CONTEXT, headers)) ?? [],
  );
  const links = sends.map((send) => ({ context: send }));
  runInSpan(tracer, event, { kind: SpanKind.CONSUMER, attributes, links }, ROOT_CONTEXT);
}

function runInSpan(tracer: Tracer, event: HandleEvent | HandleBatchEvent, options: SpanOptions, parent: Context): void {
  const { queue, run } = event;
  event.run = () =>
    tracer.startActiveSpan(`process ${queue}`, options, parent, async (span) => {
      try {
        return await run();
      } catch (error) {
        markFailed(span, error);
        throw error;
      } finally {
        span.end();
      }
    });
}

/** The attributes of OpenTelemetry's conventions for messaging. */
function attributesOf(operation: 'send' | 'process', queue: string, url: string | undefined): Attributes {
  return {
    'messaging.system': 'phxqueue',
    'messaging.operation.name': operation,
    'messaging.operation.type': operation,
    'messaging.destination.name': queue,
    ...(url !== undefined && serverOf(new URL(url))),
  };
}

function serverOf({ hostname, port, protocol }: URL): Attributes {
  return {
    'server.address': hostname.replace(/^\[|\]$/g, ''),
    'server.port': Number(port) || (protocol === 'https:' ? 443 : 80),
  };
}

function markFailed(span: Span, error: unknown): Span {
  span.setStatus({ code: SpanStatusCode.ERROR, message: describeError(error) });
  if (!(error instanceof Error)) return span.setAttribute('error.type', '_OTHER');
  span.recordException(error);
  return span.setAttribute('error.type', error instanceof PhxQueueError ? error.code : error.name);
}
