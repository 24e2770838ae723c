/** How to read one kind of replicated command. Every command starts with `kind u8 | version u8`. */
export interface CommandFormat<Command> {
  /** The first byte. A number is never reused for another command. */
  readonly kind: number;
  /** The values of the second byte that this release can read. */
  readonly versions: readonly number[];
  /** Returns the reason why a command of a supported version is malformed, or null if it is valid. */
  validate(bytes: Buffer): string | null;
  /** Decodes a valid command. The result may contain views of `bytes`. */
  decode(bytes: Buffer): Command;
}
