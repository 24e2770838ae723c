/** The 56 things that happen to an order in the matrix. */
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';
import type { Order } from './order.js';
import { type Call, type Fault, type Point, STEPS } from './providers.js';

type Play = (order: Order) => Promise<void>;

/** A kill of the worker while a call is at a point. The points of the undos follow a refusal of the carrier. */
export interface Kill {
  readonly name: string;
  readonly point: Point;
  readonly is_refused: boolean;
  readonly cancels: boolean;
}

const pointsOf = (call: Call): Point[] => [`before ${call}`, `after ${call}`];

const send: Play = (order) => order.send();
const cancel: Play = (order) => order.cancel();
const rest: Play = (order) => order.rest();
const repair: Play = async (order) => order.ledger.faults.clear();

function inTurn(...plays: readonly Play[]): Play {
  return async (order) => {
    for (const play of plays) await play(order);
  };
}

function fail(call: Call, fault: Fault): Play {
  return async (order) => void order.ledger.faults.set(call, fault);
}

function repairAndRedrive(from_step?: string): Play {
  return inTurn(repair, (order) => order.redrive(from_step));
}

function cancelAt(point: Point): Play {
  return async (order) => {
    const gate = order.ledger.stopAt(point);
    await order.send();
    await order.reach(gate);
    await order.cancel();
    await order.letWorkerReact();
    gate.open('continue');
  };
}

function outagesOf(step: Call, fault: Fault): [string, Play][] {
  const failed = inTurn(fail(step, fault), send, rest);
  return [
    [`${step} ${fault}, then cancel`, inTurn(failed, repair, cancel)],
    [`${step} ${fault}, then redrive`, inTurn(failed, repairAndRedrive())],
    [`${step} ${fault}, then redrive from charge`, inTurn(failed, repairAndRedrive('charge'))],
  ];
}

const refuse = fail('ship', 'refuses');
const refused = inTurn(refuse, send, rest);
const half_undone = inTurn(fail('refund', 'down'), refused);

/** The cases in which the worker stays alive. */
export const PLAYS: ReadonlyMap<string, Play> = new Map([
  ['nothing goes wrong', send],
  ['cancel before the start', inTurn((order) => order.send(10 * TEST_TIMEOUT_MS), cancel)],
  ['cancel after the end', inTurn(send, rest, cancel)],
  ...STEPS.flatMap(pointsOf).map((point) => [`cancel in flight, ${point} takes effect`, cancelAt(point)] as const),
  ...STEPS.flatMap((step) => [...outagesOf(step, 'down'), ...outagesOf(step, 'loses replies')]),
  ['ship refuses', refused],
  ['ship refuses, then cancel', inTurn(refused, cancel)],
  ['ship refuses, then redrive', inTurn(refused, repairAndRedrive())],
  ['ship refuses, then redrive from ship', inTurn(refused, repairAndRedrive('ship'))],
  ['ship refuses, then redrive from charge', inTurn(refused, repairAndRedrive('charge'))],
  ['ship refuses, refund down, then redrive', inTurn(half_undone, repairAndRedrive())],
  ['ship refuses, refund down, then redrive from ship', inTurn(half_undone, repairAndRedrive('ship'))],
  ['ship refuses, cancel during release', inTurn(refuse, cancelAt('before release'))],
  ['ship refuses, cancel during refund', inTurn(refuse, cancelAt('before refund'))],
]);

/** The cases that share one kill of the worker. */
export const KILLS: readonly Kill[] = ([...STEPS, 'release', 'refund'] as const).flatMap((call) =>
  pointsOf(call).flatMap((point) =>
    [false, true].map((cancels) => ({
      name: `kill ${point} takes effect${cancels ? ', then cancel' : ''}`,
      point,
      is_refused: call === 'release' || call === 'refund',
      cancels,
    })),
  ),
);
