/** Generates trees: programs whose steps declare undos or are final, and whose children are such programs too. */
import type { Random } from '../../../../support/random.js';
import type { Block, Declaration, Program, Statement, StepStatement } from '../program.js';

/** A program with undos. Its label is that of its parent and the name of the call, joined by a slash. */
export type Tree = Program & { readonly label: string };

/** A step that is meant to have an effect: at a provider, or by a child that is acknowledged. */
export interface PlannedStep {
  readonly name: string;
  readonly op: 'effect' | 'invoke' | 'spawn';
  readonly declares: Declaration | undefined;
  readonly is_always_refused: boolean;
  readonly child: Program | undefined;
}

/** The steps of a program, which has no `if` and so calls all of them in each round. */
export interface Outline {
  readonly rounds: number;
  readonly steps: readonly PlannedStep[];
  /** The names of all calls, including the waits. */
  readonly names: readonly string[];
  /** Whether the handler gets the outcome of one call before it makes another. */
  precedes(first: string, second: string): boolean;
}

/** Returns a tree with at most `height` levels of children. */
export function generateTree(random: Random, label: string, has_branches: boolean, height: number): Tree {
  let steps = 0;
  const newName = (): string => `s${++steps}`;
  const declaring = (...choices: readonly (Declaration | 'nothing')[]) => {
    const declares = random.pick(choices);
    return declares === 'nothing' ? {} : { declares };
  };

  function effect(...choices: readonly (Declaration | 'nothing')[]): StepStatement & { op: 'effect' } {
    const retry = random.chance(0.5) && { retry: random.integer(1, 2) };
    return { op: 'effect', name: newName(), ...declaring(...choices), ...retry };
  }

  const anyEffect = (): Statement => effect('undo', 'undo', 'undo', 'undo', 'undo', 'nothing', 'nothing', 'final');

  function child(): { name: string; body: Tree } {
    const name = newName();
    return { name, body: generateTree(random, `${label}/${name}`, has_branches, height - 1) };
  }

  const invoke = (): Statement => ({ op: 'invoke', ...child(), ...declaring('undo', 'undo', 'nothing', 'final') });

  function children(): Statement[] {
    if (random.chance(0.3))
      return [{ op: 'spawn', count: 1, ...child() }, anyEffect(), { op: 'join', name: newName() }];
    if (has_branches && random.chance(0.4)) return [{ op: 'all', branches: [[invoke()], [anyEffect(), anyEffect()]] }];
    return [invoke()];
  }

  function work(): Statement {
    if (has_branches && random.chance(0.3)) {
      const branches = [[anyEffect()], [anyEffect(), anyEffect()]];
      return { op: random.pick(['all', 'settle'] as const), branches };
    }
    if (random.chance(0.2))
      return { op: random.pick(['sleep', 'wait_for'] as const), name: newName(), ms: random.pick([10, 300]) };
    if (random.chance(0.85)) return anyEffect();
    return { op: 'try', body: [{ is_always_refused: true, ...effect('undo', 'final') }], rescue: [anyEffect()] };
  }

  const statements = [
    random.chance(0.75) ? effect('undo') : work(),
    ...(height > 0 ? children() : [work()]),
    ...(random.chance(0.5) ? [work()] : []),
    effect('final', 'final', 'undo'),
  ];
  return { label, statements, rounds: random.chance(0.2) ? 2 : 1 };
}

/** Returns the outlines of a tree and of all its descendants, by their labels. */
export function outlinesOf({ label = '', rounds, statements }: Program): [string, Outline][] {
  const steps: PlannedStep[] = [];
  const earlier_names = new Map<string, readonly string[]>();

  function visitBlock(block: Block, earlier: readonly string[]): readonly string[] {
    return block.reduce((names, statement) => visit(statement, names), earlier);
  }

  function visit(statement: Statement, earlier: readonly string[]): readonly string[] {
    if (statement.op === 'try') return visitBlock([...statement.body, ...statement.rescue], earlier);
    if ('branches' in statement) return statement.branches.flatMap((branch) => visitBlock(branch, earlier));
    if (!('name' in statement)) throw new Error(`a tree has no statement "${statement.op}"`);
    const { name, op } = statement;
    earlier_names.set(name, earlier);
    if (op === 'effect' || op === 'invoke' || op === 'spawn') {
      const declares = 'declares' in statement ? statement.declares : undefined;
      const child = 'body' in statement && typeof statement.body === 'object' ? statement.body : undefined;
      steps.push({ name, op, declares, child, is_always_refused: 'is_always_refused' in statement });
    }
    return [...earlier, name];
  }

  visitBlock(statements, []);
  const precedes = (first: string, second: string): boolean => earlier_names.get(second)?.includes(first) ?? false;
  const descendants = steps.flatMap(({ child }) => (child === undefined ? [] : outlinesOf(child)));
  return [[label, { rounds, steps, names: [...earlier_names.keys()], precedes }], ...descendants];
}

/** The label of the program at the top of a label's tree. */
export function rootOf(label: string): string {
  return label.replace(/\/.*/, '');
}
