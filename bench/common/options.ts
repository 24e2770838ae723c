/** The command line of the subjects: one table of options, of which each subject takes what it needs, with defaults of its own. */
import { parseArgs } from 'node:util';
import { assert } from '../../src/ts/errors.js';
import { nativeAvailable } from '../../src/ts/wal/open.js';

export type Engine = 'native' | 'portable';

interface NumbersOption {
  /** Whole numbers, one, or a single one that may be a fraction. */
  readonly kind: 'numbers' | 'number' | 'amount';
  readonly value: string;
  readonly about: string;
  readonly min: number;
  readonly max: number;
}

interface OtherOption {
  readonly kind: 'text' | 'flag';
  readonly value: string;
  readonly about: string;
}

const number = (value: string, about: string, min: number, max: number): NumbersOption => {
  return { kind: 'number', value, about, min, max };
};
const numbers = (value: string, about: string, min: number, max: number): NumbersOption => {
  return { kind: 'numbers', value, about, min, max };
};
const amount = (value: string, about: string, min: number, max: number): NumbersOption => {
  return { kind: 'amount', value, about, min, max };
};

const known = {
  engine: { kind: 'text', value: 'NAME', about: 'log engine: native, portable or both' },
  size: numbers('B,...', 'bytes of an item', 1, 1 << 20),
  concurrency: numbers('N,...', 'calls under way, each of a caller that waits for its answer; 0: none', 0, 10_000),
  window: numbers('N,...', 'items, or batches of them, under way in one producer; 0: none', 0, 100_000),
  rate: number('N', 'items a second that are added whether earlier ones are done or not', 1, 1_000_000),
  load: amount('SHARE', 'the same at this share of the most that was reached; 0: not', 0, 1),
  seconds: amount('S', 'how long each row is measured', 0.01, 3_600),
  'warm-up': amount('S', 'how long new servers serve before anything is measured', 0.1, 3_600),
  minutes: amount('M', 'how long it goes on', 0.05, 100_000),
  batch: number('N', 'items of one call', 1, 10_000),
  queues: number('Q', 'queues of the topic', 1, 1_000),
  groups: number('G', 'Paxos groups of the servers', 1, 1_000),
  items: number('N', 'items', 100, 100_000_000),
  unread: number('N', 'how many of them nobody has taken out', 0, 100_000_000),
  keys: number('N', 'fill the servers with so many keys instead; 0: not', 0, 100_000_000),
  'lease-s': amount('S', 'lease of these keys, to measure how they are forgotten; 0: for ever', 0, 1_000_000),
  limit: number('N', 'items a minute that are let through', 1, 1_000_000),
  kills: number('N', 'how often the leading store is killed, and how often it is asked to stop', 1, 1_000),
  busy: number('N', 'busy processes that compete for the processors', 0, 200),
  checkout: { kind: 'text', value: 'DIR', about: 'another built checkout, measured in turn with this one' },
  rounds: number('N', 'measurements of each figure', 1, 100),
  fill_mib: number('M', 'size of the log in reads and recovery', 1, 1 << 14),
  entries_million: amount('M', 'entries in memory', 0.01, 10),
  segment_mib: number('M', 'size of a segment', 1, 1_024),
  folder: { kind: 'text', value: 'DIR', about: 'where the logs are made; else in the folder for temporary files' },
  'profile-folder': { kind: 'text', value: 'DIR', about: 'each process writes a CPU profile there' },
  only: { kind: 'text', value: 'PART,...', about: 'run these parts only' },
  from: { kind: 'text', value: 'FILE', about: 'measure nothing: take the figures of an earlier run' },
  profile: {
    kind: 'flag',
    value: '',
    about: 'profile the leading store and this process: where the time of an item goes',
  },
  turns: {
    kind: 'flag',
    value: '',
    about: 'the stores write down the longest turns and callbacks of their event loops, which slows them down',
  },
  keyed: { kind: 'flag', value: '', about: 'the items of a producer have ordering keys, as many as are under way' },
  grow: {
    kind: 'flag',
    value: '',
    about: 'the files grow, as where nobody reads; else the same blocks are used again',
  },
  consumer: { kind: 'flag', value: '', about: 'a consumer in this process serves all queues, which stay empty' },
  json: { kind: 'text', value: 'FILE', about: 'write all figures (docs/benchmarks.md describes them)' },
  help: { kind: 'flag', value: '', about: 'print this' },
} satisfies Readonly<Record<string, NumbersOption | OtherOption>>;

export type OptionName = keyof typeof known;

const option_names: ReadonlyMap<string, NumbersOption | OtherOption> = new Map(Object.entries(known));

