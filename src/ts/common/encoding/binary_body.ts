/** A body that is not UTF-8. A stream carries it as it is, and only JSON turns it into base64. */
export class BinaryBody extends Uint8Array {
  /** Copies the bytes, because a sender may change its buffer, and a received message must not keep its frame alive. */
  static copyOf(bytes: Uint8Array): BinaryBody {
    // A small Buffer comes from a pool, which costs less than an ArrayBuffer of its own.
    const copy = Buffer.from(bytes);
    return new BinaryBody(copy.buffer, copy.byteOffset, copy.length);
  }

  toJSON(): string {
    return Buffer.from(this.buffer, this.byteOffset, this.length).toString('base64');
  }
}
