import type { LogFields, Logger } from '../common/diagnostics/logger.js';
import { ThrottledLogger } from '../common/diagnostics/throttled_logger.js';
import { formatAddress } from '../common/net/address.js';
import { PhxError } from '../errors.js';
import { decode, encode } from '../protocol/messages.js';
import { RetCode, retCodeName, TransportResult } from '../protocol/ret_code.js';
import type { RpcAnswer } from '../rpc/server/server.js';
import type { Balance } from './balance.js';

/** Options of `SchedulerService`. */
export interface SchedulerServiceOptions {
  readonly leads: () => boolean;
  readonly find: (topic_id: number) => Pick<Balance, 'report' | 'leave' | 'ready' | 'scales'> | undefined;
  readonly now_ms: () => number;
  readonly logger: Logger;
  /** Called after each request, for metrics. */
  readonly onAnswer: (method: string, result: number, elapsed_ms: number) => void;
}

/** Implements the RPC method GetAddrScale: a consumer reports its load and receives all consumers' weights. */
export class SchedulerService {
  readonly methods = { GetAddrScale: (body: Uint8Array): Promise<RpcAnswer> => this.#answer(body) };
  readonly #options: SchedulerServiceOptions;
  readonly #refusals: ThrottledLogger;

  constructor(options: SchedulerServiceOptions) {
    this.#options = options;
    this.#refusals = new ThrottledLogger(options.logger);
  }

  async #answer(body: Uint8Array): Promise<RpcAnswer> {
    const began_ms = performance.now();
    let result: number = RetCode.SYS;
    try {
      const answer = this.#getAddrScale(body);
      result = answer.result;
      return answer;
    } catch (error) {
      if (error instanceof PhxError && error.code === 'PROTOBUF_PARSE') result = TransportResult.BAD_REQUEST;
      throw error;
    } finally {
      this.#options.onAnswer('GetAddrScale', result, performance.now() - began_ms);
    }
  }

  #getAddrScale(body: Uint8Array): RpcAnswer {
    const { leads, find, now_ms, logger } = this.#options;
    const { topic_id, addr, load_info, process_id, leaving } = decode('GetAddrScaleRequest', body);
    if (!leads()) return { result: RetCode.NOT_MASTER, body: [] };
    const balance = find(topic_id);
    if (balance === undefined) return this.#refuse(RetCode.RANGE_TOPIC, { topic_id });
    const from = addr ?? { ip: '', port: 0, paxos_port: 0 };
    const load = load_info ?? { cpu: 0, proc_used_ratio: 0 };
    if (from.ip === '' || !balance.report(from, load, now_ms(), process_id)) {
      return this.#refuse(RetCode.RANGE_CONSUMER, { topic_id, consumer: formatAddress(from.ip, from.port) });
    }
    if (leaving && balance.leave(from, process_id, now_ms())) {
      logger.info(
        { topic_id, consumer: formatAddress(from.ip, from.port) },
        'consumer shut down; reassigning its queues',
      );
    }
    if (!balance.ready) return { result: RetCode.NOT_READY, body: [] };
    const addr_scales = balance.scales().map(({ addr: { ip, port }, scale }) => ({
      addr: { ip, port, paxos_port: 0 },
      scale,
    }));
    return { result: RetCode.OK, body: [encode('GetAddrScaleResponse', { addr_scales })] };
  }

  /** Logs the refusal, because it means that the consumer's configuration differs from the scheduler's. */
  #refuse(result: number, sender: LogFields): RpcAnswer {
    const fields = { ret: retCodeName(result), ...sender };
    this.#refusals.warn(`${result}`, fields, 'refused GetAddrScale from an unconfigured topic or consumer');
    return { result, body: [] };
  }
}
