/** The members of a store, and what the present faults allow it to do. */
import { CLIENTS, type Network } from './machines/network.js';
import type { Node } from './node.js';

/** A store of a campaign. */
export class Store {
  readonly id: number;
  members: readonly Node[];
  /** A machine without a node, for the next change of members. */
  spare: Node | undefined;
  /** The member lists that may be in force during a change of members. Each of them needs its majority. */
  transitions: readonly (readonly Node[])[] = [];
  /** Whether a node is damaged, being replaced or has a wrong clock. Only a minority may be, so that is one node. */
  has_suspect = false;
  /** Whether `--peers` still describes the store. */
  has_first_members = true;
  /** The kinds of the faults that are in progress. */
  readonly faults = new Set<string>();
  readonly #network: Network;
  /** Store 1, unless this is store 1. */
  readonly #catalog: Store | undefined;

  constructor(members: readonly Node[], spare: Node | undefined, network: Network, catalog?: Store) {
    this.id = catalog === undefined ? 1 : 2;
    this.members = members;
    this.spare = spare;
    this.#network = network;
    this.#catalog = catalog;
  }

  /** Starts nodes with the flags that the manual gives, and waits until they are ready. */
  async start(nodes: readonly Node[]): Promise<void> {
    const known = [...this.members, ...(this.#catalog?.members ?? [])];
    const flagsOf = (node: Node): string[] =>
      this.id === 1 && this.has_first_members
        ? ['--peers', known.map(({ address }) => address).join()]
        : ['--join', known.flatMap((other) => (other === node ? [] : other.address)).join()];
    await Promise.all(nodes.map((node) => node.start(flagsOf(node))));
  }

  /**
   * The nodes that must confirm sends now. They reach the clients and store 1, and belong to a majority whose nodes
   * are ready, have disk space and reach each other.
   */
  serving(): Node[] {
    const lists = [this.members, ...this.transitions];
    const sound = [...new Set(lists.flat())].filter(({ impairments }) => impairments.size === 0);
    const connects = (one: Node, other: Node): boolean => this.#network.connects(one.host, other.host);
    const subsets = sound.reduce<Node[][]>((all, node) => all.flatMap((some) => [some, [node, ...some]]), [[]]);
    const majorities = subsets.filter(
      (nodes) =>
        nodes.every((one) => nodes.every((other) => connects(one, other))) &&
        lists.every((list) => 2 * list.filter((node) => nodes.includes(node)).length > list.length),
    );
    const catalog = this.#catalog?.serving();
    return [...new Set(majorities.flat())].filter(
      (node) => this.#network.connects(node.host, CLIENTS) && (catalog?.some((other) => connects(node, other)) ?? true),
    );
  }
}