/** What a subject is about, and which options it takes. */
export interface SubjectUsage {
  readonly subject: string;
  readonly about: string;
  /** In the order of the help, with their defaults; an empty text where there is none. */
  readonly options: Partial<Readonly<Record<OptionName, string>>>;
  /** What `--only` chooses from. */
  readonly parts?: readonly string[];
}

/** The command line is wrong: the message says what. */
export class UsageError extends Error {}

/** The options of one run. */
export class Options {
  readonly usage: SubjectUsage;
  readonly #texts = new Map<string, string>();
  readonly #flags = new Set<string>();

  /** Throws UsageError. */
  constructor(usage: SubjectUsage, args: readonly string[]) {
    this.usage = usage;
    const names = [...Object.keys(usage.options), 'json', 'help'];
    const wanted = names.map((name) => {
      const type = option_names.get(name)?.kind === 'flag' ? ('boolean' as const) : ('string' as const);
      return [name, { type }] as const;
    });
    const values = parsed(args, Object.fromEntries(wanted));
    for (const [name, text] of Object.entries(usage.options)) if (text !== '') this.#texts.set(name, text);
    for (const [name, value] of Object.entries(values)) {
      if (typeof value === 'string') this.#texts.set(name, value);
      else if (value === true) this.#flags.add(name);
    }
    for (const name of names) this.#check(name);
  }

  flag(name: OptionName): boolean {
    return this.#flags.has(name);
  }

  text(name: OptionName): string | null {
    return this.#texts.get(name) ?? null;
  }

  numbers(name: OptionName): readonly number[] {
    return (this.#texts.get(name) ?? '').split(',').filter(Boolean).map(Number);
  }

  number(name: OptionName): number {
    const [first] = this.numbers(name);
    assert(first !== undefined, `the subject has the option ${name}`);
    return first;
  }

  /** Of an option that is given in MiB. */
  bytes(name: OptionName): number {
    return this.number(name) * 2 ** 20;
  }

  /** The engines that are asked for and that there are. */
  get engines(): readonly Engine[] {
    const asked = this.text('engine');
    const both: readonly Engine[] = ['native', 'portable'];
    return both.filter((engine) => (asked === 'both' || asked === engine) && (engine === 'portable' || !this.skipped));
  }

  /** Why there is no native engine; empty if there is one. */
  get skipped(): string {
    const { available, reason } = nativeAvailable();
    return available ? '' : reason;
  }

  /** Whether a part of the subject is to run. */
  runs(part: string): boolean {
    return (this.text('only') ?? '').split(',').includes(part);
  }

  /** All values, for the report. */
  get all(): Readonly<Record<string, string>> {
    return Object.fromEntries([...this.#texts].filter(([name]) => name !== 'json'));
  }

  #check(name: string): void {
    const option = option_names.get(name);
    assert(option !== undefined, `there is an option ${name}`);
    const text = this.#texts.get(name);
    if (text === undefined) return;
    if (name === 'engine' && !['native', 'portable', 'both'].includes(text)) {
      throw new UsageError(`--engine is native, portable or both, not ${text}`);
    }
    const parts_known = this.usage.parts ?? [];
    const stranger = name === 'only' ? text.split(',').find((part) => !parts_known.includes(part)) : undefined;
    if (stranger !== undefined)
      throw new UsageError(`--only is of ${parts_known.join(', ')}, not ${stranger || 'nothing'}`);
    if (!('min' in option)) return;
    const parts = text.split(',');
    if (option.kind !== 'numbers' && parts.length > 1) throw new UsageError(`--${name} is one number, not ${text}`);
    for (const part of parts) {
      const value = Number(part);
      const whole = Number.isInteger(value) || option.kind === 'amount';
      if (part.trim() !== '' && whole && value >= option.min && value <= option.max) continue;
      const what = option.kind === 'amount' ? 'a number' : 'a whole number';
      throw new UsageError(`--${name} is ${what} from ${option.min} to ${option.max}, not ${part || 'nothing'}`);
    }
  }
}

export function usageText({ subject, about, options }: SubjectUsage): string {
  const lines = [...Object.entries(options), ['json', ''], ['help', '']].map(([name = '', preset = '']) => {
    const option = option_names.get(name);
    const left = `--${name} ${option?.value ?? ''}`.padEnd(22);
    return `  ${left} ${option?.about ?? ''}${preset === '' ? '' : ` (${preset})`}`;
  });
  return [`usage: npm run bench -- ${subject} [options]`, '', about, '', ...lines].join('\n');
}

function parsed(args: readonly string[], options: Record<string, { type: 'boolean' | 'string' }>): object {
  try {
    return parseArgs({ args: [...args], options, strict: true }).values;
  } catch (error) {
    throw new UsageError(error instanceof Error ? error.message : String(error));
  }
}
