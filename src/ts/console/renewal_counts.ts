/** How often each sign-in has been renewed. All tabs share these counts, which are no secret. */

const PREFIX = 'phxqueue.renewal.';
/** A tab that closes leaves its count behind, because a copy may need it. It is removed after this long without a renewal. */
const KEPT_MS = 30 * 86_400_000;

/** The part of `localStorage` that the counts need. */
export interface CountStorage {
  readonly length: number;
  key(index: number): string | null;
  getItem(name: string): string | null;
  setItem(name: string, value: string): void;
  removeItem(name: string): void;
}

/** The counts, by the time at which their sign-in began. */
export class RenewalCounts {
  readonly #storage: CountStorage;

  constructor(storage: CountStorage) {
    this.#storage = storage;
  }

  get(began_ms: number): number {
    return this.#read(PREFIX + began_ms).count;
  }

  /** Also removes the counts that have expired. */
  set(began_ms: number, count: number, now_ms: number): void {
    const names = Array.from({ length: this.#storage.length }, (_, index) => this.#storage.key(index) ?? '');
    for (const name of names) {
      if (name.startsWith(PREFIX) && now_ms - this.#read(name).renewed_ms > KEPT_MS) this.#storage.removeItem(name);
    }
    this.#storage.setItem(PREFIX + began_ms, `${count} ${now_ms}`);
  }

  delete(began_ms: number): void {
    this.#storage.removeItem(PREFIX + began_ms);
  }

  #read(name: string): { count: number; renewed_ms: number } {
    const [count = 0, renewed_ms = 0] = this.#storage.getItem(name)?.split(' ').map(Number) ?? [];
    return { count, renewed_ms };
  }
}
